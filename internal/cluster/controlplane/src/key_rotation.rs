//! Rotates the data key, which encrypts the secrets in the cluster state, and re-encrypts all values with the new key.
//!
//! The first step generates a key, with an encrypted copy for each current manager. Later steps re-encrypt the values, and
//! the last deletes the old keys. Each step is a transaction, so a new leader resumes where the previous one stopped.
//! [`plan_rotation`] computes the next step. A rotation starts automatically when a removed or demoted node has a copy of the
//! newest key.
//!
//! Invariants:
//! - A data key is deleted only when no value is encrypted with it.
//! - A join and the creation of a key conflict with each other: both write the newest data key's record and check that
//!   it is unchanged.

use std::sync::Arc;
use std::time::Duration;

use jaco_identity::{DataKey, DataKeyCopy, EncryptionPublicKey};
use jaco_state::{Leadership, RequestId, Transaction, View, Write, commit};
use jaco_task::{LoopSpec, Supervisor};
use jaco_types::{Actor, Authority, Component, Entity, Node, RecoveryRecipient, Stored, UserError};
use tokio::time::Instant;

use crate::encrypted_records::{oldest_epoch_in_use, reencrypt};
use crate::encrypted_revisions::encrypt_plaintext_revisions;
use crate::encryption::Encryption;
use crate::enrollment::Enrollment;
use crate::error::{ClusterError, InternalError, Step};
use crate::wake::wake_on_changes;

type DataKeyRecord = jaco_types::DataKey;

/// Name of the data key rotation loop.
pub const DATA_KEY_LOOP: &str = "data-key";
/// Maximum delay before a new leader resumes a rotation.
const LOOP_INTERVAL: Duration = Duration::from_secs(5);
/// How long an operator's request waits for the rotation to finish: slightly less than the client's timeout.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(55);
/// Maximum number of steps per pass. Their commits wake the loop for the next pass.
const MAX_STEPS: usize = 16;

fn rotation_error(reason: impl std::fmt::Display) -> InternalError {
    Step::RotateDataKey.failed(reason)
}

fn newest(view: &View) -> Option<&DataKeyRecord> {
    view.list::<DataKeyRecord>().last()
}

/// Returns whether the newest data key must be rotated because a removed or demoted node has a copy of it.
pub fn rotation_due(view: &View) -> bool {
    newest(view).is_some_and(|record| record.copies.keys().any(|node| !view.get(node).is_some_and(Node::is_manager)))
}

/// Returns the next step of a rotation that is due or in progress. Once the rotation is complete, returns steps to
/// encrypt any plaintext revisions from an older version. Returns `None` when nothing is left to do. The caller makes
/// each step conditional on the leader's term.
///
/// Pure, except for generating random keys and nonces.
///
/// # Errors
/// `internal` if this node has no copy of a key, or a value cannot be decrypted.
pub fn plan_rotation(view: &View, encryption: &Encryption) -> Result<Option<Transaction>, UserError> {
    if rotation_due(view) {
        return rotate(view, encryption, Actor::System).map(Some);
    }
    let Some(newest) = newest(view) else { return Ok(None) };
    // These steps read every record.
    if view.count::<DataKeyRecord>() > 1
        && let Some(step) =
            reencrypt(view, encryption, newest.epoch)?.or_else(|| delete_unused_keys(view, newest.epoch))
    {
        return Ok(Some(step));
    }
    encrypt_plaintext_revisions(view, encryption)
}

/// Generates the next data key, with a copy for each manager and for the recovery key. Once it is committed, new values
/// are encrypted with it; [`plan_rotation`] returns the remaining steps.
///
/// # Errors
/// `cluster_uninitialized` if there is no key yet; `internal` if the system random number generator fails.
pub fn rotate(view: &View, encryption: &Encryption, actor: impl Into<Actor>) -> Result<Transaction, UserError> {
    rotate_for(view, encryption, view.list().next().ok_or(ClusterError::Uninitialized)?, actor.into())
}

/// Like [`rotate`], and also replaces the recovery key. One transaction encrypts all data keys for the new one, so any
/// backup needs exactly one of the two.
///
/// # Errors
/// Those of [`rotate`].
pub fn rotate_recovery_key(
    view: &View,
    encryption: &Encryption,
    public_key: &EncryptionPublicKey,
    actor: &str,
) -> Result<Transaction, UserError> {
    let (cluster, old) =
        view.cluster().zip(view.list::<RecoveryRecipient>().next()).ok_or(ClusterError::Uninitialized)?;
    let previous_ids = old.previous_ids.iter().cloned().chain([old.id()]).collect();
    let new = RecoveryRecipient { previous_ids, ..RecoveryRecipient::new(public_key) };
    let (mut transaction, keyring) = (rotate_for(view, encryption, &new, actor.into())?, encryption.keyring(view)?);
    transaction
        .writes
        .retain(|write| !matches!(write, Write::Put(Entity::DataKey(key)) if keyring.get(key.epoch).is_some()));
    for record in view.list::<DataKeyRecord>() {
        let missing = || rotation_error(format!("this node has no copy of data key {}", record.epoch));
        let copy =
            DataKeyCopy::encrypt(keyring.get(record.epoch).ok_or_else(missing)?, public_key, &cluster.cluster_id);
        transaction.check_unchanged::<DataKeyRecord>(record.key(), view.version::<DataKeyRecord>(&record.key()));
        transaction.put(DataKeyRecord { recovery: copy.map_err(rotation_error)?.to_text(), ..record.clone() });
    }
    transaction.audit("recovery_key_rotated", [("key_id", new.id()), ("previous_key_id", old.id())]).put(new);
    Ok(transaction)
}

fn rotate_for(
    view: &View,
    encryption: &Encryption,
    recovery: &RecoveryRecipient,
    actor: Actor,
) -> Result<Transaction, UserError> {
    let (cluster, current) = view.cluster().zip(newest(view)).ok_or(ClusterError::Uninitialized)?;
    // A node that cannot decrypt the current values cannot re-encrypt them either, so fail before creating another key.
    if encryption.keyring(view)?.get(current.epoch).is_none() {
        return Err(rotation_error(format!("this node has no copy of data key {}", current.epoch)).into());
    }
    let key = DataKey::generate(current.epoch.saturating_add(1)).map_err(rotation_error)?;
    let copy = |recipient: &str| {
        let recipient: EncryptionPublicKey = recipient.parse().map_err(rotation_error)?;
        DataKeyCopy::encrypt(&key, &recipient, &cluster.cluster_id).map(|copy| copy.to_text()).map_err(rotation_error)
    };
    let nodes = view.managers().filter(|node| !node.seal_key.is_empty());
    let copies = nodes.map(|node| Ok((node.id.to_string(), copy(&node.seal_key)?)));
    let record = DataKeyRecord {
        epoch: key.epoch(),
        copies: copies.collect::<Result<_, InternalError>>()?,
        recovery: copy(&recovery.public_key)?,
    };
    let old_record_key = DataKeyRecord::key_of(current.epoch);
    let new_record_key = DataKeyRecord::key_of(record.epoch);
    let mut transaction = Transaction::new(actor);
    transaction
        .check_unchanged::<DataKeyRecord>(old_record_key.clone(), view.version::<DataKeyRecord>(&old_record_key))
        .check_absent::<DataKeyRecord>(new_record_key);
    transaction.audit("key_rotated", [("epoch", record.epoch.to_string())]);
    // Rewrite the current key unchanged, so that a concurrent join conflicts and retries.
    transaction.put(current.clone()).put(record);
    Ok(transaction)
}

fn delete_unused_keys(view: &View, newest: u64) -> Option<Transaction> {
    let oldest_needed = oldest_epoch_in_use(view).unwrap_or(newest).min(newest);
    let unused: Vec<u64> =
        view.list::<DataKeyRecord>().map(|record| record.epoch).filter(|epoch| *epoch < oldest_needed).collect();
    if unused.is_empty() {
        return None;
    }
    let mut transaction = Transaction::new(Actor::System);
    check_ca_unchanged(&mut transaction, view);
    for epoch in unused {
        let key = DataKeyRecord::key_of(epoch);
        transaction
            .check_unchanged::<DataKeyRecord>(key.clone(), view.version::<DataKeyRecord>(&key))
            .delete::<DataKeyRecord>(key);
    }
    Some(transaction)
}

fn check_ca_unchanged(transaction: &mut Transaction, view: &View) {
    // The key of the singleton CA record.
    transaction.check_unchanged::<Authority>("authority", view.version::<Authority>("authority"));
}

impl Enrollment {
    /// Returns the handle with which this node encrypts and decrypts values.
    pub fn encryption(&self) -> &Encryption {
        &self.encryption
    }

    /// Runs one pass of the leader's key rotation loop: commits the steps of [`plan_rotation`], each in a transaction
    /// that fails if the leader's term has ended. Does nothing on a follower.
    ///
    /// # Errors
    /// Those of [`plan_rotation`], and write errors.
    pub(crate) async fn advance_key_rotation(&self) -> Result<(), UserError> {
        for _ in 0..MAX_STEPS {
            let Leadership::Leader { term } = self.store.leadership() else { return Ok(()) };
            let Some(mut step) = plan_rotation(&self.store.view(), &self.encryption)? else { return Ok(()) };
            step.check_term(term);
            commit(&self.store, step).await.map_err(|error| error.user_error())?;
        }
        Ok(())
    }

    /// Starts the leader's key rotation loop. Must be called inside a tokio runtime.
    pub fn spawn_rotation(&self, supervisor: &Supervisor) {
        let (enrollment, store) = (self.clone(), Arc::clone(&self.store));
        let pass = move |_context| {
            let enrollment = enrollment.clone();
            async move { enrollment.advance_key_rotation().await }
        };
        supervisor.spawn_woken_loop(LoopSpec::new(DATA_KEY_LOOP, LOOP_INTERVAL), pass, move |wake| {
            wake_on_changes(Arc::clone(&store), wake, Component::Rotation)
        });
    }

    /// Generates a new data key, and waits until the leader has re-encrypted all values and deleted the old keys.
    /// Returns the new key's epoch. A retried request does not create another key.
    ///
    /// # Errors
    /// Those of [`rotate`], and write errors; `outcome_unknown` if the leader does not finish in time.
    pub async fn rotate_key(&self, actor: &str, request_id: Option<RequestId>) -> Result<u64, UserError> {
        self.commit(request_id, |view| rotate(view, &self.encryption, actor).map(Some)).await?;
        let mut view = self.store.view();
        let epoch = newest(&view).ok_or_else(|| rotation_error("the new key was not stored"))?.epoch;
        let deadline = Instant::now() + ROTATION_TIMEOUT;
        while view.list::<DataKeyRecord>().any(|key| key.epoch < epoch) {
            let next = tokio::time::timeout_at(deadline, self.store.reached(view.index() + 1)).await;
            let unfinished = ClusterError::RotationUnfinished { epoch, loop_name: DATA_KEY_LOOP };
            view = next.map_err(|_elapsed| unfinished)?.map_err(|error| error.user_error())?;
        }
        Ok(epoch)
    }
}

#[cfg(test)]
mod tests;
