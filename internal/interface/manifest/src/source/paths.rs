//! Joins and normalizes paths lexically, and rebases the relative paths of a document onto another directory.

use crate::yaml::{Node, Value};

/// Returns the directory part of a path, which is empty for a bare file name.
pub(super) fn directory(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) => "/",
        Some((directory, _)) => directory,
        None => "",
    }
}

/// Joins a path to `directory`. An absolute path is returned unchanged.
pub(super) fn join(directory: &str, path: &str) -> String {
    if directory.is_empty() || path.starts_with('/') {
        return path.to_owned();
    }
    let path = path.strip_prefix("./").unwrap_or(path);
    format!("{}/{path}", directory.trim_end_matches('/'))
}

/// Removes `.` components, and `..` where possible. The current directory becomes an empty string.
pub(crate) fn normalize(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => {
                parts.pop();
            }
            ".." if path.starts_with('/') => {}
            _ => parts.push(part),
        }
    }
    let joined = parts.join("/");
    if path.starts_with('/') { format!("/{joined}") } else { joined }
}

/// Returns whether the path refers to a Git repository, a registry or a web server.
pub(super) fn is_remote(path: &str) -> bool {
    let lower = path.to_ascii_lowercase();
    ["http://", "https://", "git://", "ssh://", "git@", "oci://", "oci:", "github.com/"]
        .iter()
        .any(|prefix| lower.starts_with(prefix))
}

/// Resolves a path against `base`, and returns it in the form that compose files use: `./a`, `../a` or `/a`.
pub(crate) fn rebased(base: &str, path: &str) -> String {
    let resolved = normalize(&join(base, path));
    if resolved.is_empty() {
        ".".to_owned()
    } else if resolved.starts_with('/') || resolved.starts_with("../") || resolved == ".." {
        resolved
    } else {
        format!("./{resolved}")
    }
}

/// Rewrites the relative paths of a document from `base` to the project directory. `base` is itself relative to the
/// project directory.
pub(super) fn rebase(document: &mut Node, base: &str) {
    if normalize(base).is_empty() {
        return;
    }
    for service in children(document, "services") {
        rebase_service(service, base);
    }
    for section in ["secrets", "configs"] {
        for resource in children(document, section) {
            rebase_path(resource.get_mut("file"), base, is_relative);
        }
    }
    for volume in children(document, "volumes") {
        if let Some(options) = volume.get_mut("driver_opts") {
            let bind = options.get("o").and_then(Node::as_str).is_some_and(|o| o.split(',').any(|o| o == "bind"));
            if bind {
                rebase_path(options.get_mut("device"), base, is_relative);
            }
        }
    }
}

/// Sets the context of an included project's builds to that project's directory, unless they specify one.
pub(super) fn set_default_contexts(document: &mut Node, base: &str) {
    for build in children(document, "services").into_iter().filter_map(|service| service.get_mut("build")) {
        if build.as_map().is_some() && build.get("context").is_none() {
            let at = build.at.clone();
            build.set("context", &at, Node::string(rebased(base, "."), &at));
        }
    }
}

fn rebase_service(service: &mut Node, base: &str) {
    for key in ["env_file", "label_file"] {
        if let Some(node) = service.get_mut(key) {
            for_each_item(node, |item| {
                let target = if item.as_map().is_some() { item.get_mut("path") } else { Some(item) };
                rebase_path(target, base, is_relative);
            });
        }
    }
    if let Some(Value::List(mounts)) = service.get_mut("volumes").map(|node| &mut node.value) {
        for mount in mounts {
            if mount.as_map().is_some() {
                if mount.get("type").and_then(Node::as_str) == Some("bind") {
                    rebase_path(mount.get_mut("source"), base, is_relative);
                }
            } else {
                rebase_short_mount(mount, base);
            }
        }
    }
    if let Some(build) = service.get_mut("build") {
        if build.as_map().is_some() {
            rebase_path(build.get_mut("context"), base, is_relative);
            if let Some(contexts) = build.get_mut("additional_contexts") {
                rebase_additional_contexts(contexts, base);
            }
        } else {
            rebase_path(Some(build), base, is_relative);
        }
    }
    let watch = service.get_mut("develop").and_then(|develop| develop.get_mut("watch"));
    if let Some(watch) = watch {
        for_each_item(watch, |rule| rebase_path(rule.get_mut("path"), base, is_relative));
    }
}

/// Rebases the directories in a mapping or in a list of `name=value` entries.
fn rebase_additional_contexts(contexts: &mut Node, base: &str) {
    let is_directory = |text: &str| is_relative(text) && !text.starts_with("service:");
    if let Value::Map(entries) = &mut contexts.value {
        entries.iter_mut().for_each(|entry| rebase_path(Some(&mut entry.value), base, is_directory));
        return;
    }
    for_each_item(contexts, |item| {
        if let Value::Scalar(scalar) = &mut item.value
            && let Some((name, path)) = scalar.text.split_once('=')
            && is_directory(path)
        {
            scalar.text = format!("{name}={}", rebased(base, path));
        }
    });
}

/// Rebases a mount such as `./a:/b:ro`. A source without a leading dot is a volume name or an absolute path.
fn rebase_short_mount(mount: &mut Node, base: &str) {
    let Value::Scalar(scalar) = &mut mount.value else { return };
    if let Some((source, rest)) = scalar.text.split_once(':')
        && starts_with_dot(source)
    {
        scalar.text = format!("{}:{rest}", rebased(base, source));
    }
}

/// Returns whether the path is relative: not absolute, not in a home directory, and not remote.
fn is_relative(path: &str) -> bool {
    !path.is_empty() && !path.starts_with(['/', '~']) && !path.contains("://") && !is_remote(path)
}

fn starts_with_dot(path: &str) -> bool {
    path.starts_with('.')
}

fn rebase_path(node: Option<&mut Node>, base: &str, applies: fn(&str) -> bool) {
    if let Some(Value::Scalar(scalar)) = node.map(|node| &mut node.value)
        && applies(&scalar.text)
        && !scalar.is_null()
    {
        scalar.text = rebased(base, &scalar.text);
    }
}

/// Calls `visit` for each item of a list, or for the value itself if it is not a list.
fn for_each_item(node: &mut Node, mut visit: impl FnMut(&mut Node)) {
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(visit),
        Value::Scalar(_) | Value::Map(_) => visit(node),
    }
}

/// Returns the values of a top-level section.
pub(super) fn children<'a>(document: &'a mut Node, section: &str) -> Vec<&'a mut Node> {
    match document.get_mut(section).map(|node| &mut node.value) {
        Some(Value::Map(entries)) => entries.iter_mut().map(|entry| &mut entry.value).collect(),
        Some(Value::Scalar(_) | Value::List(_)) | None => Vec::new(),
    }
}
