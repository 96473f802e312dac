//! Reports errors, warnings and notes about fields of a manifest.

use std::collections::BTreeSet;

use jaco_types::ErrorCode;

use super::keys::{SupportStatus, Table};
use super::spelling::nearest;
use crate::{Diagnostic, Diagnostics, Entry, Severity, Value};

pub(crate) use super::located::{Field, FieldPosition, Located};

/// Maximum number of errors, and of warnings, to keep, so that a malicious file cannot exhaust memory.
const MAX_DIAGNOSTICS: usize = 1_000;

/// Maximum number of misspelled words for which a suggestion is computed.
const MAX_HINTS: usize = 100;

/// Maximum number of items per list.
pub(crate) const MAX_ITEMS: usize = 2_000;

/// Collects diagnostics, and annotates each with the affected service and feature (the name of a setting, such as
/// `deploy.labels`).
pub(crate) struct Report<'d> {
    diagnostics: &'d mut Diagnostics,
    /// Whether the project is read in [`crate::ParsingMode::ComposeUp`].
    pub(crate) is_compose_up: bool,
    service: Option<String>,
    /// The features that already have a note. Each feature gets only one.
    noted_features: BTreeSet<String>,
    /// Whether the block being parsed is unused by any service. If so, an unsupported feature produces only a note.
    unused: bool,
    /// Whether keys that start with `x-` are skipped without a note.
    ignores_extensions: bool,
    error_count: usize,
    warning_count: usize,
    hint_count: usize,
    /// The number of host ports that can still be published.
    ports_left: usize,
}

impl<'d> Report<'d> {
    /// Creates a report that adds to `diagnostics`.
    pub(crate) fn new(diagnostics: &'d mut Diagnostics) -> Self {
        Report {
            diagnostics,
            is_compose_up: false,
            service: None,
            noted_features: BTreeSet::new(),
            unused: false,
            ignores_extensions: false,
            error_count: 0,
            warning_count: 0,
            hint_count: 0,
            ports_left: super::MAX_PORTS,
        }
    }

    /// Skips all further keys that start with `x-` without a note.
    pub(crate) fn ignore_extensions(&mut self) {
        self.ignores_extensions = true;
    }

    /// Sets the service that subsequent diagnostics apply to.
    pub(crate) fn set_service(&mut self, service: Option<&str>) {
        self.service = service.map(str::to_owned);
    }

    /// Sets whether the block being parsed is unused by any service.
    pub(crate) fn set_unused(&mut self, unused: bool) {
        self.unused = unused;
    }

    /// Returns whether any error has been reported.
    pub(crate) fn has_errors(&self) -> bool {
        self.diagnostics.has_errors()
    }

    /// Reports an error with the given code.
    pub(crate) fn error(&mut self, code: ErrorCode, location: &impl Located, message: impl Into<String>) {
        self.push(Severity::Error, code, None, location, message.into());
    }

    /// Adds a note for an environment variable without a value. The client already reports such variables with their
    /// positions while it reads the files. This note is for the daemon, which sees only the resolved YAML.
    pub(crate) fn unset_variable(&mut self, location: &impl Located, name: &str) {
        let feature = "environment.unset";
        let is_noted = |diagnostic: &Diagnostic| {
            diagnostic.severity == Severity::Note && diagnostic.details.contains_key("variable")
        };
        if !self.noted_features.contains(feature) && self.diagnostics.iter().any(is_noted) {
            self.noted_features.insert(feature.to_owned());
        }
        let name = shorten(name);
        self.note(
            feature,
            location,
            format!(
                "`{name}` has no value and is left unset; define it in this file, in the `environment:` file, in \
                 .env or with -e"
            ),
        );
    }

    /// Counts published host ports toward the deployment's limit. If the limit is exceeded, reports an error and
    /// returns `false`.
    pub(crate) fn reserve_ports(&mut self, location: &impl Located, count: usize) -> bool {
        match self.ports_left.checked_sub(count) {
            Some(left) => self.ports_left = left,
            None => {
                self.deployment_too_large(location, "published host ports", super::MAX_PORTS);
                return false;
            }
        }
        true
    }

    /// Returns a `; did you mean …?` suffix, or an empty string if no known word is similar.
    pub(crate) fn hint<'k>(&mut self, word: &str, known: impl IntoIterator<Item = &'k str>) -> String {
        if self.hint_count >= MAX_HINTS {
            return String::new();
        }
        self.hint_count += 1;
        nearest(word, known).map(|suggestion| format!("; did you mean `{suggestion}`?")).unwrap_or_default()
    }

    /// Reports a `validation_failed` error.
    pub(crate) fn invalid(&mut self, location: &impl Located, message: impl Into<String>) {
        self.error(ErrorCode::ValidationFailed, location, message);
    }

    /// Reports a value of the wrong type.
    pub(crate) fn wrong_type(&mut self, field: &Field<'_>, expected: &str) {
        let actual = match &field.node.value {
            // An interpolated value may be a secret.
            Value::Scalar(scalar) if scalar.interpolated => {
                "the value that interpolation produced (hidden because it may be a secret)".to_owned()
            }
            Value::Scalar(_) if field.is_null() => "null".to_owned(),
            Value::Scalar(scalar) => format!("{:?}", shorten(&scalar.text)),
            Value::List(_) => "a list".to_owned(),
            Value::Map(_) => "a mapping".to_owned(),
        };
        self.invalid(field, format!("must be {expected}, not {actual}"));
    }

    /// Rejects a feature with the given error code, and records the feature name in the details.
    pub(crate) fn reject_as(
        &mut self,
        code: ErrorCode,
        feature: &str,
        location: &impl Located,
        message: impl Into<String>,
    ) {
        self.push_rejection(code, feature, location, message.into());
    }

    /// Rejects a feature that will never be supported.
    pub(crate) fn reject(&mut self, feature: &str, location: &impl Located, message: impl Into<String>) {
        self.push_rejection(ErrorCode::ValidationFailed, feature, location, message.into());
    }

    /// Rejects a feature that is not supported yet.
    pub(crate) fn not_yet(&mut self, feature: &str, location: &impl Located, workaround: impl Into<String>) {
        self.push_rejection(
            ErrorCode::NotSupportedYet,
            feature,
            location,
            format!("not supported yet: {}", workaround.into()),
        );
    }

    /// Reports a note. Only the first note about each feature is kept.
    pub(crate) fn note(&mut self, feature: &str, location: &impl Located, message: impl Into<String>) {
        if self.noted_features.insert(feature.to_owned()) {
            self.push(Severity::Note, ErrorCode::ValidationFailed, Some(feature), location, message.into());
        }
    }

    /// Reports a note that does not fail `--strict`, because the file needs no change.
    pub(crate) fn inform(&mut self, feature: &str, location: &impl Located, message: &str) {
        if self.noted_features.insert(feature.to_owned()) {
            let code = ErrorCode::ValidationFailed;
            let mut note = self.diagnostic(Severity::Note, code, Some(feature), location, message.to_owned());
            note.details.insert(crate::diagnostic::INFORMATIONAL.to_owned(), feature.to_owned());
            self.add(note);
        }
    }

    /// Reports a warning: the value is accepted, but may not work as the user expects.
    pub(crate) fn warn(&mut self, feature: &str, location: &impl Located, message: impl Into<String>) {
        self.push(Severity::Warning, ErrorCode::ValidationFailed, Some(feature), location, message.into());
    }

    /// Reports a key that is not valid in its mapping.
    pub(crate) fn unknown_key<'k>(
        &mut self,
        location: &impl Located,
        key: &str,
        known: impl IntoIterator<Item = &'k str>,
    ) {
        let hint = match self.hint(key, known) {
            _ if key == "compose_service" => {
                "; use `service` in a route, and `name` in an entry of `services`".to_owned()
            }
            _ if location.path().starts_with("routes") && matches!(key, "password" | "auth") => {
                "; use `basic_auth` to require a password".to_owned()
            }
            none if none.is_empty() => {
                "; remove it, or prefix it with `x-` to keep it as an extension field".to_owned()
            }
            hint => hint,
        };
        self.invalid(location, format!("unknown key `{}`{hint}", shorten(key)));
    }

    /// Returns the mapping entries whose keys the table lists as supported. Other keys are reported according to their
    /// support status, unless their value is equivalent to omitting them.
    pub(crate) fn supported_fields<'a>(
        &mut self,
        field: &Field<'a>,
        table: &'static Table,
    ) -> Vec<(&'static str, Field<'a>)> {
        let mut supported = Vec::new();
        for entry in self.entries(field) {
            let child = field.child(entry);
            if entry.key.starts_with("x-") {
                if !self.ignores_extensions {
                    self.note("x-*", &child, "keys that start with `x-` have no effect");
                }
                continue;
            }
            let Some(key) = table.find(&entry.key) else {
                self.unknown_key(&child, &entry.key, table.names());
                continue;
            };
            match key.status {
                SupportStatus::Supported => supported.push((key.name, child)),
                _ if child.is_unset() => {}
                SupportStatus::Note(reason) => self.note(&table.feature(key.name), &child, reason),
                SupportStatus::Warning(text) => self.warn(&table.feature(key.name), &child, text),
                SupportStatus::Rejected(reason) => self.reject(&table.feature(key.name), &child, reason),
                SupportStatus::NotYet(workaround) => self.not_yet(&table.feature(key.name), &child, workaround),
                SupportStatus::Legacy(replacement) => self.legacy(&child, key.name, replacement),
                SupportStatus::Client(code) => self.reject_as(
                    code,
                    &table.feature(key.name),
                    &child,
                    format!(
                        "`{}` must be resolved by the `jaco` CLI before the file is sent to the daemon; apply the \
                         file with `jaco apply`",
                        key.name
                    ),
                ),
            }
        }
        supported
    }

    /// Returns the entries of a mapping. A null value has no entries.
    pub(crate) fn entries<'a>(&mut self, field: &Field<'a>) -> &'a [Entry] {
        match &field.node.value {
            Value::Map(entries) => entries,
            _ if field.is_null() => &[],
            Value::Scalar(_) | Value::List(_) => {
                self.wrong_type(field, "a mapping");
                &[]
            }
        }
    }

    /// Returns the items of a list. A null value has no items.
    pub(crate) fn items<'a>(&mut self, field: &Field<'a>) -> Vec<Field<'a>> {
        match &field.node.value {
            Value::List(items) if items.len() > MAX_ITEMS => {
                self.too_large(field, "items per list", MAX_ITEMS);
                Vec::new()
            }
            Value::List(items) => items.iter().enumerate().map(|(i, node)| field.item(i, node)).collect(),
            _ if field.is_null() => Vec::new(),
            Value::Scalar(_) | Value::Map(_) => {
                self.wrong_type(field, "a list");
                Vec::new()
            }
        }
    }

    fn legacy(&mut self, location: &impl Located, name: &str, replacement: &'static str) {
        let mut diagnostic = self.diagnostic(
            Severity::Error,
            ErrorCode::LegacyComposeField,
            Some(name),
            location,
            format!("`{name}` is from a legacy compose file format; use {replacement}"),
        );
        diagnostic.details.insert("modern_equivalent".to_owned(), replacement.to_owned());
        self.add(diagnostic);
    }

    fn push_rejection(&mut self, code: ErrorCode, feature: &str, location: &impl Located, message: String) {
        if self.unused {
            self.note(&format!("unused.{feature}"), location, "has no effect, because no service uses it");
        } else {
            self.push(Severity::Error, code, Some(feature), location, message);
        }
    }

    fn push(
        &mut self,
        severity: Severity,
        code: ErrorCode,
        feature: Option<&str>,
        location: &impl Located,
        message: String,
    ) {
        let diagnostic = self.diagnostic(severity, code, feature, location, message);
        self.add(diagnostic);
    }

    /// Stores a diagnostic, unless the limit for its severity is reached. Notes are already bounded by the number of
    /// features.
    fn add(&mut self, diagnostic: Diagnostic) {
        let count = match diagnostic.severity {
            Severity::Note => return self.diagnostics.push(diagnostic),
            Severity::Warning => &mut self.warning_count,
            Severity::Error => &mut self.error_count,
        };
        *count += 1;
        if *count <= MAX_DIAGNOSTICS {
            self.diagnostics.push(diagnostic);
        }
    }

    fn diagnostic(
        &self,
        severity: Severity,
        code: ErrorCode,
        feature: Option<&str>,
        location: &impl Located,
        message: String,
    ) -> Diagnostic {
        let mut diagnostic = Diagnostic::new(severity, code, message).at(location.at());
        if !location.path().is_empty() {
            diagnostic = diagnostic.field(location.path());
        }
        if let Some(service) = &self.service {
            diagnostic = diagnostic.service(service);
        }
        if let Some(feature) = feature {
            diagnostic.details.insert("feature".to_owned(), feature.to_owned());
        }
        diagnostic
    }

    /// Reports a single list or value that exceeds its limit.
    pub(crate) fn too_large(&mut self, location: &impl Located, what: &str, limit: usize) {
        self.over_limit(location, format!("exceeds the limit of {limit} {what}; shorten it"), limit);
    }

    /// Reports a count that exceeds the limit for a whole deployment.
    pub(crate) fn deployment_too_large(&mut self, location: &impl Located, what: &str, limit: usize) {
        self.over_limit(location, format!("exceeds the limit of {limit} {what}; split the deployment"), limit);
    }

    fn over_limit(&mut self, location: &impl Located, message: String, limit: usize) {
        let mut diagnostic = self.diagnostic(Severity::Error, ErrorCode::RequestTooLarge, None, location, message);
        diagnostic.details.insert("limit".to_owned(), limit.to_string());
        self.add(diagnostic);
    }
}

/// Truncates a string to 80 characters, so that a message stays readable whatever the file contains.
pub(crate) fn shorten(text: &str) -> String {
    if text.chars().count() <= 80 { text.to_owned() } else { text.chars().take(79).chain(['…']).collect() }
}
