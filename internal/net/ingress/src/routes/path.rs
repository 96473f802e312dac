//! Normalizes paths before they are matched against routes. Does no I/O.
//!
//! Many applications treat different spellings of a path as the same path. If the ingress compared paths literally,
//! `//admin` would bypass the route that protects `/admin`, and still reach an application that serves it as `/admin`.

use std::borrow::Cow;
use std::fmt::Write as _;

use http::Uri;
use http::uri::PathAndQuery;

#[cfg(test)]
mod tests;

/// The path traverses above the root (as in `/a/../..`), hides a `..` behind `%2F`, or exceeds 64 KiB when escaped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BadPath;

/// A request target: the normalized path, and the query as it was sent.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) normalized: PathAndQuery,
    /// The target as it was sent, or `None` if it was already normalized.
    pub(crate) original: Option<PathAndQuery>,
    /// The target as seen by an application that treats `%2F` as a slash, or `None` if the path contains no `%2F`.
    pub(crate) slashes_decoded: Option<PathAndQuery>,
}

impl Target {
    pub(crate) fn of(uri: &Uri) -> Result<Self, BadPath> {
        let path = normalize(uri.path())?;
        let slashes_decoded = if path.contains("%2F") {
            let decoded = path.replace("%2F", "/");
            // The two interpretations would refer to different directories, so no route or authorization check could
            // cover both.
            if decoded.split('/').any(|segment| segment == "..") {
                return Err(BadPath);
            }
            Some(with_query(&normalize(&decoded)?, uri.query())?)
        } else {
            None
        };
        let normalized = match (&path, uri.path_and_query()) {
            // The common case, which needs no copy. It excludes an absolute target that has a query but no path.
            (Cow::Borrowed(_), Some(as_sent)) if !as_sent.as_str().starts_with('?') => as_sent.clone(),
            _ => with_query(&path, uri.query())?,
        };
        let original = match path {
            // Normalization may have removed a segment that hides `..` behind `%2F`.
            Cow::Owned(path) if path != uri.path() && !hides_dot_dot(uri.path()) => {
                Some(with_query(uri.path(), uri.query())?)
            }
            Cow::Owned(_) | Cow::Borrowed(_) => None,
        };
        Ok(Target { normalized, original, slashes_decoded })
    }

    /// Returns the target as it was sent.
    pub(crate) fn as_sent(&self) -> &PathAndQuery {
        self.original.as_ref().unwrap_or(&self.normalized)
    }
}

fn hides_dot_dot(path: &str) -> bool {
    let unescaped = normalize_escapes(path);
    unescaped.contains("%2F") && unescaped.replace("%2F", "/").split('/').any(|segment| segment == "..")
}

/// Returns whether all applications agree on the directory in which this path starts. They differ on dot segments, `\`,
/// a stray `%` and non-ASCII bytes, and some interpret a leading `//` as the start of a host.
pub(crate) fn is_unambiguous(path: &str) -> bool {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    !path.starts_with("//")
        && path.bytes().all(|byte| is_path_char(byte) || b"%[]{}|^".contains(&byte))
        && path.split('%').skip(1).all(is_escape)
        && normalize_escapes(path).split('/').all(|segment| !matches!(segment, "." | ".."))
}

fn with_query(path: &str, query: Option<&str>) -> Result<PathAndQuery, BadPath> {
    let target = match query {
        Some(query) => PathAndQuery::try_from(format!("{path}?{query}")),
        None => PathAndQuery::try_from(path),
    };
    target.map_err(|_| BadPath)
}

/// Normalizes a path:
///
/// - Escapes of unreserved characters are decoded, and other escapes use uppercase digits, so `%2f` remains an escape.
/// - Characters that are not allowed in a path are escaped, including `\` and a `%` without two digits.
/// - `//` becomes one slash, and `.` and `..` are resolved (RFC 3986, 5.2.4).
pub(crate) fn normalize(path: &str) -> Result<Cow<'_, str>, BadPath> {
    // `OPTIONS *` refers to the server, not to a path.
    if path == "*" || is_normalized(path) {
        return Ok(Cow::Borrowed(path));
    }
    let unescaped = normalize_escapes(path);
    let mut normalized = String::with_capacity(unescaped.len());
    for segment in unescaped.split('/') {
        match segment {
            "" | "." => {}
            ".." => normalized.truncate(normalized.rfind('/').ok_or(BadPath)?),
            name => {
                normalized.push('/');
                normalized.push_str(name);
            }
        }
    }
    // A path that ends in a slash or a dot segment refers to a directory.
    if unescaped.rsplit('/').next().is_none_or(|last| matches!(last, "" | "." | "..")) {
        normalized.push('/');
    }
    Ok(Cow::Owned(normalized))
}

/// Normalizes a route prefix. `%2F` in a prefix means a slash, because a target with `%2F` is matched in both forms.
pub(crate) fn normalize_prefix(prefix: &str) -> Cow<'_, str> {
    let normalized = normalize(prefix).unwrap_or(Cow::Borrowed(prefix));
    if normalized.contains("%2F") { Cow::Owned(normalized.replace("%2F", "/")) } else { normalized }
}

/// Returns whether a path is already normalized. Nearly all paths are, and checking is cheaper than copying.
fn is_normalized(path: &str) -> bool {
    let Some(relative) = path.strip_prefix('/') else { return false };
    let mut segments = relative.split('/');
    let last = segments.next_back().unwrap_or_default();
    segments.all(|segment| !matches!(segment, "" | "." | ".."))
        && !matches!(last, "." | "..")
        && relative.bytes().all(is_path_char)
}

/// Normalizes the percent-encoding.
fn normalize_escapes(path: &str) -> String {
    let mut unescaped = String::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let (byte, plain, after) = match (byte, after) {
            (b'%', [high, low, after @ ..]) if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                let byte = (hex_value(*high) << 4) | hex_value(*low);
                (byte, is_unreserved(byte), after)
            }
            _ => (byte, is_path_char(byte), after),
        };
        if plain {
            unescaped.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _written = write!(unescaped, "%{byte:02X}");
        }
        rest = after;
    }
    unescaped
}

/// Returns the value of a hexadecimal digit.
fn hex_value(digit: u8) -> u8 {
    if digit.is_ascii_digit() { digit - b'0' } else { digit.to_ascii_lowercase() - b'a' + 10 }
}

/// Returns whether the character means the same with and without escaping (RFC 3986, 2.3).
fn is_unreserved(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~')
}

/// Returns whether the character may appear unescaped in a path (RFC 3986, 3.3).
fn is_path_char(byte: u8) -> bool {
    is_unreserved(byte)
        || matches!(
            byte,
            b'/' | b'!' | b'$' | b'&' | b'\'' | b'(' | b')' | b'*' | b'+' | b',' | b';' | b'=' | b':' | b'@'
        )
}
