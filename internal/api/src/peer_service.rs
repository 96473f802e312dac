//! Serves the calls between nodes (`Internal`), on a port that accepts nodes only.
//!
//! The certificate of the connection proves which node calls. Every call checks again, by node id and public key, that this node belongs to
//! the cluster. Consensus messages need more care, as a leader's entries are written at once: they are accepted only from nodes that this
//! node's own copy of the store has, or that such a node has confirmed ([`KnownNodes`]).

use std::net::IpAddr;
use std::sync::Arc;

use futures_util::StreamExt;
use jaco_consensus::PeerService;
use jaco_controlplane::{KnownNodes, SessionTable};
use jaco_identity::PeerIdentity;
use jaco_proto::v1::internal_server::Internal;
use jaco_proto::{to_status, v1};
use jaco_state::{Store, View};
use jaco_types::{ErrorCode, NodeId, UserError};
use tonic::{Request, Response, Status, Streaming};

use crate::Api;
use crate::access::judge_node;
use crate::answer_stream::{Answer, AnswerStream, answer};
use crate::blobs::blob_ids;
use crate::connections::tls_listener::TlsPeer;
use crate::questions::Answerable;

/// The node that calls, as the certificate of its connection names it. Calls are served only for nodes of the cluster; a session may also
/// come from a node that was removed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeCaller {
    /// The node's id.
    node: NodeId,
    /// SHA-256 of the key that the node proved to hold, lower-case hex.
    public_key: String,
    /// The address that the node calls from.
    address: IpAddr,
}

/// The parts that the service is built from.
pub struct InternalParts {
    /// The replicated store, which has the nodes of the cluster.
    pub store: Arc<dyn Store>,
    /// Receives the messages of consensus.
    pub peers: Arc<dyn PeerService>,
    /// Confirms senders of consensus messages that the store does not have.
    pub known_nodes: KnownNodes,
}

/// The service. Cheap to clone.
#[derive(Clone)]
pub struct InternalApi {
    parts: Arc<InternalParts>,
    /// Absent where a store runs without a daemon, as in benchmarks.
    daemon: Option<Daemon>,
}

/// The parts that serve all calls but those of consensus.
#[derive(Clone)]
struct Daemon {
    api: Api,
    sessions: SessionTable,
}

impl InternalApi {
    /// Builds the service from its parts.
    pub fn new(parts: InternalParts) -> Self {
        InternalApi { parts: Arc::new(parts), daemon: None }
    }

    /// The same service, which also serves sessions, and answers the questions of other nodes about this daemon.
    #[must_use]
    pub fn with_daemon(self, api: Api, sessions: SessionTable) -> Self {
        InternalApi { daemon: Some(Daemon { api, sessions }), ..self }
    }

    fn daemon(&self) -> Result<&Daemon, Status> {
        self.daemon.as_ref().ok_or_else(|| {
            to_status(&UserError::new(ErrorCode::NotSupportedYet, "this node has a store and nothing else"))
        })
    }

    fn backups(&self) -> Result<&jaco_repository::Backups, Status> {
        self.daemon()?.api.parts().backups().map_err(|error| to_status(&error))
    }

    fn caller<T>(&self, request: &Request<T>) -> Result<NodeCaller, Status> {
        let (caller, incarnation) = calling_node(request.extensions()).map_err(|error| to_status(&error))?;
        judge(&self.parts.store.view(), &caller, incarnation).map_err(|error| to_status(&error))?;
        Ok(caller)
    }

    async fn answer<Q: Answerable>(&self, request: Request<Q>) -> Answer<Q::Answer> {
        self.caller(&request)?;
        answer(request.into_inner().answer(&self.daemon()?.api)).await
    }

    /// Checks that the calling node may make this call, before the body is read. A removed node may open a session, as it learns there that
    /// it was removed.
    pub(crate) async fn authorize(&self, path: &str, extensions: &http::Extensions) -> Result<(), Status> {
        if matches!(path, "/jaco.v1.Internal/Peer" | "/jaco.v1.Internal/PeerStream") {
            return self.sender(extensions).await.map(|_| ());
        }
        let (caller, incarnation) = calling_node(extensions).map_err(|error| to_status(&error))?;
        match judge(&self.parts.store.view(), &caller, incarnation) {
            Err(error) if error.code == ErrorCode::NodeRemoved && path == "/jaco.v1.Internal/Session" => Ok(()),
            judged => judged.map_err(|error| to_status(&error)),
        }
    }

    /// Identifies the sender of a consensus message.
    async fn sender(&self, extensions: &http::Extensions) -> Result<Sender, Status> {
        let (caller, incarnation) = calling_node(extensions).map_err(|error| to_status(&error))?;
        let judged = judge(&self.parts.store.view(), &caller, incarnation);
        let confirmed = match &judged {
            Ok(()) => false,
            Err(error) if error.code == ErrorCode::NodeUnknown => {
                self.parts.known_nodes.confirm(caller.node, &caller.public_key, caller.address).await
            }
            Err(_) => false,
        };
        if !confirmed {
            judged.map_err(|error| to_status(&error))?;
        }
        Ok(Sender { caller, incarnation, confirmed })
    }
}

/// A broken connection ends the messages. No call takes that for their proper end.
fn messages<T: Send + 'static>(request: Request<Streaming<T>>) -> futures_util::stream::BoxStream<'static, T> {
    tokio_stream::StreamExt::map_while(request.into_inner(), Result::ok).boxed()
}

fn streamed<T: 'static>(answers: crate::Answers<T>) -> Response<AnswerStream<T>> {
    Response::new(Box::pin(answers.map(|answer| answer.map_err(|error| to_status(&error)))))
}

/// The sender of consensus messages. It is judged again at each message of a stream, which would otherwise go on after
/// the node was removed.
struct Sender {
    caller: NodeCaller,
    incarnation: u64,
    /// Whether another node has confirmed the sender, so that it may be missing in the store.
    confirmed: bool,
}

impl Sender {
    fn is_accepted(&self, view: &View) -> bool {
        match judge(view, &self.caller, self.incarnation) {
            Ok(()) => true,
            Err(error) => self.confirmed && error.code == ErrorCode::NodeUnknown,
        }
    }
}

/// The node that a request's connection belongs to, with the incarnation that its certificate was issued in.
fn calling_node(extensions: &http::Extensions) -> Result<(NodeCaller, u64), UserError> {
    let refused = || UserError::new(ErrorCode::PermissionDenied, "this port serves nodes of the cluster only");
    let peer = extensions.get::<TlsPeer>().ok_or_else(refused)?;
    let PeerIdentity::Node { node_id, public_key, incarnation, expired: false, .. } = &*peer.identity else {
        return Err(refused());
    };
    let caller = NodeCaller { node: *node_id, public_key: public_key.to_string(), address: peer.address };
    Ok((caller, *incarnation))
}

fn judge(view: &View, caller: &NodeCaller, incarnation: u64) -> Result<(), UserError> {
    judge_node(view, caller.node, &caller.public_key, incarnation).map(|_| ())
}

#[tonic::async_trait]
impl Internal for InternalApi {
    async fn peer(&self, request: Request<v1::PeerMessage>) -> Result<Response<v1::PeerMessage>, Status> {
        let sender = self.sender(request.extensions()).await?;
        let message = self.parts.peers.receive_encoded(sender.caller.node, request.into_inner().message).await;
        Ok(Response::new(v1::PeerMessage { message }))
    }

    type PeerStreamStream = AnswerStream<v1::PeerMessage>;

    async fn peer_stream(
        &self,
        request: Request<Streaming<v1::PeerMessage>>,
    ) -> Result<Response<Self::PeerStreamStream>, Status> {
        let sender = self.sender(request.extensions()).await?;
        let node = sender.caller.node;
        let store = Arc::clone(&self.parts.store);
        // A broken connection ends the messages.
        let mut incoming = request.into_inner();
        let messages = futures_util::stream::poll_fn(move |context| {
            incoming.poll_next_unpin(context).map(|message| {
                let accepted = sender.is_accepted(&store.view());
                message?.ok().filter(|_| accepted).map(|message| message.message)
            })
        });
        let answers = self.parts.peers.receive_stream_encoded(node, Box::pin(messages));
        Ok(Response::new(Box::pin(answers.map(|message| Ok(v1::PeerMessage { message })))))
    }

    type SessionStream = AnswerStream<v1::SessionResponse>;

    async fn session(
        &self,
        request: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let (caller, incarnation) = calling_node(request.extensions()).map_err(|error| to_status(&error))?;
        match judge(&self.parts.store.view(), &caller, incarnation) {
            Ok(()) => {}
            // The leader refuses a removed node inside the session, with its term as proof that it leads. Any other node names the leader.
            Err(error) if error.code == ErrorCode::NodeRemoved => {}
            Err(error) => return Err(to_status(&error)),
        }
        // A broken connection ends the messages, as a closed one does.
        let messages = tokio_stream::StreamExt::map_while(request.into_inner(), Result::ok);
        Ok(Response::new(Box::pin(self.daemon()?.sessions.serve(caller.node, Box::pin(messages)).map(Ok))))
    }

    async fn relocate(&self, request: Request<v1::RelocateRequest>) -> Result<Response<v1::RelocateResponse>, Status> {
        self.answer(request).await
    }

    async fn admit(&self, request: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        self.answer(request).await
    }

    async fn sign_node_cert(
        &self,
        request: Request<v1::SignNodeCertRequest>,
    ) -> Result<Response<v1::SignNodeCertResponse>, Status> {
        let caller = self.caller(&request)?;
        self.daemon()?.api.sign_node(caller.node, request.get_ref())
    }

    async fn confirm_node(
        &self,
        request: Request<v1::ConfirmNodeRequest>,
    ) -> Result<Response<v1::ConfirmNodeResponse>, Status> {
        self.caller(&request)?;
        let v1::ConfirmNodeRequest { node_id, public_key } = request.into_inner();
        let view = self.parts.store.view();
        let confirmed = judge_node(&view, NodeId(node_id), &public_key, view.incarnation()).is_ok();
        Ok(Response::new(v1::ConfirmNodeResponse { confirmed }))
    }

    type LogsStream = AnswerStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::NodeLogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        self.caller(&request)?;
        Ok(streamed(self.daemon()?.api.parts().logs.read_engine(request.get_ref())))
    }

    type SearchLogsStream = AnswerStream<v1::LogsResponse>;

    async fn search_logs(&self, request: Request<Streaming<v1::NodeLogSearch>>) -> Answer<Self::SearchLogsStream> {
        self.caller(&request)?;
        let search = request.into_inner().message().await?.unwrap_or_default();
        Ok(streamed(self.daemon()?.api.parts().logs.search_node(search)))
    }

    async fn copy_logs(&self, request: Request<v1::CopyLogsRequest>) -> Answer<v1::LogCursor> {
        self.answer(request).await
    }

    async fn purge_logs(&self, request: Request<v1::PurgeLogsRequest>) -> Answer<v1::PurgedLogs> {
        self.answer(request).await
    }

    async fn node_status(
        &self,
        request: Request<v1::NodeStatusRequest>,
    ) -> Result<Response<v1::NodeStatusResponse>, Status> {
        self.answer(request).await
    }

    async fn set_log_level(
        &self,
        request: Request<v1::NodeLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        self.answer(request).await
    }

    async fn diagnose(&self, request: Request<v1::DiagnoseRequest>) -> Result<Response<v1::DiagnoseResponse>, Status> {
        self.answer(request).await
    }

    async fn replicas(
        &self,
        request: Request<v1::NodeReplicasRequest>,
    ) -> Result<Response<v1::NodeReplicasResponse>, Status> {
        self.answer(request).await
    }

    async fn read_history(&self, request: Request<v1::NodeHistoryRequest>) -> Answer<v1::NodeHistory> {
        self.answer(request).await
    }

    async fn read_vitals(&self, request: Request<v1::VitalsRequest>) -> Answer<v1::Vitals> {
        self.answer(request).await
    }

    async fn measure_usage(
        &self,
        request: Request<v1::MeasureUsageRequest>,
    ) -> Result<Response<v1::MeasureUsageResponse>, Status> {
        self.answer(request).await
    }

    async fn routes_applied(
        &self,
        request: Request<v1::RoutesAppliedRequest>,
    ) -> Result<Response<v1::RoutesAppliedResponse>, Status> {
        self.caller(&request)?;
        self.daemon()?.api.parts().network.routes_applied(request.get_ref().index).await;
        Ok(Response::new(v1::RoutesAppliedResponse {}))
    }

    async fn withdraw(&self, request: Request<v1::WithdrawRequest>) -> Result<Response<v1::WithdrawResponse>, Status> {
        self.caller(&request)?;
        let v1::WithdrawRequest { container_id, limit_ms } = request.into_inner();
        self.daemon()?
            .api
            .parts()
            .network
            .withdraw(container_id, std::time::Duration::from_millis(limit_ms.into()))
            .await;
        Ok(Response::new(v1::WithdrawResponse {}))
    }

    async fn try_connection(
        &self,
        request: Request<v1::TryConnectionRequest>,
    ) -> Result<Response<v1::TryConnectionResponse>, Status> {
        self.answer(request).await
    }

    async fn offer_sandbox(&self, request: Request<v1::OfferSandboxRequest>) -> Answer<v1::OfferSandboxResponse> {
        self.answer(request).await
    }

    async fn read_blob(&self, request: Request<v1::BlobPiece>) -> Answer<v1::BlobPiece> {
        self.caller(&request)?;
        let (parts, piece) = (self.daemon()?.api.parts(), request.into_inner());
        answer(async {
            Ok(v1::BlobPiece { data: parts.blobs()?.read(piece.blob.parse()?, piece.offset).await?, ..piece })
        })
        .await
    }

    async fn fetch_blobs(&self, request: Request<v1::BlobList>) -> Answer<v1::ReplicateResponse> {
        let (caller, parts) = (self.caller(&request)?, self.daemon()?.api.parts());
        answer(async {
            parts
                .blobs()?
                .fetch(&blob_ids(request.into_inner())?, Some(caller.node))
                .await
                .map(|()| v1::ReplicateResponse { done: true })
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
        answer(self.daemon()?.api.send_image_blob(first)).await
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
        answer(self.daemon()?.api.volume_command_for_node(request.into_inner())).await
    }

    type ReceiveVolumeStream = AnswerStream<v1::ReceiveVolumeResponse>;

    async fn receive_volume(
        &self,
        request: Request<Streaming<v1::ReceiveVolumeRequest>>,
    ) -> Answer<Self::ReceiveVolumeStream> {
        self.caller(&request)?;
        Ok(streamed(self.daemon()?.api.parts().volumes.receive(messages(request))))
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
        answer(self.daemon()?.api.build_for_node(request.into_inner())).await
    }

    type ExecStream = AnswerStream<v1::ExecResponse>;

    async fn exec(
        &self,
        request: Request<Streaming<v1::NodeExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        self.caller(&request)?;
        self.daemon()?.api.exec_for_node(request.into_inner()).await.map(Response::new)
    }
}
