//! Interpolates variables in the values of a parsed YAML document.
//!
//! The supported forms are `$V ${V} ${V:-d} ${V-d} ${V:?m} ${V?m} ${V:+a} ${V+a}`, and `$$` for a literal dollar sign.
//! Values are interpolated once, after YAML parsing and before type checking. Keys are never interpolated. An unset
//! variable without a default becomes an empty string and produces one warning per project. A scalar that references a
//! variable is then treated as quoted, and is marked as interpolated if it contains a variable's value.

mod template;

#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use jaco_types::ErrorCode;

pub use template::{Expanded, Problem, Template};

use crate::diagnostic::{Diagnostic, Diagnostics, MAX_STEP_DIAGNOSTICS, Severity};
use crate::yaml::{Node, Position, Value, quote};

/// The project variables, by name.
pub type Variables = BTreeMap<String, String>;

/// Maximum total size of a project's interpolated values, in bytes. A short file can reference a long value many times.
pub const MAX_EXPANSION_BYTES: usize = 8 << 20;

/// Interpolates the documents of one project.
#[derive(Debug)]
pub struct Interpolator {
    /// Fallback variables, used if the project defines no variable with the same name.
    pub(crate) implicit: Variables,
    /// The names of the variables that were referenced.
    pub(crate) used: BTreeSet<String>,
    /// Whether a mount source that starts with an unset variable is an error.
    pub(crate) rejects_unset_mount_source: bool,
    /// The env file that messages suggest for setting a variable.
    pub(crate) suggested_env_file: String,
    /// Unset variables that already produced a warning.
    warned: BTreeSet<String>,
    /// The number of errors so far. Only the first [`MAX_STEP_DIAGNOSTICS`] are reported.
    error_count: usize,
    bytes_left: usize,
}

impl Default for Interpolator {
    fn default() -> Self {
        Interpolator {
            implicit: Variables::new(),
            used: BTreeSet::new(),
            rejects_unset_mount_source: false,
            suggested_env_file: ".env".to_owned(),
            warned: BTreeSet::new(),
            error_count: 0,
            bytes_left: MAX_EXPANSION_BYTES,
        }
    }
}

impl Interpolator {
    /// Interpolates every scalar value in `node`. An invalid scalar is reported and left unchanged.
    pub fn apply(&mut self, node: &mut Node, variables: &Variables, diagnostics: &mut Diagnostics) {
        self.walk(node, variables, &mut Vec::new(), diagnostics);
    }

    fn walk(&mut self, node: &mut Node, variables: &Variables, path: &mut Vec<String>, diagnostics: &mut Diagnostics) {
        match &mut node.value {
            Value::Scalar(scalar) => {
                if !scalar.text.contains('$') {
                    return;
                }
                // A shell always sets `HOME`. `~` names the same directory, and does not change with the user.
                let below_home = ["$HOME/", "${HOME}/"].iter().find_map(|start| scalar.text.strip_prefix(start));
                if let Some(rest) =
                    below_home.filter(|_| self.rejects_unset_mount_source && !variables.contains_key("HOME"))
                    && mounting_service(path).is_some()
                {
                    self.used.insert("HOME".to_owned());
                    scalar.text = format!("~/{rest}");
                }
                match self.expand(&scalar.text, variables, path) {
                    Ok(expanded) => {
                        if self.rejects_unset_mount_source
                            && let Some(error) =
                                unset_source_error(&scalar.text, &expanded, path, &self.suggested_env_file)
                        {
                            diagnostics.push(error.at(&node.at).field(dotted_path(path)));
                            return;
                        }
                        self.warn(&expanded, &node.at, path, diagnostics);
                        scalar.text = expanded.text;
                        scalar.plain &= !expanded.has_reference;
                        scalar.interpolated |= expanded.from_variable;
                    }
                    Err(problem) => {
                        self.error_count += 1;
                        if self.error_count <= MAX_STEP_DIAGNOSTICS {
                            diagnostics.push(to_diagnostic(&problem, &node.at, path, &self.suggested_env_file));
                        }
                    }
                }
            }
            Value::List(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    path.push(format!("[{index}]"));
                    self.walk(item, variables, path, diagnostics);
                    path.pop();
                }
            }
            Value::Map(entries) => {
                for entry in entries {
                    path.push(entry.key.clone());
                    self.walk(&mut entry.value, variables, path, diagnostics);
                    path.pop();
                }
            }
        }
    }

    fn expand(&mut self, text: &str, variables: &Variables, path: &[String]) -> Result<Expanded, Problem> {
        // The implicit variables include the project name, which is unknown until `name` is resolved.
        let implicit = if path == ["name"] { None } else { Some(&self.implicit) };
        let used = RefCell::new(&mut self.used);
        let lookup = |name: &str| {
            used.borrow_mut().insert(name.to_owned());
            variables.get(name).or_else(|| implicit?.get(name)).cloned()
        };
        let expanded = Template::parse(text)?.expand(&lookup, self.bytes_left)?;
        self.bytes_left -= expanded.text.len().min(self.bytes_left);
        Ok(expanded)
    }

    fn warn(&mut self, expanded: &Expanded, at: &Position, path: &[String], diagnostics: &mut Diagnostics) {
        for name in &expanded.unset {
            if self.warned.len() < MAX_STEP_DIAGNOSTICS && self.warned.insert(name.clone()) {
                let message = format!(
                    "variable {} is not set and defaults to an empty string; set it in {}, add a default \
                     (`${{{name}:-value}}`), or write `$${name}` to leave it to a shell in the container",
                    quote(name),
                    quote(&self.suggested_env_file)
                );
                let mut diagnostic = Diagnostic::new(Severity::Warning, ErrorCode::ValidationFailed, message);
                diagnostic.details.insert("variable".to_owned(), name.clone());
                diagnostics.push(diagnostic.at(at).field(dotted_path(path)));
            }
        }
    }
}

/// Returns the service if the value at `path` starts with the source of a mount.
fn mounting_service(path: &[String]) -> Option<&str> {
    match Vec::from_iter(path.iter().map(String::as_str))[..] {
        ["services", service, "volumes", _] | ["services", service, "volumes", _, "source"] => Some(service),
        _ => None,
    }
}

/// Returns an error for a mount such as `${DATA}/etc:/config` with `DATA` unset, which would mount the node's `/etc`.
fn unset_source_error(
    text: &str,
    expanded: &Expanded,
    path: &[String],
    suggested_env_file: &str,
) -> Option<Diagnostic> {
    let service = mounting_service(path)?;
    let begins_with =
        |name: &&String| [format!("${{{name}}}/"), format!("${name}/")].iter().any(|start| text.starts_with(start));
    let name = expanded.unset.iter().find(begins_with)?;
    let message = format!(
        "variable {} is not set, so an unintended host path would be mounted; set it in {}, or write \
         `${{{name}:-}}` if it may be empty",
        quote(name),
        quote(suggested_env_file)
    );
    let mut error = Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).service(service);
    error.details.insert("variable".to_owned(), name.clone());
    Some(error)
}

fn to_diagnostic(problem: &Problem, at: &Position, path: &[String], suggested_env_file: &str) -> Diagnostic {
    let code = match problem {
        Problem::TooLong { .. } => ErrorCode::RequestTooLarge,
        Problem::Required { .. } | Problem::Syntax { .. } => ErrorCode::ValidationFailed,
    };
    let mut diagnostic = Diagnostic::new(Severity::Error, code, problem.to_string()).at(at).field(dotted_path(path));
    if let [first, service, ..] = path
        && first == "services"
    {
        diagnostic = diagnostic.service(service);
    }
    match problem {
        Problem::Required { name, .. } => {
            diagnostic.message += &format!("; set it in {}", quote(suggested_env_file));
            diagnostic.details.insert("variable".to_owned(), name.clone());
        }
        Problem::TooLong { limit } => {
            diagnostic.details.insert("limit".to_owned(), limit.to_string());
        }
        Problem::Syntax { .. } => {}
    }
    diagnostic
}

/// Joins path segments: `services`, `web`, `ports`, `[0]` becomes `services.web.ports[0]`.
fn dotted_path(path: &[String]) -> String {
    let mut text = String::new();
    for segment in path {
        if !text.is_empty() && !segment.starts_with('[') {
            text.push('.');
        }
        text.push_str(segment);
    }
    text
}
