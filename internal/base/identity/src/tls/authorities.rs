//! Holds the CAs that peers are verified against. They can be replaced while connections are open.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use rustls::pki_types::UnixTime;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{Error, RootCertStore};

use super::verify_error::VerifyError;
use super::{ConfigError, provider, unix_time};
use crate::certificate::Certificate;
use crate::subject::Subject;

/// One trusted CA.
#[derive(Debug, Clone)]
pub(super) struct Root {
    pub(super) certificate: Certificate,
    pub(super) store: Arc<RootCertStore>,
    pub(super) client_verifier: Arc<dyn ClientCertVerifier>,
    /// False once the CA has been replaced. Connections that were verified against it are then closed.
    trusted: Arc<AtomicBool>,
}

impl Root {
    pub(super) fn new(certificate: &Certificate) -> Result<Root, ConfigError> {
        let subject = &certificate.info().subject;
        if !matches!(subject, Subject::Authority { .. }) {
            return Err(ConfigError::NotACa { subject: subject.to_string() });
        }
        let library_error = |reason: String| ConfigError::Library { reason };
        let mut store = RootCertStore::empty();
        store.add(certificate.pki_der().clone()).map_err(|error| library_error(error.to_string()))?;
        let store = Arc::new(store);
        let client_verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&store), provider()).build();
        let client_verifier = client_verifier.map_err(|error| library_error(error.to_string()))?;
        Ok(Root { certificate: certificate.clone(), store, client_verifier, trusted: Arc::new(AtomicBool::new(true)) })
    }

    pub(super) fn is_trusted(&self) -> bool {
        self.trusted.load(Ordering::Relaxed)
    }

    /// Returns whether this CA signed a certificate, which may have expired. It validates the certificate as a client
    /// certificate, which also works for servers, since node certificates are valid for both uses.
    fn has_signed(&self, leaf: &Certificate) -> bool {
        let end = unix_time(leaf.info().not_after_ms);
        self.client_verifier.verify_client_cert(leaf.pki_der(), &[], end).is_ok()
    }

    /// Checks what path validation omits: the CA's own validity period, and the cluster ID.
    pub(super) fn check(&self, leaf: &Certificate, now: UnixTime) -> Result<(), VerifyError> {
        let root = self.certificate.info();
        let now_ms = now.as_secs().saturating_mul(1000);
        if now_ms > root.not_after_ms {
            return Err(VerifyError::Expired);
        }
        if now_ms < root.not_before_ms {
            return Err(VerifyError::NotYetValid);
        }
        if leaf.info().subject.cluster_id() != root.subject.cluster_id() {
            return Err(VerifyError::UnknownCa);
        }
        Ok(())
    }
}

/// The CAs that a process trusts: one, or two during a CA rotation.
pub struct LiveAuthorities(ArcSwap<Vec<Root>>);

impl LiveAuthorities {
    /// Trusts these CA certificates.
    ///
    /// # Errors
    /// One of the certificates is not a CA certificate.
    pub fn new(certificates: &[Certificate]) -> Result<Arc<LiveAuthorities>, ConfigError> {
        let roots = certificates.iter().map(Root::new).collect::<Result<_, _>>()?;
        Ok(Arc::new(LiveAuthorities(ArcSwap::from_pointee(roots))))
    }

    /// Returns the trusted CA certificates.
    pub fn certificates(&self) -> Vec<Certificate> {
        self.roots().iter().map(|root| root.certificate.clone()).collect()
    }

    /// Replaces the trusted CAs. Connections that were verified against a removed CA fail on their next use.
    ///
    /// # Errors
    /// One of the certificates is not a CA certificate. The trusted CAs are unchanged.
    pub fn replace(&self, certificates: &[Certificate]) -> Result<(), ConfigError> {
        let old_roots = self.roots();
        let find_existing =
            |certificate: &Certificate| old_roots.iter().find(|root| root.certificate == *certificate).cloned();
        let roots = certificates
            .iter()
            .map(|certificate| find_existing(certificate).map_or_else(|| Root::new(certificate), Ok));
        let roots: Vec<Root> = roots.collect::<Result<_, _>>()?;
        for removed in old_roots.iter().filter(|root| !certificates.contains(&root.certificate)) {
            removed.trusted.store(false, Ordering::Relaxed);
        }
        self.0.store(Arc::new(roots));
        Ok(())
    }

    /// Returns the trusted CA that signed a certificate.
    pub fn issuer(&self, leaf: &Certificate) -> Option<Certificate> {
        self.signer(leaf).map(|root| root.certificate)
    }

    pub(super) fn signer(&self, leaf: &Certificate) -> Option<Root> {
        self.roots().iter().find(|root| root.has_signed(leaf)).cloned()
    }

    pub(super) fn roots(&self) -> Arc<Vec<Root>> {
        self.0.load_full()
    }
}

impl fmt::Debug for LiveAuthorities {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LiveAuthorities").field(&self.certificates()).finish()
    }
}

/// Runs a check against each CA, and returns the first success. If all fail, returns `UnknownCa` only if no CA
/// gave a more specific error.
pub(super) fn try_each_root<T>(roots: &[Root], check: impl Fn(&Root) -> Result<T, Error>) -> Result<T, Error> {
    let mut rejection = Error::from(VerifyError::UnknownCa);
    for root in roots {
        match check(root) {
            Ok(value) => return Ok(value),
            Err(error) if VerifyError::of(&error) == Some(VerifyError::UnknownCa) => {}
            Err(error) => rejection = error,
        }
    }
    Err(rejection)
}
