//! Verifies ID tokens. Does no I/O.

use jaco_types::{SsoProvider, UserError};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, Header, Validation};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::rejected;

/// How far the provider's clock may differ from the leader's.
pub(crate) const CLOCK_SKEW_SECONDS: u64 = 60;
/// An older ID token is rejected whatever its expiry, so that used ones need not be remembered for longer.
pub(crate) const MAX_AGE_SECONDS: u64 = 3600;
/// No HMAC: its key would be the provider's public key, or the client secret.
const ALGORITHMS: [Algorithm; 9] = {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    [RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA]
};

pub(crate) type Claims = serde_json::Map<String, Value>;

/// A verified ID token.
pub(crate) struct Verified {
    pub(crate) claims: Claims,
    /// A hash of the signed part. An ECDSA signature can be altered without invalidating it.
    pub(crate) fingerprint: String,
}

/// Returns the issuer that a token claims to be from.
pub(crate) fn claimed_issuer(token: &str) -> Result<String, UserError> {
    let claims: Claims = jsonwebtoken::dangerous::insecure_decode_claims(token).map_err(|_| malformed())?;
    Ok(claims.get("iss").and_then(Value::as_str).unwrap_or_default().to_owned())
}

fn malformed() -> UserError {
    rejected("the ID token is not a signed JWT")
}

pub(crate) fn header(token: &str) -> Result<Header, UserError> {
    let header = jsonwebtoken::decode_header(token).map_err(|_| malformed())?;
    if !ALGORITHMS.contains(&header.alg) {
        return Err(rejected(format!("the ID token is signed with {:?}; use RS256 or ES256", header.alg)));
    }
    Ok(header)
}

/// Returns the keys that may have signed a token with this header.
pub(crate) fn candidates<'a>(keys: &'a [Jwk], header: &'a Header) -> impl Iterator<Item = &'a Jwk> {
    keys.iter().filter(|Jwk { common, .. }| {
        let has_algorithm = common.key_algorithm.is_none_or(|own| own.to_string().parse().ok() == Some(header.alg));
        let is_for_signing = common.public_key_use.as_ref().is_none_or(|usage| *usage == PublicKeyUse::Signature);
        has_algorithm && is_for_signing && (header.kid.is_none() || header.kid == common.key_id)
    })
}

/// Checks the signature, issuer, audience and times of a token, and its nonce if one is given.
pub(crate) fn verify(
    token: &str,
    provider: &SsoProvider,
    keys: &[Jwk],
    nonce: Option<&str>,
    now_ms: u64,
) -> Result<Verified, UserError> {
    let header = header(token)?;
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[&provider.issuer]);
    validation.set_audience(&[&provider.audience]);
    validation.set_required_spec_claims(&["iss", "aud", "sub", "exp"]);
    // The library would use the system clock.
    validation.validate_exp = false;
    let mut reason = "the ID token is not signed with one of the provider's keys".to_owned();
    for key in candidates(keys, &header).filter_map(|key| DecodingKey::from_jwk(key).ok()) {
        match jsonwebtoken::decode::<Claims>(token, &key, &validation).map_err(|error| error.into_kind()) {
            Ok(decoded) => {
                check_claims(&decoded.claims, provider, nonce, now_ms / 1000).map_err(rejected)?;
                let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
                return Ok(Verified { claims: decoded.claims, fingerprint: hex::encode(Sha256::digest(signed)) });
            }
            Err(ErrorKind::InvalidIssuer) => reason = format!("the ID token's issuer is not {}", provider.issuer),
            Err(ErrorKind::InvalidAudience) => reason = format!("the ID token's audience is not {}", provider.audience),
            Err(ErrorKind::MissingRequiredClaim(name)) => reason = format!("the ID token has no `{name}` claim"),
            Err(_) => {}
        }
    }
    Err(rejected(reason))
}

fn check_claims(claims: &Claims, provider: &SsoProvider, nonce: Option<&str>, now: u64) -> Result<(), &'static str> {
    let seconds = |name: &str| claims.get(name).and_then(Value::as_f64).map(|time| time as u64);
    let text = |name: &str| claims.get(name).and_then(Value::as_str);
    let issued_at = seconds("iat").ok_or("the ID token has no `iat` claim")?;
    if seconds("exp").is_none_or(|expiry| expiry.saturating_add(CLOCK_SKEW_SECONDS) <= now) {
        return Err("the ID token has expired");
    }
    if issued_at.max(seconds("nbf").unwrap_or(0)) > now + CLOCK_SKEW_SECONDS {
        return Err("the ID token is not valid yet; check the clocks");
    }
    if issued_at + MAX_AGE_SECONDS <= now {
        return Err("the ID token is more than an hour old");
    }
    if nonce.is_some() && text("nonce") != nonce {
        return Err("the ID token belongs to another login");
    }
    if nonce.is_some() && text("azp").is_some_and(|party| party != provider.audience) {
        return Err("the ID token was issued to another client");
    }
    Ok(())
}
