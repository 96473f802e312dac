//! Collects the errors, warnings and notes about a manifest.

use std::collections::BTreeMap;
use std::fmt;

use jaco_types::{ErrorCode, UserError};

use crate::yaml::Position;

/// The severity of a diagnostic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The setting is accepted, but the user should know about it, such as a key with no effect. An error with
    /// `--strict`.
    Note,
    /// The setting is accepted, but may not work as the user expects. An error with `--strict`.
    Warning,
    /// The manifest is rejected.
    Error,
}

/// Maximum length of a dotted field path, in bytes.
const MAX_FIELD_BYTES: usize = 256;

/// Maximum number of diagnostics that one parsing step keeps, so that a malicious file cannot exhaust memory.
pub(crate) const MAX_STEP_DIAGNOSTICS: usize = 1_000;

/// An error, warning or note about a manifest.
#[derive(Debug, Clone, PartialEq)]
pub struct Diagnostic {
    /// The severity.
    pub severity: Severity,
    /// A stable, machine-readable code. Notes and warnings have one too.
    pub code: ErrorCode,
    /// What is wrong and how to fix it.
    pub message: String,
    /// The position in the file, or `None` if the diagnostic applies to the whole file.
    pub at: Option<Position>,
    /// The affected service.
    pub service: Option<String>,
    /// The dotted path of the key, such as `services.web.ports[0]`.
    pub field: Option<String>,
    /// Additional machine-readable details.
    pub details: BTreeMap<String, String>,
}

impl Diagnostic {
    /// Creates a diagnostic without a position or details.
    pub fn new(severity: Severity, code: ErrorCode, message: impl Into<String>) -> Self {
        Diagnostic {
            severity,
            code,
            message: message.into(),
            at: None,
            service: None,
            field: None,
            details: BTreeMap::new(),
        }
    }

    /// Sets the position.
    #[must_use]
    pub fn at(mut self, at: &Position) -> Self {
        self.at = Some(at.clone());
        self
    }

    /// Sets the dotted path, truncated to [`MAX_FIELD_BYTES`] bytes because a key can be as long as the file.
    #[must_use]
    pub fn field(mut self, field: impl Into<String>) -> Self {
        let mut field = field.into();
        if field.len() > MAX_FIELD_BYTES {
            field.truncate(field.floor_char_boundary(MAX_FIELD_BYTES));
            field.push('…');
        }
        self.field = Some(field);
        self
    }

    /// Sets the service.
    #[must_use]
    pub fn service(mut self, service: impl Into<String>) -> Self {
        self.service = Some(service.into());
        self
    }

    /// Converts the diagnostic to a user-facing error with its code, message and details.
    pub fn to_user_error(&self) -> UserError {
        let mut error = UserError::new(self.code, self.to_string());
        error.details = self.details.clone();
        if let Some(at) = &self.at {
            error = error.with("file", &at.file).with("line", at.line).with("column", at.column);
        }
        if let Some(service) = &self.service {
            error = error.with("service", service);
        }
        if let Some(field) = &self.field {
            error = error.with("field", field);
        }
        error
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(at) = &self.at {
            write!(f, "{}:{}:{}: ", at.file, at.line, at.column)?;
        }
        if let Some(field) = &self.field {
            write!(f, "{field}: ")?;
        }
        f.write_str(&self.message)
    }
}

/// The `details` key of an informational diagnostic, such as which file was selected. It reports no problem in the
/// files, so `--strict` ignores it.
pub(crate) const INFORMATIONAL: &str = "informs";

/// All diagnostics of a manifest, in the order found. Parsing continues after an error, so that all problems are
/// reported at once.
#[derive(Debug, Default)]
pub struct Diagnostics {
    list: Vec<Diagnostic>,
}

impl Diagnostics {
    /// Adds a diagnostic.
    pub fn push(&mut self, diagnostic: Diagnostic) {
        self.list.push(diagnostic);
    }

    /// Iterates over the diagnostics in the order found.
    pub fn iter(&self) -> impl Iterator<Item = &Diagnostic> {
        self.list.iter()
    }

    /// Returns whether any diagnostic is an error.
    pub fn has_errors(&self) -> bool {
        self.list.iter().any(|d| d.severity == Severity::Error)
    }

    /// Turns notes and warnings into errors, for `--strict`.
    pub fn make_strict(&mut self) {
        for diagnostic in self.list.iter_mut().filter(|diagnostic| !diagnostic.details.contains_key(INFORMATIONAL)) {
            diagnostic.severity = Severity::Error;
        }
    }

    /// Returns the diagnostics in the order found.
    pub fn into_vec(self) -> Vec<Diagnostic> {
        self.list
    }
}
