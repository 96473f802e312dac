//! Authenticates webhooks. Their content is never used: a webhook only starts a poll.

use http::HeaderMap;
use ring::hmac;

/// Returns whether a request proves that its sender knows the secret.
pub(crate) fn is_authentic(secret: &str, headers: &HeaderMap, body: &[u8]) -> bool {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    let header = |name| headers.get(name).map(|value| value.as_bytes());
    // GitHub prefixes the signature, and Gitea does not.
    let github = header("x-hub-signature-256").and_then(|value| value.strip_prefix(b"sha256="));
    if let Some(signature) = github.or_else(|| header("x-gitea-signature")) {
        return hex::decode(signature).is_ok_and(|signature| hmac::verify(&key, body, &signature).is_ok());
    }
    // GitLab sends the secret itself. Comparing the MACs takes constant time.
    let expected = hmac::sign(&key, secret.as_bytes());
    header("x-gitlab-token").is_some_and(|token| hmac::verify(&key, token, expected.as_ref()).is_ok())
}
