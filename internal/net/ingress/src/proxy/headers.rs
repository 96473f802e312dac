//! Removes and sets the headers of forwarded requests and responses. Does no I/O.

use http::header::{
    CONNECTION, CONTENT_LENGTH, COOKIE, EXPECT, FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use http::{Request, Version};

#[cfg(test)]
mod tests;

pub(super) const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(super) const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// The request headers that need processing, collected in one pass.
#[derive(Default)]
struct Seen {
    connection: bool,
    te: bool,
    upgrade: bool,
    remove: Vec<HeaderName>,
}

/// Removes the hop-by-hop headers and those that only a proxy may set. Returns the protocol that the client wants to
/// upgrade to, if the upgrade may be forwarded. `upgradable` specifies whether this request may upgrade at all.
pub(crate) fn clean_request(headers: &mut HeaderMap, upgradable: bool) -> Option<HeaderValue> {
    let mut seen = Seen::default();
    for name in headers.keys() {
        match *name {
            CONNECTION => seen.connection = true,
            TE => seen.te = true,
            UPGRADE => seen.upgrade = true,
            TRANSFER_ENCODING | EXPECT | FORWARDED => seen.remove.push(name.clone()),
            _ if is_proxy_header(name.as_str()) => seen.remove.push(name.clone()),
            _ => {}
        }
    }
    let mut requests_upgrade = false;
    if seen.connection {
        requests_upgrade = remove_connection_headers(headers);
    }
    let upgrade = if seen.upgrade { headers.remove(UPGRADE) } else { None };
    if seen.te {
        let trailers = headers.get_all(TE).iter().any(|value| has_token(value, "trailers"));
        headers.remove(TE);
        if trailers {
            headers.insert(TE, HeaderValue::from_static("trailers"));
        }
    }
    for name in seen.remove {
        headers.remove(name);
    }
    // Never forward an upgrade to h2c, because subsequent requests would bypass routing.
    upgrade.filter(|protocol| requests_upgrade && upgradable && !has_token(protocol, "h2c"))
}

/// Returns whether this is one of the remaining hop-by-hop or proxy-only headers, in any spelling.
fn is_proxy_header(name: &str) -> bool {
    if name.bytes().any(|byte| normalize_byte(byte) != byte) {
        let normalized: String = name.bytes().map(|byte| char::from(normalize_byte(byte))).collect();
        return matches!(normalized.as_str(), "content-length" | "transfer-encoding") || is_proxy_header(&normalized);
    }
    matches!(
        name,
        "keep-alive"
            | "proxy-connection"
            | "http2-settings"
            | "x-real-ip"
            | "x-client-ip"
            | "true-client-ip"
            | "x-original-url"
            | "x-rewrite-url"
    ) || name.starts_with("x-forwarded-")
}

/// Maps punctuation to `-`. CGI, WSGI, Rack and PHP convert header names to variables, in which `X_Forwarded_For` and
/// `X-Forwarded-For` are identical. Some of them treat all punctuation this way.
fn normalize_byte(byte: u8) -> u8 {
    if byte.is_ascii_alphanumeric() { byte } else { b'-' }
}

/// Removes the headers that an application would mistake for one of the `controlled` headers, even though their names
/// differ.
pub(crate) fn remove_other_spellings(headers: &mut HeaderMap, controlled: &[HeaderName]) {
    let is_equivalent = |one: &HeaderName, other: &HeaderName| {
        one.as_str().bytes().map(normalize_byte).eq(other.as_str().bytes().map(normalize_byte))
    };
    let is_other_spelling =
        |name: &&HeaderName| !controlled.contains(name) && controlled.iter().any(|own| is_equivalent(own, name));
    let found: Vec<HeaderName> = headers.keys().filter(is_other_spelling).cloned().collect();
    for name in found {
        headers.remove(name);
    }
}

/// Returns the approximate size of the headers in bytes.
pub(crate) fn size_of(headers: &HeaderMap) -> usize {
    headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum()
}

/// Returns whether the body is framed only by its length or by chunked encoding. A body that a transfer coding also
/// compresses would reach the upstream compressed, but without the header that names the coding.
pub(crate) fn has_supported_framing(headers: &HeaderMap) -> bool {
    let mut codings = headers.get_all(TRANSFER_ENCODING).iter();
    match (codings.next(), codings.next()) {
        (None, _) => true,
        (Some(only), None) => only.as_bytes().trim_ascii().eq_ignore_ascii_case(b"chunked"),
        (Some(_), Some(_)) => false,
    }
}

/// Removes `Connection` and the headers that it lists. Returns whether it lists `upgrade`.
fn remove_connection_headers(headers: &mut HeaderMap) -> bool {
    let mut upgrade = false;
    let mut listed = Vec::new();
    for value in headers.get_all(CONNECTION) {
        for token in value.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii) {
            // Nearly every message has one of these two, and neither needs work here: `Keep-Alive` is removed anyway.
            if token.eq_ignore_ascii_case(b"keep-alive") || token.eq_ignore_ascii_case(b"close") {
                continue;
            }
            match HeaderName::from_bytes(token) {
                Ok(UPGRADE) => upgrade = true,
                // These are end-to-end headers. Removing them would change the message's meaning or destination.
                Ok(HOST | CONTENT_LENGTH | TRANSFER_ENCODING | TE | COOKIE) | Err(_) => {}
                Ok(name) => listed.push(name),
            }
        }
    }
    headers.remove(CONNECTION);
    for name in listed {
        headers.remove(name);
    }
    upgrade
}

pub(super) fn has_token(value: &HeaderValue, wanted: &str) -> bool {
    value.to_str().is_ok_and(|text| {
        text.split(',').any(|token| {
            let token = token.split(';').next().unwrap_or_default().trim();
            token.eq_ignore_ascii_case(wanted)
        })
    })
}

/// Sets the headers that describe the client to the upstream. Call this after [`clean_request`].
pub(crate) fn set_forwarded(headers: &mut HeaderMap, client: &HeaderValue, scheme: &'static str, host: HeaderValue) {
    headers.insert(X_FORWARDED_FOR, client.clone());
    headers.insert(X_REAL_IP, client.clone());
    headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static(scheme));
    headers.insert(X_FORWARDED_HOST, host);
}

/// Joins the cookie headers, which HTTP/2 allows to be split (RFC 9113, 8.2.3).
pub(crate) fn join_cookies(headers: &mut HeaderMap) {
    if headers.get_all(COOKIE).iter().nth(1).is_none() {
        return;
    }
    let mut joined = Vec::new();
    for value in headers.get_all(COOKIE) {
        if !joined.is_empty() {
            joined.extend_from_slice(b"; ");
        }
        joined.extend_from_slice(value.as_bytes());
    }
    if let Ok(value) = HeaderValue::from_bytes(&joined) {
        headers.insert(COOKIE, value);
    }
}

/// Removes the hop-by-hop headers from a response.
pub(crate) fn clean_response(headers: &mut HeaderMap) {
    let mut connection = false;
    let mut remove = Vec::new();
    for name in headers.keys() {
        match *name {
            CONNECTION => connection = true,
            // With a transfer coding, the length is meaningless and must not be forwarded (RFC 9112, 6.3).
            TRANSFER_ENCODING => remove.extend([TRANSFER_ENCODING, CONTENT_LENGTH]),
            UPGRADE => remove.push(UPGRADE),
            _ if matches!(name.as_str(), "keep-alive" | "proxy-connection") => remove.push(name.clone()),
            _ => {}
        }
    }
    if connection {
        remove_connection_headers(headers);
    }
    for name in remove {
        headers.remove(name);
    }
}

/// Returns the host from an absolute target or `:authority`, or otherwise from the single `Host` header. An HTTP/1.0
/// request may omit that header, in which case the host is empty. Returns `None` if the host is missing, duplicated or
/// malformed.
pub(crate) fn host_of<B>(request: &Request<B>) -> Option<HeaderValue> {
    if let Some(authority) = request.uri().authority() {
        // Strip the user name and password, which must not reach any log.
        let host = authority.as_str().rsplit('@').next().unwrap_or_default();
        return HeaderValue::from_str(host).ok();
    }
    let mut hosts = request.headers().get_all(HOST).iter();
    match (hosts.next(), hosts.next()) {
        (Some(host), None) => is_host(host.as_bytes()).then(|| host.clone()),
        (None, _) if request.version() < Version::HTTP_11 => Some(HeaderValue::from_static("")),
        (None, _) | (Some(_), Some(_)) => None,
    }
}

/// Returns whether this is a name, an IPv4 address or a bracketed IPv6 address, with an optional port. The grammar
/// allows an empty host.
fn is_host(host: &[u8]) -> bool {
    host.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:[]%!$&'()*+,;=".contains(byte))
}
