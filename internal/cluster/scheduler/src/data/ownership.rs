//! Determines which deployment owns a volume copy (a volume on one node) for backups and restores. Does no I/O.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use jaco_state::View;
use jaco_types::{DeploymentName, DeploymentSpec, VolumeCopy};

/// Returns the deployment that owns a copy: the first deployment that is recorded as writing to it (a writer) and may
/// mount it, or else the deployment that created it.
///
/// A replica becomes a writer when it is placed, even if its node then denies it access to another deployment's volume.
/// The record may therefore name a preview (a temporary copy of a deployment) that was denied access as the creator.
/// Because backups skip previews, a preview owns a copy only if the record names no other deployment.
pub fn owning_deployment<'c>(view: &View, copy: &'c VolumeCopy) -> &'c DeploymentName {
    let creator = &copy.deployment;
    let may_mount = |name: &&DeploymentName| {
        *name == creator || may_use_foreign_volume(view, view.active_spec(name), &copy.volume, creator)
    };
    let candidates = || copy.writers.iter().map(|writer| &writer.deployment).chain([creator]);
    let non_previews = || candidates().filter(|name| view.preview(name).is_none());
    non_previews()
        .find(may_mount)
        .or_else(|| non_previews().next())
        .or_else(|| candidates().find(may_mount))
        .unwrap_or(creator)
}

/// Returns the deployment whose replicas wait if a copy is missing.
pub fn dependent_deployment<'c>(view: &View, copy: &'c VolumeCopy) -> &'c DeploymentName {
    sole_claimant(view, copy).unwrap_or_else(|| owning_deployment(view, copy))
}

/// Returns the only deployment that writes to a named volume and declares it as its own (the claimant), if the record
/// names a different creator. Never returns a preview.
///
/// Either the volume was removed and recreated for the claimant, or the node denies the claimant access to the old
/// volume. The record is the same in both cases.
pub fn sole_claimant<'c>(view: &View, copy: &'c VolumeCopy) -> Option<&'c DeploymentName> {
    if copy.owner().is_some() || copy.is_external() {
        return None;
    }
    let mut writers = copy.writers.iter().map(|writer| &writer.deployment);
    let claimant = writers.find(|name| **name != copy.deployment && creates_volume(view, name, &copy.volume))?;
    (view.preview(claimant).is_none() && is_sole_remaining_writer(view, copy, claimant)).then_some(claimant)
}

/// Whether the recorded creator of a copy no longer declares the volume, and `name` is the only writing deployment that
/// still exists.
pub fn is_sole_remaining_writer(view: &View, copy: &VolumeCopy, name: &DeploymentName) -> bool {
    let mut writers = copy.writers.iter().map(|writer| &writer.deployment);
    let has_other_writer = writers.any(|other| other != name && view.active_spec(other).is_some());
    !has_other_writer && !creates_volume(view, &copy.deployment, &copy.volume)
}

/// Whether the deployment with this spec may use a volume that `creator` created. A deleted deployment has no spec.
pub fn may_use_foreign_volume(
    view: &View,
    spec: Option<&DeploymentSpec>,
    volume: &str,
    creator: &DeploymentName,
) -> bool {
    match spec {
        Some(spec) => spec.volumes.iter().any(|(key, declared)| declared.external && spec.is_volume_of(key, volume)),
        // Whether the deleted deployment declared the volume external is unknown, so protect only a creator that still
        // exists.
        None => view.active_spec(creator).is_none(),
    }
}

/// Whether a spec declares this volume and creates it, rather than using an external volume.
pub fn spec_creates_volume(spec: &DeploymentSpec, volume: &str) -> bool {
    spec.volumes.iter().any(|(key, declared)| !declared.external && spec.is_volume_of(key, volume))
}

/// Like [`spec_creates_volume`], for a deployment's active spec.
pub fn creates_volume(view: &View, name: &DeploymentName, volume: &str) -> bool {
    view.active_spec(name).is_some_and(|spec| spec_creates_volume(spec, volume))
}
