//! Parses release versions and validates release URLs.

use crate::{ErrorCode, UserError};

const MAX_URL_BYTES: usize = 1024;

/// Parses `major.minor.patch`, ignoring any suffix.
pub fn parse_version(text: &str) -> Option<(u64, u64, u64)> {
    let numbers = text.split(['-', '+']).next()?;
    let mut parts = numbers.split('.').map(|part| part.parse::<u64>().ok());
    let version = (parts.next()??, parts.next()??, parts.next()??);
    parts.next().is_none().then_some(version)
}

/// Validates a release URL. It must not contain a password or token, because it is visible in the cluster state and the
/// process list.
///
/// # Errors
/// `validation_failed`.
pub fn check_release_url(url: &str) -> Result<(), UserError> {
    let host = url.strip_prefix("https://").and_then(|rest| rest.split('/').next());
    let is_well_formed =
        url.len() <= MAX_URL_BYTES && url.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#".contains(&byte));
    if is_well_formed && host.is_some_and(|host| !host.is_empty() && !host.contains('@')) {
        return Ok(());
    }
    let text =
        "--url must be the https:// URL of a release directory or tarball, without credentials or a query string";
    Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "url"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_https_urls_name_a_release() {
        assert!(check_release_url("https://example.org:8443/jaco/0.1.0/").is_ok());
        let long = format!("https://a/{}", "a".repeat(MAX_URL_BYTES));
        for url in [
            "http://a/",
            "file:///a",
            "https://",
            "https://u:p@a/",
            "https://a/?token=1",
            "https://a/ b",
            "-K/a",
            &long,
        ] {
            assert!(check_release_url(url).is_err(), "{url}");
        }
    }
}
