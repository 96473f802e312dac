//! Parses and evaluates strings that contain variable references.
//!
//! Evaluation is lazy: in `${A:-${B:?missing}}`, `B` is not required if `A` is set.

use thiserror::Error;

use crate::yaml::quote;

/// Maximum nesting depth of variable references inside default values.
const MAX_NESTING: usize = 32;

/// A parsed string.
#[derive(Debug, Clone, PartialEq)]
pub struct Template {
    parts: Vec<Part>,
}

#[derive(Debug, Clone, PartialEq)]
enum Part {
    Text(String),
    Variable { name: String, form: Form },
}

#[derive(Debug, Clone, PartialEq)]
enum Form {
    Plain,
    /// `:-`, `-`
    Default(Condition, Vec<Part>),
    /// `:?`, `?`
    Required(Condition, Vec<Part>),
    /// `:+`, `+`
    Alternative(Condition, Vec<Part>),
}

/// The condition under which a variable is considered missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Condition {
    Unset,
    UnsetOrEmpty,
}

/// The result of evaluating a template.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Expanded {
    /// The interpolated string.
    pub text: String,
    /// Whether the template references any variable.
    pub has_reference: bool,
    /// Whether the result contains a variable's value, rather than only defaults.
    pub from_variable: bool,
    /// The unset variables that have no default, deduplicated and in order.
    pub unset: Vec<String>,
}

/// An interpolation error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum Problem {
    /// A `${` that does not start a valid reference.
    #[error("{reason} in {snippet}; write `$$` for a literal dollar sign")]
    Syntax {
        /// What is wrong.
        reason: &'static str,
        /// The offending text, quoted.
        snippet: String,
    },
    /// A variable that is required by `:?` or `?` has no value.
    #[error("variable {} is required{}{message}", quote(name), if message.is_empty() { "" } else { ": " })]
    Required {
        /// The variable name.
        name: String,
        /// The error message that the file specifies.
        message: String,
    },
    /// The result would exceed the size limit.
    #[error("interpolated values exceed the limit of {limit} bytes")]
    TooLong {
        /// The limit in bytes.
        limit: usize,
    },
}

impl Template {
    /// Parses a string.
    ///
    /// A `$` is literal unless `$`, `{` or a variable name follows it. Plain braces nest inside `${V:-…}`.
    ///
    /// # Errors
    /// [`Problem::Syntax`] for an invalid `${` reference.
    pub fn parse(text: &str) -> Result<Template, Problem> {
        let mut parser = Parser { text, at: 0 };
        Ok(Template { parts: parser.parts(0, None)? })
    }

    /// Evaluates the template, producing at most `limit` bytes.
    ///
    /// # Errors
    /// [`Problem::Required`] or [`Problem::TooLong`].
    pub fn expand(&self, lookup: &dyn Fn(&str) -> Option<String>, limit: usize) -> Result<Expanded, Problem> {
        let mut expanded = Expanded::default();
        evaluate(&self.parts, lookup, limit, &mut expanded)?;
        Ok(expanded)
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn syntax_error(&self, reason: &'static str, from: usize) -> Problem {
        Problem::Syntax { reason, snippet: quote(self.text.get(from..).unwrap_or_default()) }
    }

    /// Parses up to the end of the input. Inside a reference, which starts at offset `reference_start`, stops after the
    /// closing brace.
    fn parts(&mut self, depth: usize, reference_start: Option<usize>) -> Result<Vec<Part>, Problem> {
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut braces = 0usize;
        loop {
            let rest = self.rest();
            let Some(c) = rest.chars().next() else {
                if let Some(from) = reference_start {
                    return Err(self.syntax_error("unclosed `${`", from));
                }
                break;
            };
            match c {
                '$' if rest.starts_with("$$") => {
                    literal.push('$');
                    self.at += 2;
                }
                '$' => match self.variable(depth)? {
                    Some(part) => {
                        flush(&mut literal, &mut parts);
                        parts.push(part);
                    }
                    None => {
                        literal.push('$');
                        self.at += 1;
                    }
                },
                '}' if reference_start.is_some() && braces == 0 => {
                    self.at += 1;
                    break;
                }
                _ => {
                    match c {
                        '{' => braces += 1,
                        '}' => braces = braces.saturating_sub(1),
                        _ => {}
                    }
                    let special = |(_, c): &(usize, char)| matches!(c, '$' | '{' | '}');
                    let plain = rest.char_indices().skip(1).find(special).map_or(rest.len(), |(index, _)| index);
                    literal.push_str(rest.get(..plain).unwrap_or_default());
                    self.at += plain;
                }
            }
        }
        flush(&mut literal, &mut parts);
        Ok(parts)
    }

    /// Parses the reference that starts at a `$`. Returns `None` if the dollar sign is literal.
    fn variable(&mut self, depth: usize) -> Result<Option<Part>, Problem> {
        let from = self.at;
        let after = self.text.get(self.at + 1..).unwrap_or_default();
        if let Some(braced) = after.strip_prefix('{') {
            if depth >= MAX_NESTING {
                return Err(self.syntax_error("default values are nested too deeply", from));
            }
            let name = name_at_start(braced);
            if name.is_empty() {
                return Err(self.syntax_error("missing variable name after `${`", from));
            }
            self.at += 2 + name.len();
            let form = self.form(depth, from)?;
            return Ok(Some(Part::Variable { name: name.to_owned(), form }));
        }
        let name = name_at_start(after);
        if name.is_empty() {
            return Ok(None);
        }
        self.at += 1 + name.len();
        Ok(Some(Part::Variable { name: name.to_owned(), form: Form::Plain }))
    }

    /// Parses the rest of a braced reference after the name: an optional operator with its argument, and the closing
    /// brace.
    fn form(&mut self, depth: usize, from: usize) -> Result<Form, Problem> {
        let rest = self.rest();
        if rest.starts_with('}') {
            self.at += 1;
            return Ok(Form::Plain);
        }
        if rest.is_empty() {
            return Err(self.syntax_error("unclosed `${`", from));
        }
        let (condition, operator) = match rest.strip_prefix(':') {
            Some(after) => (Condition::UnsetOrEmpty, after),
            None => (Condition::Unset, rest),
        };
        let form: fn(Condition, Vec<Part>) -> Form = match operator.chars().next() {
            Some('-') => Form::Default,
            Some('?') => Form::Required,
            Some('+') => Form::Alternative,
            _ => {
                return Err(
                    self.syntax_error("expected `}`, `:-`, `-`, `:?`, `?`, `:+` or `+` after the variable name", from)
                );
            }
        };
        self.at += rest.len() - operator.len() + 1;
        let word = self.parts(depth + 1, Some(from))?;
        Ok(form(condition, word))
    }
}

fn flush(literal: &mut String, parts: &mut Vec<Part>) {
    if !literal.is_empty() {
        parts.push(Part::Text(std::mem::take(literal)));
    }
}

fn name_at_start(text: &str) -> &str {
    if !text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return "";
    }
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || c == '_')).unwrap_or(text.len());
    text.get(..end).unwrap_or_default()
}

type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

fn evaluate(parts: &[Part], lookup: Lookup<'_>, limit: usize, out: &mut Expanded) -> Result<(), Problem> {
    for part in parts {
        match part {
            Part::Text(text) => push_text(out, text, limit)?,
            Part::Variable { name, form } => {
                out.has_reference = true;
                variable(name, form, lookup, limit, out)?;
            }
        }
    }
    Ok(())
}

fn variable(name: &str, form: &Form, lookup: Lookup<'_>, limit: usize, out: &mut Expanded) -> Result<(), Problem> {
    let value = lookup(name);
    let present = |condition: Condition| match condition {
        Condition::Unset => value.is_some(),
        Condition::UnsetOrEmpty => value.as_deref().is_some_and(|value| !value.is_empty()),
    };
    match form {
        Form::Plain => match value {
            Some(value) => push_value(out, &value, limit),
            None => {
                if !out.unset.iter().any(|known| known == name) {
                    out.unset.push(name.to_owned());
                }
                Ok(())
            }
        },
        Form::Default(condition, word) if !present(*condition) => evaluate(word, lookup, limit, out),
        Form::Required(condition, word) if !present(*condition) => {
            let mut message = Expanded::default();
            evaluate(word, lookup, limit, &mut message)?;
            Err(Problem::Required { name: name.to_owned(), message: message.text })
        }
        Form::Default(..) | Form::Required(..) => push_value(out, value.as_deref().unwrap_or_default(), limit),
        Form::Alternative(condition, word) if present(*condition) => evaluate(word, lookup, limit, out),
        Form::Alternative(..) => Ok(()),
    }
}

fn push_value(out: &mut Expanded, value: &str, limit: usize) -> Result<(), Problem> {
    out.from_variable |= !value.is_empty();
    push_text(out, value, limit)
}

fn push_text(out: &mut Expanded, text: &str, limit: usize) -> Result<(), Problem> {
    if out.text.len() + text.len() > limit {
        return Err(Problem::TooLong { limit });
    }
    out.text.push_str(text);
    Ok(())
}
