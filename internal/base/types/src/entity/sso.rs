//! Defines the record for single sign-on with OpenID Connect. It requires feature level 8.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::{DeploymentLimit, Role};

/// An identity provider, and the rules that decide whom it may log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SsoProvider {
    /// The name in login URLs and identities.
    pub name: String,
    /// The required `iss` claim.
    pub issuer: String,
    /// The required `aud` claim, which is the client ID if there is a client.
    pub audience: String,
    /// The URL of the signing keys.
    pub jwks_uri: String,
    /// Additional root certificates for the provider's servers, in PEM format. May be empty.
    pub ca_certificates: String,
    /// `None` for a CI system, whose jobs bring their own ID tokens.
    pub client: Option<SsoClient>,
    /// Nobody can log in without a matching rule.
    pub rules: Vec<SsoRule>,
}

/// The cluster's registration with a provider, for the authorization code flow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SsoClient {
    /// Where browsers log in.
    pub authorization_endpoint: String,
    /// Where codes are redeemed.
    pub token_endpoint: String,
    /// Where the claims are that the ID token omits.
    pub userinfo_endpoint: Option<String>,
    /// The requested scopes, separated by spaces.
    pub scope: String,
    /// `None` for a public client.
    pub secret: Option<EncryptedValue>,
    /// Whether the secret is sent in the form (`client_secret_post`) instead of the `Authorization` header.
    pub posts_secret: bool,
}

/// Grants permissions to those who have all of certain claims.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SsoRule {
    /// The required value of each claim. Never empty.
    pub claims: BTreeMap<String, String>,
    /// The granted role.
    pub role: Role,
    /// Whether privileged services are allowed.
    pub allows_privileged: bool,
    /// The granted deployments.
    pub deployments: DeploymentLimit,
}
