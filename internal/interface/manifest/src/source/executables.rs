//! Makes a config or secret executable in the container if its source file is executable. This matches Docker Compose,
//! which bind-mounts the file.

use super::documents::ProjectReader;
use crate::yaml::{Node, Value};

/// Sets `mode: 0555` on each config or secret mount that has an executable source file and no explicit mode.
pub(super) fn apply(reader: &ProjectReader<'_>, document: &mut Node) {
    for section in ["configs", "secrets"] {
        let declared = document.get(section).map(Node::entries).unwrap_or_default().iter();
        let is_executable = |file: &str| reader.files.is_executable(&reader.real_path("", file));
        let executables: Vec<String> = declared
            .filter(|entry| entry.value.get("file").and_then(Node::as_str).is_some_and(is_executable))
            .map(|entry| entry.key.clone())
            .collect();
        let Some(Value::Map(services)) = document.get_mut("services").map(|services| &mut services.value) else {
            return;
        };
        for service in services {
            if let Some(Value::List(mounts)) = service.value.get_mut(section).map(|mounts| &mut mounts.value) {
                mounts.iter_mut().for_each(|mount| set_mode(mount, &executables));
            }
        }
    }
}

fn set_mode(mount: &mut Node, executables: &[String]) {
    let Some(source) = mount.get("source").unwrap_or(mount).as_str().map(str::to_owned) else { return };
    if !executables.contains(&source) || mount.get("mode").is_some() {
        return;
    }
    let at = mount.at.clone();
    if mount.as_map().is_none() {
        *mount = Node::map(Vec::new(), &at);
        mount.set("source", &at, Node::string(source, &at));
    }
    mount.set("mode", &at, Node::string("0555", &at));
}
