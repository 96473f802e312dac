//! Turns planned changes into transactions, each with the precondition checks that its changes rely on.

use std::collections::BTreeSet;

use jaco_state::{Check, Transaction, View, Write};
use jaco_types::{
    Actor, Deployment, DeploymentName, ExclusiveSlot, NodeSchedulability, ReplicaDesired, ReplicaId, ReplicaObserved,
};

use crate::service_plan::Change;

/// Maximum total weight of the changes in one transaction. A replica's record and checks stay below 2 KiB even with the
/// longest names, so this is well within the 1 MiB transaction limit.
const MAX_TRANSACTION_WEIGHT: usize = 400;
/// Weight of a change that also writes the replica's old copy (the container that keeps serving on the old node during
/// a move) and that copy's status report (its observation).
const RESCHEDULE_WEIGHT: usize = 5;
/// Weight of a record such as a rollout, which may contain a container's last log lines.
const RECORD_WEIGHT: usize = 5;

/// Returns a transaction without writes, which is rejected if the leader or the deployment has changed.
pub(crate) fn begin(view: &View, term: u64, deployment: &DeploymentName) -> Transaction {
    let mut transaction = Transaction::new(Actor::System);
    transaction
        .check_term(term)
        .check_unchanged::<Deployment>(deployment.as_str(), view.version::<Deployment>(deployment.as_str()));
    transaction
}

pub(crate) fn transaction(view: &View, term: u64, deployment: &DeploymentName, changes: &[Change]) -> Transaction {
    let mut transaction = begin(view, term, deployment);
    let mut nodes = BTreeSet::new();
    for change in changes {
        match change {
            Change::Put(put) => {
                nodes.extend(put.placed);
                if let Some(old_copy) = &put.old_copy {
                    store_old_copy(view, &mut transaction, &put.record.id, old_copy);
                }
                if let Some(slot) = &put.slot {
                    let key = slot.replica.as_str();
                    transaction
                        .check_unchanged::<ExclusiveSlot>(key, view.version::<ExclusiveSlot>(key))
                        .put(slot.clone());
                }
                check_replica(transaction.put(put.record.clone()), view, &put.record.id);
            }
            Change::Delete { id } => check_replica(transaction.delete::<ReplicaDesired>(id.as_str()), view, id),
            Change::Record(write) => transaction.check(unchanged(view, write)).writes.push(Write::clone(write)),
            Change::Audit { event, payload } => drop(transaction.audit(*event, payload.iter().cloned())),
        }
    }
    for key in nodes.iter().map(ToString::to_string) {
        transaction.check_unchanged::<NodeSchedulability>(key.as_str(), view.version::<NodeSchedulability>(&key));
    }
    transaction
}

/// Returns a check that the record being written is unchanged since the view.
fn unchanged(view: &View, write: &Write) -> Check {
    let (kind, key) = match write {
        Write::Put(record) => (record.kind(), record.key()),
        Write::Delete { kind, key } => (*kind, key.clone()),
    };
    match view.record(kind as u32, &key) {
        Some(record) => Check::Version { kind, key, version: record.version },
        None => Check::Absent { kind, key },
    }
}

/// Stores the old copy of a rescheduled replica under its own id. The observation moves with it, so that routing never
/// loses its address.
fn store_old_copy(view: &View, transaction: &mut Transaction, id: &ReplicaId, old_copy: &ReplicaDesired) {
    check_replica(transaction, view, &old_copy.id);
    transaction.put(old_copy.clone());
    if let Some(observed) = crate::service::observed(view, &ReplicaDesired { id: id.clone(), ..old_copy.clone() }) {
        let version = view.version::<ReplicaObserved>(id.as_str());
        transaction.check_unchanged::<ReplicaObserved>(id.as_str(), version);
        transaction.put(ReplicaObserved { id: old_copy.id.clone(), ..observed.clone() });
        transaction.delete::<ReplicaObserved>(id.as_str());
    }
}

/// Splits the changes into chunks that each fit into one transaction.
pub(crate) fn chunks(changes: &[Change]) -> Vec<&[Change]> {
    let weight_of = |change: &Change| match change {
        Change::Put(put) if put.old_copy.is_some() => RESCHEDULE_WEIGHT,
        Change::Record(_) => RECORD_WEIGHT,
        Change::Put(_) | Change::Delete { .. } | Change::Audit { .. } => 1,
    };
    let mut chunks = Vec::new();
    let mut rest = changes;
    let mut weight = 0;
    let mut end = 0;
    for change in changes {
        if weight + weight_of(change) > MAX_TRANSACTION_WEIGHT {
            let (chunk, after) = rest.split_at(end);
            chunks.push(chunk);
            (rest, end, weight) = (after, 0, 0);
        }
        end += 1;
        weight += weight_of(change);
    }
    if !rest.is_empty() {
        chunks.push(rest);
    }
    chunks
}

fn check_replica(transaction: &mut Transaction, view: &View, id: &ReplicaId) {
    transaction.check_unchanged::<ReplicaDesired>(id.as_str(), view.version::<ReplicaDesired>(id.as_str()));
}

/// Removes the replicas, rollouts and jobs of a deployment that no longer exists.
pub(crate) fn remove_orphans(
    view: &View,
    term: u64,
    deployment: &DeploymentName,
    replicas: &[&ReplicaDesired],
) -> Vec<Transaction> {
    // A record that this version cannot read must not be treated as deleted.
    if view.version::<Deployment>(deployment.as_str()).is_some() {
        return Vec::new();
    }
    let mut changes: Vec<Change> = replicas.iter().map(|replica| Change::Delete { id: replica.id.clone() }).collect();
    changes.extend(view.of_deployment::<jaco_types::Rollout>(deployment).map(Change::delete));
    changes.extend(view.of_deployment::<jaco_types::Job>(deployment).map(Change::delete));
    chunks(&changes).into_iter().map(|changes| transaction(view, term, deployment, changes)).collect()
}
