//! Manipulates paths as the strings that the user typed, so that messages show them unchanged.

use jaco_types::{ErrorCode, UserError};

/// Returns the error for a path that cannot be deployed.
pub(super) fn invalid_path(message: &str, path: &str) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, message).with("path", path)
}

/// Quotes a path for a message. It is never shortened, so that users can copy it.
pub(super) fn quote(path: &str) -> String {
    format!("`{path}`")
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the directory of a file, or an empty string for a bare name.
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
