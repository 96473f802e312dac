//! Plans an operator's choice to replace the current copy of a volume with another copy or with an empty volume. Never
//! deletes data.
//!
//! A *copy* is a volume on one node, and its *writers* are the replicas that write to it. Containers start only on a
//! *current* copy (`CopyState::Valid`). *Abandoning* a copy makes it outdated.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    CopyState, Deployment, ErrorCode, NodeId, NodeOperation, ReplicaDesired, ReplicaRole, Stored, UserError,
    VolumeCopy, Writer,
};

use crate::cluster::{Availability, Cluster};
use crate::data::awaited::replacement_on;
use crate::data::{
    diverged, has_templated_name, is_in_hosts, is_unassigned, mounts, node_name, renamed_on, writers_without_copy,
};
use crate::error::{CopyError, MissingFeature};
use crate::facts::Facts;
use crate::replication;

/// A request to abandon a current copy. Its replicas continue with another copy or with an empty volume.
#[derive(Debug, Clone)]
pub struct CopyChoice {
    /// The Docker volume name.
    pub volume: String,
    /// The copy to continue with, as listed by its node.
    pub selected: Option<VolumeCopy>,
    /// The copy to abandon, if there are several candidates.
    pub instead_of: Option<AbandonedCopy>,
    /// The nodes that responded and do not have the volume.
    pub absent_on: BTreeSet<NodeId>,
}

/// The node of the copy that a [`CopyChoice`] abandons.
#[derive(Debug, Clone)]
pub enum AbandonedCopy {
    /// The copy is replaced by its backup.
    Restored {
        /// The copy's node.
        node: NodeId,
        /// The time of the backup, in milliseconds since the Unix epoch.
        backup_time_ms: u64,
    },
    /// The node name that the operator entered.
    Named(String),
}

pub(super) fn waits_for_data(deployment: &Deployment) -> bool {
    deployment.status_details.get("reason").is_some_and(|reason| reason == ErrorCode::DataMissing.as_str())
}

pub(super) fn put(transaction: &mut Transaction, view: &View, copy: VolumeCopy) {
    transaction.check_unchanged::<VolumeCopy>(copy.key(), view.version::<VolumeCopy>(&copy.key())).put(copy);
}

fn put_newest(transaction: &mut Transaction, view: &View, copy: VolumeCopy) {
    let generation = view.copies_of(&copy.volume).map(|copy| copy.generation).max().unwrap_or(0) + 1;
    put(transaction, view, VolumeCopy { generation, state: CopyState::Valid, ..copy });
}

/// Makes `new` the current copy, and marks `old` as outdated.
pub(super) fn replace_copy(transaction: &mut Transaction, view: &View, old: &VolumeCopy, new: VolumeCopy) {
    put(transaction, view, old.superseded());
    put_newest(transaction, view, new);
}

/// Makes restored copies current in place of those that were lost with the cluster. `restored` lists each lost copy
/// with its new node. A single transaction ensures that one host's volumes cannot end up on two nodes.
///
/// Errors: `conflict` if an operator has abandoned one of the copies in the meantime.
pub fn adopt_restored_copies(
    view: &View,
    restored: &[(&VolumeCopy, NodeId)],
    actor: &str,
) -> Result<Transaction, UserError> {
    let mut transaction = Transaction::new(actor);
    let mut replicas = BTreeSet::new();
    for (lost, node) in restored {
        let Some(lost) = view.copy_on(&lost.volume, lost.node).filter(|copy| copy.awaits_restore()) else {
            return Err(CopyError::NotAwaited { name: lost.name() }.into());
        };
        check_volumes_not_abandoned(view, *node)?;
        replication::abandon(&mut transaction, view, &lost.volume, Some(*node), &BTreeSet::new())?;
        transaction.check_unchanged::<VolumeCopy>(lost.key(), view.version::<VolumeCopy>(&lost.key()));
        transaction.delete::<VolumeCopy>(lost.key());
        put_newest(&mut transaction, view, replacement_on(view, lost, *node));
        let on_lost_node = view.on_node::<ReplicaDesired>(lost.node);
        replicas.extend(on_lost_node.filter(|replica| mounts(view, replica, &lost.volume)).map(|replica| &replica.id));
        let hosts = [("host", node_name(view, *node)), ("instead_of", node_name(view, lost.node))];
        transaction.audit("volume_use", hosts.into_iter().chain([("volume", lost.volume.clone())]));
    }
    for id in replicas {
        transaction.delete::<ReplicaDesired>(id.as_str());
    }
    Ok(transaction)
}

/// Deletes the record of a copy that no longer exists. Returns `None` if there is no record.
pub fn delete_copy_record(view: &View, volume: &str, node: NodeId, actor: &str) -> Option<Transaction> {
    let mut transaction = Transaction::new(actor);
    let key = VolumeCopy::key_of(volume, node);
    transaction.check_version::<VolumeCopy>(&key, view.version::<VolumeCopy>(&key)?).delete::<VolumeCopy>(key);
    Some(transaction)
}

/// Whether a replica will start on its node again: it is not a finished job run, and the active revision's `hosts`
/// allow the node.
fn stays_on_node(view: &View, replica: &ReplicaDesired) -> bool {
    let service = view.active_spec(&replica.deployment).and_then(|spec| spec.services.get(&replica.service));
    replica.role != ReplicaRole::EndedRun && service.is_some_and(|service| is_in_hosts(view, service, replica.node))
}

/// Checks that an operator has not abandoned a node's volumes. Data restored or selected on such a node would be
/// abandoned immediately.
///
/// Errors: `conflict`.
pub fn check_volumes_not_abandoned(view: &View, node: NodeId) -> Result<(), UserError> {
    if !Cluster::new(view, &Default::default(), &Facts::default()).is_forced(node) {
        return Ok(());
    }
    Err(CopyError::NodeIsForced { host: node_name(view, node) }.into())
}

/// Returns the writers for a copy that does not replace another. Errors: `conflict` if no replica would use the copy.
fn first_writers(view: &View, selected_copy: &VolumeCopy) -> Result<BTreeSet<Writer>, CopyError> {
    let writers = writers_without_copy(view, selected_copy);
    // Replicas are placed on the only copy of a volume without placeholders even if they are not its writers.
    let needs_writers = selected_copy.is_host_path()
        || has_templated_name(view, selected_copy)
        || may_be_named_after_node(view, selected_copy);
    if needs_writers && writers.is_empty() {
        return Err(CopyError::NotMissing { name: selected_copy.name() });
    }
    Ok(writers)
}

/// Whether a deleted deployment's copy has the same name as a current copy on another node, except for the hostname.
/// Without a spec, there is no way to tell whether one is meant to replace the other.
fn may_be_named_after_node(view: &View, selected_copy: &VolumeCopy) -> bool {
    if view.active_spec(&selected_copy.deployment).is_some() {
        return false;
    }
    let host = |copy: &VolumeCopy| view.hostname(copy.node).map_or_else(|| copy.node.to_string(), ToString::to_string);
    view.list::<VolumeCopy>()
        .filter(|valid| valid.deployment == selected_copy.deployment && !valid.writers.is_empty())
        .any(|valid| {
            differ_only_in_hostname((&valid.volume, &host(valid)), (&selected_copy.volume, &host(selected_copy)))
        })
}

/// Whether two volume names differ only in their hostnames, such as `data-node1` on `node1` and `data-node2` on
/// `node2`.
fn differ_only_in_hostname((volume, host): (&str, &str), (other_volume, other_host): (&str, &str)) -> bool {
    let with_other_host_at = |at: usize| {
        let (head, rest) = volume.split_at(at);
        format!("{head}{}", rest.replacen(host, other_host, 1))
    };
    volume != other_volume && volume.match_indices(host).any(|(at, _)| with_other_host_at(at) == other_volume)
}

impl CopyChoice {
    /// Returns the transaction and the hostname of the copy that it abandons.
    ///
    /// Errors: `usage` if several copies match; `volume_not_found` if none does; `conflict` if the choice is
    /// unnecessary or would not persist.
    pub fn plan(&self, view: &View, actor: &str) -> Result<(Transaction, Option<String>), UserError> {
        if !view.records_volumes() {
            return Err(MissingFeature::VolumeCopies.into());
        }
        let cluster = Cluster::new(view, &Default::default(), &Facts::default());
        let selected_copy =
            self.selected.as_ref().map(|listed| view.copy_on(&self.volume, listed.node).unwrap_or(listed));
        if let Some(selected_copy) = selected_copy.filter(|selected_copy| !selected_copy.writers.is_empty()) {
            return Err(CopyError::AlreadyValid { host: node_name(view, selected_copy.node) }.into());
        }
        let mut transaction = Transaction::new(actor);
        let old = self.copy_to_abandon(view, &cluster)?;
        if let Some(selected_copy) = selected_copy {
            check_volumes_not_abandoned(view, selected_copy.node)?;
            let key = selected_copy.node.to_string();
            transaction.check_unchanged::<NodeOperation>(&key, view.version::<NodeOperation>(&key));
        }
        replication::abandon(
            &mut transaction,
            view,
            &self.volume,
            selected_copy.map(|copy| copy.node),
            &self.absent_on,
        )?;
        if let Some(old) = old {
            self.abandon(&mut transaction, view, &cluster, old)?;
        }
        // Also abandon the other copies that belong to no replica. Skip this if no copy was selected and the abandoned
        // one has no writers: the operator may want to keep one of several copies, and abandons the others one by one.
        if selected_copy.is_some() || old.is_some_and(|old| !old.writers.is_empty()) {
            let left_behind = self.other_valid_copies(view).filter(|other| is_unassigned(view, other));
            left_behind.for_each(|other| put(&mut transaction, view, diverged(view, other, None)));
        }
        if let Some(selected_copy) = selected_copy {
            let writers = old.map_or_else(|| first_writers(view, selected_copy), |old| Ok(old.writers.clone()))?;
            let anonymous = view.anonymous_copy(&self.volume);
            let kind = anonymous.unwrap_or(selected_copy).kind.clone();
            // Mark a restored copy as written without waiting for its node's report, because the replica would start
            // empty if the node failed first.
            let is_restored = matches!(self.instead_of, Some(AbandonedCopy::Restored { .. }));
            // An anonymous volume or writable file mount binds its replica only while it is marked as written.
            let is_written =
                selected_copy.is_written || is_restored || anonymous.is_some() || selected_copy.is_host_path();
            let selected_copy = VolumeCopy { writers, kind, is_written, ..selected_copy.clone() };
            put_newest(
                &mut transaction,
                view,
                if selected_copy.owner().is_some() { selected_copy.attached() } else { selected_copy },
            );
        }
        let abandoned = old.map(|old| node_name(view, old.node));
        let hosts = [
            ("host", selected_copy.map(|selected_copy| node_name(view, selected_copy.node))),
            ("instead_of", abandoned.clone()),
        ];
        let payload =
            hosts.into_iter().filter_map(|(name, host)| Some((name, host?))).chain([("volume", self.volume.clone())]);
        transaction.audit(if selected_copy.is_some() { "volume_use" } else { "volume_start_empty" }, payload);
        Ok((transaction, abandoned))
    }

    fn other_valid_copies<'v>(&self, view: &'v View) -> impl Iterator<Item = &'v VolumeCopy> + use<'v> {
        let volume = self.volume.clone();
        let anonymous = view.anonymous_copy(&self.volume);
        let selected_copy = self.selected.as_ref().map(Stored::key);
        let new_node = self.selected.as_ref().map(|selected_copy| selected_copy.node);
        let is_alternative = move |copy: &&VolumeCopy| {
            let renamed = new_node.and_then(|node| renamed_on(view, copy, node));
            renamed.as_ref().unwrap_or(copy).volume == volume
                || anonymous.is_some_and(|own| own.is_alternative_to(copy))
        };
        view.list::<VolumeCopy>()
            .filter(is_alternative)
            .filter(move |copy| !copy.is_superseded() && Some(copy.key()) != selected_copy)
    }

    fn is_absent(&self, copy: &VolumeCopy) -> bool {
        !copy.is_external() && copy.volume == self.volume && self.absent_on.contains(&copy.node)
    }

    /// Returns the copy to abandon, preferring a missing copy over one that is present.
    fn copy_to_abandon<'v>(&self, view: &'v View, cluster: &Cluster<'_>) -> Result<Option<&'v VolumeCopy>, CopyError> {
        let is_named = |copy: &VolumeCopy| match &self.instead_of {
            None => true,
            Some(AbandonedCopy::Restored { node, .. }) => *node == copy.node,
            // A removed node and a member with the same name differ only in how `volume list` displays them.
            Some(AbandonedCopy::Named(text)) => {
                *text == node_name(view, copy.node)
                    || view.hostname(copy.node).is_some_and(|host| text.eq_ignore_ascii_case(host.as_str()))
            }
        };
        let is_missing = |copy: &&VolumeCopy| self.is_absent(copy) || !cluster.availability(copy.node).is_alive();
        let mut candidates = Vec::from_iter(
            self.other_valid_copies(view)
                .filter(|copy| is_named(copy) && (self.selected.is_none() || !copy.writers.is_empty())),
        );
        // Keep only the records with writers. The other records of a host path belong to nodes whose containers only
        // read it.
        if candidates.iter().any(|copy| copy.is_host_path() && !copy.writers.is_empty()) {
            candidates.retain(|copy| !copy.writers.is_empty());
        }
        if candidates.iter().any(is_missing) {
            candidates.retain(is_missing);
        } else if self.instead_of.is_none()
            && self.selected.as_ref().is_some_and(|selected_copy| !writers_without_copy(view, selected_copy).is_empty())
        {
            // A replica without a copy can adopt the selected one, so the per-node copies of other replicas need not be
            // abandoned.
            candidates.retain(|copy| copy.volume == self.volume);
        }
        let has_several_replicas =
            |copy: &VolumeCopy| BTreeSet::from_iter(copy.writers.iter().map(|writer| writer.number)).len() > 1;
        match candidates[..] {
            // Require `--instead-of` if several replicas share the copy. A forced drain may have moved one of the
            // replicas here, and the operator may want to move only that replica back.
            [only]
                if self.selected.is_some()
                    && self.instead_of.is_none()
                    && !is_missing(&only)
                    && has_several_replicas(only) =>
            {
                Err(CopyError::Shared { host: node_name(view, only.node) })
            }
            [only] => Ok(Some(only)),
            [] if self.selected.is_some() && self.instead_of.is_none() => Ok(None),
            [] => Err(CopyError::NotFound),
            _ => {
                let hosts = Vec::from_iter(candidates.iter().map(|copy| node_name(view, copy.node)));
                let flag = if self.selected.is_some() { "--instead-of" } else { "--node" };
                Err(CopyError::Ambiguous { hosts, flag })
            }
        }
    }

    fn abandon(
        &self,
        transaction: &mut Transaction,
        view: &View,
        cluster: &Cluster<'_>,
        old: &VolumeCopy,
    ) -> Result<(), CopyError> {
        let is_removed = cluster.availability(old.node) == Availability::Removed;
        let mut users = view.list::<Deployment>().filter(|deployment| {
            view.active_spec(&deployment.name)
                .is_some_and(|spec| spec.services.keys().any(|name| view.has_data_in(spec, name, &old.volume)))
        });
        let starts_empty = self.selected.is_none();
        let is_present = cluster.availability(old.node).is_alive() && !self.is_absent(old);
        if starts_empty && is_present && !users.any(waits_for_data) {
            let host = node_name(view, old.node);
            return Err(if old.is_host_path() {
                CopyError::PathPresent { host }
            } else {
                CopyError::VolumePresent { host }
            });
        }
        let replicas = Vec::from_iter(
            view.on_node::<ReplicaDesired>(old.node).filter(|replica| mounts(view, replica, &old.volume)),
        );
        // The volume can be recreated empty on the same node, so the replicas stay there as its writers.
        let is_replicated = view.primary_of(&old.volume).is_some();
        let stays = !is_replicated && replicas.iter().any(|replica| stays_on_node(view, replica));
        if self.is_absent(old) && starts_empty && stays {
            put(transaction, view, VolumeCopy { is_written: false, seed: None, ..old.clone() });
            return Ok(());
        }
        let is_gone = is_removed || self.is_absent(old);
        // The record of a replicated volume lists its diverged copies itself.
        if is_gone || old.is_host_path() || is_replicated {
            transaction
                .check_unchanged::<VolumeCopy>(old.key(), view.version::<VolumeCopy>(&old.key()))
                .delete::<VolumeCopy>(old.key());
        } else {
            let backup_ms = match self.instead_of {
                Some(AbandonedCopy::Restored { backup_time_ms, .. }) => Some(backup_time_ms),
                Some(AbandonedCopy::Named(_)) | None => None,
            };
            put(transaction, view, diverged(view, old, backup_ms));
        }
        for replica in replicas {
            transaction.delete::<ReplicaDesired>(replica.id.as_str());
        }
        Ok(())
    }
}
