//! Compares the volumes on the nodes with the volume records, to list them and to let an operator choose the copy
//! that replicas use.
//!
//! A *copy* is the instance of a volume on one node. The cluster state has a `VolumeCopy` record for it. The
//! record's `writers` are the replicas that own the data, running or not.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::{
    AbandonedCopy, CopyChoice, data_nodes, find_node, is_awaited_by, is_scaled_down, needs_copy, node_name,
    renamed_copy_on,
};
use jaco_proto::v1;
use jaco_state::{Retry, UpdateError, View, update};
use jaco_types::{
    Deployment, DeploymentName, Divergence, ErrorCode, Hostname, Node, NodeId, Placement, ReplicaDesired, Reschedule,
    UserError, VolumeCopy, Writer,
};

use super::command::authorize_volume_access;
use crate::Api;
use crate::caller::Identity;

impl Api {
    pub(crate) async fn list_copies(&self, view: &View) -> v1::ListVolumesResponse {
        let mut list = v1::ListVolumesResponse::default();
        let mut responded = BTreeSet::new();
        for (node, response) in self.call_all_nodes(view, v1::ListRequest {}).await {
            match response {
                Ok(owned) => {
                    responded.insert(node.id);
                    list.volumes.extend(owned.volumes.into_iter().map(|volume| annotate(view, node.id, volume, true)));
                    let host = node_name(view, node.id);
                    list.replaced
                        .extend(owned.replaced.into_iter().map(|volume| v1::Volume { host: host.clone(), ..volume }));
                }
                Err(error) => drop(list.unanswered.insert(node.hostname.to_string(), error.message)),
            }
        }
        let found: BTreeSet<_> = list.volumes.iter().map(|volume| (&volume.engine_name, &volume.host)).collect();
        let is_missing = |copy: &&VolumeCopy| {
            if responded.contains(&copy.node) {
                copy.is_written && !copy.is_external() && !found.contains(&(&copy.volume, &node_name(view, copy.node)))
            } else {
                view.is_lost(copy.node)
            }
        };
        for copy in view
            .list::<VolumeCopy>()
            .filter(|copy| !copy.is_superseded() && !copy.is_host_path() && !view.is_data_of_ended_preview(copy))
            .filter(is_missing)
        {
            let engine_name = copy.volume.clone();
            let deployment = copy.deployment.to_string();
            let source = copy.source.clone();
            list.missing.push(annotate(
                view,
                copy.node,
                v1::Volume { engine_name, deployment, source, ..Default::default() },
                false,
            ));
        }
        list.volumes
            .sort_by_cached_key(|volume| (volume.deployment.clone(), volume.source.clone(), volume.host.clone()));
        // List the volumes that are not created yet only if the cluster keeps volume records. Without a record, no
        // replica would be scheduled on a volume that a restore created.
        if view.records_volumes() {
            list.not_made = not_created(view, &list);
        }
        list.replaced.sort_by_key(|volume| volume.replaced_at_ms);
        v1::ListVolumesResponse { unlisted: super::unlisted::unlisted(view), paths: written_paths(view), ..list }
    }

    pub(super) async fn choose_copy(
        &self,
        caller: &Identity,
        request: &v1::ChooseCopyRequest,
    ) -> Result<v1::ChooseCopyResponse, UserError> {
        let identity = caller.name.to_string();
        let view = self.linearizable_view().await?;
        authorize_volume_access(&view, &identity, &request.engine_name)?;
        let new_node =
            if request.take.is_empty() { None } else { Some(find_node(&view, &Hostname::new(&request.take)?)?) };
        if let Some(node) = new_node
            && let Some(instead_of) = self.use_replicated_copy(&view, &request.engine_name, node, &identity).await?
        {
            return Ok(v1::ChooseCopyResponse { instead_of });
        }
        let same_name_copy = new_node.and_then(|node| renamed_copy_on(&view, &request.engine_name, node.id));
        let volume = same_name_copy.as_ref().map_or(&request.engine_name, |copy| &copy.volume).clone();
        let list = self.list_copies(&view).await;
        let volume_on = |node: &Node| {
            list.volumes.iter().find(|found| found.engine_name == volume && found.host == node.hostname.as_str())
        };
        let lacks_volume =
            |node: &&Node| volume_on(node).is_none() && !list.unanswered.contains_key(node.hostname.as_str());
        let mut choice = CopyChoice {
            volume: volume.clone(),
            selected: None,
            instead_of: (!request.instead_of.is_empty()).then(|| AbandonedCopy::Named(request.instead_of.clone())),
            absent_on: view.list::<Node>().filter(lacks_volume).map(|node| node.id).collect(),
        };
        if let Some(node) = new_node {
            choice.selected =
                Some(match same_name_copy.iter().chain(view.copies_of(&volume)).find(|copy| copy.is_host_path()) {
                    // If the path does not exist on the node, the replicas wait there until it does.
                    Some(recorded) => VolumeCopy::of_host_path(&recorded.source, node.id, recorded.deployment.clone()),
                    None => {
                        let text = format!("node {} is not responding, or has no volume {volume}", node.hostname);
                        let found = volume_on(node).ok_or_else(|| UserError::new(ErrorCode::VolumeNotFound, text))?;
                        VolumeCopy::new(
                            volume.clone(),
                            node.id,
                            DeploymentName::new(&found.deployment)?,
                            found.source.clone(),
                        )
                    }
                });
        }
        let mut abandoned = None;
        let plan = |view: &View| {
            let (transaction, instead_of) = choice.plan(view, &identity)?;
            abandoned = instead_of;
            Ok::<_, UserError>(Some(transaction))
        };
        update(&*self.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;
        Ok(v1::ChooseCopyResponse { instead_of: abandoned.unwrap_or_default() })
    }
}

/// Returns the host paths that replicas have written to, with the services that need them. The record of a path that
/// was only read has no `generation`.
fn written_paths(view: &View) -> Vec<v1::Volume> {
    let paths = view.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX);
    let listed = |copy: &VolumeCopy| {
        let still_writes = |writer: &&Writer| {
            view.current_writer(writer, copy).is_some_and(|service| service.reschedule != Reschedule::Always)
        };
        let services =
            BTreeSet::from_iter(copy.writers.iter().filter(still_writes).map(|writer| writer.service.to_string()));
        v1::Volume {
            engine_name: copy.volume.clone(),
            source: copy.source.clone(),
            host: node_name(view, copy.node),
            hostname: view.hostname(copy.node).map(ToString::to_string).unwrap_or_default(),
            services: Vec::from_iter(services),
            ..Default::default()
        }
    };
    paths.filter(|copy| copy.is_host_path() && copy.was_chosen()).map(listed).collect()
}

/// Returns the volumes that active revisions mount, but that are listed as neither present nor missing.
fn not_created(view: &View, list: &v1::ListVolumesResponse) -> Vec<v1::Volume> {
    let listed: BTreeSet<&String> =
        list.volumes.iter().chain(&list.missing).map(|volume| &volume.engine_name).collect();
    let mut volumes = BTreeMap::new();
    for spec in view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)) {
        let keys = spec.services.values().flat_map(|service| service.container.volumes());
        for key in keys.filter(|key| spec.is_self_contained_volume(key)) {
            let engine_name = spec.engine_volume(key);
            let has_data = view.copies_of(&engine_name).any(|copy| copy.is_written);
            if !listed.contains(&engine_name) && !has_data && !jaco_types::Placeholder::is_in(&engine_name) {
                let deployment = spec.name.to_string();
                let source = spec.volume_source(key).to_owned();
                volumes
                    .insert(engine_name.clone(), v1::Volume { engine_name, deployment, source, ..Default::default() });
            }
        }
    }
    volumes.into_values().collect()
}

/// Adds what the cluster state records about a copy. An existing copy counts as used even if its only user was a
/// replica that was scaled away.
fn annotate(view: &View, node: NodeId, mut volume: v1::Volume, is_present: bool) -> v1::Volume {
    volume.host = node_name(view, node);
    volume.hostname = view.hostname(node).map(ToString::to_string).unwrap_or_default();
    let copy = view.copy_on(&volume.engine_name, node);
    if let Some(copy) = copy {
        (volume.is_older, volume.generation) = (copy.is_superseded(), copy.generation);
        volume.is_scaled_down = is_scaled_down(view, copy);
        volume.divergence =
            copy.divergence().map(|Divergence { from_ms, until_ms }| v1::volume::Divergence { from_ms, until_ms });
    }
    if let Some(anonymous) =
        copy.filter(|copy| copy.owner().is_some()).or_else(|| view.anonymous_copy(&volume.engine_name))
    {
        (volume.deployment, volume.source) = (anonymous.deployment.to_string(), anonymous.source.clone());
        (volume.is_anonymous, volume.is_file) = (!anonymous.is_file(), anonymous.is_file());
        volume.services = copy.map(|copy| users_of_anonymous(view, copy, is_present)).unwrap_or_default();
        volume.is_unassigned = copy.is_none();
        volume.has_unknown_path = anonymous.has_unknown_path();
        return volume;
    }
    if volume.is_older {
        return volume;
    }
    // Check the deployments that wrote to the volume as well as its owner, because another deployment may have taken
    // over the volume by using its name.
    let owned = DeploymentName::new(&volume.deployment).ok().and_then(|name| view.active_spec(&name));
    let writers =
        copy.into_iter().flat_map(|copy| &copy.writers).filter_map(|writer| view.active_spec(&writer.deployment));
    let specs: BTreeMap<_, _> = owned.into_iter().chain(writers).map(|spec| (&spec.name, spec)).collect();
    for spec in specs.into_values() {
        for (name, service) in &spec.services {
            let runs_on_node = || {
                view.on_node::<ReplicaDesired>(node)
                    .any(|replica| replica.deployment == spec.name && replica.service == *name)
            };
            let uses = |key| {
                if is_present {
                    runs_on_node() || data_nodes(view, spec, name, key).contains(&node)
                } else {
                    needs_copy(view, spec, name, key, node)
                }
            };
            if service.container.volumes().filter(|key| spec.is_volume_of(key, &volume.engine_name)).any(uses) {
                let is_owner = spec.name.as_str() == volume.deployment;
                volume.services.push(if is_owner { name.to_string() } else { format!("{}/{name}", spec.name) });
            }
        }
    }
    volume.is_unassigned = volume.services.is_empty()
        && copy.is_none_or(|copy| copy.writers.is_empty())
        && view.copies_of(&volume.engine_name).any(|other| !other.writers.is_empty());
    volume
}

/// Returns the services, including stopped ones, whose replica uses this anonymous volume or writable file mount.
fn users_of_anonymous(view: &View, copy: &VolumeCopy, is_present: bool) -> Vec<String> {
    if copy.writers.is_empty() {
        return Vec::new();
    }
    let deployment = view.get::<Deployment>(copy.deployment.as_str());
    let spec = view.active_spec(&copy.deployment);
    let (Some(deployment), Some(spec), Some(owner)) = (deployment, spec, copy.owner()) else { return Vec::new() };
    let users = spec.services.iter().filter(|(name, service)| {
        let stopped = service.stopped.as_ref();
        let is_global = *stopped.map_or(&service.placement, |stopped| &stopped.placement) == Placement::Global;
        let replicas = stopped.map_or_else(|| deployment.replicas_of(name, service), |stopped| stopped.replicas);
        let has_replica = owner.index.number().map_or(is_global, |number| !is_global && number < replicas);
        let is_needed = !is_global && service.reschedule != Reschedule::Always && copy.is_written;
        copy.belongs_to_service(spec, name)
            && has_replica
            && (is_present || is_needed || is_awaited_by(view, spec, name, copy))
    });
    let mut users = Vec::from_iter(users.map(|(name, _)| name.to_string()));
    // During a rollout, the replica of a removed service may still be running.
    let mounts_copy = |replica: &&ReplicaDesired| {
        view.spec(&replica.deployment, replica.revision).is_some_and(|spec| copy.is_mounted_by(spec, replica))
    };
    if users.is_empty() && is_present {
        users.extend(
            view.on_node::<ReplicaDesired>(copy.node).find(mounts_copy).map(|replica| replica.service.to_string()),
        );
    }
    users
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, service, service_name};

    use super::*;

    #[test]
    fn the_copy_of_a_replica_that_a_scale_down_has_removed_is_marked() {
        let marks = |replicas| {
            let mut db = service("db:1", replicas);
            let mount = serde_json::json!({"type": "volume", "source": "data", "target": "/data"});
            db.container.mounts.push(serde_json::from_value(mount).unwrap());
            let (cluster, spec) = (cluster_store(&["a", "b"]), deployment_spec("shop", [("db", db)]));
            cluster.write(|transaction| deployed(spec.clone()).put_into(transaction)).unwrap();
            [0, 1].map(|number| {
                let writers = [Writer { deployment: spec.name.clone(), service: service_name("db"), number }].into();
                let copy = VolumeCopy::of_spec(&spec, &"data".parse().unwrap(), NodeId(1));
                is_scaled_down(&cluster.view(), &VolumeCopy { writers, ..copy })
            })
        };
        assert_eq!([2, 1, 0].map(marks), [[false, false], [false, true], [false, true]]);
    }
}
