//! Merges compose documents according to the Compose specification.
//!
//! Later files are merged over earlier ones, and a service is merged over the service that it extends. By default, maps
//! are merged by key, lists are appended, and other values are replaced; [`rules`] lists the exceptions. `!override`
//! replaces a value and `!reset` removes it. Both tags are kept on the result, because the result may itself be merged
//! over an earlier file. Finally, [`finish`] removes the tags and duplicate list entries.

mod rules;
mod unique;

#[cfg(test)]
mod tests;

use std::collections::HashMap;

use jaco_types::ErrorCode;

use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::yaml::{Entry, MergeTag, Node, Position, Scalar, Value};
use rules::Rule;

/// Merges `overlay` on top of `base`. `path` is the key path of both values and selects the merge rule: it is empty for
/// whole documents, and `["services", "web"]` for a service.
pub(crate) fn merge(base: Node, overlay: Node, path: &mut Vec<String>, diagnostics: &mut Diagnostics) -> Node {
    match (base.tag, overlay.tag) {
        (_, MergeTag::Reset | MergeTag::Override) => return overlay,
        (MergeTag::Reset, MergeTag::None) => return Node { tag: MergeTag::Override, ..overlay },
        (MergeTag::None | MergeTag::Override, MergeTag::None) => {}
    }
    let tag = base.tag;
    let segments: Vec<&str> = path.iter().map(String::as_str).collect();
    let rule = rules::rule(&segments);
    let (base, overlay) = match rule {
        Rule::Replace => return if overlay.is_null() { base } else { Node { tag, ..overlay } },
        Rule::KeyValue { bare } => match (key_value(base, bare), key_value(overlay, bare)) {
            (Ok(base), Ok(overlay)) => return Node { tag, ..replace_keys(base, overlay) },
            (Ok(base) | Err(base), Ok(overlay) | Err(overlay)) => (base, overlay),
        },
        Rule::Sequence => (sequence(base), sequence(overlay)),
        Rule::DependsOn => (rules::depends_on_map(base), rules::depends_on_map(overlay)),
        Rule::Networks => (rules::network_map(base), rules::network_map(overlay)),
        Rule::Build => (rules::build_map(base), rules::build_map(overlay)),
        Rule::Logging if rules::drivers_differ(&base, &overlay) => return Node { tag, ..overlay },
        Rule::Ulimit if base.as_map().is_none() || overlay.as_map().is_none() => return Node { tag, ..overlay },
        Rule::Subnets => return Node { tag, ..rules::merge_subnets(base, overlay, path, diagnostics) },
        Rule::General | Rule::Logging | Rule::Ulimit => (base, overlay),
    };
    Node { tag, ..merge_general(base, overlay, path, diagnostics) }
}

fn merge_general(base: Node, overlay: Node, path: &mut Vec<String>, diagnostics: &mut Diagnostics) -> Node {
    if overlay.is_null() {
        return base;
    }
    if base.is_null() {
        return overlay;
    }
    let base_kind = base.kind();
    let overlay_kind = overlay.kind();
    let overlay_at = overlay.at.clone();
    match (base.value, overlay.value) {
        (Value::Map(entries), Value::Map(overlay)) => {
            Node::map(merge_entries(entries, overlay, path, diagnostics), &base.at)
        }
        (Value::List(mut items), Value::List(overlay)) => {
            items.extend(overlay);
            Node::list(items, &base.at)
        }
        (Value::Scalar(_), Value::Scalar(scalar)) => {
            Node { value: Value::Scalar(scalar), at: overlay_at, tag: MergeTag::None }
        }
        // The long syntax of a key may replace its short syntax, such as a device list over `gpus: all`.
        (Value::Scalar(_), value @ (Value::List(_) | Value::Map(_))) => {
            Node { value, at: overlay_at, tag: MergeTag::None }
        }
        (value @ (Value::List(_) | Value::Map(_)), Value::Scalar(_) | Value::List(_) | Value::Map(_)) => {
            let location = format!("{}:{}", base.at.file, base.at.line);
            let message =
                format!("cannot merge {overlay_kind} over {base_kind} ({location}); use `!override` to replace it");
            let error = Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message);
            diagnostics.push(error.at(&overlay_at).field(path.join(".")));
            Node { value, at: base.at, tag: MergeTag::None }
        }
    }
}

fn merge_entries(
    base: Vec<Entry>,
    overlay: Vec<Entry>,
    path: &mut Vec<String>,
    diagnostics: &mut Diagnostics,
) -> Vec<Entry> {
    let mut index: HashMap<String, usize> = base.iter().enumerate().map(|(i, e)| (e.key.clone(), i)).collect();
    let mut result: Vec<Entry> = base;
    for entry in overlay {
        let Some(existing) = index.get(&entry.key).and_then(|i| result.get_mut(*i)) else {
            index.insert(entry.key.clone(), result.len());
            result.push(entry);
            continue;
        };
        let placeholder = Node::null(&entry.at);
        let base = std::mem::replace(&mut existing.value, placeholder);
        path.push(entry.key);
        existing.value = merge(base, entry.value, path, diagnostics);
        existing.at = entry.at;
        path.pop();
    }
    result
}

/// Converts `["A=1", "B"]` to `{A: 1, B: …}`. A map is returned unchanged. Any other value is returned unchanged in
/// `Err`.
pub(crate) fn key_value(node: Node, bare: BareValue) -> Result<Node, Node> {
    let Value::List(items) = &node.value else {
        return if node.as_map().is_some() { Ok(node) } else { Err(node) };
    };
    let mut entries: Vec<Entry> = Vec::with_capacity(items.len());
    let mut index: HashMap<String, usize> = HashMap::new();
    for item in items {
        let Value::Scalar(scalar) = &item.value else { return Err(node) };
        if item.tag == MergeTag::Reset {
            continue;
        }
        let entry = pair(scalar, &item.at, bare);
        match index.get(&entry.key).and_then(|i| entries.get_mut(*i)) {
            Some(existing) => *existing = entry,
            None => {
                index.insert(entry.key.clone(), entries.len());
                entries.push(entry);
            }
        }
    }
    Ok(Node { value: Value::Map(entries), at: node.at, tag: node.tag })
}

/// The value of a list entry without `=`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BareValue {
    /// Null, for an environment variable that later takes its value from the project variables.
    Null,
    /// An empty string, for a label.
    Empty,
}

fn pair(scalar: &Scalar, at: &Position, bare: BareValue) -> Entry {
    let value = |text: &str| {
        let scalar = Scalar { text: text.to_owned(), plain: false, interpolated: scalar.interpolated };
        Node { value: Value::Scalar(scalar), at: at.clone(), tag: MergeTag::None }
    };
    match (scalar.text.split_once('='), bare) {
        (Some((key, text)), _) => Entry { key: key.to_owned(), at: at.clone(), value: value(text) },
        (None, BareValue::Null) => Entry { key: scalar.text.clone(), at: at.clone(), value: Node::null(at) },
        (None, BareValue::Empty) => Entry { key: scalar.text.clone(), at: at.clone(), value: value("") },
    }
}

/// Replaces entries of `base` with the entries of `overlay` that have the same key, even if the new value is null.
fn replace_keys(base: Node, overlay: Node) -> Node {
    let (Value::Map(mut result), Value::Map(entries), at) = (base.value, overlay.value, base.at) else {
        return Node::null(&overlay.at);
    };
    let mut index: HashMap<String, usize> = result.iter().enumerate().map(|(i, e)| (e.key.clone(), i)).collect();
    for entry in entries {
        match index.get(&entry.key).and_then(|i| result.get_mut(*i)) {
            Some(existing) => *existing = entry,
            None => {
                index.insert(entry.key.clone(), result.len());
                result.push(entry);
            }
        }
    }
    Node::map(result, &at)
}

/// Wraps a single value in a list.
fn sequence(node: Node) -> Node {
    match &node.value {
        Value::Scalar(scalar) if !scalar.is_null() => {
            let at = node.at.clone();
            let tag = node.tag;
            Node { value: Value::List(vec![Node { tag: MergeTag::None, ..node }]), at, tag }
        }
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => node,
    }
}

/// Completes a merge: removes the keys and items tagged `!reset`, and then all tags. If list entries have the same key
/// (a variable name, a mount target, a port), the last one is kept at the position of the first.
pub(crate) fn finish(document: &mut Node) {
    drop_tags(document);
    unique::apply(document, &mut Vec::new());
}

fn drop_tags(node: &mut Node) {
    node.tag = MergeTag::None;
    match &mut node.value {
        Value::Scalar(_) => {}
        Value::List(items) => {
            items.retain(|item| item.tag != MergeTag::Reset);
            items.iter_mut().for_each(drop_tags);
        }
        Value::Map(entries) => {
            entries.retain(|entry| entry.value.tag != MergeTag::Reset);
            entries.iter_mut().for_each(|entry| drop_tags(&mut entry.value));
        }
    }
}
