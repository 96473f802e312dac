//! Holds the certificate and key that this side presents. They can be replaced while connections are open.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use crate::certificate::Certificate;
use crate::hash::Fingerprint;
use crate::key::PrivateKey;

/// Why a certificate and a key cannot be used together.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The key does not match the certificate.
    #[error("the private key does not match the certificate of {subject}")]
    Mismatch {
        /// The certificate's subject.
        subject: String,
    },
    /// The TLS library cannot use the key.
    #[error("cannot use the private key: {reason}")]
    Unusable {
        /// The TLS library's error message.
        reason: String,
    },
}

/// A certificate with its key and CA certificate, ready for handshakes.
pub struct Credential {
    certificate: Certificate,
    ca: Fingerprint,
    certified_key: Arc<CertifiedKey>,
}

impl Credential {
    /// Creates a credential. Handshakes also present the CA certificate, so that a joining node, which has only the CA
    /// fingerprint, can verify the chain.
    pub fn new(certificate: &Certificate, key: &PrivateKey, ca: &Certificate) -> Result<Credential, CredentialError> {
        if certificate.info().public_key != key.public_key() {
            return Err(CredentialError::Mismatch { subject: certificate.info().subject.to_string() });
        }
        let chain = vec![certificate.pki_der().clone(), ca.pki_der().clone()];
        let certified_key = CertifiedKey::from_der(chain, key.pki_der(), &super::provider())
            .map_err(|error| CredentialError::Unusable { reason: error.to_string() })?;
        Ok(Credential {
            certificate: certificate.clone(),
            ca: ca.fingerprint(),
            certified_key: Arc::new(certified_key),
        })
    }

    /// Returns the certificate that this side presents.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns the fingerprint of the issuing CA.
    pub fn ca(&self) -> Fingerprint {
        self.ca
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The current credential, shared by all acceptors and connectors in a process. After [`LiveCredential::replace`], new
/// handshakes present the new credential; open connections are unaffected.
pub struct LiveCredential(ArcSwap<Credential>);

impl LiveCredential {
    /// Wraps the initial credential.
    pub fn new(credential: Credential) -> Arc<LiveCredential> {
        Arc::new(LiveCredential(ArcSwap::from_pointee(credential)))
    }

    /// Returns the current credential.
    pub fn current(&self) -> Arc<Credential> {
        self.0.load_full()
    }

    /// Replaces the credential, for example after a renewal.
    pub fn replace(&self, credential: Credential) {
        self.0.store(Arc::new(credential));
    }
}

impl fmt::Debug for LiveCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LiveCredential").field(&self.current()).finish()
    }
}

/// Supplies the current credential to the TLS library on each handshake.
#[derive(Debug)]
pub(super) struct Resolver(pub(super) Arc<LiveCredential>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.0.load().certified_key))
    }
}

impl ResolvesClientCert for Resolver {
    fn resolve(&self, _authorities: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.0.load().certified_key))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
