//! Handles paths as the texts that the user has typed, so that messages repeat them unchanged. Pure.

use jaco_types::{ErrorCode, UserError};

/// The error for a path that cannot be deployed.
pub(super) fn wrong(message: &str, path: &str) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, message).with("path", path)
}

/// A path in a message. It is never shortened, so that users can copy it.
pub(super) fn quote(path: &str) -> String {
    format!("`{path}`")
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// The folder of a file; empty for a bare name.
pub(super) fn directory_of(path: &str) -> String {
    match path.rsplit_once('/') {
        Some(("", _)) => "/".to_owned(),
        Some((directory, _)) => directory.to_owned(),
        None => String::new(),
    }
}

pub(super) fn join(directory: &str, name: &str) -> String {
    match directory.trim_end_matches('/') {
        "" if directory.is_empty() => name.to_owned(),
        trimmed => format!("{trimmed}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_joined_as_text() {
        assert_eq!([join("", "a"), join("/", "a"), join("b/", "a"), join("b/c", "a")], ["a", "/a", "b/a", "b/c/a"]);
        assert_eq!([directory_of("a"), directory_of("/a"), directory_of("b/a")], ["", "/", "b"]);
    }
}
