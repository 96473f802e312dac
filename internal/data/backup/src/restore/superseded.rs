//! Presents the volumes that a deployment left behind on one node as if they were a backup, so that `jaco volume open`
//! can start a separate deployment on their data. Does no I/O.
//!
//! A *copy* is one node's instance of a volume. It is *outdated* if another copy has replaced it, for example after a
//! move or restore, and *diverged* if it also holds writes that no other copy has. It is *unused* if scaling down
//! removed its replicas.

use std::cmp::Reverse;

use jaco_scheduler::intent::find_node;
use jaco_scheduler::{can_open_unused_copy, is_scaled_down};
use jaco_state::{Transaction, View};
use jaco_types::{ClusterMeta, DeploymentSpec, Hostname, Node, SavedVolume, Stored, UserError, VolumeCopy};

use super::Step;
use super::plan::PlanInputs;
use crate::error::SecondDeploymentError;

/// Returns the node and its copies, with the newest copy of each volume first.
pub(super) fn find<'a>(
    inputs: &PlanInputs<'a>,
    spec: &DeploymentSpec,
) -> Result<(&'a Node, Vec<SavedVolume>), UserError> {
    let view = inputs.view;
    if !view.cluster().is_some_and(ClusterMeta::records_divergence) {
        return Err(SecondDeploymentError::OlderNodes.into());
    }
    let node = find_node(view, &Hostname::new(&inputs.request.node)?)?;
    inputs.check_responded(spec.name.as_str(), node.hostname.as_str())?;
    let is_candidate = |copy: &&VolumeCopy| {
        let is_unused = is_scaled_down(view, copy) && can_open_unused_copy(spec, copy);
        copy.deployment == spec.name && (copy.is_superseded() || is_unused) && inputs.has_content(&copy.volume, node.id)
    };
    let mut copies = Vec::from_iter(view.on_node::<VolumeCopy>(node.id).filter(is_candidate));
    copies.sort_by_key(|copy| Reverse((copy.divergence().map(|writes| writes.until_ms), copy.generation)));
    let saved = |copy: &VolumeCopy| SavedVolume {
        volume: copy.volume.clone(),
        source: copy.source.clone(),
        host: node.hostname.to_string(),
        writers: first_writer(view, spec, copy).into_iter().collect(),
        bytes: 0,
        saved_at_ms: copy.divergence().map_or(0, |writes| writes.until_ms),
    };
    Ok((node, copies.into_iter().map(saved).collect()))
}

/// Returns the first replica that would mount a copy. The record of a replaced copy no longer lists its replicas.
fn first_writer(view: &View, spec: &DeploymentSpec, copy: &VolumeCopy) -> Option<(jaco_types::ServiceName, u32)> {
    if let Some(owner) = copy.owner() {
        return Some((owner.service.clone(), owner.index.number()?));
    }
    spec.services.iter().filter(|(_, service)| service.job.is_none()).find_map(|(name, service)| {
        let mounts_copy = |number: &u32| {
            let mut names = service.container.volumes().map(|key| spec.engine_volume(key));
            names.any(|pattern| view.expand_on_node(copy.node, &pattern, spec, (name, *number)) == copy.volume)
        };
        Some((name.clone(), (0..service.replicas.max(1)).find(mounts_copy)?))
    })
}

/// Marks the diverged sources of these steps as outdated, because their writes are now in the deployment that
/// `jaco volume open` created.
pub(super) fn resolve_divergence(view: &View, steps: &[&Step], actor: &str) -> Option<Transaction> {
    let mut transaction = Transaction::new(actor);
    let sources = steps.iter().filter_map(|step| view.copy_on(&step.saved.volume, step.node));
    for copy in sources.filter(|copy| copy.divergence().is_some()) {
        transaction.check_unchanged::<VolumeCopy>(copy.key(), view.version::<VolumeCopy>(&copy.key()));
        transaction.put(copy.superseded());
    }
    (!transaction.writes.is_empty()).then_some(transaction)
}
