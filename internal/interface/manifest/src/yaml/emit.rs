//! Serializes a tree as YAML.
//!
//! The output uses block style, two-space indentation and the tree's key order. A string is quoted whenever a parser
//! could interpret it as another type. The output is deterministic.

use super::node::{Node, Value};
use super::scalar::{CoreType, looks_typed, resolve};

/// Longer keys use the explicit `? ` syntax, because YAML limits implicit keys to 1024 characters.
const MAX_IMPLICIT_KEY_CHARS: usize = 120;

/// Serializes a tree as YAML. Positions, merge tags and the `interpolated` flag are not written.
pub fn emit(node: &Node) -> String {
    let mut out = String::new();
    match &node.value {
        Value::Scalar(_) => {
            scalar(&mut out, node);
            out.push('\n');
        }
        Value::List(_) | Value::Map(_) => collection(&mut out, node, 0),
    }
    out
}

/// Returns whether two trees have the same structure, and scalars with the same text and type. Positions, merge tags
/// and the `interpolated` flag are ignored.
pub fn is_equivalent(a: &Node, b: &Node) -> bool {
    match (&a.value, &b.value) {
        (Value::Scalar(a), Value::Scalar(b)) => {
            let typed = |plain: bool, text: &str| if plain { resolve(text) } else { CoreType::String };
            a.text == b.text && typed(a.plain, &a.text) == typed(b.plain, &b.text)
        }
        (Value::List(a), Value::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_equivalent(a, b)),
        (Value::Map(a), Value::Map(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.key == b.key && is_equivalent(&a.value, &b.value))
        }
        (Value::Scalar(_) | Value::List(_) | Value::Map(_), _) => false,
    }
}

/// Writes a list or map whose lines are indented by `indent`, starting at the beginning of a line.
fn collection(out: &mut String, node: &Node, indent: usize) {
    match &node.value {
        Value::Scalar(_) => {}
        Value::List(items) if items.is_empty() => line(out, indent, "[]"),
        Value::Map(entries) if entries.is_empty() => line(out, indent, "{}"),
        Value::List(items) => {
            for item in items {
                spaces(out, indent);
                out.push('-');
                item_value(out, item, indent);
            }
        }
        Value::Map(entries) => {
            for entry in entries {
                spaces(out, indent);
                if entry.key.chars().nth(MAX_IMPLICIT_KEY_CHARS).is_some() {
                    out.push_str("? ");
                    text(out, &entry.key);
                    out.push('\n');
                    spaces(out, indent);
                } else {
                    text(out, &entry.key);
                }
                out.push(':');
                entry_value(out, &entry.value, indent);
            }
        }
    }
}

/// Writes the value after the `:` of a key.
fn entry_value(out: &mut String, node: &Node, indent: usize) {
    match &node.value {
        Value::List(items) if !items.is_empty() => {
            out.push('\n');
            collection(out, node, indent + 2);
        }
        Value::Map(entries) if !entries.is_empty() => {
            out.push('\n');
            collection(out, node, indent + 2);
        }
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => inline(out, node),
    }
}

/// Writes the value after the `-` of a list item. A map or list begins on the same line.
fn item_value(out: &mut String, node: &Node, indent: usize) {
    let nested = match &node.value {
        Value::Scalar(_) => false,
        Value::List(items) => !items.is_empty(),
        Value::Map(entries) => !entries.is_empty(),
    };
    if !nested {
        inline(out, node);
        return;
    }
    let mut block = String::new();
    collection(&mut block, node, indent + 2);
    out.push(' ');
    out.push_str(block.trim_start_matches(' '));
}

/// Writes a scalar or an empty collection after `:` or `-`, and ends the line.
fn inline(out: &mut String, node: &Node) {
    let before = out.len();
    out.push(' ');
    match &node.value {
        Value::Scalar(_) => scalar(out, node),
        Value::List(_) => out.push_str("[]"),
        Value::Map(_) => out.push_str("{}"),
    }
    if out.len() == before + 1 {
        out.truncate(before);
    }
    out.push('\n');
}

fn scalar(out: &mut String, node: &Node) {
    let Value::Scalar(scalar) = &node.value else { return };
    if scalar.plain && resolve(&scalar.text) != CoreType::String {
        out.push_str(&scalar.text);
    } else {
        text(out, &scalar.text);
    }
}

fn line(out: &mut String, indent: usize, content: &str) {
    spaces(out, indent);
    out.push_str(content);
    out.push('\n');
}

fn spaces(out: &mut String, count: usize) {
    out.extend(std::iter::repeat_n(' ', count));
}

/// Writes a string, unquoted if every YAML version parses it as a plain string, and otherwise in double quotes.
fn text(out: &mut String, text: &str) {
    let word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '/' | '-' | '+' | '@');
    let simple =
        text.chars().all(word) && text.starts_with(|c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '/'));
    if simple && !looks_typed(text) {
        out.push_str(text);
        return;
    }
    out.push('"');
    for c in text.chars() {
        escape(out, c);
    }
    out.push('"');
}

fn escape(out: &mut String, c: char) {
    match c {
        '"' => out.push_str("\\\""),
        '\\' => out.push_str("\\\\"),
        '\n' => out.push_str("\\n"),
        '\r' => out.push_str("\\r"),
        '\t' => out.push_str("\\t"),
        '\0' => out.push_str("\\0"),
        // Escape control characters, YAML 1.1 line breaks, the byte order mark, and characters that YAML forbids.
        '\u{0}'..='\u{1F}' | '\u{7F}'..='\u{A0}' => out.push_str(&format!("\\x{:02X}", u32::from(c))),
        '\u{2028}' | '\u{2029}' | '\u{FEFF}' | '\u{FFFE}' | '\u{FFFF}' => {
            out.push_str(&format!("\\u{:04X}", u32::from(c)));
        }
        c => out.push(c),
    }
}
