//! Validates a sandbox's tokens, and the user that a request specifies. Does no I/O.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use http::{HeaderMap, Method, Request, StatusCode};
use sha2::{Digest, Sha256};

use crate::address::text;
use crate::response::HttpError;

/// Compares hashes, so that the timing reveals nothing about the secret.
pub(crate) fn matches_secret(given: &str, secret: &str) -> bool {
    Sha256::digest(given) == Sha256::digest(secret)
}

pub(crate) fn query<B>(request: &Request<B>) -> BTreeMap<String, String> {
    form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes()).into_owned().collect()
}

fn unauthorized(text: &str) -> HttpError {
    HttpError::new(StatusCode::UNAUTHORIZED, text)
}

pub(crate) fn check_access(headers: &HeaderMap, token: &str) -> Result<(), HttpError> {
    if !text(headers, "x-access-token").is_some_and(|given| matches_secret(given, token)) {
        return Err(unauthorized("the sandbox access token in X-Access-Token is missing or invalid"));
    }
    let credentials =
        text(headers, "authorization").and_then(|value| STANDARD.decode(value.strip_prefix("Basic ")?).ok());
    check_user(String::from_utf8_lossy(&credentials.unwrap_or_default()).trim_end_matches(':'))
}

fn check_user(name: &str) -> Result<(), HttpError> {
    if name.is_empty() || name == "user" {
        return Ok(());
    }
    let text = "a sandbox has only the user `user` and no root access; install the software that you need in the \
                template's image";
    Err(HttpError::new(StatusCode::FORBIDDEN, text))
}

/// A request for `/files` must have the access token, or a signature for its path and operation.
pub(crate) fn check_file_request<B>(request: &Request<B>, token: &str, now_ms: u64) -> Result<(), HttpError> {
    let query = query(request);
    let value = |name: &str| query.get(name).map_or("", String::as_str);
    let Some(signature) = query.get("signature") else {
        return check_access(request.headers(), token).and_then(|()| check_user(value("username")));
    };
    let operation = if request.method() == Method::POST { "write" } else { "read" };
    let expiry = query.get("signature_expiration");
    let signed = [value("path"), operation, value("username"), token].into_iter().chain(expiry.map(String::as_str));
    let digest = Sha256::digest(Vec::from_iter(signed).join(":"));
    if !matches_secret(signature, &format!("v1_{}", STANDARD_NO_PAD.encode(digest))) {
        return Err(unauthorized("invalid signature"));
    }
    if expiry.is_some_and(|seconds| !seconds.parse::<u64>().is_ok_and(|seconds| seconds >= now_ms / 1000)) {
        return Err(unauthorized("signature is already expired"));
    }
    check_user(value("username"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_allows_one_operation_on_one_path_until_it_expires() {
        let signature = STANDARD_NO_PAD.encode(Sha256::digest("a.txt:read::secret:100"));
        let check = |method: &str, fields: &str, now_ms| {
            let signature = String::from_iter(form_urlencoded::byte_serialize(signature.as_bytes()));
            let request = Request::builder().method(method).uri(format!("/files?signature=v1_{signature}&{fields}"));
            check_file_request(&request.body(()).unwrap(), "secret", now_ms).map_err(|error| error.message)
        };
        assert_eq!(check("GET", "path=a.txt&signature_expiration=100", 100_000), Ok(()));
        assert_eq!(
            check("GET", "path=a.txt&signature_expiration=100", 101_000).unwrap_err(),
            "signature is already expired"
        );
        for (method, fields) in [
            ("POST", "path=a.txt&signature_expiration=100"),
            ("GET", "path=b.txt&signature_expiration=100"),
            ("GET", "path=a.txt&signature_expiration=999"),
            ("GET", "path=a.txt"),
        ] {
            assert_eq!(check(method, fields, 0).unwrap_err(), "invalid signature", "{method} {fields}");
        }
    }
}
