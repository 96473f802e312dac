//! Selects the merge rule for each key.
//!
//! Source: "Merge and override" in the Compose specification.

use crate::diagnostic::Diagnostics;
use crate::yaml::{Entry, Node, Value};

use super::BareValue;

/// How the values of one key are merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    /// Maps are merged by key, lists are appended, and scalars are replaced.
    General,
    /// The later value replaces the earlier one.
    Replace,
    /// Entries in either the `A: 1` or the `A=1` form are merged by name.
    KeyValue { bare: BareValue },
    /// A string or a list of strings, which are appended.
    Sequence,
    /// `depends_on`: a list is treated as a map with default conditions.
    DependsOn,
    /// A service's `networks`: a list is treated as a map with null values.
    Networks,
    /// `build`: a string is treated as a map with that `context`.
    Build,
    /// `logging`: replaced if the drivers differ, otherwise merged.
    Logging,
    /// An entry of `ulimits`: merged if both values are maps, otherwise replaced.
    Ulimit,
    /// `ipam.config`: pools are merged by subnet.
    Subnets,
}

pub(super) fn rule(path: &[&str]) -> Rule {
    match path {
        ["services", _, inner @ ..] => service_rule(inner),
        ["networks", _, "ipam", "config"] => Rule::Subnets,
        ["networks" | "volumes" | "secrets" | "configs", _, "labels"] => Rule::KeyValue { bare: BareValue::Empty },
        _ => Rule::General,
    }
}

fn service_rule(path: &[&str]) -> Rule {
    match path {
        ["command" | "entrypoint"] | ["healthcheck", "test"] => Rule::Replace,
        ["environment"] | ["build", "args"] => Rule::KeyValue { bare: BareValue::Null },
        ["labels" | "annotations" | "sysctls"] | ["deploy" | "build", "labels"] | ["build", "additional_contexts"] => {
            Rule::KeyValue { bare: BareValue::Empty }
        }
        ["dns" | "dns_search" | "dns_opt" | "tmpfs" | "env_file" | "label_file"] => Rule::Sequence,
        ["depends_on"] => Rule::DependsOn,
        ["networks"] => Rule::Networks,
        ["build"] => Rule::Build,
        ["logging"] => Rule::Logging,
        ["ulimits", _] | ["build", "ulimits", _] => Rule::Ulimit,
        _ => Rule::General,
    }
}

/// Converts `[db]` to `{db: {condition: service_started, required: true}}`.
pub(super) fn depends_on_map(node: Node) -> Node {
    names_map(node, |name| {
        let word = |text: &str| Node::string(text, &name.at);
        let mut required = word("true");
        if let Value::Scalar(scalar) = &mut required.value {
            scalar.plain = true;
        }
        let entry = |key: &str, value| Entry { key: key.to_owned(), at: name.at.clone(), value };
        Node::map(vec![entry("condition", word("service_started")), entry("required", required)], &name.at)
    })
}

/// Converts `[front]` to `{front: null}`.
pub(super) fn network_map(node: Node) -> Node {
    names_map(node, |name| Node::null(&name.at))
}

fn names_map(node: Node, value: impl Fn(&Node) -> Node) -> Node {
    let Some(items) = node.as_list() else { return node };
    let mut entries: Vec<Entry> = Vec::with_capacity(items.len());
    for item in items {
        let Some(name) = item.as_str() else { return node };
        if entries.iter().all(|entry| entry.key != name) {
            entries.push(Entry { key: name.to_owned(), at: item.at.clone(), value: value(item) });
        }
    }
    Node { value: Value::Map(entries), at: node.at, tag: node.tag }
}

/// Converts `build: ./dir` to `build: {context: ./dir}`.
pub(super) fn build_map(node: Node) -> Node {
    if node.as_str().is_none() {
        return node;
    }
    let at = node.at.clone();
    let tag = node.tag;
    let entry = Entry { key: "context".to_owned(), at: at.clone(), value: node };
    Node { tag, ..Node::map(vec![entry], &at) }
}

/// Returns whether both values specify a driver and the drivers differ.
pub(super) fn drivers_differ(base: &Node, overlay: &Node) -> bool {
    let driver = |node: &Node| node.get("driver").and_then(Node::as_str).map(str::to_owned);
    matches!((driver(base), driver(overlay)), (Some(base), Some(overlay)) if base != overlay)
}

/// Merges address pools with the same subnet, and appends all others.
pub(super) fn merge_subnets(base: Node, overlay: Node, path: &mut Vec<String>, diagnostics: &mut Diagnostics) -> Node {
    let (Some(_), Some(_)) = (base.as_list(), overlay.as_list()) else {
        return super::merge_general(base, overlay, path, diagnostics);
    };
    let (Value::List(mut result), Value::List(pools), at) = (base.value, overlay.value, base.at) else {
        return Node::null(&overlay.at);
    };
    for pool in pools {
        let subnet = pool.get("subnet").and_then(Node::as_str).map(str::to_owned);
        let has_same_subnet =
            |candidate: &Node| subnet.is_some() && candidate.get("subnet").and_then(Node::as_str) == subnet.as_deref();
        match result.iter_mut().find(|candidate| has_same_subnet(candidate)) {
            Some(existing) => {
                let base = std::mem::replace(existing, Node::null(&pool.at));
                path.push("[]".to_owned());
                *existing = super::merge(base, pool, path, diagnostics);
                path.pop();
            }
            None => result.push(pool),
        }
    }
    Node::list(result, &at)
}
