//! Parses env files in Docker Compose's dotenv format and in its `format: raw`.
//!
//! A dotenv line is `NAME=value`, with an optional `export` prefix and optional whitespace around the `=`. An unquoted
//! value ends at the end of the line, or at a `#` that follows whitespace. Single-quoted values are literal,
//! double-quoted values support escapes, and both may span lines. `$NAME` and `${NAME:-default}` reference other
//! variables, except in single quotes. A line may also consist of a name without a value.

mod reader;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use jaco_types::ErrorCode;

use crate::diagnostic::{Diagnostic, Severity};
use crate::yaml::Position;

/// The syntax of an env file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    /// Quotes, comments, escapes and variable references are interpreted.
    Dotenv,
    /// Everything after the first `=` is the value.
    Raw,
}

/// A variable in an env file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Variable {
    /// The variable name.
    pub name: String,
    /// The value, or `None` if the line has only a name.
    pub value: Option<String>,
    /// The 1-based line number of the name.
    pub line: usize,
}

/// A parsed env file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EnvFile {
    /// The variables in file order. If a name appears twice, the later entry takes precedence.
    pub variables: Vec<Variable>,
    /// The name and line of each reference to an unset variable.
    pub unset: Vec<(String, usize)>,
    /// The name and line of each variable with ignored text after its closing quote.
    pub trailing_text: Vec<(String, usize)>,
}

/// Maximum size of an env file, in bytes. The same limit applies to the total size of its interpolated values.
pub const MAX_BYTES: usize = 1 << 20;

/// Parses an env file. Variable references are resolved with `override_lookup` first, then from earlier lines of the same file.
///
/// # Errors
/// `parse_failed`, with file and line, for each invalid line; `request_too_large` if [`MAX_BYTES`] is exceeded.
pub fn parse(
    file: &str,
    text: &[u8],
    format: Format,
    override_lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<EnvFile, Vec<Diagnostic>> {
    parse_with_fallback(file, text, format, override_lookup, &|_| None)
}

/// Like [`parse`], for a file that follows other env files. `fallback_lookup` looks up a variable in those files, and
/// has the lowest precedence.
pub(crate) fn parse_with_fallback(
    file: &str,
    text: &[u8],
    format: Format,
    override_lookup: &dyn Fn(&str) -> Option<String>,
    fallback_lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<EnvFile, Vec<Diagnostic>> {
    let file: Arc<str> = Arc::from(file);
    let at = |line: usize| Position { file: Arc::clone(&file), line, column: 1 };
    if text.len() > MAX_BYTES {
        return Err(vec![too_large(&at(1))]);
    }
    let text = text.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(text);
    // Under Docker Compose too, invalid UTF-8 reaches the container as U+FFFD.
    let text = String::from_utf8_lossy(text).replace("\r\n", "\n");
    let result = match format {
        Format::Dotenv => reader::dotenv(&text, override_lookup, fallback_lookup),
        Format::Raw => reader::raw(&text),
    };
    result.map_err(|problems| {
        let report = |problem: reader::Problem| match problem.message {
            Some(message) => Diagnostic::new(Severity::Error, ErrorCode::ParseFailed, message).at(&at(problem.line)),
            None => too_large(&at(problem.line)),
        };
        problems.into_iter().map(report).collect()
    })
}

fn too_large(at: &Position) -> Diagnostic {
    let message = format!("the env file or its interpolated values exceed the limit of {MAX_BYTES} bytes");
    let mut diagnostic = Diagnostic::new(Severity::Error, ErrorCode::RequestTooLarge, message).at(at);
    diagnostic.details.insert("limit".to_owned(), MAX_BYTES.to_string());
    diagnostic
}
