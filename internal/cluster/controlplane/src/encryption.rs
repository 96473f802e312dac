//! Decrypts values in the cluster state using this node's key.
//!
//! The cluster state holds one encrypted copy of each data key (a key that encrypts secrets) per node. A node decrypts
//! its copies with a key that never leaves its disk, so the log, snapshots and backups alone reveal no secrets.

use jaco_identity::{
    Authority, Ciphertext, DataKey, DataKeyCopy, EncryptionContext, EncryptionPublicKey, EncryptionSecretKey, Keyring,
};
use jaco_state::View;
use jaco_types::{ClusterMeta, NodeId, UserError};

use crate::error::{ClusterError, decrypt_error};

/// The encryption context of the CA key.
pub const CA_KEY_CONTEXT: EncryptionContext<'static> = EncryptionContext { kind: "Authority", key: "authority" };

/// One node's access to the cluster's encrypted values.
#[derive(Debug, Clone)]
pub struct Encryption {
    pub(crate) node: NodeId,
    secret_key: EncryptionSecretKey,
}

impl Encryption {
    /// Creates an instance for this node and its key-encryption key.
    pub fn new(node: NodeId, secret_key: EncryptionSecretKey) -> Self {
        Encryption { node, secret_key }
    }

    /// Returns the data keys of which this node has copies.
    ///
    /// # Errors
    /// `internal` if a copy cannot be decrypted because it is for another key or was modified.
    pub fn keyring(&self, view: &View) -> Result<Keyring, UserError> {
        let cluster = view.cluster().ok_or(ClusterError::Uninitialized)?;
        let mut keyring = Keyring::new();
        for record in view.list::<jaco_types::DataKey>() {
            let Some(copy) = record.copies.get(&self.node.to_string()) else { continue };
            let decrypted =
                DataKeyCopy::from_text(copy).and_then(|copy| copy.decrypt(&self.secret_key, &cluster.cluster_id));
            keyring.insert(decrypted.map_err(decrypt_error)?);
        }
        Ok(keyring)
    }

    /// Returns the cluster CA with its decrypted key, ready to sign.
    ///
    /// # Errors
    /// `internal` if this node has no copy of the data key, or the CA key cannot be decrypted.
    pub fn authority(&self, view: &View) -> Result<Authority, UserError> {
        let record = view.list::<jaco_types::Authority>().next().ok_or(ClusterError::Uninitialized)?;
        let encrypted = Ciphertext::from_record(&record.key).map_err(decrypt_error)?;
        let key = self.keyring(view)?.decrypt(CA_KEY_CONTEXT, &encrypted).map_err(decrypt_error)?;
        let key = std::str::from_utf8(&key).map_err(decrypt_error)?;
        Ok(Authority::from_pem(&record.certificate, key).map_err(decrypt_error)?)
    }

    /// Returns the data key records, each with an added copy for another node.
    ///
    /// # Errors
    /// `internal` if this node itself lacks a key.
    pub fn copies_for(
        &self,
        view: &View,
        node: NodeId,
        recipient: &EncryptionPublicKey,
    ) -> Result<Vec<jaco_types::DataKey>, UserError> {
        let cluster = view.cluster().ok_or(ClusterError::Uninitialized)?;
        let keyring = self.keyring(view)?;
        view.list::<jaco_types::DataKey>()
            .map(|record| {
                let missing = || decrypt_error(format!("this node has no copy of data key {}", record.epoch));
                let key = keyring.get(record.epoch).ok_or_else(missing)?;
                let copy = DataKeyCopy::encrypt(key, recipient, &cluster.cluster_id).map_err(decrypt_error)?;
                let mut record = record.clone();
                record.copies.insert(node.to_string(), copy.to_text());
                Ok(record)
            })
            .collect()
    }
}

/// Generates a cluster's first data key. Returns its record, and the CA key encrypted with it.
///
/// # Errors
/// `internal` if the system random number generator fails.
pub fn first_data_key(
    cluster: &ClusterMeta,
    authority: &Authority,
    node: NodeId,
    node_public_key: &EncryptionPublicKey,
    recovery: &EncryptionPublicKey,
) -> Result<(jaco_types::DataKey, jaco_types::EncryptedValue), UserError> {
    let key = DataKey::generate(1).map_err(decrypt_error)?;
    let copy = |recipient| DataKeyCopy::encrypt(&key, recipient, &cluster.cluster_id).map_err(decrypt_error);
    let record = jaco_types::DataKey {
        epoch: key.epoch(),
        copies: [(node.to_string(), copy(node_public_key)?.to_text())].into(),
        recovery: copy(recovery)?.to_text(),
    };
    let encrypted = key.encrypt(CA_KEY_CONTEXT, authority.key_pem().as_bytes()).map_err(decrypt_error)?;
    Ok((record, encrypted.to_record()))
}
