//! Serializes tokens so that versions that predate scoped tokens fail to parse one. A scoped token is restricted to
//! certain deployments.
//!
//! Those versions ignore unknown fields, and would treat the token as unscoped. They require the `role` field, so a
//! scoped token omits it and stores its role inside `limit`. The feature level check alone is not enough: an outdated
//! node that is replaying the Raft log may serve requests briefly before it stops.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::Token;
use crate::spec::serde_help::is_default;
use crate::{DeploymentLimit, OperatorName, Role};

#[derive(Serialize, Deserialize)]
pub(super) struct StoredToken {
    identity: OperatorName,
    hash: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    role: Option<Role>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit: Option<Limit>,
    #[serde(default, skip_serializing_if = "is_default")]
    allows_privileged: bool,
    issued_at_ms: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    revoked_at_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    expires_at_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    certificate_keys: BTreeSet<String>,
}

/// Unknown fields must not be ignored, because a later version may use them to narrow the scope.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Limit {
    role: Role,
    deployments: DeploymentLimit,
}

impl From<Token> for StoredToken {
    fn from(token: Token) -> Self {
        let Token {
            identity,
            hash,
            role,
            allows_privileged,
            deployments,
            issued_at_ms,
            revoked_at_ms,
            expires_at_ms,
            certificate_keys,
        } = token;
        let (role, limit) =
            if deployments.is_limited() { (None, Some(Limit { role, deployments })) } else { (Some(role), None) };
        StoredToken {
            identity,
            hash,
            role,
            limit,
            allows_privileged,
            issued_at_ms,
            revoked_at_ms,
            expires_at_ms,
            certificate_keys,
        }
    }
}

impl TryFrom<StoredToken> for Token {
    type Error = &'static str;

    fn try_from(stored: StoredToken) -> Result<Self, Self::Error> {
        let StoredToken {
            identity,
            hash,
            role,
            limit,
            allows_privileged,
            issued_at_ms,
            revoked_at_ms,
            expires_at_ms,
            certificate_keys,
        } = stored;
        let (role, deployments) = match (role, limit) {
            (Some(role), None) => (role, DeploymentLimit::NONE),
            (None, Some(Limit { role, deployments })) if deployments.is_limited() => (role, deployments),
            _ => return Err("a token must have either a role or a limit with deployments"),
        };
        Ok(Token {
            identity,
            hash,
            role,
            allows_privileged,
            deployments,
            issued_at_ms,
            revoked_at_ms,
            expires_at_ms,
            certificate_keys,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLIMITED: &str = r#"{"identity":"ci","hash":"ab","role":"deployer","issued_at_ms":1}"#;
    const LIMITED: &str =
        r#"{"identity":"ci","hash":"ab","limit":{"role":"deployer","deployments":["shop"]},"issued_at_ms":1}"#;

    /// The part of the record that versions below feature level 7 require.
    #[derive(Deserialize)]
    struct EarlierToken {
        role: Role,
    }

    #[test]
    fn earlier_version_reads_unscoped_tokens_but_not_scoped_ones() {
        for (text, is_limited) in [(UNLIMITED, false), (LIMITED, true)] {
            let token: Token = serde_json::from_str(text).unwrap();
            assert_eq!((token.role, token.deployments.is_limited()), (Role::Deployer, is_limited));
            assert_eq!(serde_json::to_string(&token).unwrap(), text);
            let earlier = serde_json::from_str::<EarlierToken>(text).ok();
            assert_eq!(earlier.map(|earlier| earlier.role), (!is_limited).then_some(Role::Deployer));
        }
    }

    #[test]
    fn token_with_unrecognized_scope_is_rejected() {
        for wrong in ["[]", r#"["shop"],"services":["web"]"#] {
            assert!(serde_json::from_str::<Token>(&LIMITED.replace(r#"["shop"]"#, wrong)).is_err(), "{wrong}");
        }
    }
}
