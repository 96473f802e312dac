//! Encrypts values again for one worker, with keys that decrypt nothing else.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use jaco_identity::{Ciphertext, DataKeyCopy, EncryptionContext, EncryptionPublicKey, Keyring};
use jaco_state::View;
use jaco_types::{DataKey, DeploymentRevision, Entity, Node, ServiceName, UserError};

use crate::encrypted_revisions::encrypt_texts;
use crate::encryption::Encryption;
use crate::error::{ClusterError, decrypt_error};

/// The data keys of the cluster, and those of a worker.
pub struct WorkerKeys<'a> {
    encryption: &'a Encryption,
    view: &'a View,
    worker: &'a Node,
    /// Decrypted on first use, because most updates have no encrypted value.
    keyrings: OnceCell<Result<Keyrings, UserError>>,
}

struct Keyrings {
    cluster: Keyring,
    worker: Keyring,
}

impl Encryption {
    /// Returns the keys for a worker's assignment.
    pub fn for_worker<'a>(&'a self, view: &'a View, worker: &'a Node) -> WorkerKeys<'a> {
        WorkerKeys { encryption: self, view, worker, keyrings: OnceCell::new() }
    }
}

impl WorkerKeys<'_> {
    fn keyrings(&self) -> Result<&Keyrings, UserError> {
        let derive = || {
            let (cluster, mut worker) = (self.encryption.newest_keyring(self.view)?, Keyring::new());
            cluster.iter().for_each(|key| worker.insert(key.for_worker(self.worker.id)));
            Ok(Keyrings { cluster, worker })
        };
        self.keyrings.get_or_init(derive).as_ref().map_err(Clone::clone)
    }

    /// Returns the record that stands for a data key on the worker, so that it decrypts values as a manager does.
    pub fn data_key(&self, epoch: u64) -> Result<DataKey, UserError> {
        let cluster = self.view.cluster().ok_or(ClusterError::Uninitialized)?;
        let missing = || decrypt_error(format!("this node has no copy of data key {epoch}"));
        let key = self.keyrings()?.worker.get(epoch).ok_or_else(missing)?;
        let recipient: EncryptionPublicKey = self.worker.seal_key.parse().map_err(decrypt_error)?;
        let copy = DataKeyCopy::encrypt(key, &recipient, &cluster.cluster_id).map_err(decrypt_error)?;
        Ok(DataKey { epoch, copies: [(self.worker.id.to_string(), copy.to_text())].into(), recovery: String::new() })
    }

    /// Encrypts a record's values for the worker. A value that has been cleared stays empty.
    pub fn reencrypt(&self, entity: &mut Entity) -> Result<(), UserError> {
        let key = entity.key();
        let context = EncryptionContext { kind: entity.kind().as_str(), key: &key };
        for value in entity.encrypted_values_mut().into_iter().filter(|value| !value.bytes.is_empty()) {
            let Keyrings { cluster, worker } = self.keyrings()?;
            let encrypted = Ciphertext::from_record(value).map_err(decrypt_error)?;
            let plaintext = cluster.decrypt(context, &encrypted).map_err(decrypt_error)?;
            *value = worker.encrypt(context, &plaintext).map_err(decrypt_error)?.to_record();
        }
        Ok(())
    }

    /// Returns a revision with only [some of its secrets](DeploymentRevision::take_texts_of), encrypted for the worker.
    pub fn revision(
        &self,
        revision: &DeploymentRevision,
        services: &BTreeSet<ServiceName>,
        has_routes: bool,
    ) -> Result<DeploymentRevision, UserError> {
        let mut revision = self.encryption.decrypt_revision(self.view, revision)?.into_owned();
        let texts = revision.take_texts_of(services, has_routes);
        encrypt_texts(&self.keyrings()?.worker, &mut revision, &texts)?;
        Ok(revision)
    }
}
