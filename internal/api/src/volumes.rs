//! Serves `Volumes`: asks every node for its volumes, and adds the services that use them.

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
        let view = self.view()?;
        let mut list = v1::ListVolumesResponse::default();
        for (node, answer) in self.ask_all(&view, v1::ListRequest {}).await {
            match answer {
                Ok(own) => list.volumes.extend(own.volumes.into_iter().map(|volume| with_users(&view, node, volume))),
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
