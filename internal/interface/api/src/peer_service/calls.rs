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
use crate::answer_stream::{Answer, AnswerStream, answer};
use crate::blobs::blob_ids;
use crate::questions::Answerable;

impl InternalApi {
    fn backups(&self) -> Result<&jaco_backup::Backups, Status> {
        self.daemon()?.parts().backups().map_err(|error| to_status(&error))
    }

    async fn answer<Q: Answerable>(&self, request: Request<Q>) -> Answer<Q::Answer> {
        self.caller(&request)?;
        answer(request.into_inner().answer(self.daemon()?)).await
    }
}

/// Returns the request's messages, which end if the connection breaks. No handler treats that as a successful end of
/// stream.
fn messages<T: Send + 'static>(request: Request<Streaming<T>>) -> futures_util::stream::BoxStream<'static, T> {
    tokio_stream::StreamExt::map_while(request.into_inner(), Result::ok).boxed()
}

fn streamed<T: 'static>(answers: crate::Answers<T>) -> Response<AnswerStream<T>> {
    Response::new(Box::pin(answers.map(|answer| answer.map_err(|error| to_status(&error)))))
}

#[tonic::async_trait]
impl Internal for InternalApi {
    async fn peer(&self, request: Request<v1::PeerMessage>) -> Answer<v1::PeerMessage> {
        let sender = self.sender(request.extensions()).await?;
        let message = self.parts.peers.receive_encoded(sender.node.id, request.into_inner().message).await;
        Ok(Response::new(v1::PeerMessage { message }))
    }

    type PeerStreamStream = AnswerStream<v1::PeerMessage>;

    async fn peer_stream(&self, request: Request<Streaming<v1::PeerMessage>>) -> Answer<Self::PeerStreamStream> {
        let sender = self.sender(request.extensions()).await?;
        let node = sender.node.id;
        let store = Arc::clone(&self.parts.store);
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
        let answers = self.parts.peers.receive_stream_encoded(node, Box::pin(messages));
        Ok(Response::new(Box::pin(answers.map(|message| Ok(v1::PeerMessage { message })))))
    }

    type SessionStream = AnswerStream<v1::SessionResponse>;

    async fn session(&self, request: Request<Streaming<v1::SessionRequest>>) -> Answer<Self::SessionStream> {
        let node = self.present_or_removed_node(request.extensions())?;
        Ok(Response::new(Box::pin(self.sessions()?.serve(node, messages(request)).map(Ok))))
    }

    async fn relocate(&self, request: Request<v1::RelocateRequest>) -> Answer<v1::RelocateResponse> {
        self.answer(request).await
    }

    async fn admit(&self, request: Request<v1::JoinRequest>) -> Answer<v1::JoinResponse> {
        self.answer(request).await
    }

    async fn sign_node_cert(&self, request: Request<v1::SignNodeCertRequest>) -> Answer<v1::SignNodeCertResponse> {
        let caller = self.caller(&request)?;
        self.daemon()?.sign_node(caller, request.get_ref())
    }

    async fn confirm_node(&self, request: Request<v1::ConfirmNodeRequest>) -> Answer<v1::ConfirmNodeResponse> {
        self.caller(&request)?;
        let v1::ConfirmNodeRequest { node_id, public_key } = request.into_inner();
        let view = self.parts.store.view();
        let confirmed = check_node(&view, NodeId(node_id), &public_key, view.incarnation()).is_ok();
        Ok(Response::new(v1::ConfirmNodeResponse { confirmed }))
    }

    type LogsStream = AnswerStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::NodeLogsRequest>) -> Answer<Self::LogsStream> {
        self.caller(&request)?;
        Ok(streamed(self.daemon()?.parts().logs.read_engine(request.get_ref())))
    }

    type SearchLogsStream = AnswerStream<v1::LogsResponse>;

    async fn search_logs(&self, request: Request<Streaming<v1::NodeLogSearch>>) -> Answer<Self::SearchLogsStream> {
        self.caller(&request)?;
        let search = request.into_inner().message().await?.unwrap_or_default();
        Ok(streamed(self.daemon()?.parts().logs.search_node(search)))
    }

    async fn copy_logs(&self, request: Request<v1::CopyLogsRequest>) -> Answer<v1::LogCursor> {
        self.answer(request).await
    }

    async fn purge_logs(&self, request: Request<v1::PurgeLogsRequest>) -> Answer<v1::PurgedLogs> {
        self.answer(request).await
    }

    async fn node_status(&self, request: Request<v1::NodeStatusRequest>) -> Answer<v1::NodeStatusResponse> {
        self.answer(request).await
    }

    async fn set_log_level(&self, request: Request<v1::NodeLogLevelRequest>) -> Answer<v1::SetLogLevelResponse> {
        self.answer(request).await
    }

    async fn diagnose(&self, request: Request<v1::DiagnoseRequest>) -> Answer<v1::DiagnoseResponse> {
        self.answer(request).await
    }

    async fn replicas(&self, request: Request<v1::NodeReplicasRequest>) -> Answer<v1::NodeReplicasResponse> {
        self.answer(request).await
    }

    async fn read_history(&self, request: Request<v1::NodeHistoryRequest>) -> Answer<v1::NodeHistory> {
        self.answer(request).await
    }

    async fn read_vitals(&self, request: Request<v1::VitalsRequest>) -> Answer<v1::Vitals> {
        self.answer(request).await
    }

    async fn measure_usage(&self, request: Request<v1::MeasureUsageRequest>) -> Answer<v1::MeasureUsageResponse> {
        self.answer(request).await
    }

    async fn routes_applied(&self, request: Request<v1::RoutesAppliedRequest>) -> Answer<v1::RoutesAppliedResponse> {
        self.caller(&request)?;
        self.daemon()?.parts().network.routes_applied(request.get_ref().index).await;
        Ok(Response::new(v1::RoutesAppliedResponse {}))
    }

    async fn withdraw(&self, request: Request<v1::WithdrawRequest>) -> Answer<v1::WithdrawResponse> {
        self.caller(&request)?;
        let v1::WithdrawRequest { container_id, limit_ms } = request.into_inner();
        self.daemon()?.parts().network.withdraw(container_id, Duration::from_millis(limit_ms.into())).await;
        Ok(Response::new(v1::WithdrawResponse {}))
    }

    async fn try_connection(&self, request: Request<v1::TryConnectionRequest>) -> Answer<v1::TryConnectionResponse> {
        self.answer(request).await
    }

    async fn offer_sandbox(&self, request: Request<v1::OfferSandboxRequest>) -> Answer<v1::OfferSandboxResponse> {
        self.answer(request).await
    }

    async fn read_blob(&self, request: Request<v1::BlobPiece>) -> Answer<v1::BlobPiece> {
        self.caller(&request)?;
        let parts = self.daemon()?.parts();
        let piece = request.into_inner();
        answer(async {
            Ok(v1::BlobPiece { data: parts.blobs()?.read(piece.blob.parse()?, piece.offset).await?, ..piece })
        })
        .await
    }

    async fn fetch_blobs(&self, request: Request<v1::BlobList>) -> Answer<v1::ReplicateResponse> {
        let caller = self.caller(&request)?;
        let parts = self.daemon()?.parts();
        answer(async {
            parts.blobs()?.fetch(&blob_ids(request.into_inner())?, Some(caller)).await?;
            Ok(v1::ReplicateResponse { done: true })
        })
        .await
    }

    type ReadImageBlobStream = AnswerStream<v1::ImagePiece>;

    async fn read_image_blob(
        &self,
        request: Request<Streaming<v1::ImageBlobRequest>>,
    ) -> Answer<Self::ReadImageBlobStream> {
        self.caller(&request)?;
        let first = request.into_inner().message().await?;
        answer(self.daemon()?.send_image_blob(first)).await
    }

    async fn keep_image(&self, request: Request<v1::KeepImageRequest>) -> Answer<v1::KeepImageResponse> {
        self.answer(request).await
    }

    async fn list_images(&self, request: Request<v1::NodeImagesRequest>) -> Answer<v1::NodeImages> {
        self.answer(request).await
    }

    async fn prune_images(&self, request: Request<v1::PruneImagesRequest>) -> Answer<v1::PrunedImages> {
        self.answer(request).await
    }

    async fn compose_volumes(&self, request: Request<v1::ComposeVolumesRequest>) -> Answer<v1::ComposeVolumesResponse> {
        self.answer(request).await
    }

    async fn list_volumes(&self, request: Request<v1::ListRequest>) -> Answer<v1::ListVolumesResponse> {
        self.answer(request).await
    }

    type CommandVolumeStream = AnswerStream<v1::VolumeEvent>;

    async fn command_volume(
        &self,
        request: Request<Streaming<v1::NodeVolumeRequest>>,
    ) -> Answer<Self::CommandVolumeStream> {
        self.caller(&request)?;
        answer(self.daemon()?.volume_command_for_node(request.into_inner())).await
    }

    type ReceiveVolumeStream = AnswerStream<v1::ReceiveVolumeResponse>;

    async fn receive_volume(
        &self,
        request: Request<Streaming<v1::ReceiveVolumeRequest>>,
    ) -> Answer<Self::ReceiveVolumeStream> {
        self.caller(&request)?;
        Ok(streamed(self.daemon()?.parts().volumes.receive(messages(request))))
    }

    type RunBackupTaskStream = AnswerStream<v1::BackupEvent>;

    async fn run_backup_task(
        &self,
        request: Request<Streaming<v1::BackupTaskRequest>>,
    ) -> Answer<Self::RunBackupTaskStream> {
        self.caller(&request)?;
        let task = request.into_inner().message().await?.unwrap_or_default();
        Ok(streamed(self.backups()?.lead(task)))
    }

    type BackupPartStream = AnswerStream<v1::PartAnswer>;

    async fn backup_part(&self, request: Request<Streaming<v1::PartOrder>>) -> Answer<Self::BackupPartStream> {
        self.caller(&request)?;
        Ok(streamed(self.backups()?.do_part(messages(request))))
    }

    type ServeRepositoryStream = AnswerStream<v1::RepositoryBytes>;

    async fn serve_repository(
        &self,
        request: Request<Streaming<v1::RepositoryBytes>>,
    ) -> Answer<Self::ServeRepositoryStream> {
        self.caller(&request)?;
        Ok(streamed(self.backups()?.serve_directory(messages(request))))
    }

    async fn builder_status(&self, request: Request<v1::BuilderStatusRequest>) -> Answer<v1::BuilderStatusResponse> {
        self.answer(request).await
    }

    async fn built_image(&self, request: Request<v1::BuiltImageRequest>) -> Answer<v1::BuiltImageResponse> {
        self.answer(request).await
    }

    type BuildStream = AnswerStream<v1::BuildEvent>;

    async fn build(&self, request: Request<Streaming<v1::NodeBuildRequest>>) -> Answer<Self::BuildStream> {
        self.caller(&request)?;
        answer(self.daemon()?.build_for_node(request.into_inner())).await
    }

    type ExecStream = AnswerStream<v1::ExecResponse>;

    async fn exec(&self, request: Request<Streaming<v1::NodeExecRequest>>) -> Answer<Self::ExecStream> {
        self.caller(&request)?;
        self.daemon()?.exec_for_node(request.into_inner()).await.map(Response::new)
    }
}
