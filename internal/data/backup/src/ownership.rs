//! Determines which deployment owns a volume's data when two deployments may use the same volume name. Does no I/O.
//!
//! Placeholders (template expressions in a volume's `name`) can give two deployments the same volume name. A node
//! creates the volume for the first of them, the **creator**, labels it accordingly, and denies it to the other unless
//! that one declares it external. The scheduler does not see labels, so the volume's record in the cluster state lists
//! replicas of both deployments as its *writers*, and may name the wrong creator.
//!
//! The label is the only proof, and it is lost with its node. Therefore:
//!
//! 1. Before each backup, the leader queries the nodes for the labels and corrects the creators in the records. A
//!    volume is backed up under its [`owning_deployment`], which is derived from the creator.
//! 2. The snapshot has a creator tag for each volume whose label confirmed its record.
//! 3. A restore uses that tag, or else the label that the node reports.
//! 4. Without either, a deployment owns the volume only if the records name no other deployment as its creator, or as a
//!    writer that declares the volume. Otherwise its [`Ownership`] is unknown, and it is not restored.
//! 5. There is one exception to rule 4. The recorded creator is ignored if it no longer uses the name, only one other
//!    deployment writes to the volume, and the newest backup has the volume under that deployment. See
//!    [`crate::copies::corrected_by_backup`].

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_scheduler::intent::{creates_volume, may_use_foreign_volume, owning_deployment};
use jaco_scheduler::node_name;
use jaco_state::View;
use jaco_types::{DeploymentName, DeploymentSpec, VolumeCopy};

/// The ownership of a volume's data, from one deployment's point of view.
#[derive(Debug)]
pub(crate) enum Ownership {
    /// The deployment created the volume, or may use it as an external volume.
    Owned,
    /// Another deployment created the volume.
    Foreign { creator: DeploymentName },
    /// Another deployment also claims the volume, and no label is known.
    Unknown { other: DeploymentName },
}

/// A deployment whose ownership of a volume is being checked.
pub(crate) struct Claimant<'a> {
    pub(crate) view: &'a View,
    pub(crate) name: &'a DeploymentName,
    /// `None` for a deleted deployment.
    pub(crate) spec: Option<&'a DeploymentSpec>,
}

impl<'a> Claimant<'a> {
    /// Creates a claimant with the deployment's active spec.
    pub(crate) fn new(view: &'a View, name: &'a DeploymentName) -> Self {
        Claimant { view, name, spec: view.active_spec(name) }
    }

    /// Determines ownership from the `creator` in the label. Without a label, looks for a competing deployment in the
    /// volume's `records`.
    pub(crate) fn ownership(
        &self,
        volume: &str,
        creator: Option<&DeploymentName>,
        records: &[&VolumeCopy],
    ) -> Ownership {
        let is_foreign =
            |other: &DeploymentName| other != self.name && !may_use_foreign_volume(self.view, self.spec, volume, other);
        if let Some(creator) = creator {
            return if is_foreign(creator) {
                Ownership::Foreign { creator: creator.clone() }
            } else {
                Ownership::Owned
            };
        }
        let claims_volume = |name: &&DeploymentName| creates_volume(self.view, name, volume);
        let recorded_creators = records.iter().map(|copy| &copy.deployment);
        let writers = records.iter().flat_map(|copy| &copy.writers).map(|writer| &writer.deployment);
        match recorded_creators.chain(writers.filter(claims_volume)).find(|other| is_foreign(other)) {
            Some(rival) => Ownership::Unknown { other: rival.clone() },
            None => Ownership::Owned,
        }
    }
}

/// Whether a copy's record names a deployment as its creator or as a writer.
pub(crate) fn is_named_in(copy: &VolumeCopy, deployment: &DeploymentName) -> bool {
    copy.deployment == *deployment || copy.writers.iter().any(|writer| writer.deployment == *deployment)
}

/// The volume labels that the nodes reported, by hostname and then by volume name.
#[derive(Debug, Default)]
pub(crate) struct Labels(BTreeMap<String, BTreeMap<String, VolumeLabel>>);

/// The contents of a volume's labels.
#[derive(Debug)]
struct VolumeLabel {
    creator: DeploymentName,
    /// See [`VolumeCopy::source`].
    source: String,
}

impl Labels {
    /// Collects the labels of listed volumes, whose `host` field must be set.
    pub(crate) fn of(volumes: &[v1::Volume]) -> Labels {
        let mut labels = Labels::default();
        for volume in volumes {
            let Ok(creator) = DeploymentName::new(&volume.deployment) else { continue };
            let label = VolumeLabel { creator, source: volume.source.clone() };
            labels.0.entry(volume.host.clone()).or_default().insert(volume.engine_name.clone(), label);
        }
        labels
    }

    /// Returns the deployment that created a volume on a host.
    pub(crate) fn creator(&self, volume: &str, host: &str) -> Option<&DeploymentName> {
        Some(&self.0.get(host)?.get(volume)?.creator)
    }

    fn label_of(&self, view: &View, copy: &VolumeCopy) -> Option<&VolumeLabel> {
        if !has_label(copy) {
            return None;
        }
        self.0.get(&node_name(view, copy.node))?.get(&copy.volume)
    }

    /// Returns the copy's record corrected to match its label, or `None` if the label does not contradict the record.
    pub(crate) fn correction(&self, view: &View, copy: &VolumeCopy) -> Option<VolumeCopy> {
        let label = self.label_of(view, copy).filter(|label| label.creator != copy.deployment)?;
        Some(VolumeCopy { deployment: label.creator.clone(), source: label.source.clone(), ..copy.clone() })
    }

    /// Whether the label proves that a copy holds a preview's data that the owning deployment is not allowed to use.
    pub(crate) fn belongs_to_preview(&self, view: &View, copy: &VolumeCopy) -> bool {
        let Some(VolumeLabel { creator, .. }) = self.label_of(view, copy) else { return false };
        view.preview(creator).is_some()
            && !may_use_foreign_volume(view, view.active_spec(owning_deployment(view, copy)), &copy.volume, creator)
    }

    /// Whether the label proves that a copy holds the data of its owning deployment.
    pub(crate) fn confirms_owner(&self, view: &View, copy: &VolumeCopy) -> bool {
        let is_creator_correct = self.label_of(view, copy).is_some_and(|label| label.creator == copy.deployment);
        let owner = owning_deployment(view, copy);
        // A deleted deployment has no spec that could show that it declared the volume external.
        let is_owner_correct = *owner == copy.deployment || view.active_spec(owner).is_some();
        is_creator_correct && is_owner_correct
    }
}

/// Whether a copy is a cluster-managed named volume that holds data. Labels matter only for these copies.
pub(crate) fn has_label(copy: &VolumeCopy) -> bool {
    copy.owner().is_none() && copy.is_written && !copy.is_superseded() && !copy.is_external()
}
