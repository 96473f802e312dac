//! Admits workers to volume moves and restores, and commits the moves that they have copied.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{Actor, DeploymentName, Node, NodeId, Stored, VolumeTransfer};

use super::volumes::VolumeMove;

/// Records a transfer, or returns `None` if only managers take part. The deployments that own the volumes are added.
pub fn begin_transfer(view: &View, mut transfer: VolumeTransfer) -> Option<Transaction> {
    transfer.source.into_iter().chain([transfer.destination]).find_map(|node| view.worker(node))?;
    let owner = |volume: &String| {
        let recorded = || Some(&view.copies_of(volume).next()?.deployment);
        VolumeMove::owner(view, volume).map(|spec| &spec.name).or_else(recorded).cloned()
    };
    let owners: Vec<DeploymentName> = transfer.volumes.iter().filter_map(owner).collect();
    transfer.deployments.extend(owners);
    let mut transaction = Transaction::new(transfer.identity.as_str());
    transaction.put(transfer);
    Some(transaction)
}

/// A worker's report that it has copied the volumes of a move.
#[derive(Debug, Clone)]
pub struct CopiedVolumes {
    /// The worker.
    pub source: NodeId,
    /// The node that has received the volumes.
    pub destination: NodeId,
    /// The volume that the operator named.
    pub volume: String,
    /// All volumes that were copied.
    pub volumes: BTreeSet<String>,
    /// The services that are stopped.
    pub services: BTreeSet<String>,
}

/// Commits the move if an operator has started it and its plan is unchanged, and otherwise cancels it. Both delete the
/// transfer, so at most one of them is applied. Returns `None` if that has happened.
pub fn end_move(view: &View, copied: &CopiedVolumes) -> Option<Transaction> {
    let transfer = view.list::<VolumeTransfer>().find(|transfer| {
        (transfer.source, transfer.destination) == (Some(copied.source), copied.destination)
            && transfer.volumes.contains(&copied.volume)
    })?;
    let destination = view.get::<Node>(&copied.destination.to_string());
    let planned = destination.and_then(|to| VolumeMove::plan(view, &copied.volume, copied.source, to).ok());
    let is_unchanged = |planned: &VolumeMove| {
        (&planned.volumes, &planned.volumes) == (&transfer.volumes, &copied.volumes)
            && planned.services.iter().map(|name| name.as_str()).eq(&copied.services)
    };
    let mut transaction = match planned.filter(is_unchanged) {
        Some(planned) => planned.transaction(view, &transfer.identity),
        None => Transaction::new(Actor::System),
    };
    let key = transfer.key();
    transaction.check_unchanged::<VolumeTransfer>(&key, view.version::<VolumeTransfer>(&key));
    transaction.delete::<VolumeTransfer>(key);
    Some(transaction)
}
