//! Serves `Volumes`: lists the volumes of all nodes, and forwards each command to the node that has the volume.

mod command;
mod copies;
mod legacy_exec;
mod messages;
mod replicated;
mod unlisted;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1::restore_volume_request::Message;
use jaco_proto::v1::volumes_server::Volumes;
use jaco_proto::{to_status, v1};
use jaco_types::Hostname;
use jaco_volumes::{ChunkStream, Verb};
use tonic::{Request, Response, Streaming};

use crate::Api;
use crate::caller::{Identity, operator};
use crate::response_stream::{ResponseStream, RpcResult, respond};
pub(crate) use command::authorize_volume_access;

type Events = ResponseStream<v1::VolumeEvent>;

#[tonic::async_trait]
impl Volumes for Api {
    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::ListVolumesResponse> {
        let caller = operator(&request)?;
        let view = self.view_for(&caller).map_err(|error| to_status(&error))?;
        let (mut list, replicated) = tokio::join!(self.list_copies(&view), self.list_replicated(&view));
        list.replicated =
            replicated.into_iter().filter(|volume| caller.deployments.allows(&volume.deployment)).collect();
        // Filter by the caller's scope. The nodes report all their volumes, and host paths belong to no deployment.
        for volumes in [&mut list.volumes, &mut list.replaced, &mut list.paths] {
            volumes.retain(|volume| caller.deployments.allows(&volume.deployment));
        }
        Ok(Response::new(list))
    }

    async fn choose(&self, request: Request<v1::ChooseCopyRequest>) -> RpcResult<v1::ChooseCopyResponse> {
        respond(self.choose_copy(&operator(&request)?, request.get_ref())).await
    }

    type BackupStream = Events;
    type BackupFrozenStream = Events;
    type RestoreStream = Events;
    type CopyFromComposeStream = Events;
    type MoveStream = Events;
    type RemoveStream = Events;

    async fn backup(&self, request: Request<v1::VolumeOnNode>) -> RpcResult<Events> {
        self.serve_command(&operator(&request)?, request.get_ref(), Verb::Backup, stream::empty().boxed()).await
    }

    async fn backup_frozen(&self, request: Request<v1::FrozenBackupRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        let v1::FrozenBackupRequest { host, engine_names, freeze_limit_ms } = request.into_inner();
        let mut names = engine_names.into_iter();
        let engine_name = names.next().ok_or_else(|| to_status(&messages::malformed()))?;
        let verb = messages::frozen_backup(names.collect(), freeze_limit_ms).map_err(|error| to_status(&error))?;
        let first = v1::VolumeOnNode { engine_name, host, ..Default::default() };
        self.serve_command(&caller, &first, verb, stream::empty().boxed()).await
    }

    async fn restore(&self, request: Request<Streaming<v1::RestoreVolumeRequest>>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        let mut requests = request.into_inner();
        let Some(Message::Volume(volume)) = requests.message().await?.and_then(|first| first.message) else {
            return Err(to_status(&messages::malformed()));
        };
        let verb = Verb::Restore(messages::restore(volume.discards_content, &volume.deployment));
        self.serve_command(&caller, &volume, verb, messages::archive(requests)).await
    }

    async fn r#move(&self, request: Request<v1::MoveVolumeRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        let v1::MoveVolumeRequest { volume, to } = request.into_inner();
        let to = Hostname::new(to).map_err(|error| to_status(&error.into()))?;
        self.serve_command(&caller, &volume.unwrap_or_default(), Verb::Move(to), stream::empty().boxed()).await
    }

    async fn copy_from_compose(&self, request: Request<v1::ComposeVolume>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        let source = request.into_inner();
        let copy = source.copy.clone().unwrap_or_default();
        self.serve_command(&caller, &copy, Verb::CopyFromCompose(Box::new(source)), stream::empty().boxed()).await
    }

    async fn remove(&self, request: Request<v1::VolumeOnNode>) -> RpcResult<Events> {
        self.serve_command(&operator(&request)?, request.get_ref(), Verb::Remove, stream::empty().boxed()).await
    }
}

impl Api {
    async fn serve_command(
        &self,
        caller: &Identity,
        volume: &v1::VolumeOnNode,
        verb: Verb,
        archive: ChunkStream<'static>,
    ) -> RpcResult<Events> {
        respond(async {
            let events = self.command_volume(caller, volume, verb, archive, self.take_permits(caller)?).await?;
            Ok(events.map_err(|error| to_status(&error)).boxed())
        })
        .await
    }
}
