//! Builds the data directory of the only node in a restored or recovered cluster.

use std::path::Path;

use jaco_consensus::{DataDirLock, LockError, write_state};
use jaco_identity::{
    Authority, Certificate, CertificateRequest, JoinRecord, Keyring, NodeDirectory, PrivateKey, RequestNames,
};
use jaco_state::StateMachine;
use jaco_types::UserError;

use super::new_incarnation::{NewIncarnation, begin_incarnation};
use super::staging::Staging;
use crate::encryption::Encryption;
use crate::error::{InternalError, RestoreError, Step};
use crate::signing::{NODE_CERTIFICATE_VALIDITY, sign_node};

/// The first node of the restored or recovered cluster (the new incarnation), and where its files are.
pub(super) struct FirstNode<'a> {
    pub(super) directory: &'a NodeDirectory,
    /// The node's key: a new one for a restore, the current one for a recovery.
    pub(super) key: &'a PrivateKey,
    /// The data keys of the old incarnation.
    pub(super) data_keys: &'a Keyring,
    /// The new incarnation, whose node has no keys yet; [`FirstNode::build`] adds them.
    pub(super) incarnation: NewIncarnation,
}

impl FirstNode<'_> {
    /// Writes the state, the certificate and the join record into the staging directory.
    pub(super) fn build(mut self, staging: &Path, machine: StateMachine) -> Result<(), UserError> {
        let encryption_key = self.directory.encryption_key().map_err(|error| Step::EncryptionKey.failed(error))?;
        self.incarnation.node.public_keys = vec![self.key.public_key().to_string()];
        self.incarnation.node.seal_key = encryption_key.public().to_string();
        let encryption = Encryption::new(self.incarnation.node.id, encryption_key);
        let machine = begin_incarnation(machine, &self.incarnation, self.data_keys, &encryption)?;
        let authority = encryption.authority(&machine.view())?;
        let certificate = self.certificate(&authority)?;
        self.install(&certificate, authority.certificate(), &machine)?;
        let node = &self.incarnation.node;
        write_state(staging, &machine, node.id, &node.cluster_address)
            .map_err(|error| Step::WriteIncarnation.failed(error).into())
    }

    fn certificate(&self, authority: &Authority) -> Result<Certificate, UserError> {
        let NewIncarnation { node, incarnation, now_ms, .. } = &self.incarnation;
        let request = CertificateRequest::new(self.key, &RequestNames::default())
            .map_err(|error| Step::CertificateRequest.failed(error))?;
        sign_node(authority, &request, node, *incarnation, (*now_ms, NODE_CERTIFICATE_VALIDITY))
    }

    fn install(
        &self,
        certificate: &Certificate,
        authority: &Certificate,
        machine: &StateMachine,
    ) -> Result<(), InternalError> {
        let store_error = |error| Step::StoreCertificate.failed(error);
        self.directory.install(certificate, authority).map_err(store_error)?;
        let view = machine.view();
        let record = JoinRecord {
            is_worker: false,
            cluster_id: view.cluster().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default(),
            node_id: self.incarnation.node.id,
            hostname: self.incarnation.node.hostname.clone(),
            incarnation: self.incarnation.incarnation,
            ca_fingerprint: authority.fingerprint().to_string(),
            peers: Vec::new(),
            nodes: Vec::new(),
            serves_ipv6: view.cluster().is_some_and(|cluster| cluster.serves_ipv6),
        };
        self.directory.write_join(&record).map_err(store_error)
    }
}

/// Locks the data directory so that no daemon can use it, and completes any committed but unfinished restore or
/// recovery.
pub(super) fn lock(data_dir: &Path) -> Result<DataDirLock, UserError> {
    let lock = DataDirLock::acquire(data_dir).map_err(|error| match error {
        LockError::InUse { ref path, ref holder } => {
            RestoreError::DaemonRunning { holder: holder.to_string(), path: path.clone() }
        }
        LockError::Io { ref source, .. } => {
            RestoreError::CannotLock { message: error.to_string(), reason: source.to_string() }
        }
    })?;
    Staging::finish(&lock).map_err(|error| Step::FinishEarlierRestore.failed(error))?;
    Ok(lock)
}
