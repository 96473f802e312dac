//! Defines the tree of a YAML document, with the position of every key and value.

use jaco_types::ErrorCode;

use super::Position;
use crate::diagnostic::{Diagnostic, Severity};

/// A value and its position.
#[derive(Debug, Clone, PartialEq)]
pub struct Node {
    /// The value.
    pub value: Value,
    /// The position where the value starts.
    pub at: Position,
    /// The tag that controls compose merging.
    pub tag: MergeTag,
}

/// The compose merge tags `!reset` and `!override`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum MergeTag {
    /// The value is merged by the normal rules.
    #[default]
    None,
    /// The key is removed, along with all previously merged values.
    Reset,
    /// The value replaces all previously merged values.
    Override,
}

/// A YAML value. Scalars keep their source text: `8080`, `1.10` and `0x1F` stay as written until a field parses them as
/// a type.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A scalar.
    Scalar(Scalar),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping with unique keys, in file order.
    Map(Vec<Entry>),
}

/// A scalar's text and quoting style. Only an unquoted `null`, `~` or empty scalar is null; a quoted one is a string.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scalar {
    /// The text after unquoting and, later, interpolation.
    pub text: String,
    /// Whether the scalar was unquoted. A scalar that references a variable is treated as quoted, so that an empty
    /// variable yields an empty string instead of null.
    pub plain: bool,
    /// Whether the text contains a value from a project variable or an `env_file`. Such values may be secret and are
    /// redacted in output.
    pub interpolated: bool,
}

/// An entry of a mapping.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The key.
    pub key: String,
    /// The position of the key.
    pub at: Position,
    /// The value.
    pub value: Node,
}

impl Node {
    /// Creates a quoted scalar at the given position.
    pub fn string(text: impl Into<String>, at: &Position) -> Node {
        let scalar = Scalar { text: text.into(), plain: false, interpolated: false };
        Node { value: Value::Scalar(scalar), at: at.clone(), tag: MergeTag::None }
    }

    /// Creates a null at the given position.
    pub fn null(at: &Position) -> Node {
        let scalar = Scalar { text: String::new(), plain: true, interpolated: false };
        Node { value: Value::Scalar(scalar), at: at.clone(), tag: MergeTag::None }
    }

    /// Creates a list at the given position.
    pub fn list(items: Vec<Node>, at: &Position) -> Node {
        Node { value: Value::List(items), at: at.clone(), tag: MergeTag::None }
    }

    /// Creates a map at the given position. The keys must be unique.
    pub fn map(entries: Vec<Entry>, at: &Position) -> Node {
        Node { value: Value::Map(entries), at: at.clone(), tag: MergeTag::None }
    }

    /// Returns whether this is an unquoted `null`, `Null`, `NULL` or `~`, or an omitted value.
    pub fn is_null(&self) -> bool {
        match &self.value {
            Value::Scalar(scalar) => scalar.is_null(),
            Value::List(_) | Value::Map(_) => false,
        }
    }

    /// Returns the scalar, even if it is null.
    pub fn as_scalar(&self) -> Option<&Scalar> {
        match &self.value {
            Value::Scalar(scalar) => Some(scalar),
            Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Returns the text of a non-null scalar, including numbers and booleans.
    pub fn as_str(&self) -> Option<&str> {
        self.as_scalar().filter(|scalar| !scalar.is_null()).map(|scalar| scalar.text.as_str())
    }

    /// Parses a boolean such as `true`, `True` or `TRUE`. It may be quoted, because interpolated values are treated as
    /// quoted.
    pub fn as_bool(&self) -> Option<bool> {
        match self.as_str()? {
            "true" | "True" | "TRUE" => Some(true),
            "false" | "False" | "FALSE" => Some(false),
            _ => None,
        }
    }

    /// Parses a quoted or unquoted YAML 1.2 integer: decimal, `0x` or `0o`.
    pub fn as_i64(&self) -> Option<i64> {
        super::scalar::parse_i64(self.as_str()?)
    }

    /// Parses a quoted or unquoted finite number.
    pub fn as_f64(&self) -> Option<f64> {
        let text = self.as_str()?;
        match super::scalar::parse_i64(text) {
            Some(integer) => Some(integer as f64),
            None => super::scalar::parse_f64(text),
        }
    }

    /// Returns the items if this is a list.
    pub fn as_list(&self) -> Option<&[Node]> {
        match &self.value {
            Value::List(items) => Some(items),
            Value::Scalar(_) | Value::Map(_) => None,
        }
    }

    /// Returns the entries if this is a map.
    pub fn as_map(&self) -> Option<&[Entry]> {
        match &self.value {
            Value::Map(entries) => Some(entries),
            Value::Scalar(_) | Value::List(_) => None,
        }
    }

    /// Returns the entries of a map, or an empty slice for any other value.
    pub fn entries(&self) -> &[Entry] {
        self.as_map().unwrap_or_default()
    }

    /// Returns the value of `key` if this is a map that contains it.
    pub fn get(&self, key: &str) -> Option<&Node> {
        self.entry(key).map(|entry| &entry.value)
    }

    /// Returns the entry for `key` if this is a map that contains it.
    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries().iter().find(|entry| entry.key == key)
    }

    /// Returns a mutable reference to the value of `key`.
    pub fn get_mut(&mut self, key: &str) -> Option<&mut Node> {
        match &mut self.value {
            Value::Map(entries) => entries.iter_mut().find(|entry| entry.key == key).map(|entry| &mut entry.value),
            Value::Scalar(_) | Value::List(_) => None,
        }
    }

    /// Removes `key` from a map and returns its entry.
    pub fn remove(&mut self, key: &str) -> Option<Entry> {
        let Value::Map(entries) = &mut self.value else { return None };
        let index = entries.iter().position(|entry| entry.key == key)?;
        Some(entries.remove(index))
    }

    /// Sets `key` in a map. An existing key keeps its position in the order. Has no effect on a scalar or list.
    pub fn set(&mut self, key: &str, at: &Position, value: Node) {
        let Value::Map(entries) = &mut self.value else { return };
        match entries.iter_mut().find(|entry| entry.key == key) {
            Some(entry) => entry.value = value,
            None => entries.push(Entry { key: key.to_owned(), at: at.clone(), value }),
        }
    }

    /// Describes the value's type for use in messages.
    pub fn kind(&self) -> &'static str {
        match &self.value {
            Value::Scalar(scalar) => scalar.kind(),
            Value::List(_) => "a list",
            Value::Map(_) => "a mapping",
        }
    }

    /// Like [`Node::as_str`], but returns an error that describes the actual value.
    pub fn expect_str(&self) -> Result<&str, Box<Diagnostic>> {
        self.as_str().ok_or_else(|| Box::new(self.mismatch("a string")))
    }

    /// Like [`Node::as_bool`], but returns an error that describes the actual value.
    pub fn expect_bool(&self) -> Result<bool, Box<Diagnostic>> {
        self.as_bool().ok_or_else(|| Box::new(self.mismatch("true or false")))
    }

    /// Like [`Node::as_i64`], but returns an error that describes the actual value.
    pub fn expect_i64(&self) -> Result<i64, Box<Diagnostic>> {
        self.as_i64().ok_or_else(|| Box::new(self.mismatch("an integer")))
    }

    /// Like [`Node::as_list`], but returns an error that describes the actual value.
    pub fn expect_list(&self) -> Result<&[Node], Box<Diagnostic>> {
        self.as_list().ok_or_else(|| Box::new(self.mismatch("a list")))
    }

    /// Like [`Node::as_map`], but returns an error that describes the actual value.
    pub fn expect_map(&self) -> Result<&[Entry], Box<Diagnostic>> {
        self.as_map().ok_or_else(|| Box::new(self.mismatch("a mapping")))
    }

    /// Returns a type mismatch error at this value's position. The caller adds the field and the service. An
    /// interpolated value is not shown, because it may be secret.
    pub fn mismatch(&self, expected: &str) -> Diagnostic {
        let message = match self.as_scalar() {
            Some(scalar) if scalar.interpolated => {
                format!(
                    "must be {expected}, not the value that interpolation produced (hidden because it may be a secret)"
                )
            }
            Some(scalar) if !scalar.is_null() => {
                format!("must be {expected}, not {}", super::scalar::quote(&scalar.text))
            }
            Some(_) | None => format!("must be {expected}, not {}", self.kind()),
        };
        Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).at(&self.at)
    }
}

impl Scalar {
    /// Returns whether this is an unquoted `null`, `Null`, `NULL` or `~`, or an omitted value.
    pub fn is_null(&self) -> bool {
        self.plain && super::scalar::is_null(&self.text)
    }

    fn kind(&self) -> &'static str {
        match super::scalar::resolve(&self.text) {
            _ if !self.plain => "a string",
            super::scalar::CoreType::Null => "null",
            super::scalar::CoreType::Bool => "a boolean",
            super::scalar::CoreType::Integer | super::scalar::CoreType::Float => "a number",
            super::scalar::CoreType::String => "a string",
        }
    }
}
