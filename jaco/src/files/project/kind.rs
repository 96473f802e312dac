//! Detects whether a path argument is a directory, a `jaco.yaml` or a compose file.

use std::path::Path;

use jaco_manifest::yaml::{Budget, load};
use jaco_manifest::{Disk, Files, ReadError};
use jaco_types::UserError;

use super::path_text::{file_name, invalid_path, quote};

/// The kinds of path arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Directory,
    Jaco,
    Compose,
}

pub(super) fn kind_of(path: &str) -> Result<Kind, UserError> {
    let text = match Disk::new(".").read(path) {
        Ok(text) => text,
        Err(ReadError::NotAFile) if Path::new(path).is_dir() => return Ok(Kind::Directory),
        Err(ReadError::NotFound) => return Err(not_found_error(path)),
        Err(error) => return Err(invalid_path(&format!("{}: {error}", quote(path)), path)),
    };
    if text.starts_with(b"apiVersion:") || text.windows(12).any(|part| part == b"\napiVersion:") {
        let text = format!("{} is a Kubernetes manifest; JACO deploys compose files", quote(path));
        return Err(invalid_path(&text, path));
    }
    Ok(kind_by_content(path, &text))
}

/// Detects a file's kind from its keys. Falls back to the file name if the keys are ambiguous or the text is invalid.
fn kind_by_content(path: &str, text: &[u8]) -> Kind {
    let by_name = if file_name(path).starts_with("jaco.") { Kind::Jaco } else { Kind::Compose };
    let Ok(node) = load(path, text, Budget::default()) else { return by_name };
    let has = |keys: &[&str]| keys.iter().any(|key| node.get(key).is_some());
    let services = node.get("services");
    if has(&["deployment", "routes", "acme", "acme_email"]) || services.is_some_and(|node| node.as_list().is_some()) {
        Kind::Jaco
    } else if has(&["name", "include", "version"]) || services.is_some_and(|node| node.as_map().is_some()) {
        Kind::Compose
    } else {
        by_name
    }
}

fn not_found_error(path: &str) -> UserError {
    let reason = if path == "-" {
        "reading from standard input is not supported; write the text to a file first".to_owned()
    } else if path.contains("://") {
        format!("{} is not a local path; download it first", quote(path))
    } else if path.contains(['/', '.']) {
        format!("no such file or directory: {}", quote(path))
    } else {
        format!(
            "no such file or directory: {}; specify a path rather than a name, because a deployment is applied as a \
             whole",
            quote(path)
        )
    };
    invalid_path(&reason, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_kind_is_detected_by_content_and_then_by_name() {
        for (path, text, kind) in [
            ("jaco.yaml", "services: {web: {image: a}}", Kind::Compose),
            ("compose.yml", "deployment: shop", Kind::Jaco),
            ("x.yml", "services: [{name: web, replicas: 2}]", Kind::Jaco),
            ("x.yml", "name: shop\nservices: {}", Kind::Compose),
            ("jaco.yaml", "", Kind::Jaco),
            ("jaco.yaml", "deployment: [", Kind::Jaco),
            ("stack.yml", "services: [", Kind::Compose),
        ] {
            assert_eq!(kind_by_content(path, text.as_bytes()), kind, "{path}: {text}");
        }
    }
}
