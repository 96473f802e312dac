//! Pairs a YAML value with its dotted path and its position in the file.

use crate::{Entry, Node, Position, Scalar, Value};

/// A value and its dotted path.
#[derive(Debug, Clone)]
pub(crate) struct Field<'a> {
    /// The dotted path, such as `services.web.ports[0]`.
    pub(crate) path: String,
    /// The value.
    pub(crate) node: &'a Node,
    /// The position to use in diagnostics: the key's position for a value in a mapping, otherwise the value's position.
    at: &'a Position,
}

/// The dotted path and position of a value, kept for later checks.
#[derive(Debug, Clone)]
pub(crate) struct FieldPosition {
    path: String,
    at: Position,
}

/// Provides the dotted path and position for a diagnostic.
pub(crate) trait Located {
    /// Returns the dotted path.
    fn path(&self) -> &str;
    /// Returns the position in the file.
    fn at(&self) -> &Position;
}

impl Located for Field<'_> {
    fn path(&self) -> &str {
        &self.path
    }
    fn at(&self) -> &Position {
        self.at
    }
}

impl Located for FieldPosition {
    fn path(&self) -> &str {
        &self.path
    }
    fn at(&self) -> &Position {
        &self.at
    }
}

impl<'a> Field<'a> {
    /// Returns the field for the whole document.
    pub(crate) fn root(node: &'a Node) -> Self {
        Field { path: String::new(), node, at: &node.at }
    }

    /// Returns the field for a mapping entry.
    pub(crate) fn child(&self, entry: &'a Entry) -> Field<'a> {
        let path = if self.path.is_empty() { entry.key.clone() } else { format!("{}.{}", self.path, entry.key) };
        Field { path, node: &entry.value, at: &entry.at }
    }

    /// Returns the field for a list item.
    pub(crate) fn item(&self, index: usize, node: &'a Node) -> Field<'a> {
        Field { path: format!("{}[{index}]", self.path), node, at: &node.at }
    }

    /// Returns the path and position without the value.
    pub(crate) fn position(&self) -> FieldPosition {
        FieldPosition { path: self.path.clone(), at: self.at.clone() }
    }

    /// Returns the scalar, or `None` for a list or mapping.
    pub(crate) fn scalar(&self) -> Option<&'a Scalar> {
        match &self.node.value {
            Value::Scalar(scalar) => Some(scalar),
            Value::List(_) | Value::Map(_) => None,
        }
    }

    /// Returns whether the value is null or omitted.
    pub(crate) fn is_null(&self) -> bool {
        self.node.is_null()
    }

    /// Returns whether the value is equivalent to omitting the key: null, `false`, or an empty string, list or mapping.
    pub(crate) fn is_unset(&self) -> bool {
        match &self.node.value {
            Value::Scalar(scalar) => {
                self.is_null() || scalar.text.is_empty() || scalar.text.eq_ignore_ascii_case("false")
            }
            Value::List(items) => items.is_empty(),
            Value::Map(entries) => entries.is_empty(),
        }
    }
}
