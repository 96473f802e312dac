//! Finds previews (temporary copies of a deployment) and their data in a view of the cluster state.

use jaco_types::{Deployment, DeploymentName, NodeId, Preview, VolumeCopy, split_preview_name};

use crate::View;

impl View {
    /// Returns the record of the preview with this name, even if the preview has ended.
    pub fn preview(&self, name: &DeploymentName) -> Option<&Preview> {
        split_preview_name(name.as_str())?;
        self.list::<Preview>().find(|preview| preview.name == *name)
    }

    /// Returns whether this is a preview whose services are asleep (scaled to zero).
    pub fn is_asleep(&self, name: &DeploymentName) -> bool {
        let has_sleeping_service =
            |deployment: &Deployment| deployment.autoscaled.values().any(|replicas| *replicas == 0);
        self.preview(name).is_some() && self.get::<Deployment>(name.as_str()).is_some_and(has_sleeping_service)
    }

    /// Returns whether a preview created this copy (a volume's data on one node), and no other deployment has taken it
    /// over or mounts it.
    pub fn is_preview_data(&self, preview: &Preview, copy: &VolumeCopy) -> bool {
        let is_owned_by_preview = copy.deployment == preview.name && !copy.is_external();
        let is_created_by_preview = is_owned_by_preview && preview.began_empty_on.contains(&copy.node);
        let has_other_writer = copy.writers.iter().any(|writer| writer.deployment != preview.name);
        is_created_by_preview && !has_other_writer && !self.is_mounted_outside_preview(preview, &copy.volume)
    }

    /// Returns whether another deployment has this volume in its active revision.
    pub fn is_mounted_outside_preview(&self, preview: &Preview, volume: &str) -> bool {
        let other_deployments = self.list::<Deployment>().filter(|other| other.name != preview.name);
        let mut specs = other_deployments.filter_map(|other| self.active_spec(&other.name));
        specs.any(|spec| spec.volumes.keys().any(|key| spec.is_volume_of(key, volume)))
    }

    /// Returns whether this copy must be deleted because its preview has ended.
    pub fn is_data_of_ended_preview(&self, copy: &VolumeCopy) -> bool {
        self.preview(&copy.deployment).is_some_and(|preview| preview.has_ended && self.is_preview_data(preview, copy))
    }

    /// Returns the nodes that run, or still should run, a container of this preview.
    pub fn nodes_of_preview<'a>(&'a self, preview: &'a Preview) -> impl Iterator<Item = NodeId> + 'a {
        let desired = self.replicas_of(&preview.name).map(|replica| replica.node);
        let observed = self.list::<jaco_types::ReplicaObserved>().filter(|replica| replica.deployment == preview.name);
        desired.chain(observed.map(|replica| replica.node))
    }
}
