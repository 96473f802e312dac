//! Computes the initial state of a restored or recovered cluster (the new incarnation) from the state of the old one.
//!
//! Pure, except for generating random keys and nonces.

use std::collections::{BTreeMap, BTreeSet};

use jaco_identity::{DataKeyCopy, EncryptionPublicKey, Keyring, RecoveryKey};
use jaco_scheduler::intent::copies_to_await;
use jaco_scheduler::replace_with_tombstone;
use jaco_state::{AuditEvent, Command, EntryMeta, Outcome, StateMachine, Transaction, View, Write};
use jaco_types::secret::SecretText;
use jaco_types::{
    Actor, BackupResult, BackupSettings, CLUSTER_KEY, Claim, ClaimKind, ClusterMeta, CopyState, DataKey, DataOwner,
    DeploymentRevision, DnsName, ExclusiveSlot, FloatingIp, JoinToken, Mount, Node, NodeId, NodeMark, NodeOperation,
    NodeSchedulability, NodeState, NodeStatus, OwnedData, RecoveryRecipient, ReplicaDesired, ReplicaObserved,
    ReplicaRole, ReplicaState, ReplicatedVolume, Stored, Subnet, UserError, VolumeCopy, derived_volume_name,
};

use crate::encryption::Encryption;
use crate::error::{InternalError, RestoreError, Step};
use crate::key_rotation::plan_rotation;

/// Number of log indexes to skip, so that the indexes of the old and new incarnations never overlap.
pub(super) const INDEX_GAP: u64 = 1 << 32;
/// Writes per initial transaction, well below the transaction limits.
const WRITES_PER_TRANSACTION: usize = 1000;
/// Maximum key rotation steps other than encrypting revisions: creating the key, re-encrypting the CA key, and dropping
/// the old keys.
const MAX_ROTATION_STEPS: usize = 16;

/// The source of a new incarnation's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A backup.
    Backup,
    /// The state of one node.
    Node,
    /// The state of a node that was restored from a snapshot along with its data, and could not catch up.
    NodeWithOldData,
}

impl Origin {
    /// Returns the audit event type.
    fn audit_event(self) -> &'static str {
        match self {
            Origin::Backup => "restore_completed",
            Origin::Node | Origin::NodeWithOldData => "cluster_recovered",
        }
    }
}

/// A new incarnation of a cluster, with one node.
#[derive(Debug, Clone)]
pub(super) struct NewIncarnation {
    /// Where its state comes from.
    pub origin: Origin,
    /// Its only node, with its public keys.
    pub node: Node,
    /// The highest feature level that this node supports.
    pub feature_level: u32,
    /// The incarnation number, which is random and never reused.
    pub incarnation: u64,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Whether an operator confirmed that no other node of the old incarnation is running, or will run before it
    /// rejoins. Otherwise exclusive replicas do not start.
    pub old_nodes_are_off: bool,
    /// The repository that its state was read from.
    pub repository: Option<SourceRepository>,
}

/// The backup repository settings that the restore used. They replace the stored settings, whose disk or credentials
/// may no longer exist.
#[derive(Debug, Clone)]
pub struct SourceRepository {
    /// See [`BackupSettings::repository`].
    pub address: String,
    /// Whether the repository is a directory on the restored node.
    pub is_directory: bool,
    /// The plaintext of [`BackupSettings::secrets`].
    pub secrets: SecretText,
    /// The Docker names of the volumes backed up in the repository.
    pub volumes: BTreeSet<String>,
}

fn plan_error(reason: impl std::fmt::Display) -> InternalError {
    Step::PlanIncarnation.failed(reason)
}

/// Returns the initial state of the new incarnation.
///
/// Only `new.node` remains. Every other node gets a tombstone (the record of a removed node), and loses its status,
/// drain or removal request, subnets and replica status reports (observations), so that the scheduler reschedules its
/// replicas. Join tokens are deleted. Exclusive replicas, which must never run twice, stay blocked unless
/// `new.old_nodes_are_off` is set. The cluster gets a new data key, with copies only for the remaining node and the
/// recovery key. `keys` holds the old data keys, and `encryption` belongs to the remaining node.
///
/// # Errors
/// `cluster_uninitialized` if the state has no cluster; `plan_error` if a data key is missing from `keys`.
pub(super) fn begin_incarnation(
    mut machine: StateMachine,
    new: &NewIncarnation,
    keys: &Keyring,
    encryption: &Encryption,
) -> Result<StateMachine, UserError> {
    let old = machine.view();
    let mut meta = EntryMeta {
        index: old.index().saturating_add(INDEX_GAP),
        term: old.term().saturating_add(1),
        time_ms: new.now_ms,
    };
    let mut writes = plan(&old, new, keys)?;
    while !writes.is_empty() {
        let mut transaction = Transaction::new(Actor::System);
        let rest = writes.split_off(writes.len().min(WRITES_PER_TRANSACTION));
        transaction.writes = std::mem::replace(&mut writes, rest);
        if writes.is_empty() {
            if let Some(cluster) = old.cluster()
                && !missing_volume_records(&old, new).is_empty()
            {
                let from = cluster.feature_level.to_string();
                let to = ClusterMeta::VOLUME_COPIES_LEVEL.to_string();
                transaction.audit("feature_level_raised", [("from", from), ("to", to)]);
            }
            transaction.audit.push(audit_event(&old, new));
        }
        apply(&mut machine, &mut meta, transaction)?;
    }
    // Each revision takes at most two steps: encrypting it if it is stored in plaintext, and re-encrypting it with the
    // new key.
    let revisions = machine.view().count::<DeploymentRevision>();
    for _ in 0..revisions.saturating_mul(2).saturating_add(MAX_ROTATION_STEPS) {
        let Some(step) = plan_rotation(&machine.view(), encryption)? else { return Ok(machine) };
        apply(&mut machine, &mut meta, step)?;
    }
    Err(plan_error("data key rotation did not converge").into())
}

/// Decrypts all data keys in a state with the recovery key.
///
/// # Errors
/// `validation_failed` for another cluster's recovery key; `plan_error` for a corrupt key copy.
pub fn decrypt_data_keys(view: &View, recovery: &RecoveryKey) -> Result<Keyring, UserError> {
    let cluster = view.cluster().ok_or(RestoreError::NoCluster)?;
    let expected = view.list::<RecoveryRecipient>().next().ok_or(RestoreError::NoCluster)?;
    if expected.public_key != recovery.public().to_string() {
        return Err(RestoreError::WrongRecoveryKey {
            name: cluster.name.clone(),
            cluster_id: cluster.cluster_id.clone(),
            needed: expected.id(),
            given: RecoveryRecipient::new(recovery.public()).id(),
        }
        .into());
    }
    let mut keyring = Keyring::new();
    for record in view.list::<DataKey>() {
        let copy = DataKeyCopy::from_text(&record.recovery).map_err(plan_error)?;
        keyring.insert(copy.decrypt(recovery.secret(), &cluster.cluster_id).map_err(plan_error)?);
    }
    Ok(keyring)
}

fn apply(machine: &mut StateMachine, meta: &mut EntryMeta, transaction: Transaction) -> Result<(), InternalError> {
    let command = Command::new(transaction).map_err(plan_error)?;
    let outcome = machine.apply(*meta, &command);
    meta.index = meta.index.saturating_add(1);
    match outcome {
        Outcome::Committed { .. } => Ok(()),
        Outcome::CheckFailed { failed } => Err(plan_error(format!("transaction precondition {failed} failed"))),
        Outcome::Repeated(_) | Outcome::RequestTooOld => Err(plan_error("a transaction was mistaken for a duplicate")),
    }
}

fn audit_event(old: &View, new: &NewIncarnation) -> AuditEvent {
    let old_nodes: Vec<String> = other_nodes(old, new.node.id).map(|node| node.hostname.to_string()).collect();
    let payload = BTreeMap::from([
        ("hostname".to_owned(), new.node.hostname.to_string()),
        ("state_index".to_owned(), old.index().to_string()),
        ("old_nodes".to_owned(), old_nodes.join(",")),
        ("old_nodes_are_off".to_owned(), new.old_nodes_are_off.to_string()),
    ]);
    AuditEvent { event: new.origin.audit_event().to_owned(), payload }
}

fn other_nodes(view: &View, local_node: NodeId) -> impl Iterator<Item = &Node> {
    view.list::<Node>().filter(move |node| node.id != local_node)
}

/// Returns the writes that turn the old state into the new one.
fn plan(view: &View, new: &NewIncarnation, keys: &Keyring) -> Result<Vec<Write>, UserError> {
    let cluster = view.cluster().ok_or(RestoreError::NoCluster)?;
    let local_node = new.node.id;
    let mut transaction = Transaction::new(Actor::System);
    let mut feature_level = cluster.feature_level;
    for copy in missing_volume_records(view, new) {
        // Raise the feature level to the one that has volume records. The only node would raise it later anyway, but
        // its scheduler could place the replica before that.
        feature_level = ClusterMeta::VOLUME_COPIES_LEVEL;
        transaction.put(copy);
    }
    transaction.put(ClusterMeta { incarnation: new.incarnation, feature_level, ..cluster.clone() });
    for record in view.list::<DataKey>() {
        transaction.put(with_key_copy(record, new, keys, &cluster.cluster_id)?);
    }
    for node in other_nodes(view, local_node) {
        replace_with_tombstone(&mut transaction, view, node, new.now_ms);
    }
    delete_all::<NodeStatus>(&mut transaction, view, |record| record.id != local_node);
    delete_all::<jaco_types::HostPaths>(&mut transaction, view, |_| true);
    delete_all::<jaco_types::Upgrade>(&mut transaction, view, |_| true);
    delete_all::<jaco_types::Reboot>(&mut transaction, view, |_| true);
    // The new data directory has no sequence number (the counter that reveals a restore from a disk snapshot). Reset
    // the recorded one, or the node would appear to be restored from a snapshot. Data that awaits
    // `jaco node accept-data` keeps waiting.
    let record = view.get::<NodeMark>(&local_node.to_string());
    let data_waits = new.origin == Origin::NodeWithOldData || record.is_some_and(|record| record.data_waits);
    if cluster.has_sequence_numbers() && (record.is_some() || data_waits) {
        transaction.put(NodeMark { data_waits, ..NodeMark::initial(local_node) });
    }
    delete_all::<NodeSchedulability>(&mut transaction, view, |record| record.id != local_node);
    delete_all::<NodeOperation>(&mut transaction, view, |_| true);
    delete_all::<JoinToken>(&mut transaction, view, |_| true);
    delete_all::<ReplicaObserved>(&mut transaction, view, |record| record.node != local_node);
    for subnet in view.list::<Subnet>().filter(|subnet| subnet.node != local_node) {
        transaction.delete::<Claim>(Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string()));
    }
    delete_all::<Subnet>(&mut transaction, view, |record| record.node != local_node);
    fence_exclusive_slots(&mut transaction, view, new);
    distrust_pairs(&mut transaction, view, new);
    pause_backups(&mut transaction, view, new, keys)?;
    if new.origin == Origin::Backup {
        pause_failover(&mut transaction, view);
        // A newer commit must not run its migrations before the volumes have been restored.
        for source in view.list::<jaco_types::GitSource>() {
            transaction.put(jaco_types::GitSource { is_paused: true, ..source.clone() });
        }
    }
    // After a restore from a backup, delete the firing alerts. They belong to the old cluster, which may still have
    // those problems.
    delete_all::<jaco_types::AlertState>(&mut transaction, view, |_| new.origin == Origin::Backup);
    transaction.put(new.node.clone());
    // The node reports `ready` itself.
    transaction.put(NodeStatus {
        id: local_node,
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    transaction.put(NodeSchedulability { id: local_node, schedulable: true });
    Ok(transaction.writes)
}

/// The lost nodes may have committed more than this node knows, so its standbys must not take over by themselves.
fn distrust_pairs(transaction: &mut Transaction, view: &View, new: &NewIncarnation) {
    for record in view.list::<ReplicatedVolume>().filter(|record| record.has_role(new.node.id)) {
        let mut pair = record.pair;
        if new.origin == Origin::NodeWithOldData {
            pair = pair.after_restore_of(new.node.id);
        } else if pair.standby.node == new.node.id {
            pair = pair.with_unusable_standby(pair.standby.content);
        }
        transaction.put(ReplicatedVolume { pair, ..record.clone() });
    }
}

/// A restore may be a trial next to the original cluster, whose traffic it must not take.
fn pause_failover(transaction: &mut Transaction, view: &View) {
    for FloatingIp { address, interface, hook, .. } in view.list::<FloatingIp>().cloned() {
        transaction.put(FloatingIp { is_paused: true, ..FloatingIp::new(address, interface, hook) });
    }
    for name in view.list::<DnsName>() {
        transaction.put(DnsName { is_paused: true, failure: None, ..name.clone() });
    }
}

/// Returns a volume record for each replica on another node that had anonymous volumes or modified files. The only
/// evidence of that data is the replica's observation, which is being deleted. The volume record keeps the replica from
/// starting with empty data without confirmation.
fn missing_volume_records(view: &View, new: &NewIncarnation) -> Vec<VolumeCopy> {
    if view.records_volumes() || new.feature_level < ClusterMeta::VOLUME_COPIES_LEVEL {
        return Vec::new();
    }
    // At feature level 1, observations do not report anonymous volumes.
    let must_check_spec = view.cluster().is_some_and(|cluster| cluster.feature_level == 1);
    let has_data = |replica: &&ReplicaDesired| {
        let observed =
            view.get::<ReplicaObserved>(replica.id.as_str()).filter(|observed| observed.node == replica.node);
        let service =
            view.spec(&replica.deployment, replica.revision).and_then(|spec| spec.services.get(&replica.service));
        let declares_anonymous_volume = must_check_spec
            && service.is_some_and(|service| {
                service.container.mounts.iter().any(|mount| matches!(mount, Mount::Anonymous { read_only: false, .. }))
            });
        replica.role == ReplicaRole::Current
            && replica.node != new.node.id
            && replica.index.number().is_some()
            && observed.is_some_and(|observed| {
                (observed.has_anonymous_volumes || declares_anonymous_volume)
                    && observed.state != ReplicaState::Completed
            })
    };
    let record = |replica: &ReplicaDesired| {
        let service = replica.service.clone();
        let index = replica.index.clone();
        let name = derived_volume_name(replica.id.as_str());
        let owner = DataOwner { service, index: index.into(), data: OwnedData::Unknown };
        VolumeCopy { is_written: true, ..VolumeCopy::unnamed(name, replica.node, replica.deployment.clone(), owner) }
            .attached()
    };
    view.list::<ReplicaDesired>().filter(has_data).map(record).collect()
}

/// Pauses backups in a restored cluster. It may be a test restore running next to the live cluster, whose backups it
/// must not displace. A cluster restored from a repository waits for all volume data in that repository to be restored.
fn pause_backups(
    transaction: &mut Transaction,
    view: &View,
    new: &NewIncarnation,
    keys: &Keyring,
) -> Result<(), InternalError> {
    let Some(settings) = view.get::<BackupSettings>(CLUSTER_KEY) else { return Ok(()) };
    if new.origin != Origin::Backup {
        return Ok(());
    }
    let mut settings = BackupSettings { is_paused: true, is_restored: true, ..settings.clone() };
    if let Some(repository) = &new.repository {
        settings.repository.clone_from(&repository.address);
        settings.node = repository.is_directory.then(|| new.node.hostname.clone());
        settings.secrets = keys.encrypt_text::<BackupSettings>(CLUSTER_KEY, &repository.secrets).map_err(plan_error)?;
        let awaited = BTreeSet::from_iter(copies_to_await(view, &repository.volumes).into_iter().map(Stored::key));
        // Mark exactly these volume copies as awaiting a restore. A copy that is still marked from an earlier restore
        // loses the mark, so that it does not compete with newer data.
        for copy in view.list::<VolumeCopy>().filter(|copy| copy.awaits_restore() != awaited.contains(&copy.key())) {
            let state = if copy.awaits_restore() { CopyState::Valid } else { CopyState::AwaitsRestore };
            transaction.put(VolumeCopy { state, ..copy.clone() });
        }
    }
    transaction.put(settings);
    // The state was captured while this backup was running, so it still records the backup as in progress.
    for result in view.list::<BackupResult>().filter(|result| result.is_running) {
        transaction.put(BackupResult { is_running: false, ..result.clone() });
    }
    Ok(())
}

fn delete_all<T: Stored>(transaction: &mut Transaction, view: &View, predicate: impl Fn(&T) -> bool) {
    for record in view.list::<T>().filter(|record| predicate(record)) {
        transaction.delete::<T>(record.key());
    }
}

/// Adds a copy of the data key for the remaining node. The old nodes' copies are kept, because they trigger the key
/// rotation that removes them.
fn with_key_copy(
    record: &DataKey,
    new: &NewIncarnation,
    keys: &Keyring,
    cluster_id: &str,
) -> Result<DataKey, InternalError> {
    let missing = || plan_error(format!("data key {} is missing", record.epoch));
    let key = keys.get(record.epoch).ok_or_else(missing)?;
    let recipient: EncryptionPublicKey = new.node.seal_key.parse().map_err(plan_error)?;
    let copy = DataKeyCopy::encrypt(key, &recipient, cluster_id).map_err(plan_error)?;
    let mut record = record.clone();
    record.copies.insert(new.node.id.to_string(), copy.to_text());
    Ok(record)
}

/// Blocks exclusive replicas unless the old nodes are off, since they may still be running there. This includes the
/// remaining node's replicas, because the old cluster may have rescheduled them after this state was captured.
fn fence_exclusive_slots(transaction: &mut Transaction, view: &View, new: &NewIncarnation) {
    let local_node = new.node.id;
    let held_slots = view.list::<ExclusiveSlot>().filter(|slot| !slot.released);
    if new.old_nodes_are_off {
        for slot in held_slots.filter(|slot| slot.owner != local_node) {
            transaction.put(ExclusiveSlot { released: true, ..slot.clone() });
        }
        return;
    }
    for slot in held_slots {
        transaction.put(ExclusiveSlot { owner: ExclusiveSlot::OLD_INCARNATION, ..slot.clone() });
    }
    for record in view.list::<ReplicaDesired>().filter(|record| is_exclusive(view, record)) {
        let key = record.id.as_str();
        // jacod would start a replica that is assigned to this node. Deleting the record makes the scheduler place the
        // replica again, and the scheduler waits until the replica's lock record (its slot) is released.
        if record.node == local_node {
            transaction.delete::<ReplicaDesired>(key);
        }
        if view.get::<ExclusiveSlot>(key).is_none_or(|slot| slot.released) {
            let epoch = view.get::<ExclusiveSlot>(key).map_or(0, |slot| slot.epoch);
            transaction.put(ExclusiveSlot {
                replica: record.id.clone(),
                owner: ExclusiveSlot::OLD_INCARNATION,
                epoch,
                stop_within: None,
                released: false,
            });
        }
    }
}

fn is_exclusive(view: &View, record: &ReplicaDesired) -> bool {
    let key = DeploymentRevision::key_of(&record.deployment, record.revision);
    let revision = view.get::<DeploymentRevision>(&key);
    // A service that was removed from the revision is not scheduled again.
    revision.and_then(|revision| revision.spec.services.get(&record.service)).is_some_and(|service| service.exclusive)
}
