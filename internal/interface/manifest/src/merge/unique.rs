//! Removes duplicate list entries. If entries have the same key, the last one is kept at the position of the first.

use std::collections::HashMap;

use crate::yaml::{Node, Value};

/// The part of an entry that must be unique within its list.
#[derive(Debug, Clone, Copy)]
enum Key {
    /// The entire string.
    Text,
    /// The text before `=`.
    Name,
    /// The host IP, published port, container port and protocol.
    Port,
    /// The container path.
    Mount,
    /// The container path, or the host path if there is none.
    Device,
    /// The container path of a secret or config. The field is the directory that a relative name is resolved against.
    File(&'static str),
    /// The text before `:`.
    Path,
    /// The path of an `env_file`.
    EnvFile,
}

fn key(path: &[&str]) -> Option<Key> {
    match path {
        ["services", _, inner @ ..] => service_key(inner),
        ["networks" | "volumes" | "secrets" | "configs", _, "labels"] => Some(Key::Name),
        _ => None,
    }
}

fn service_key(path: &[&str]) -> Option<Key> {
    match path {
        ["environment" | "labels" | "annotations" | "sysctls"]
        | ["deploy", "labels"]
        | ["build", "args" | "labels" | "additional_contexts"] => Some(Key::Name),
        [
            "cap_add" | "cap_drop" | "dns" | "dns_opt" | "dns_search" | "expose" | "links" | "profiles" | "extra_hosts",
        ]
        | ["networks", _, "aliases" | "link_local_ips"]
        | ["build", "tags" | "platforms"] => Some(Key::Text),
        ["ports"] => Some(Key::Port),
        ["volumes"] => Some(Key::Mount),
        ["devices"] => Some(Key::Device),
        ["secrets"] => Some(Key::File("/run/secrets")),
        ["configs"] => Some(Key::File("")),
        ["tmpfs"] => Some(Key::Path),
        ["env_file"] => Some(Key::EnvFile),
        _ => None,
    }
}

pub(super) fn apply(node: &mut Node, path: &mut Vec<String>) {
    match &mut node.value {
        Value::Scalar(_) => {}
        Value::List(items) => {
            let segments: Vec<&str> = path.iter().map(String::as_str).collect();
            if let Some(key) = key(&segments) {
                let all = std::mem::take(items);
                *items = keep_last(all, key);
            }
        }
        // Lists with unique entries are at most five levels deep.
        Value::Map(entries) if path.len() < 5 => {
            for entry in entries {
                path.push(entry.key.clone());
                apply(&mut entry.value, path);
                path.pop();
            }
        }
        Value::Map(_) => {}
    }
}

fn keep_last(items: Vec<Node>, key: Key) -> Vec<Node> {
    let mut index: HashMap<String, usize> = HashMap::new();
    let mut result: Vec<Node> = Vec::with_capacity(items.len());
    for item in items {
        let first = entry_key(&item, key).and_then(|text| {
            let first_index = index.get(&text).copied();
            if first_index.is_none() {
                index.insert(text, result.len());
            }
            first_index
        });
        match first.and_then(|index| result.get_mut(index)) {
            Some(earlier) => *earlier = item,
            None => result.push(item),
        }
    }
    result
}

/// Returns the key of an entry. A malformed entry has no key and stays in the list, so that the field's parser reports
/// it.
fn entry_key(item: &Node, key: Key) -> Option<String> {
    let field = |name: &str| item.get(name).and_then(Node::as_str);
    match key {
        Key::Text => item.as_str().map(str::to_owned),
        Key::Name => item.as_str().map(|text| text.split_once('=').map_or(text, |(name, _)| name).to_owned()),
        Key::Path => item.as_str().map(|text| text.split_once(':').map_or(text, |(path, _)| path).to_owned()),
        Key::EnvFile => item.as_str().or_else(|| field("path")).map(str::to_owned),
        Key::Port => match item.as_str() {
            Some(text) => Some(short_port(text)),
            None => field("target").map(|target| {
                let ip = field("host_ip").unwrap_or_default();
                let published = field("published").unwrap_or_default();
                port_key(ip, published, target, field("protocol").unwrap_or("tcp"))
            }),
        },
        Key::Mount => match item.as_str() {
            Some(text) => Some(mount_target(text)),
            None => field("target").map(trim_trailing_slashes),
        },
        Key::Device => match item.as_str() {
            Some(text) => {
                let mut parts = text.split(':');
                let source = parts.next().unwrap_or_default();
                Some(trim_trailing_slashes(parts.next().unwrap_or(source)))
            }
            None => field("target").or_else(|| field("source")).map(trim_trailing_slashes),
        },
        Key::File(directory) => {
            let absolute_path = |name: &str| {
                if name.starts_with('/') { name.to_owned() } else { format!("{directory}/{name}") }
            };
            item.as_str().or_else(|| field("target")).or_else(|| field("source")).map(absolute_path)
        }
    }
}

fn port_key(ip: &str, published: &str, target: &str, protocol: &str) -> String {
    let ip = if ip.is_empty() { "0.0.0.0" } else { ip };
    format!("{ip}|{published}|{target}|{}", protocol.to_ascii_lowercase())
}

/// Returns the key of `[ip:][published:]target[/protocol]`. Parses from the right, because an IPv6 address contains
/// colons.
fn short_port(text: &str) -> String {
    let (rest, protocol) = text.rsplit_once('/').unwrap_or((text, "tcp"));
    let (rest, target) = rest.rsplit_once(':').unwrap_or(("", rest));
    let (ip, published) = rest.rsplit_once(':').unwrap_or(("", rest));
    port_key(ip, published, target, protocol)
}

/// Returns the target of `target`, `source:target` or `source:target:options`.
fn mount_target(text: &str) -> String {
    trim_trailing_slashes(text.split(':').nth(1).unwrap_or(text))
}

fn trim_trailing_slashes(path: &str) -> String {
    let trimmed = path.trim_end_matches('/');
    if trimmed.is_empty() { path.to_owned() } else { trimmed.to_owned() }
}
