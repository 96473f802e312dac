//! Serves `Volumes`: lists the volumes of all nodes, and takes each command to the node with its volume.

mod command;
mod messages;
mod through_exec;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_controlplane::data_nodes;
use jaco_proto::v1::restore_volume_request::Message;
use jaco_proto::v1::volumes_server::Volumes;
use jaco_proto::{to_status, v1};
use jaco_state::View;
use jaco_types::{DeploymentName, Hostname, Node, ReplicaDesired, ServiceName};
use jaco_volumes::{Pieces, Verb};
use tonic::{Request, Response, Streaming};

use crate::Api;
use crate::answer_stream::{Answer, AnswerStream, answer};
use crate::caller::{Identity, operator};

type Events = AnswerStream<v1::VolumeEvent>;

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

    type BackupStream = Events;
    type RestoreStream = Events;
    type MoveStream = Events;
    type RemoveStream = Events;

    async fn backup(&self, request: Request<v1::VolumeOnNode>) -> Answer<Events> {
        self.serve_command(&operator(&request)?, request.get_ref(), Verb::Backup, stream::empty().boxed()).await
    }

    async fn restore(&self, request: Request<Streaming<v1::RestoreVolumeRequest>>) -> Answer<Events> {
        let (caller, mut requests) = (operator(&request)?, request.into_inner());
        let Some(Message::Volume(volume)) = requests.message().await?.and_then(|first| first.message) else {
            return Err(to_status(&messages::malformed()));
        };
        self.serve_command(&caller, &volume, Verb::Restore, messages::archive(requests)).await
    }

    async fn r#move(&self, request: Request<v1::MoveVolumeRequest>) -> Answer<Events> {
        let (caller, v1::MoveVolumeRequest { volume, to }) = (operator(&request)?, request.into_inner());
        let to = Hostname::new(to).map_err(|error| to_status(&error.into()))?;
        self.serve_command(&caller, &volume.unwrap_or_default(), Verb::Move(to), stream::empty().boxed()).await
    }

    async fn remove(&self, request: Request<v1::VolumeOnNode>) -> Answer<Events> {
        self.serve_command(&operator(&request)?, request.get_ref(), Verb::Remove, stream::empty().boxed()).await
    }
}

impl Api {
    async fn serve_command(
        &self,
        caller: &Identity,
        volume: &v1::VolumeOnNode,
        verb: Verb,
        archive: Pieces<'static>,
    ) -> Answer<Events> {
        answer(async {
            let events = self.command_volume(caller, volume, verb, archive, self.take_permits(caller)?).await?;
            Ok(events.map_err(|error| to_status(&error)).boxed())
        })
        .await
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
