//! Renews this node's certificate before it expires, without a restart or dropped connections.
//!
//! The node keeps its key and signs the new certificate itself, with the CA key from its copy of the cluster state. A
//! renewal therefore needs no leader or other node, and changes no record. A worker, or a manager that cannot
//! decrypt the CA key, requests a signature from the managers on their API port, which accepts an expired certificate for this one call.

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_client::NodeClient;
use jaco_identity::{
    Certificate, CertificateInfo, CertificateRequest, Credential, LiveAuthorities, LiveCredential, NodeDirectory,
    RequestNames, renewal_reason,
};
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Store, Transaction, View};
use jaco_task::{Backoff, LoopSpec, Supervisor};
use jaco_types::{Actor, Authority, Component, Node, NodeId};

use crate::enrollment::Enrollment;
use crate::signing::has_names;
use crate::wake::wake_on_changes;

/// The control loop's name, for the supervisor's status and shutdown order.
pub const CERTIFICATE_LOOP: &str = "node-certificate";

/// How often the loop checks the certificate and the cluster CA. It checks more often if certificates are valid for
/// only minutes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum backoff after failures.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
const CHECKS_PER_VALIDITY: u32 = 30;
/// Backoff after the first failure. A third of the validity period remains for retries.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// Timeout for a signing request to another node.
const SIGN_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the schedule of loop `name` for certificates that are valid for `validity`.
fn spec(name: &str, validity: Duration) -> LoopSpec {
    let interval = CHECK_INTERVAL.min(validity / CHECKS_PER_VALIDITY);
    let max_backoff = if interval < CHECK_INTERVAL { interval } else { MAX_BACKOFF };
    LoopSpec::new(name, interval).backoff(Backoff::new(INITIAL_BACKOFF.min(interval), max_backoff))
}

/// Requests a certificate from other nodes.
pub trait Signers: Send + Sync + 'static {
    /// Sends a DER-encoded CSR to `node`, and returns the PEM certificate.
    fn sign<'a>(&'a self, node: &'a Node, request: &'a [u8]) -> BoxFuture<'a, Result<String, String>>;
}

impl Signers for NodeClient {
    fn sign<'a>(&'a self, node: &'a Node, request: &'a [u8]) -> BoxFuture<'a, Result<String, String>> {
        let request = v1::SignNodeCertRequest { certificate_request: request.to_vec() };
        Box::pin(async move {
            let signed = self.request(node.id, &node.grpc_address, request, SIGN_TIMEOUT).await;
            signed.map(|response| response.certificate).map_err(|error| error.to_string())
        })
    }
}

/// Keeps a node's certificate valid.
#[derive(Clone)]
pub struct Renewal {
    /// This node.
    pub node: NodeId,
    /// The data directory, which holds the certificate and key.
    pub data_dir: PathBuf,
    /// The certificate that connections currently use.
    pub credential: Arc<LiveCredential>,
    /// The CAs that connections currently trust.
    pub authorities: Arc<LiveAuthorities>,
    /// Signs with the CA key from the cluster state.
    pub enrollment: Enrollment,
    /// Other nodes, which sign when this one cannot.
    pub signers: Arc<dyn Signers>,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// The wall clock, for checking certificate validity.
    pub clock: Arc<dyn Clock>,
}

impl Renewal {
    /// Starts the loop. Changes to node records wake it.
    pub fn spawn(self, supervisor: &Supervisor) {
        let store = Arc::clone(&self.store);
        let spec = spec(CERTIFICATE_LOOP, self.enrollment.certificate_validity());
        // Clients verify the dialed address against the certificate. They learn a node's new address as soon as its
        // record changes, so the certificate must be updated immediately.
        let waker = move |wake| wake_on_changes(Arc::clone(&store), wake, Component::Certificate);
        supervisor.spawn_woken_loop(spec, move |_context| self.clone().pass(), waker);
    }

    /// Syncs the trusted CAs with the cluster state. Renews the certificate if it is due, lacks a name from the node
    /// record, or was not issued by the current signing CA.
    pub(crate) async fn pass(self) -> Result<(), String> {
        // Defer this error until the end. The sync fails without a leader, and the node may need a renewed certificate
        // in order to reach one.
        let synced = self.sync_trusted_cas().await;
        let current = self.credential.current();
        let info = current.certificate().info();
        let times = (info.not_before_ms, info.not_after_ms);
        let reason = renewal_reason(times, self.enrollment.certificate_validity(), self.clock.now_ms());
        if reason.is_none() && self.has_every_name(info) && self.is_from_signing_ca(&current) {
            return synced;
        }
        let this = self.clone();
        let request = blocking(move || this.request()).await?;
        let signed = match self.enrollment.renew(self.node, &request) {
            Ok(signed) => signed,
            Err(_) if self.store.view().worker(self.node).is_some() => self.sign_remotely(&request).await?,
            // Fall back to other nodes only once they would reject the current certificate. Until then, keep retrying
            // locally.
            Err(error) if reason.is_some_and(|reason| reason.is_rejected()) => {
                let signed = self.sign_remotely(&request).await;
                signed.map_err(|remote_errors| {
                    format!("{error}; no other node could sign the certificate either: {remote_errors}")
                })?
            }
            Err(error) => return Err(error.to_string()),
        };
        let this = self.clone();
        blocking(move || this.install(&signed)).await?;
        tracing::info!(?reason, "renewed the node certificate");
        self.audit().await;
        synced
    }

    /// Returns whether the certificate contains every name and address in this node's record.
    fn has_every_name(&self, info: &CertificateInfo) -> bool {
        let view = self.store.view();
        view.get::<Node>(&self.node.to_string()).is_none_or(|node| has_names(info, node))
    }

    /// Makes this node trust exactly the CAs in the cluster state, now and after a restart.
    ///
    /// This node's copy of the state can be older than the files that it wrote, so the trusted CAs change only after a
    /// linearizable read.
    async fn sync_trusted_cas(&self) -> Result<(), String> {
        let trusted = self.authorities.certificates();
        let is_current = |view: &View| authorities(view).is_none_or(|desired| is_same_set(&desired, &trusted));
        if is_current(&self.store.view()) {
            return Ok(());
        }
        let view = self.store.linearizable_view().await.map_err(|error| error.to_string())?;
        if is_current(&view) {
            return Ok(());
        }
        let Some(desired) = authorities(&view) else { return Ok(()) };
        let desired: Result<Vec<Certificate>, _> = desired.iter().map(|pem| Certificate::from_pem(pem)).collect();
        let mut desired = desired.map_err(|error| error.to_string())?;
        // Keep trusting the issuer of the current certificate until the upcoming renewal. Without it, this node could
        // not restart.
        let issuer_fingerprint = self.credential.current().ca();
        if !desired.iter().any(|authority| authority.fingerprint() == issuer_fingerprint) {
            desired.extend(trusted.iter().filter(|authority| authority.fingerprint() == issuer_fingerprint).cloned());
        }
        let (this, to_store) = (self.clone(), desired.clone());
        blocking(move || this.directory()?.trust(&to_store).map_err(|error| error.to_string())).await?;
        self.authorities.replace(&desired).map_err(|error| error.to_string())?;
        tracing::info!(authorities = desired.len(), "updated the trusted CAs from the cluster state");
        Ok(())
    }

    /// Returns whether the certificate was issued by the current signing CA.
    fn is_from_signing_ca(&self, current: &Credential) -> bool {
        let view = self.store.view();
        let signing_ca =
            view.list::<Authority>().next().and_then(|record| Certificate::from_pem(&record.certificate).ok());
        signing_ca.is_none_or(|signing_ca| signing_ca.fingerprint() == current.ca())
    }

    /// Writes an audit event on a best-effort basis. The write fails without a leader, which does not affect the
    /// renewal.
    async fn audit(&self) {
        let view = self.store.view();
        let Some(node) = view.get::<Node>(&self.node.to_string()) else { return };
        let mut transaction = Transaction::new(Actor::System);
        transaction.audit("cert_rotated", [("hostname", node.hostname.to_string())]);
        if let Err(error) = self.store.propose(transaction).await {
            tracing::debug!(%error, "cannot record the certificate renewal in the audit log");
        }
    }

    /// Sends the CSR to each other manager in turn, until one signs it.
    async fn sign_remotely(&self, request: &CertificateRequest) -> Result<String, String> {
        let view = self.store.view();
        let mut errors = Vec::new();
        for node in view.managers().filter(|node| node.id != self.node) {
            match self.signers.sign(node, request.der()).await {
                Ok(certificate) => return Ok(certificate),
                Err(reason) => errors.push(format!("{}: {reason}", node.hostname)),
            }
        }
        Err(if errors.is_empty() { "there are no other nodes".to_owned() } else { errors.join(", ") })
    }

    /// Creates a CSR with the node's key and no names. The certificate gets the names in the node record, even if the
    /// machine has since been renamed.
    fn request(&self) -> Result<CertificateRequest, String> {
        let installed = self
            .directory()?
            .load()
            .map_err(|error| error.to_string())?
            .ok_or("cannot renew the node certificate: no key is installed")?;
        CertificateRequest::new(&installed.key, &RequestNames::default()).map_err(|error| error.to_string())
    }

    fn install(&self, certificate: &str) -> Result<(), String> {
        let directory = self.directory()?;
        let error_text = |error: &dyn std::error::Error| error.to_string();
        let installed = directory
            .load()
            .map_err(|error| error_text(&error))?
            .ok_or("cannot renew the node certificate: no certificate is installed")?;
        let certificate = Certificate::from_pem(certificate).map_err(|error| error_text(&error))?;
        let authority =
            self.authorities.issuer(&certificate).ok_or("the new certificate was signed by an untrusted CA")?;
        let credential =
            Credential::new(&certificate, &installed.key, &authority).map_err(|error| error_text(&error))?;
        directory.renew(&certificate).map_err(|error| error_text(&error))?;
        self.credential.replace(credential);
        Ok(())
    }

    fn directory(&self) -> Result<NodeDirectory, String> {
        NodeDirectory::open(&self.data_dir).map_err(|error| error.to_string())
    }
}

/// Returns the PEM certificates of the CAs in the cluster state.
fn authorities(view: &View) -> Option<Vec<String>> {
    view.list::<Authority>().next().map(|record| record.trusted().map(str::to_owned).collect())
}

fn is_same_set(desired: &[String], trusted: &[Certificate]) -> bool {
    desired.len() == trusted.len() && trusted.iter().all(|certificate| desired.contains(&certificate.to_pem()))
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T, String> + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}
