//! Defines the records for the certificates that the ingress serves. All require feature level 4.
//!
//! Times are milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::name::Domain;
use crate::spec::serde_help::is_default;

/// A certificate with its key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedCertificate {
    /// The certificate and its intermediates, PEM.
    pub chain: String,
    /// The private key, PEM.
    pub key: EncryptedValue,
    /// The issuer name.
    pub issuer: String,
    /// The serial number, lower-case hex.
    pub serial: String,
    /// The start of the validity period.
    pub not_before_ms: u64,
    /// The end of the validity period.
    pub not_after_ms: u64,
    /// When the certificate was stored in the cluster.
    pub stored_at_ms: u64,
}

impl IssuedCertificate {
    /// Returns the length of the validity period.
    pub fn lifetime_ms(&self) -> u64 {
        self.not_after_ms.saturating_sub(self.not_before_ms)
    }
}

/// A certificate that the leader obtains and renews for a domain. Only the leader and `jaco certificate retry` write
/// this record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedCertificate {
    /// The domain.
    pub domain: Domain,
    /// The certificate in use.
    #[serde(default, skip_serializing_if = "is_default")]
    pub issued: Option<IssuedCertificate>,
    /// Where `issued` came from.
    #[serde(default, skip_serializing_if = "is_default")]
    pub source: Option<CertificateSource>,
    /// The renewal time that the CA suggested (ARI).
    #[serde(default, skip_serializing_if = "is_default")]
    pub suggested_renewal_ms: Option<u64>,
    /// Whether the test order at the CA's staging directory has finished.
    #[serde(default, skip_serializing_if = "is_default")]
    pub staging_done: bool,
    /// The order in progress.
    #[serde(default, skip_serializing_if = "is_default")]
    pub order: Option<AcmeOrder>,
    /// Why the last attempt failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<CertificateFailure>,
}

impl ManagedCertificate {
    /// Creates the record for a domain before the first attempt.
    pub fn new(domain: Domain) -> Self {
        ManagedCertificate {
            domain,
            issued: None,
            source: None,
            suggested_renewal_ms: None,
            staging_done: false,
            order: None,
            failure: None,
        }
    }
}

/// Where a managed certificate comes from. The certificate is replaced when its domain's source changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CertificateSource {
    /// An ACME CA.
    Acme {
        /// The ACME directory URL.
        directory: String,
    },
    /// The CA for `tls: internal`: see [`InternalAuthority`].
    Internal {
        /// The serial number of the root certificate.
        root: String,
    },
}

/// An ACME order, with everything that the next leader needs to finish it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeOrder {
    /// The name of the [`AcmeAccount`].
    pub account: String,
    /// The order URL.
    pub url: String,
    /// The PEM private key for the requested certificate.
    pub key: EncryptedValue,
    /// The HTTP-01 challenge response: `<token>.<account thumbprint>`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub key_authorization: Option<String>,
}

/// A failed attempt to obtain a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateFailure {
    /// The kind of failure.
    pub class: FailureClass,
    /// What happened, and what to do.
    pub message: String,
    /// The number of consecutive failures.
    pub count: u32,
    /// When the attempt failed.
    pub at_ms: u64,
    /// When the backoff ends. `jaco certificate retry` or a settings change ends it early.
    pub backoff_until_ms: u64,
    /// When the CA's `Retry-After` period ends, or 0. Only switching to another CA ends it early.
    pub retry_not_before_ms: u64,
    /// The source that failed.
    pub source: CertificateSource,
    /// The version of the [`AcmeSettings`] at that time.
    pub settings_version: u64,
}

/// Why an attempt to obtain a certificate failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureClass {
    /// The domain does not exist in DNS, so no order was placed.
    NameNotFound,
    /// The CA could not validate the challenge.
    Validation,
    /// A CAA record forbids this CA.
    Caa,
    /// One of the CA's rate limits was reached.
    RateLimited,
    /// The DNS record for a wildcard domain is missing, or `acme_dns_hook` failed.
    DnsSetup,
    /// The CA did not respond.
    CaUnreachable,
    /// The CA rejected the request for another reason, or sent an invalid response.
    Protocol,
}

impl FailureClass {
    /// Returns the name used in output.
    pub fn as_str(self) -> &'static str {
        match self {
            FailureClass::NameNotFound => "name_not_found",
            FailureClass::Validation => "validation",
            FailureClass::Caa => "caa",
            FailureClass::RateLimited => "rate_limited",
            FailureClass::DnsSetup => "dns_setup",
            FailureClass::CaUnreachable => "ca_unreachable",
            FailureClass::Protocol => "protocol",
        }
    }
}

/// A certificate that an operator added. It takes precedence over managed certificates for the domains that it covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CustomCertificate {
    /// The certificate's first domain.
    pub name: Domain,
    /// All domains that the certificate covers.
    pub domains: Vec<Domain>,
    /// The certificate.
    pub issued: IssuedCertificate,
}

/// An ACME account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcmeAccount {
    /// The ACME directory URL, the contact address and the external account ID, separated by spaces.
    pub name: String,
    /// The account URL.
    pub url: String,
    /// The private key, in the ACME library's JSON format.
    pub credentials: EncryptedValue,
    /// The times of recent orders, which count toward the CA's rate limit.
    #[serde(default, skip_serializing_if = "is_default")]
    pub orders_ms: Vec<u64>,
}

/// The cluster's `acme_*` settings. An empty string means unset.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AcmeSettings {
    /// Whether any ACME traffic may leave a node.
    pub enabled: bool,
    /// The ACME directory URL.
    pub ca: String,
    /// The PEM root certificates for a private CA's HTTPS endpoint.
    pub ca_root: String,
    /// The contact address for deployments that do not specify one.
    pub email: String,
    /// Whether new domains go straight to the production directory.
    pub skip_staging: bool,
    /// The certificate profile to request.
    pub profile: String,
    /// The key ID for external account binding.
    pub eab_key_id: String,
    /// The HMAC key for external account binding.
    pub eab_hmac_key: Option<EncryptedValue>,
}

/// The CA for `tls: internal`. It is never trusted to authenticate nodes or operators.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InternalAuthority {
    /// The name constraints: the CA signs only for these domains and their subdomains.
    pub domains: Vec<Domain>,
    /// The root certificate.
    pub root: IssuedCertificate,
}

/// The secrets from which every node derives its TLS session ticket keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TicketSecrets {
    /// The current secret and the previous one.
    pub secrets: Vec<EncryptedValue>,
    /// When the current secret was created.
    pub made_at_ms: u64,
}
