//! Dispatches each node-to-node call to its handler. Every method checks its caller first.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_proto::v1::internal_server::Internal;
use jaco_proto::{to_status, v1};
use jaco_types::NodeId;
use tonic::{Request, Response, Status, Streaming};

use super::InternalApi;
use crate::access::identify::check_node;
use crate::blobs::blob_ids;
use crate::node_requests::NodeHandler;
use crate::response_stream::{ResponseStream, RpcResult, respond};

impl InternalApi {
    fn backups(&self) -> Result<&jaco_backup::Backups, Status> {
        self.daemon()?.parts().backups().map_err(|error| to_status(&error))
    }

    async fn reply<Q: NodeHandler>(&self, request: Request<Q>) -> RpcResult<Q::Response> {
        self.caller(&request)?;
        respond(request.into_inner().reply(self.daemon()?)).await
    }
}

/// Returns the request's messages, which end if the connection breaks. No handler treats that as a successful end of
/// stream.
fn messages<T: Send + 'static>(request: Request<Streaming<T>>) -> futures_util::stream::BoxStream<'static, T> {
    tokio_stream::StreamExt::map_while(request.into_inner(), Result::ok).boxed()
}

fn streamed<T: 'static>(replies: crate::Responses<T>) -> Response<ResponseStream<T>> {
    Response::new(Box::pin(replies.map(|reply| reply.map_err(|error| to_status(&error)))))
}

#[tonic::async_trait]
impl Internal for InternalApi {
    async fn peer(&self, request: Request<v1::PeerMessage>) -> RpcResult<v1::PeerMessage> {
        let sender = self.sender(request.extensions()).await?;
        let message = self.raft()?.peers.receive_encoded(sender.node.id, request.into_inner().message).await;
        Ok(Response::new(v1::PeerMessage { message }))
    }

    type PeerStreamStream = ResponseStream<v1::PeerMessage>;

    async fn peer_stream(&self, request: Request<Streaming<v1::PeerMessage>>) -> RpcResult<Self::PeerStreamStream> {
        let sender = self.sender(request.extensions()).await?;
        let node = sender.node.id;
        let store = Arc::clone(&self.store);
        // A broken connection ends the message stream.
        let mut incoming = request.into_inner();
        let messages = futures_util::stream::poll_fn(move |context| {
            incoming.poll_next_unpin(context).map(|message| {
                if !sender.is_accepted(&store.view()) {
                    return None;
                }
                Some(message?.ok()?.message)
            })
        });
        let replies = self.raft()?.peers.receive_stream_encoded(node, Box::pin(messages));
        Ok(Response::new(Box::pin(replies.map(|message| Ok(v1::PeerMessage { message })))))
    }

    type SessionStream = ResponseStream<v1::SessionResponse>;

    async fn session(&self, request: Request<Streaming<v1::SessionRequest>>) -> RpcResult<Self::SessionStream> {
        // A node that was offline during a demotion may know no other manager.
        if self.role() == jaco_types::NodeRole::Worker {
            let response = jaco_controlplane::not_leader(&*self.store);
            return Ok(Response::new(Box::pin(futures_util::stream::iter([Ok(response)]))));
        }
        let node = self.member_or_removed_node(request.extensions())?;
        Ok(Response::new(Box::pin(self.sessions()?.serve(node, messages(request)).map(Ok))))
    }

    type AssignmentStream = ResponseStream<v1::AssignmentUpdate>;

    async fn assignment(
        &self,
        request: Request<Streaming<v1::AssignmentRequest>>,
    ) -> RpcResult<Self::AssignmentStream> {
        let caller = self.caller(&request)?;
        Ok(streamed(self.dispatcher()?.assignment(caller, messages(request))))
    }

    async fn read_index(&self, request: Request<v1::ReadIndexRequest>) -> RpcResult<v1::ReadIndexResponse> {
        self.caller(&request)?;
        respond(self.dispatcher()?.read_index()).await
    }

    async fn propose(&self, request: Request<v1::WorkerProposal>) -> RpcResult<v1::ProposalOutcome> {
        let caller = self.caller(&request)?;
        respond(self.dispatcher()?.propose(caller, request.into_inner())).await
    }

    async fn change_addresses(&self, request: Request<v1::AddressRequest>) -> RpcResult<v1::AddressResponse> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        respond(async {
            api.check_leader()?;
            api.parts().network.change_addresses(caller, request.into_inner()).await.map(|()| v1::AddressResponse {})
        })
        .await
    }

    async fn commit_move(&self, request: Request<v1::CommitMoveRequest>) -> RpcResult<v1::CommitMoveResponse> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        respond(async {
            api.check_leader()?;
            api.parts().volumes.end_move_of(caller, request.into_inner()).await.map(|()| v1::CommitMoveResponse {})
        })
        .await
    }

    async fn report_upgrade(&self, request: Request<v1::UpgradeReport>) -> RpcResult<v1::UpgradeStepResponse> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        respond(async { api.report_upgrade(caller, request.into_inner()).await.map(|()| v1::UpgradeStepResponse {}) })
            .await
    }

    async fn relocate(&self, request: Request<v1::RelocateRequest>) -> RpcResult<v1::RelocateResponse> {
        self.reply(request).await
    }

    async fn admit(&self, request: Request<v1::JoinRequest>) -> RpcResult<v1::JoinResponse> {
        self.reply(request).await
    }

    async fn sign_node_cert(&self, request: Request<v1::SignNodeCertRequest>) -> RpcResult<v1::SignNodeCertResponse> {
        let caller = self.caller(&request)?;
        self.daemon()?.sign_node(caller, request.get_ref())
    }

    async fn confirm_node(&self, request: Request<v1::ConfirmNodeRequest>) -> RpcResult<v1::ConfirmNodeResponse> {
        self.caller(&request)?;
        let v1::ConfirmNodeRequest { node_id, public_key } = request.into_inner();
        let view = self.store.view();
        let confirmed = check_node(&view, NodeId(node_id), &public_key, view.incarnation()).is_ok()
            && view.worker(NodeId(node_id)).is_none();
        Ok(Response::new(v1::ConfirmNodeResponse { confirmed }))
    }

    type LogsStream = ResponseStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::NodeLogsRequest>) -> RpcResult<Self::LogsStream> {
        self.caller(&request)?;
        Ok(streamed(self.daemon()?.parts().logs.read_engine(request.get_ref())))
    }

    type SearchLogsStream = ResponseStream<v1::LogsResponse>;

    async fn search_logs(&self, request: Request<Streaming<v1::NodeLogSearch>>) -> RpcResult<Self::SearchLogsStream> {
        self.caller(&request)?;
        let search = request.into_inner().message().await?.unwrap_or_default();
        Ok(streamed(self.daemon()?.parts().logs.search_node(search)))
    }

    async fn copy_logs(&self, request: Request<v1::CopyLogsRequest>) -> RpcResult<v1::LogCursor> {
        let caller = self.caller(&request)?;
        respond(self.daemon()?.parts().logs.store_copy(caller, request.into_inner())).await
    }

    async fn purge_logs(&self, request: Request<v1::PurgeLogsRequest>) -> RpcResult<v1::PurgedLogs> {
        self.reply(request).await
    }

    async fn node_status(&self, request: Request<v1::NodeStatusRequest>) -> RpcResult<v1::NodeStatusResponse> {
        self.reply(request).await
    }

    async fn set_log_level(&self, request: Request<v1::NodeLogLevelRequest>) -> RpcResult<v1::SetLogLevelResponse> {
        self.reply(request).await
    }

    async fn diagnose(&self, request: Request<v1::DiagnoseRequest>) -> RpcResult<v1::DiagnoseResponse> {
        self.reply(request).await
    }

    async fn replicas(&self, request: Request<v1::NodeReplicasRequest>) -> RpcResult<v1::NodeReplicasResponse> {
        self.reply(request).await
    }

    async fn read_history(&self, request: Request<v1::NodeHistoryRequest>) -> RpcResult<v1::NodeHistory> {
        self.reply(request).await
    }

    async fn read_vitals(&self, request: Request<v1::VitalsRequest>) -> RpcResult<v1::Vitals> {
        self.reply(request).await
    }

    async fn measure_usage(&self, request: Request<v1::MeasureUsageRequest>) -> RpcResult<v1::MeasureUsageResponse> {
        self.reply(request).await
    }

    async fn routes_applied(&self, request: Request<v1::RoutesAppliedRequest>) -> RpcResult<v1::RoutesAppliedResponse> {
        self.caller(&request)?;
        self.daemon()?.parts().network.routes_applied(request.get_ref().index).await;
        Ok(Response::new(v1::RoutesAppliedResponse {}))
    }

    async fn withdraw(&self, request: Request<v1::WithdrawRequest>) -> RpcResult<v1::WithdrawResponse> {
        self.caller(&request)?;
        let v1::WithdrawRequest { container_id, limit_ms } = request.into_inner();
        self.daemon()?.parts().network.withdraw(container_id, Duration::from_millis(limit_ms.into())).await;
        Ok(Response::new(v1::WithdrawResponse {}))
    }

    async fn try_connection(&self, request: Request<v1::TryConnectionRequest>) -> RpcResult<v1::TryConnectionResponse> {
        self.reply(request).await
    }

    async fn offer_sandbox(&self, request: Request<v1::OfferSandboxRequest>) -> RpcResult<v1::OfferSandboxResponse> {
        self.reply(request).await
    }

    async fn read_blob(&self, request: Request<v1::BlobPiece>) -> RpcResult<v1::BlobPiece> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        let chunk = request.into_inner();
        respond(async {
            let blob = chunk.blob.parse()?;
            api.check_blob_read(caller, &blob).await?;
            Ok(v1::BlobPiece { data: api.parts().blobs()?.read(blob, chunk.offset).await?, ..chunk })
        })
        .await
    }

    async fn fetch_blobs(&self, request: Request<v1::BlobList>) -> RpcResult<v1::ReplicateResponse> {
        let caller = self.caller(&request)?;
        let parts = self.daemon()?.parts();
        respond(async {
            parts.blobs()?.fetch(&blob_ids(request.into_inner())?, Some(caller)).await?;
            Ok(v1::ReplicateResponse { done: true })
        })
        .await
    }

    type ReadImageBlobStream = ResponseStream<v1::ImagePiece>;

    async fn read_image_blob(
        &self,
        request: Request<Streaming<v1::ImageBlobRequest>>,
    ) -> RpcResult<Self::ReadImageBlobStream> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        let first = request.into_inner().message().await?;
        respond(async {
            let request = crate::images::blob_request(first.unwrap_or_default())?;
            api.check_image_read(caller, &request).await?;
            api.send_image_blob(request).await
        })
        .await
    }

    async fn keep_image(&self, request: Request<v1::KeepImageRequest>) -> RpcResult<v1::KeepImageResponse> {
        self.reply(request).await
    }

    async fn list_images(&self, request: Request<v1::NodeImagesRequest>) -> RpcResult<v1::NodeImages> {
        self.reply(request).await
    }

    async fn prune_images(&self, request: Request<v1::PruneImagesRequest>) -> RpcResult<v1::PrunedImages> {
        self.reply(request).await
    }

    async fn compose_volumes(
        &self,
        request: Request<v1::ComposeVolumesRequest>,
    ) -> RpcResult<v1::ComposeVolumesResponse> {
        self.reply(request).await
    }

    async fn poll_git(&self, request: Request<v1::PollGitRequest>) -> RpcResult<v1::PollGitResponse> {
        self.reply(request).await
    }

    async fn read_git_log(&self, request: Request<v1::LiveGitLogRequest>) -> RpcResult<v1::LiveGitLog> {
        self.reply(request).await
    }

    async fn complete_login(&self, request: Request<v1::CompleteLoginRequest>) -> RpcResult<v1::SsoLogin> {
        self.reply(request).await
    }

    async fn probe_replication(
        &self,
        request: Request<v1::ProbeReplicationRequest>,
    ) -> RpcResult<v1::ProbeReplicationResponse> {
        self.reply(request).await
    }

    async fn list_volumes(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::ListVolumesResponse> {
        self.reply(request).await
    }

    type CommandVolumeStream = ResponseStream<v1::VolumeEvent>;

    async fn command_volume(
        &self,
        request: Request<Streaming<v1::NodeVolumeRequest>>,
    ) -> RpcResult<Self::CommandVolumeStream> {
        self.caller(&request)?;
        respond(self.daemon()?.volume_command_for_node(request.into_inner())).await
    }

    type ReceiveVolumeStream = ResponseStream<v1::ReceiveVolumeResponse>;

    async fn receive_volume(
        &self,
        request: Request<Streaming<v1::ReceiveVolumeRequest>>,
    ) -> RpcResult<Self::ReceiveVolumeStream> {
        let (caller, api) = (self.caller(&request)?, self.daemon()?);
        let mut messages = messages(request);
        let first = messages.next().await.unwrap_or_default();
        if let Some(v1::receive_volume_request::Message::Start(start)) = &first.message {
            api.check_volume_transfer(caller, &start.engine_name).await.map_err(|error| to_status(&error))?;
        }
        Ok(streamed(api.parts().volumes.receive(futures_util::stream::iter([first]).chain(messages).boxed())))
    }

    type RunBackupTaskStream = ResponseStream<v1::BackupEvent>;

    async fn run_backup_task(
        &self,
        request: Request<Streaming<v1::BackupTaskRequest>>,
    ) -> RpcResult<Self::RunBackupTaskStream> {
        self.caller(&request)?;
        let task = request.into_inner().message().await?.unwrap_or_default();
        Ok(streamed(self.backups()?.lead(task)))
    }

    type BackupPartStream = ResponseStream<v1::PartAnswer>;

    async fn backup_part(&self, request: Request<Streaming<v1::PartOrder>>) -> RpcResult<Self::BackupPartStream> {
        self.caller(&request)?;
        Ok(streamed(self.backups()?.start_part(messages(request))))
    }

    type ServeRepositoryStream = ResponseStream<v1::RepositoryBytes>;

    async fn serve_repository(
        &self,
        request: Request<Streaming<v1::RepositoryBytes>>,
    ) -> RpcResult<Self::ServeRepositoryStream> {
        self.caller(&request)?;
        Ok(streamed(self.backups()?.serve_directory(messages(request))))
    }

    async fn builder_status(&self, request: Request<v1::BuilderStatusRequest>) -> RpcResult<v1::BuilderStatusResponse> {
        self.reply(request).await
    }

    async fn built_image(&self, request: Request<v1::BuiltImageRequest>) -> RpcResult<v1::BuiltImageResponse> {
        self.reply(request).await
    }

    type BuildStream = ResponseStream<v1::BuildEvent>;

    async fn build(&self, request: Request<Streaming<v1::NodeBuildRequest>>) -> RpcResult<Self::BuildStream> {
        self.caller(&request)?;
        respond(self.daemon()?.build_for_node(request.into_inner())).await
    }

    type ExecStream = ResponseStream<v1::ExecResponse>;

    async fn exec(&self, request: Request<Streaming<v1::NodeExecRequest>>) -> RpcResult<Self::ExecStream> {
        self.caller(&request)?;
        self.daemon()?.exec_for_node(request.into_inner()).await.map(Response::new)
    }
}
