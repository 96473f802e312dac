//! Defines the errors of peer certificate verification.

use jaco_types::NodeId;
use rustls::{CertificateError as TlsCertificateError, Error, OtherError};

use crate::hash::Fingerprint;

/// Why a peer's certificate was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The chain does not contain the CA with the pinned fingerprint.
    #[error("CA fingerprint mismatch: the peer's is {}, expected {expected}",
        presented.map_or_else(|| "missing".to_owned(), |found| found.to_string()))]
    FingerprintMismatch {
        /// The pinned fingerprint.
        expected: Fingerprint,
        /// The fingerprint of the presented CA, if any.
        presented: Option<Fingerprint>,
    },
    /// The certificate was not signed by this cluster's CA.
    #[error("the peer's certificate was not issued by this cluster's CA")]
    OtherAuthority,
    /// The certificate is not a JACO cluster certificate.
    #[error("cannot parse the peer's certificate: {reason}")]
    Unreadable {
        /// What is wrong with the certificate.
        reason: String,
    },
    /// A node certificate was expected.
    #[error("expected a node certificate, but the peer's certificate is for {subject}")]
    NotANode {
        /// The certificate's subject.
        subject: String,
    },
    /// The peer is a different node than expected.
    #[error("expected node {expected}, but the peer is node {found}")]
    OtherNode {
        /// The expected node ID.
        expected: NodeId,
        /// The node ID in the certificate.
        found: NodeId,
    },
    /// The certificate does not contain the expected name.
    #[error("expected {expected}, but the peer's certificate is for {}", found.join(", "))]
    OtherName {
        /// The expected name or address.
        expected: String,
        /// The names and addresses in the certificate.
        found: Vec<String>,
    },
    /// The certificate has expired.
    #[error("the peer's certificate has expired")]
    Expired,
    /// The certificate is not yet valid according to this machine's clock.
    #[error("the peer's certificate is not yet valid; check the clocks of both machines")]
    NotYetValid,
    /// A certificate is required, but none was presented.
    #[error("the peer presented no certificate")]
    Missing,
    /// Path validation failed for another reason.
    #[error("invalid peer certificate: {reason}")]
    Other {
        /// The reason.
        reason: String,
    },
}

impl Refusal {
    /// Extracts the certificate error, if any, from a TLS library error.
    pub(super) fn of(error: &Error) -> Option<Refusal> {
        match error {
            Error::NoCertificatesPresented => Some(Refusal::Missing),
            Error::InvalidCertificate(TlsCertificateError::Other(OtherError(cause))) => {
                Some(cause.downcast_ref::<Refusal>().cloned().unwrap_or(Refusal::Other { reason: cause.to_string() }))
            }
            Error::InvalidCertificate(other) => Some(Refusal::of_certificate(other)),
            // The library's enum is non-exhaustive, and its other variants are not about certificates.
            _ => None,
        }
    }

    fn of_certificate(error: &TlsCertificateError) -> Refusal {
        match error {
            TlsCertificateError::UnknownIssuer | TlsCertificateError::BadSignature => Refusal::OtherAuthority,
            TlsCertificateError::Expired | TlsCertificateError::ExpiredContext { .. } => Refusal::Expired,
            TlsCertificateError::NotValidYet | TlsCertificateError::NotValidYetContext { .. } => Refusal::NotYetValid,
            // The library's enum is non-exhaustive.
            other => Refusal::Other { reason: other.to_string() },
        }
    }
}
