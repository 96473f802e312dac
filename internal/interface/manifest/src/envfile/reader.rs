//! Parses the lines of an env file.

use std::collections::HashMap;

use super::{EnvFile, MAX_BYTES, Variable};
use crate::interpolate::{Problem as TemplateProblem, Template};
use crate::yaml::quote;

/// An invalid line. `message` is `None` if the file's values exceed the size limit.
pub(super) struct Problem {
    pub(super) line: usize,
    pub(super) message: Option<String>,
}

pub(super) fn raw(text: &str) -> Result<EnvFile, Vec<Problem>> {
    let mut file = EnvFile::default();
    let mut problems = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let line_number = index + 1;
        let line = line.trim_start();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, value) = match line.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (line.trim_end(), None),
        };
        match check_name(name) {
            Ok(()) => file.variables.push(Variable { name: name.to_owned(), value, line: line_number }),
            Err(message) => problems.push(Problem { line: line_number, message: Some(message) }),
        }
    }
    if problems.is_empty() { Ok(file) } else { Err(problems) }
}

pub(super) fn dotenv(
    text: &str,
    override_lookup: &dyn Fn(&str) -> Option<String>,
    fallback_lookup: &dyn Fn(&str) -> Option<String>,
) -> Result<EnvFile, Vec<Problem>> {
    let mut reader = Reader {
        rest: text,
        line: 1,
        override_lookup,
        fallback_lookup,
        parsed_values: HashMap::new(),
        bytes_left: MAX_BYTES,
        file: EnvFile::default(),
    };
    let mut problems = Vec::new();
    while !reader.rest.is_empty() {
        let first_line = reader.line;
        match reader.statement() {
            Ok(()) => {}
            Err(ParseError::Line(message)) => {
                problems.push(Problem { line: first_line, message: Some(message) });
                reader.skip_line();
            }
            Err(ParseError::File(message)) => {
                problems.push(Problem { line: first_line, message });
                break;
            }
        }
    }
    if problems.is_empty() { Ok(reader.file) } else { Err(problems) }
}

/// A parse error and its message.
enum ParseError {
    /// Parsing continues with the next line.
    Line(String),
    /// Parsing stops. The message is `None` if the values exceed the size limit.
    File(Option<String>),
}

struct Reader<'a> {
    rest: &'a str,
    line: usize,
    override_lookup: &'a dyn Fn(&str) -> Option<String>,
    fallback_lookup: &'a dyn Fn(&str) -> Option<String>,
    /// The values from earlier lines, used to resolve references.
    parsed_values: HashMap<String, String>,
    bytes_left: usize,
    file: EnvFile,
}

impl<'a> Reader<'a> {
    fn advance(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at_checked(bytes).unwrap_or((self.rest, ""));
        self.line += taken.matches('\n').count();
        self.rest = rest;
        taken
    }

    fn line_length(&self) -> usize {
        self.rest.find('\n').unwrap_or(self.rest.len())
    }

    fn skip_line(&mut self) {
        let length = self.line_length() + 1;
        self.advance(length);
    }

    fn skip_whitespace(&mut self) {
        let length = self.rest.len() - self.rest.trim_start_matches([' ', '\t', '\u{c}', '\r']).len();
        self.advance(length);
    }

    fn statement(&mut self) -> Result<(), ParseError> {
        self.rest = self.rest.trim_start_matches(|c: char| c.is_whitespace() && c != '\n');
        if self.rest.starts_with(['\n', '#']) || self.rest.is_empty() {
            self.skip_line();
            return Ok(());
        }
        let line = self.line;
        let text = self.rest.get(..self.line_length()).unwrap_or_default();
        if text.contains('\0') {
            return Err(ParseError::Line("a variable must not contain a NUL byte".to_owned()));
        }
        if let Some(after) = text.strip_prefix("export").filter(|after| after.starts_with([' ', '\t'])) {
            let blanks = after.len() - after.trim_start().len();
            self.advance("export".len() + blanks);
        }
        let text = self.rest.get(..self.line_length()).unwrap_or_default();
        let Some(end) = text.find(['=', ':']) else {
            let name = text.split_once(" #").map_or(text, |(name, _)| name).trim();
            check_name(name).map_err(ParseError::Line)?;
            let name = name.to_owned();
            self.skip_line();
            self.file.variables.push(Variable { name, value: None, line });
            return Ok(());
        };
        let name = text.get(..end).unwrap_or_default().trim().to_owned();
        check_name(&name).map_err(ParseError::Line)?;
        self.advance(end + 1);
        let after_whitespace = self.rest.starts_with([' ', '\t']);
        self.skip_whitespace();
        let value = match self.rest.chars().next() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote, &name)?,
            _ => self.unquoted(&name, after_whitespace)?,
        };
        if value.contains('\0') {
            return Err(ParseError::Line("a variable must not contain a NUL byte".to_owned()));
        }
        self.parsed_values.insert(name.clone(), value.clone());
        self.file.variables.push(Variable { name, value: Some(value), line });
        Ok(())
    }

    /// Parses an unquoted value. A comment starts only after whitespace: `A=#fff` is a color, and `A= # unset` is
    /// empty.
    fn unquoted(&mut self, name: &str, after_whitespace: bool) -> Result<String, ParseError> {
        let text = self.rest.get(..self.line_length()).unwrap_or_default();
        let is_comment = after_whitespace && text.starts_with('#');
        let comment =
            if is_comment { Some(0) } else { [text.find(" #"), text.find("\t#")].into_iter().flatten().min() };
        let value = comment.map_or(text, |at| text.get(..at).unwrap_or_default()).trim_end();
        let value = self.expand(value, name)?;
        self.skip_line();
        Ok(value)
    }

    fn quoted(&mut self, quote_mark: char, name: &str) -> Result<String, ParseError> {
        let body = self.rest.get(1..).unwrap_or_default();
        let Some(end) = closing_quote(body, quote_mark) else {
            let message = format!("the value of {} has no closing quote", quote(name));
            return Err(ParseError::File(Some(message)));
        };
        let content = body.get(..end).unwrap_or_default();
        let after = body.get(end + 1..).unwrap_or_default();
        let after = after.get(..after.find('\n').unwrap_or(after.len())).unwrap_or_default();
        let has_next_variable = after.starts_with([' ', '\t'])
            && after.split_once('=').is_some_and(|(next_name, _)| check_name(next_name.trim_start()).is_ok());
        if !has_next_variable && !after.trim().is_empty() && !after.trim_start().starts_with('#') {
            // Anything other than a bare word may be the rest of a value whose quote should have been escaped.
            if check_name(after.trim()).is_err() {
                let message = format!("unexpected text after the closing quote of {}", quote(name));
                self.advance(end + 2);
                return Err(ParseError::Line(message));
            }
            self.file.trailing_text.push((name.to_owned(), self.line));
        }
        let value = match quote_mark {
            '\'' => content.replace("\\'", "'"),
            _ => self.expand(&unescape(content), name)?,
        };
        self.advance(end + 2);
        if !has_next_variable {
            self.skip_line();
        }
        Ok(value)
    }

    fn expand(&mut self, text: &str, name: &str) -> Result<String, ParseError> {
        if !text.contains('$') {
            return Ok(text.to_owned());
        }
        let to_parse_error = |problem: TemplateProblem| match problem {
            TemplateProblem::TooLong { .. } => ParseError::File(None),
            TemplateProblem::Required { .. } | TemplateProblem::Syntax { .. } => {
                ParseError::Line(format!("cannot interpolate the value of {}: {problem}", quote(name)))
            }
        };
        let template = Template::parse(text).map_err(to_parse_error)?;
        let lookup = |name: &str| {
            (self.override_lookup)(name)
                .or_else(|| self.parsed_values.get(name).cloned())
                .or_else(|| (self.fallback_lookup)(name))
        };
        let expanded = template.expand(&lookup, self.bytes_left).map_err(to_parse_error)?;
        self.bytes_left -= expanded.text.len().min(self.bytes_left);
        let line = self.line;
        self.file.unset.extend(expanded.unset.into_iter().map(|name| (name, line)));
        Ok(expanded.text)
    }
}

fn check_name(name: &str) -> Result<(), String> {
    let allowed = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '[' | ']');
    if name.is_empty() {
        return Err("missing variable name before `=`".to_owned());
    }
    if name.chars().all(allowed) {
        return Ok(());
    }
    Err(format!("{} is not a valid variable name; each line must have the form `NAME=value`", quote(name)))
}

/// Returns the index of the closing quote. A backslash escapes the next character.
fn closing_quote(text: &str, quote_mark: char) -> Option<usize> {
    let mut escaped = false;
    for (index, c) in text.char_indices() {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if c == quote_mark {
            return Some(index);
        }
    }
    None
}

/// Resolves the escapes in a double-quoted value. An escaped dollar sign becomes `$$`, so that it does not start a
/// reference.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('n') => out.push('\n'),
            Some('r') => out.push('\r'),
            Some('t') => out.push('\t'),
            Some('a') => out.push('\u{7}'),
            Some('b') => out.push('\u{8}'),
            Some('f') => out.push('\u{c}'),
            Some('v') => out.push('\u{b}'),
            Some('$') => out.push_str("$$"),
            Some(c @ ('"' | '\'' | '\\')) => out.push(c),
            Some(c) => {
                out.push('\\');
                out.push(c);
            }
            None => out.push('\\'),
        }
    }
    out
}
