//! Serializes the client's resolved compose document to YAML, and reconstructs that document in the daemon.

use std::collections::HashSet;

use jaco_types::ErrorCode;

use super::profiles;
use crate::diagnostic::{Diagnostic, Diagnostics, Severity};
use crate::merge;
use crate::yaml::{Budget, Entry, Node, Value, emit, load};

/// The top-level key that lists the interpolated values as JSON pointers, so that the daemon can redact them. It is an
/// extension key, so any compose parser still accepts the document.
const INTERPOLATED_KEY: &str = "x-jaco-interpolated";

/// Renders a resolved tree as YAML, including the list of interpolated values.
pub(super) fn render(tree: &Node) -> String {
    let mut pointers = Vec::new();
    collect(tree, &mut String::new(), &mut pointers);
    let mut tree = tree.clone();
    tree.remove(INTERPOLATED_KEY);
    if !pointers.is_empty() {
        let at = tree.at.clone();
        let items = pointers.into_iter().map(|pointer| Node::string(pointer, &at)).collect();
        tree.set(INTERPOLATED_KEY, &at, Node::list(items, &at));
    }
    emit(&tree)
}

fn collect(node: &Node, pointer: &mut String, pointers: &mut Vec<String>) {
    match &node.value {
        Value::Scalar(scalar) => {
            if scalar.interpolated {
                pointers.push(pointer.clone());
            }
        }
        Value::List(items) => {
            for (index, item) in items.iter().enumerate() {
                descend(pointer, &index.to_string(), |pointer| collect(item, pointer, pointers));
            }
        }
        Value::Map(entries) => {
            for entry in entries {
                descend(pointer, &escaped(&entry.key), |pointer| collect(&entry.value, pointer, pointers));
            }
        }
    }
}

fn mark(node: &mut Node, pointer: &mut String, pointers: &HashSet<String>) {
    match &mut node.value {
        Value::Scalar(scalar) => scalar.interpolated = pointers.contains(pointer.as_str()),
        Value::List(items) => {
            for (index, item) in items.iter_mut().enumerate() {
                descend(pointer, &index.to_string(), |pointer| mark(item, pointer, pointers));
            }
        }
        Value::Map(entries) => {
            for entry in entries {
                descend(pointer, &escaped(&entry.key), |pointer| mark(&mut entry.value, pointer, pointers));
            }
        }
    }
}

fn descend(pointer: &mut String, segment: &str, visit: impl FnOnce(&mut String)) {
    let length = pointer.len();
    pointer.push('/');
    pointer.push_str(segment);
    visit(pointer);
    pointer.truncate(length);
}

/// Returns the service and key of every interpolated value in a submitted document. Returns nothing if the document
/// cannot be parsed.
pub(crate) fn interpolated_service_keys(text: &str) -> Vec<(String, String)> {
    // Most documents have no interpolated values and do not need to be parsed.
    if !text.contains(INTERPOLATED_KEY) {
        return Vec::new();
    }
    let Ok(document) = load("compose.yaml", text.as_bytes(), Budget::default()) else { return Vec::new() };
    let pointers = document.get(INTERPOLATED_KEY).and_then(Node::as_list).unwrap_or_default();
    let service_and_key = |pointer: &str| {
        let mut segments = pointer.strip_prefix("/services/")?.split('/');
        Some((unescaped(segments.next()?), unescaped(segments.next()?)))
    };
    pointers.iter().filter_map(Node::as_str).filter_map(service_and_key).collect()
}

/// Unescapes a JSON pointer segment into a key.
fn unescaped(segment: &str) -> String {
    segment.replace("~1", "/").replace("~0", "~")
}

/// Escapes a key as a JSON pointer segment (RFC 6901).
fn escaped(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// Reconstructs the client's document from the received YAML: flags the interpolated values, and removes `!reset`
/// values, `!override` tags and duplicate list entries. Also removes services that still have profiles, because the
/// client decides which profiles are active. Rejects `include` and `extends`, which only the client can resolve.
pub(crate) fn finish_received(document: &mut Node, diagnostics: &mut Diagnostics) {
    document.remove(super::parsing_mode::MARKER);
    if let Some(Entry { value, .. }) = document.remove(INTERPOLATED_KEY) {
        let pointers = value.as_list().unwrap_or_default().iter().filter_map(Node::as_str).map(str::to_owned).collect();
        mark(document, &mut String::new(), &pointers);
    }
    super::shared_env::restore(document, diagnostics);
    let reject = |entry: &Entry, field: String| {
        let message = format!(
            "`{}` refers to a file and must be resolved before the compose file is sent to the daemon",
            entry.key
        );
        Diagnostic::new(Severity::Error, ErrorCode::ValidationFailed, message).at(&entry.at).field(field)
    };
    if let Some(include) = document.remove("include") {
        diagnostics.push(reject(&include, "include".to_owned()));
    }
    if let Some(Value::Map(services)) = document.get_mut("services").map(|services| &mut services.value) {
        for service in services {
            if let Some(extends) = service.value.remove("extends") {
                let field = format!("services.{}.extends", service.key);
                diagnostics.push(reject(&extends, field).service(&service.key));
            }
        }
    }
    profiles::apply(document, &[], diagnostics);
    merge::finish(document);
}
