//! Defines the errors of operator commands and of the per-domain certificate jobs, and maps each to its error code and
//! details.
//!
//! A failed ACME order is not one of these errors. It is stored in the domain's record; see [`crate::acme::failure`].

use std::time::{Duration, UNIX_EPOCH};

use jaco_identity::{EncryptionError, RandomError, WebError};
use jaco_state::{ProposeError, UpdateError};
use jaco_types::{DeploymentName, Domain, ErrorCode, UserError};
use tokio::task::JoinError;

/// Why a key cannot be generated, encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum KeyError {
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    #[error(transparent)]
    Certificate(#[from] WebError),
    #[error(transparent)]
    Random(#[from] RandomError),
    #[error(transparent)]
    AccountNotEncoded(serde_json::Error),
    /// The parser's message is omitted, because it may quote the account key.
    #[error("the stored ACME account is corrupt")]
    AccountCorrupt,
    #[error("the ACME account no longer exists")]
    AccountNotFound,
}

/// Why a job ended without storing a result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JobError {
    #[error("cannot replace the certificate because the leader's clock is wrong; correct the clock")]
    WrongClock,
    #[error("cannot load the trusted root certificates")]
    Roots(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the certificate job terminated unexpectedly")]
    Aborted(#[source] JoinError),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A cluster state or data key operation failed, usually because this node is no longer the leader.
    #[error(transparent)]
    Cluster(#[from] UserError),
}

/// Why an operator command is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error("a node runs a version that does not support this command; upgrade all nodes first")]
    UpgradePending,
    #[error(transparent)]
    BadCertificate(WebError),
    #[error("the certificate has no DNS name in subjectAltName, so no browser accepts it")]
    NoDnsName,
    #[error("the certificate for {name} expired at {}; obtain a new one", format_time(*.at_ms))]
    Expired { name: Domain, at_ms: u64 },
    #[error("the certificate for {name} is not valid until {}; add it after that time", format_time(*.from_ms))]
    NotValidYet { name: Domain, from_ms: u64 },
    #[error("a cluster can have at most {limit} custom certificates; remove one with `jaco certificate remove`")]
    TooManyCertificates { limit: usize },
    #[error(
        "this certificate would replace the one that serves {routed}, but does not cover that domain; if this is \
         intended, run `jaco certificate remove '{name}'` first"
    )]
    LosesCoverage { name: Domain, routed: Domain },
    #[error("no custom certificate is named {name}; the certificate that covers this domain is named '{covering}'")]
    NameMismatch { name: Domain, covering: Domain },
    #[error("no custom certificate is named {0}; certificates that JACO manages are deleted with their routes")]
    NotCustom(Domain),
    #[error("{0} has no failed order to retry; run `jaco certificate list` to see its status")]
    NothingToRetry(Domain),
    #[error("the CA does not allow an order for {domain} until {}; the order is then retried automatically", format_time(*.until_ms))]
    DelayedByCa { domain: Domain, until_ms: u64 },
    #[error("--domains requires 1 to {limit} domains without `*.`; each domain includes all its subdomains")]
    BadCaDomains { limit: usize },
    #[error(
        "an internal CA already exists for {zones}; --replace creates a new root certificate, which must be \
         installed on every client"
    )]
    AuthorityExists { zones: String },
    #[error(transparent)]
    Setting(#[from] SettingError),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// This node lacks the newest data key.
    #[error(transparent)]
    Cluster(#[from] UserError),
}

/// Why `jaco cluster set` is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingError {
    #[error("the leader has not stored the cluster settings yet; try again")]
    NotStoredYet,
    #[error("{key}: {problem}")]
    Rejected { key: String, problem: SettingProblem },
    #[error("acme_eab_key_id and acme_eab_hmac_key must be used together; set both in one command")]
    IncompleteEab,
    #[error("a node runs a version that does not support the dashboard; upgrade all nodes first")]
    DashboardUpgradePending,
    #[error("deployment {owner} has a route for {domain}; the dashboard requires a dedicated domain")]
    DashboardDomainTaken { domain: Domain, owner: DeploymentName },
    #[error(transparent)]
    Key(#[from] KeyError),
}

/// What is wrong with the key or value of one setting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingProblem {
    #[error("the value must be an https URL")]
    NotHttpsUrl,
    #[error("the value must be an email address")]
    NotEmailAddress,
    #[error("the value must be base64url-encoded")]
    NotBase64,
    #[error("the value is too long, or contains spaces or other invalid characters")]
    InvalidText,
    #[error(transparent)]
    InvalidCertificate(WebError),
    #[error("the value must be true or false")]
    NotBoolean,
    #[error("the value must be between 5s and 10m")]
    TimeoutOutOfRange,
    #[error("the value must be auto, internal or off")]
    InvalidTlsMode,
    #[error("the value must be a single domain name, such as jaco.example.org")]
    InvalidDomain,
    #[error("this setting cannot be changed after `jaco cluster init`")]
    Immutable,
    #[error("this setting cannot be changed after `jaco cluster init`; to add a pool, set extra_ipam_pools")]
    ImmutablePool,
    #[error(transparent)]
    InvalidPools(jaco_controlplane::PoolError),
    #[error(
        "unknown cluster setting; `jaco cluster settings` lists the cluster settings, and all other settings are in \
         each node's jacod.yaml"
    )]
    UnknownKey,
    #[error("unknown dashboard setting; use dashboard_domain, dashboard_tls or dashboard_api")]
    UnknownDashboardKey,
}

impl SettingProblem {
    /// Converts the problem into an error for the setting `key`.
    pub(crate) fn for_key(self, key: &str) -> SettingError {
        SettingError::Rejected { key: key.to_owned(), problem: self }
    }
}

impl From<ProposeError> for JobError {
    fn from(error: ProposeError) -> Self {
        JobError::Cluster(error.user_error())
    }
}

impl From<UpdateError<JobError>> for JobError {
    fn from(error: UpdateError<JobError>) -> Self {
        match error {
            UpdateError::Plan(error) => error,
            UpdateError::Propose(error) => error.into(),
        }
    }
}

impl From<KeyError> for UserError {
    fn from(error: KeyError) -> Self {
        UserError::internal("cannot generate, encrypt or decrypt a key on this node", error)
    }
}

impl From<JobError> for UserError {
    fn from(error: JobError) -> Self {
        let text = error.to_string();
        match error {
            JobError::WrongClock => UserError::new(ErrorCode::CertFailed, text),
            JobError::Roots(reason) => UserError::internal(text, reason),
            JobError::Aborted(reason) => UserError::internal(text, reason),
            JobError::Key(error) => error.into(),
            JobError::Cluster(error) => error,
        }
    }
}

impl From<ChangeError> for UserError {
    fn from(error: ChangeError) -> Self {
        let text = error.to_string();
        match error {
            ChangeError::UpgradePending => UserError::new(ErrorCode::VersionIncompatible, text),
            ChangeError::BadCertificate(_)
            | ChangeError::NoDnsName
            | ChangeError::Expired { .. }
            | ChangeError::NotValidYet { .. }
            | ChangeError::LosesCoverage { .. }
            | ChangeError::BadCaDomains { .. } => UserError::new(ErrorCode::ValidationFailed, text),
            ChangeError::TooManyCertificates { .. } => UserError::new(ErrorCode::RequestTooLarge, text),
            ChangeError::NameMismatch { name: domain, .. }
            | ChangeError::NotCustom(domain)
            | ChangeError::NothingToRetry(domain) => {
                UserError::new(ErrorCode::CertificateNotFound, text).with("domain", domain)
            }
            ChangeError::DelayedByCa { domain, .. } => {
                UserError::new(ErrorCode::CertFailed, text).with("domain", domain)
            }
            ChangeError::AuthorityExists { .. } => UserError::new(ErrorCode::NameConflict, text),
            ChangeError::Setting(error) => error.into(),
            ChangeError::Key(error) => error.into(),
            ChangeError::Cluster(error) => error,
        }
    }
}

impl From<SettingError> for UserError {
    fn from(error: SettingError) -> Self {
        let text = error.to_string();
        match error {
            SettingError::NotStoredYet => UserError::new(ErrorCode::NoLeader, text),
            SettingError::Rejected { key, .. } => UserError::new(ErrorCode::ValidationFailed, text).with("field", key),
            SettingError::IncompleteEab => UserError::new(ErrorCode::ValidationFailed, text),
            SettingError::DashboardUpgradePending => UserError::new(ErrorCode::VersionIncompatible, text),
            SettingError::DashboardDomainTaken { domain, owner } => {
                UserError::new(ErrorCode::RouteConflict, text).with("domain", domain).with("owner", owner)
            }
            SettingError::Key(error) => error.into(),
        }
    }
}

/// Formats a timestamp for errors and warnings.
pub(crate) fn format_time(time_ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(time_ms)).to_string()
}
