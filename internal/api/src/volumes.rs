//! Serves `Volumes`: asks every node for its volumes, and adds the services that use them.

use futures_util::future::join_all;
use jaco_controlplane::data_nodes;
use jaco_proto::v1;
use jaco_proto::v1::volumes_server::Volumes;
use jaco_state::View;
use jaco_types::{DeploymentName, Node, ReplicaDesired, ServiceName};
use tonic::{Request, Response};

use crate::Api;
use crate::answer_stream::Answer;

#[tonic::async_trait]
impl Volumes for Api {
    async fn list(&self, _: Request<v1::ListRequest>) -> Answer<v1::ListVolumesResponse> {
        let (view, parts) = (self.view()?, self.parts());
        let ask = |node: &Node| {
            if node.id == parts.node { parts.containers.volumes() } else { parts.other_nodes.volumes(node.clone()) }
        };
        let answers = join_all(view.list::<Node>().map(ask).collect::<Vec<_>>()).await;
        let mut list = v1::ListVolumesResponse::default();
        for (node, answer) in view.list::<Node>().zip(answers) {
            match answer {
                Ok(volumes) => list.volumes.extend(volumes.into_iter().map(|volume| with_users(&view, node, volume))),
                Err(error) => drop(list.unanswered.insert(node.hostname.to_string(), error.message)),
            }
        }
        list.volumes
            .sort_by_cached_key(|volume| (volume.deployment.clone(), volume.source.clone(), volume.host.clone()));
        Ok(Response::new(list))
    }
}

fn with_users(view: &View, node: &Node, mut volume: v1::Volume) -> v1::Volume {
    volume.host = node.hostname.to_string();
    let Some(spec) = DeploymentName::new(&volume.deployment).ok().and_then(|name| view.active_spec(&name)) else {
        return volume;
    };
    let runs_here = |service: &ServiceName| {
        view.on_node::<ReplicaDesired>(node.id)
            .any(|replica| replica.deployment == spec.name && replica.service == *service)
    };
    for (name, service) in &spec.services {
        let mut keys = service.container.volumes().filter(|key| spec.is_volume_of(key, &volume.engine_name));
        if keys.any(|key| runs_here(name) || data_nodes(view, spec, name, key).contains(&node.id)) {
            volume.services.push(name.to_string());
        }
    }
    volume
}
