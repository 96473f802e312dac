//! Defines the errors of the failover commands, and converts them to user errors.

use std::net::IpAddr;
use std::time::Duration;

use jaco_types::{Domain, ErrorCode, UserError};

/// Why a command was rejected. No message includes a credential.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FailoverError {
    #[error("a node runs a version that does not support this command; upgrade all nodes first")]
    OlderNode,
    #[error("a cluster can have at most {limit} {what}; remove one first")]
    TooMany { what: &'static str, limit: usize },
    #[error(
        "a hook is specified by its file name, without a directory; it may contain letters, digits, `_`, `.` and `-`"
    )]
    InvalidHookName,
    #[error("{0}; nothing was changed")]
    HookFailed(String),
    #[error("{0:?} is not an IP address; specify one such as 192.0.2.10 or 2001:db8::10, without a prefix length")]
    InvalidAddress(String),
    #[error("{address} cannot be a floating IP: {reason}")]
    UnusableAddress { address: IpAddr, reason: String },
    #[error("{address} is in use by the machine with MAC address {mac}; release it there, or choose another address")]
    AddressInUse { address: IpAddr, mac: String },
    #[error("floating IP {0} already exists with other options; run `jaco floating-ip remove {0}` first")]
    AddressExists(IpAddr),
    #[error("floating IP {0} not found; `jaco floating-ip list` shows the addresses")]
    NoSuchAddress(IpAddr),
    #[error(
        "cannot move {address} to {target}: it must be a ready node that is not drained and that `jaco floating-ip \
         list` shows as a candidate"
    )]
    CannotMove { address: IpAddr, target: String },
    #[error("cannot move {0}: no other candidate is ready; see `jaco floating-ip list` and `jaco node list`")]
    NoOtherCandidate(IpAddr),
    #[error("node {0:?} not found; `jaco node list` shows the nodes")]
    NoSuchNode(String),
    /// A name, an endpoint, a credential or a TTL is malformed.
    #[error("{0}")]
    InvalidDnsSetting(String),
    #[error("there are no credentials for a zone that contains {0}; add them with `jaco dns login`")]
    NoSuchZone(Domain),
    #[error("{0} is not a managed DNS name; `jaco dns list` shows the names")]
    NoSuchName(Domain),
    #[error("{name} needs the credentials for {zone}; run `jaco dns remove '{name}'` first")]
    ZoneInUse { zone: Domain, name: Domain },
    #[error("no node is ready to receive clients, so there is no address to publish; see `jaco node list`")]
    NoHealthyNode,
    #[error("cannot encrypt or decrypt the credentials for the DNS zone")]
    Encryption(String),
    #[error("cannot inspect this node's network interfaces")]
    Interfaces(#[from] std::io::Error),
}

impl From<FailoverError> for UserError {
    fn from(error: FailoverError) -> Self {
        let text = error.to_string();
        let with_code = |code| UserError::new(code, text.as_str());
        match error {
            FailoverError::OlderNode => with_code(ErrorCode::VersionIncompatible),
            FailoverError::TooMany { limit, .. } => with_code(ErrorCode::RequestTooLarge).with("limit", limit),
            FailoverError::HookFailed(_) => with_code(ErrorCode::ProviderFailed),
            FailoverError::InvalidHookName
            | FailoverError::InvalidDnsSetting(_)
            | FailoverError::InvalidAddress(_)
            | FailoverError::UnusableAddress { .. } => with_code(ErrorCode::ValidationFailed),
            FailoverError::AddressInUse { .. } | FailoverError::AddressExists(_) => with_code(ErrorCode::NameConflict),
            FailoverError::NoSuchAddress(_) => with_code(ErrorCode::FloatingIpNotFound),
            FailoverError::NoSuchZone(_) | FailoverError::NoSuchName(_) => with_code(ErrorCode::DnsNameNotFound),
            FailoverError::NoSuchNode(hostname) => with_code(ErrorCode::NodeNotFound).with("hostname", hostname),
            FailoverError::CannotMove { .. }
            | FailoverError::NoOtherCandidate(_)
            | FailoverError::ZoneInUse { .. }
            | FailoverError::NoHealthyNode => with_code(ErrorCode::Conflict),
            FailoverError::Encryption(cause) => UserError::internal(text, cause),
            FailoverError::Interfaces(cause) => UserError::internal(text, cause),
        }
    }
}

/// Why a request to a DNS server, a provider's API or a hook failed. The message includes no credential.
#[derive(Debug, thiserror::Error)]
#[error("{reason}")]
pub(crate) struct ProviderError {
    pub(crate) reason: String,
    /// How long the provider has asked to wait.
    pub(crate) retry_after: Option<Duration>,
}

impl From<String> for ProviderError {
    fn from(reason: String) -> Self {
        ProviderError { reason, retry_after: None }
    }
}

impl From<ProviderError> for UserError {
    fn from(error: ProviderError) -> Self {
        UserError::new(ErrorCode::ProviderFailed, error.reason)
    }
}
