//! Generates tokens and keys on the client, so that the daemon can register them without seeing the secrets.
//!
//! The daemon receives only a token's hash, the public recovery key, or a certificate signing request (CSR).

use jaco_identity::{Certificate, CertificateRequest, Fingerprint, PrivateKey, RequestNames, Subject};
use jaco_types::{ErrorCode, UserError};

pub use jaco_identity::{LoginCode, OperatorToken, RecoveryKey};

/// Generates an operator token. `reveal` returns its 64 hex digits, and `hash` the hash to store. Also used as the
/// secret part of a join token.
///
/// # Errors
/// `internal` if the system random number generator fails.
pub fn new_token() -> Result<OperatorToken, UserError> {
    OperatorToken::generate().map_err(|error| UserError::internal("cannot generate a token", error))
}

/// Generates a code for a dashboard login link.
///
/// # Errors
/// `internal` if the system random number generator fails.
pub fn new_login_code() -> Result<LoginCode, UserError> {
    LoginCode::generate().map_err(|error| UserError::internal("cannot generate a login code", error))
}

/// Generates a recovery key, which decrypts the cluster's backups.
///
/// # Errors
/// `internal` if the system random number generator fails.
pub fn new_recovery_key() -> Result<RecoveryKey, UserError> {
    RecoveryKey::generate().map_err(|error| UserError::internal("cannot generate a recovery key", error))
}

/// Formats a join token as `<secret>.<cluster CA fingerprint>`.
///
/// # Errors
/// `version_incompatible` if the daemon's fingerprint is invalid.
pub fn join_token(secret: &OperatorToken, fingerprint: &str) -> Result<String, UserError> {
    let fingerprint: Fingerprint = fingerprint.parse().map_err(|error| {
        UserError::new(
            ErrorCode::VersionIncompatible,
            format!("the daemon returned an invalid CA fingerprint: {error}"),
        )
    })?;
    Ok(format!("{}.{fingerprint}", secret.reveal().as_str()))
}

/// The operator identity and expiry of a client certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The operator's name.
    pub identity: String,
    /// End of the validity period, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
}

impl ClientCertificate {
    /// Parses a PEM certificate. Returns `None` if it is not an operator certificate.
    pub fn read(pem: &str) -> Option<ClientCertificate> {
        let certificate = Certificate::from_pem(pem).ok()?;
        let info = certificate.info();
        match &info.subject {
            Subject::Operator { identity, .. } => {
                Some(ClientCertificate { identity: identity.to_string(), not_after_ms: info.not_after_ms })
            }
            Subject::Authority { .. } | Subject::Node { .. } => None,
        }
    }
}

/// A new key and the CSR for its client certificate. The CSR contains no name; the daemon sets the identity.
#[derive(Debug)]
pub struct PendingCertificate {
    key: PrivateKey,
    request: CertificateRequest,
}

impl PendingCertificate {
    /// Generates a key and its CSR.
    ///
    /// # Errors
    /// `internal` if either cannot be generated.
    pub fn new() -> Result<PendingCertificate, UserError> {
        let failed =
            |error: jaco_identity::KeyError| UserError::internal("cannot create a certificate signing request", error);
        let key = PrivateKey::generate().map_err(failed)?;
        let request = CertificateRequest::new(&key, &RequestNames::default()).map_err(failed)?;
        Ok(PendingCertificate { key, request })
    }

    /// Returns the DER-encoded CSR.
    pub fn request(&self) -> Vec<u8> {
        self.request.der().to_vec()
    }

    /// Returns the PEM-encoded private key. Store it only in a file with mode 0600.
    pub fn key_pem(&self) -> String {
        self.key.to_pem().to_string()
    }
}
