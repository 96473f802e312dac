//! Reads the YAML documents of a project, and tracks their shared diagnostics and limits.

use std::collections::{BTreeSet, HashSet};

use jaco_types::ErrorCode;

use super::files::{Files, ReadError};
use super::parsing_mode::ParsingMode;
use super::request::{PREVIEW_SUFFIX, PROJECT_VARIABLE, ProjectRequest};
use super::{paths, project_directory};
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::interpolate::{Interpolator, Variables};
use crate::merge;
use crate::yaml::{Budget, Node, Position, Value, load, quote, with_line_feeds};

/// Maximum number of files per project, including env files.
const MAX_FILES: usize = 256;

/// Maximum number of YAML documents per file.
const MAX_DOCUMENTS: usize = 16;

/// The state for reading one project.
pub(super) struct ProjectReader<'a> {
    pub(super) files: &'a dyn Files,
    /// The directory of the first compose file, as the user would write it. The project's relative paths are resolved
    /// against it.
    pub(super) project_directory: String,
    pub(super) diagnostics: Diagnostics,
    pub(super) parsing_mode: ParsingMode,
    /// The absolute path of the project directory, if it is the value of `${PWD}`.
    pub(super) pwd: Option<String>,
    pub(super) interpolator: Interpolator,
    /// For a preview, the env files of the original deployment, which the preview must not read.
    pub(super) withheld_env_files: Option<BTreeSet<String>>,
    /// Whether a compose file could not be read. That error has been reported, and may be the only reason that a
    /// service or key is missing.
    pub(super) is_incomplete: bool,
    files_left: usize,
    /// The diagnostics already added by [`Self::push_once`].
    reported: HashSet<String>,
    values_left: usize,
    exhausted: bool,
}

/// The path of a document and the base directory of its relative paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Location {
    /// The path that the document is read from, as shown in messages.
    pub(super) path: String,
    /// The base directory of the document's relative paths, relative to the project directory. Empty for the project
    /// directory itself.
    pub(super) base: String,
}

impl<'a> ProjectReader<'a> {
    pub(super) fn new(files: &'a dyn Files, parsing_mode: ParsingMode) -> ProjectReader<'a> {
        let mut interpolator = Interpolator::default();
        interpolator.rejects_unset_mount_source = parsing_mode != ParsingMode::Earlier;
        ProjectReader {
            files,
            project_directory: String::new(),
            parsing_mode,
            pwd: None,
            diagnostics: Diagnostics::default(),
            interpolator,
            withheld_env_files: None,
            is_incomplete: false,
            files_left: MAX_FILES,
            reported: HashSet::new(),
            values_left: Budget::default().nodes,
            exhausted: false,
        }
    }

    /// Sets the project directory, and defines the variables that Docker Compose always provides.
    pub(super) fn set_project_directory(&mut self, directory: &str, request: &ProjectRequest) {
        directory.clone_into(&mut self.project_directory);
        if self.parsing_mode == ParsingMode::Earlier {
            return;
        }
        self.pwd = request.current_dir.as_ref().map(|current| paths::normalize(&paths::join(current, directory)));
        let implicit = [
            ("PWD", self.pwd.as_deref().map(project_directory::marked)),
            (PROJECT_VARIABLE, request.project_name.clone()),
        ];
        self.interpolator.implicit =
            implicit.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    }

    pub(super) fn error(&mut self, at: &Position, field: &str, message: impl Into<String>) {
        let error = Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message);
        self.diagnostics.push(with_field(error.at(at), field));
    }

    /// Adds a diagnostic unless it was already added. Several services may read the same file.
    pub(super) fn push_once(&mut self, diagnostic: Diagnostic) {
        if self.reported.insert(diagnostic.to_string()) {
            self.diagnostics.push(diagnostic);
        }
    }

    /// Converts a path in a document to a path for [`Files`]. `base` is the document's [`Location::base`].
    pub(super) fn real_path(&self, base: &str, path: &str) -> String {
        paths::join(&self.project_directory, &paths::join(base, path))
    }

    /// Reads a file. Error messages describe it as `what` and point to `at`, where the project references it.
    pub(super) fn read(&mut self, path: &str, what: &str, at: Option<(&Position, &str)>) -> Option<Vec<u8>> {
        let Some(left) = self.files_left.checked_sub(1) else {
            self.too_large(at.map(|(at, _)| at), &format!("a project can have at most {MAX_FILES} files"), MAX_FILES);
            return None;
        };
        self.files_left = left;
        match self.files.read(path) {
            Ok(content) => Some(content),
            Err(error) => {
                self.report_unreadable(path, what, &error, at);
                None
            }
        }
    }

    /// Returns the file to read for one of the project's env files, or `None` if a preview has no replacement for it.
    pub(super) fn select_env_file(&mut self, path: &str) -> Option<String> {
        if path.ends_with(PREVIEW_SUFFIX) {
            return Some(path.to_owned());
        }
        let Some(withheld_env_files) = self.withheld_env_files.as_mut() else {
            return Some(path.to_owned());
        };
        withheld_env_files.insert(path.to_owned());
        let preview_path = format!("{path}{PREVIEW_SUFFIX}");
        if self.files.exists(&preview_path) {
            return Some(preview_path);
        }
        if self.files.exists(path) && !self.files.is_directory(path) {
            let message = format!(
                "previews do not read {}; define the preview's variables in {}",
                quote(path),
                quote(&preview_path)
            );
            self.push_once(Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message));
        }
        None
    }

    fn report_unreadable(&mut self, path: &str, what: &str, error: &ReadError, at: Option<(&Position, &str)>) {
        let message = format!("cannot read {what} {}: {error}", quote(path));
        let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message);
        diagnostic.details.insert("path".to_owned(), path.to_owned());
        if let Some((at, field)) = at {
            diagnostic = with_field(diagnostic.at(at), field);
        }
        self.diagnostics.push(diagnostic);
    }

    /// Reads, parses and interpolates a file. An empty file yields an empty map. Multiple documents in one file are
    /// merged like separate files.
    pub(super) fn document(
        &mut self,
        location: &Location,
        variables: &Variables,
        at: Option<(&Position, &str)>,
    ) -> Option<(Node, Vec<u8>)> {
        let text = self.read(&location.path, "compose file", at)?;
        let mut merged = None;
        for part in split_documents(&text) {
            let node = self.parse(&location.path, &part, variables)?;
            merged = Some(match merged {
                None => node,
                Some(base) => merge::merge(base, node, &mut Vec::new(), &mut self.diagnostics),
            });
        }
        Some((merged?, text))
    }

    fn parse(&mut self, path: &str, text: &[u8], variables: &Variables) -> Option<Node> {
        let mut node = match load(path, text, Budget::default()) {
            Ok(node) => node,
            Err(problems) => {
                problems.into_iter().for_each(|problem| self.diagnostics.push(problem));
                return None;
            }
        };
        if node.is_null() {
            node = Node::map(Vec::new(), &node.at);
        }
        if node.as_map().is_none() {
            let mismatch_error = node.mismatch("a mapping with `services`");
            self.diagnostics.push(mismatch_error);
            return None;
        }
        self.interpolator.apply(&mut node, variables, &mut self.diagnostics);
        Some(node)
    }

    /// Returns whether the project has exceeded the size limit. Callers must then stop copying values, even to count
    /// them.
    pub(super) fn is_exhausted(&self) -> bool {
        self.exhausted
    }

    /// Counts the values that a reference, such as `extends`, copies into the project. If the size limit is exceeded,
    /// reports the error once and returns `false`.
    pub(super) fn charge(&mut self, values: usize, at: &Position) -> bool {
        self.charge_with_advice(values, at, "")
    }

    /// Like `charge`, but appends `advice` to the error message.
    pub(super) fn charge_with_advice(&mut self, values: usize, at: &Position, advice: &str) -> bool {
        if self.exhausted {
            return false;
        }
        match self.values_left.checked_sub(values) {
            Some(left) => {
                self.values_left = left;
                true
            }
            None => {
                self.exhausted = true;
                let limit = Budget::default().nodes;
                self.too_large(
                    Some(at),
                    &format!("the resolved project is too large: more than {limit} YAML values{advice}"),
                    limit,
                );
                false
            }
        }
    }

    pub(super) fn too_large(&mut self, at: Option<&Position>, message: &str, limit: usize) {
        let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::RequestTooLarge, message);
        diagnostic.details.insert("limit".to_owned(), limit.to_string());
        diagnostic.at = at.cloned();
        self.diagnostics.push(diagnostic);
    }
}

/// Splits a file into YAML documents. Each is padded with leading empty lines, so that line numbers stay correct. If a
/// file has too many documents, the rest is left unsplit and the parser rejects it.
fn split_documents(text: &[u8]) -> Vec<Vec<u8>> {
    let mut parts = vec![Vec::new()];
    let mut has_content = false;
    for (number, line) in with_line_feeds(text).split_inclusive(|byte| *byte == b'\n').enumerate() {
        let starts_document =
            line.strip_prefix(b"---").is_some_and(|rest| rest.first().is_none_or(u8::is_ascii_whitespace));
        if starts_document && has_content && parts.len() < MAX_DOCUMENTS && text.len() <= Budget::default().text_bytes {
            parts.push(vec![b'\n'; number]);
        }
        has_content |= line.trim_ascii_start().first().is_some_and(|first| !b"#%".contains(first));
        parts.last_mut().into_iter().for_each(|part| part.extend(line));
    }
    parts
}

/// Adds the field to a diagnostic, and also the service if the field belongs to one.
pub(super) fn with_field(diagnostic: Diagnostic, field: &str) -> Diagnostic {
    let service = field.strip_prefix("services.").and_then(|rest| rest.split(['.', '[']).next());
    let diagnostic = match service {
        Some(service) => diagnostic.service(service),
        None => diagnostic,
    };
    if field.is_empty() { diagnostic } else { diagnostic.field(field) }
}

/// Returns the number of values in a tree.
pub(super) fn count_values(node: &Node) -> usize {
    match &node.value {
        Value::Scalar(_) => 1,
        Value::List(items) => 1 + items.iter().map(count_values).sum::<usize>(),
        Value::Map(entries) => 1 + entries.iter().map(|entry| count_values(&entry.value)).sum::<usize>(),
    }
}
