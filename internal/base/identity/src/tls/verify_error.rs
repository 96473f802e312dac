//! Defines the errors of peer certificate verification.

use jaco_types::NodeId;
use rustls::{CertificateError as TlsCertificateError, Error, OtherError};

use crate::hash::Fingerprint;

/// Why a peer's certificate was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError {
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
    UnknownCa,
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
    NodeMismatch {
        /// The expected node ID.
        expected: NodeId,
        /// The node ID in the certificate.
        found: NodeId,
    },
    /// The certificate does not contain the expected name.
    #[error("expected {expected}, but the peer's certificate is for {}", found.join(", "))]
    NameMismatch {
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

impl VerifyError {
    /// Extracts the certificate error, if any, from a TLS library error.
    pub(super) fn of(error: &Error) -> Option<VerifyError> {
        match error {
            Error::NoCertificatesPresented => Some(VerifyError::Missing),
            Error::InvalidCertificate(TlsCertificateError::Other(OtherError(cause))) => Some(
                cause
                    .downcast_ref::<VerifyError>()
                    .cloned()
                    .unwrap_or(VerifyError::Other { reason: cause.to_string() }),
            ),
            Error::InvalidCertificate(other) => Some(VerifyError::of_certificate(other)),
            // The library's enum is non-exhaustive, and its other variants are not about certificates.
            _ => None,
        }
    }

    fn of_certificate(error: &TlsCertificateError) -> VerifyError {
        match error {
            TlsCertificateError::UnknownIssuer | TlsCertificateError::BadSignature => VerifyError::UnknownCa,
            TlsCertificateError::Expired | TlsCertificateError::ExpiredContext { .. } => VerifyError::Expired,
            TlsCertificateError::NotValidYet | TlsCertificateError::NotValidYetContext { .. } => {
                VerifyError::NotYetValid
            }
            // The library's enum is non-exhaustive.
            other => VerifyError::Other { reason: other.to_string() },
        }
    }
}
