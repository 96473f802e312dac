//! Defines ingress routes and their request handling options.

use std::collections::BTreeMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::serde_help::is_default;
use crate::name::{Domain, ServiceName};
use crate::secret::SecretText;

/// The TLS mode of a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RouteTls {
    /// HTTPS with a certificate from the ACME CA; plain HTTP until one is issued.
    #[default]
    Auto,
    /// Plain HTTP only.
    Off,
    /// HTTPS with a certificate from the cluster's own CA for websites (`jaco certificate authority`).
    Internal,
    /// The service terminates TLS itself.
    Passthrough,
}

impl RouteTls {
    /// Every mode.
    pub const ALL: [RouteTls; 4] = [RouteTls::Auto, RouteTls::Off, RouteTls::Internal, RouteTls::Passthrough];

    /// Returns the name used in manifests and output.
    pub fn as_str(self) -> &'static str {
        match self {
            RouteTls::Auto => "auto",
            RouteTls::Off => "off",
            RouteTls::Internal => "internal",
            RouteTls::Passthrough => "passthrough",
        }
    }

    /// Returns the URL scheme of the route.
    pub fn scheme(self) -> &'static str {
        if self == RouteTls::Off { "http" } else { "https" }
    }

    /// Whether the ingress terminates TLS.
    pub fn needs_certificate(self) -> bool {
        matches!(self, RouteTls::Auto | RouteTls::Internal)
    }
}

/// An ingress route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteSpec {
    /// Domain, lower case.
    pub domain: Domain,
    /// The normalized path prefix: empty for the catch-all route, otherwise `/a/b` without a trailing slash.
    #[serde(default, skip_serializing_if = "is_default")]
    pub path: String,
    /// The backend service.
    pub service: ServiceName,
    /// The service's container port.
    pub port: u16,
    /// TLS mode.
    #[serde(default, skip_serializing_if = "is_default")]
    pub tls: RouteTls,
    /// Whether the prefix is removed before proxying.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strip_path: bool,
    /// The remaining route options.
    #[serde(flatten)]
    pub options: RouteOptions,
}

/// The route options that are off by default. Since feature level 4.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteOptions {
    /// The allowed client ranges; empty allows all.
    #[serde(skip_serializing_if = "is_default")]
    pub allow: Vec<IpNet>,
    /// The rate limit, per client and node.
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: Option<RateLimit>,
    /// The bcrypt hash of each user's password.
    #[serde(skip_serializing_if = "is_default")]
    pub basic_auth: BTreeMap<String, SecretText>,
    /// The service that authorizes each request.
    #[serde(skip_serializing_if = "is_default")]
    pub forward_auth: Option<ForwardAuth>,
    /// A redirect to return instead of proxying the request.
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: Option<Redirect>,
    /// Changes to request headers. The values may be API keys.
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: HeaderChanges<SecretText>,
    /// Changes to response headers.
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: HeaderChanges<String>,
    /// Maximum request body size in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub max_body: Option<u64>,
    /// The timeout for the start of the response.
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_ms: Option<u64>,
    /// Whether a cookie pins each client to one replica.
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: bool,
    /// The encodings for compressing responses, in order of preference.
    #[serde(skip_serializing_if = "is_default")]
    pub compress: Vec<Encoding>,
    /// A rollout fails if it raises the 5xx error rate above this value, in thousandths. Since feature level 7.
    #[serde(skip_serializing_if = "is_default")]
    pub max_5xx_permille: Option<u32>,
}

impl RouteOptions {
    /// Whether any option must be stored encrypted.
    pub fn has_secrets(&self) -> bool {
        !self.basic_auth.is_empty() || !self.request_headers.set.is_empty()
    }

    /// Returns a copy with the secrets cleared. Usernames and header names are kept.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        let mut copy = self.clone();
        copy.secrets_mut().for_each(|secret| *secret = SecretText::default());
        copy
    }

    /// Returns the secrets, always in the same order.
    pub(crate) fn secrets_mut(&mut self) -> impl Iterator<Item = &mut SecretText> {
        self.basic_auth.values_mut().chain(self.request_headers.set.values_mut())
    }
}

/// A per-client rate limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// The sustained rate.
    pub per_second: u32,
    /// The maximum burst after an idle period.
    pub burst: u32,
}

/// A service in the same deployment that authorizes a request with a 2xx response. Any other response is returned to
/// the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// The service.
    pub service: ServiceName,
    /// Its container port.
    pub port: u16,
    /// The path of the authorization request.
    pub path: String,
    /// The lower-case names of the response headers that are copied to the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub copy_headers: Vec<String>,
}

/// A redirect.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redirect {
    /// An absolute URL.
    pub to: String,
    /// The response status code.
    pub status: u16,
    /// Whether the request's path and query are appended.
    pub keep_path: bool,
}

/// Headers to set and to remove, by lower-case name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HeaderChanges<V: Default> {
    /// Headers that replace all existing ones with the same name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub set: BTreeMap<String, V>,
    /// Headers to remove.
    #[serde(skip_serializing_if = "is_default")]
    pub remove: Vec<String>,
}

/// An HTTP content encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encoding {
    /// Zstandard.
    Zstd,
    /// gzip.
    Gzip,
}

impl Encoding {
    /// Every encoding, the best first.
    pub const ALL: [Encoding; 2] = [Encoding::Zstd, Encoding::Gzip];

    /// Returns the name used in HTTP.
    pub fn as_str(self) -> &'static str {
        match self {
            Encoding::Zstd => "zstd",
            Encoding::Gzip => "gzip",
        }
    }
}
