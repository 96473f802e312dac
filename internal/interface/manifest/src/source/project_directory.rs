//! Resolves `${PWD}` to the project directory.
//!
//! A plain absolute path would be treated as a host path. While the files are read, `PWD` therefore ends in a marker
//! suffix, `/././.`, which does not change the directory that it refers to. After the files are merged, project paths
//! with the marker become relative, and the marker is removed from all other strings.

use crate::yaml::{Node, Value};

/// Returns the value that `PWD` has while the files are read.
pub(super) fn marked(directory: &str) -> String {
    format!("{directory}/././.")
}

pub(super) fn unmarked(text: &str, directory: &str) -> String {
    text.replace(&marked(directory), directory)
}

/// Replaces the marked project directory in a merged tree.
pub(super) fn resolve(node: &mut Node, directory: &str) {
    walk(node, directory, &mut Vec::new());
}

fn walk(node: &mut Node, directory: &str, keys: &mut Vec<String>) {
    match &mut node.value {
        Value::Scalar(scalar) if scalar.interpolated => {
            if let Some(rest) = scalar.text.strip_prefix(&marked(directory))
                && is_project_path(keys)
            {
                scalar.text = format!(".{rest}");
            }
            scalar.text = unmarked(&scalar.text, directory);
        }
        Value::Scalar(_) => {}
        Value::List(items) => items.iter_mut().for_each(|item| walk(item, directory, keys)),
        Value::Map(entries) => {
            for entry in entries {
                keys.push(entry.key.clone());
                walk(&mut entry.value, directory, keys);
                keys.pop();
            }
        }
    }
}

fn is_project_path(keys: &[String]) -> bool {
    let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
    matches!(
        keys.as_slice(),
        ["services", _, "volumes" | "build"]
            | ["services", _, "volumes", "source"]
            | ["services", _, "build", "context"]
            | ["secrets" | "configs", _, "file"]
    )
}
