//! Renews certificates of nodes on the API's port, which answers no other call of `Internal`.
//!
//! The port for nodes refuses expired certificates. A node whose certificate expired while it was off needs this way back.

use jaco_identity::CertificateRequest;
use jaco_proto::v1::internal_server::Internal;
use jaco_proto::{to_status, v1};
use jaco_types::{ErrorCode, NodeId, UserError};
use tonic::{Request, Response, Status, Streaming};

use crate::Api;
use crate::answer_stream::AnswerStream;
use crate::caller::{Caller, caller};

impl Api {
    /// Signs a new certificate for `node`. The request must have the node's present key.
    pub(crate) fn sign_node(
        &self,
        node: NodeId,
        request: &v1::SignNodeCertRequest,
    ) -> Result<Response<v1::SignNodeCertResponse>, Status> {
        let sign = || {
            let request =
                CertificateRequest::from_der(&request.certificate_request).map_err(|error| error.user_error())?;
            self.parts().enrolment()?.renew(node, &request)
        };
        let certificate = sign().map_err(|error| to_status(&error))?;
        Ok(Response::new(v1::SignNodeCertResponse { certificate }))
    }
}

/// `Internal` as the API's port serves it.
#[derive(Clone)]
pub(crate) struct Renewal(pub(crate) Api);

fn not_here<T>() -> Result<Response<T>, Status> {
    Err(to_status(&UserError::new(ErrorCode::PermissionDenied, "only the port for other nodes answers this call")))
}

#[tonic::async_trait]
impl Internal for Renewal {
    type PeerStreamStream = AnswerStream<v1::PeerMessage>;
    type SessionStream = AnswerStream<v1::SessionResponse>;
    type LogsStream = AnswerStream<v1::LogsResponse>;
    type SearchLogsStream = AnswerStream<v1::LogsResponse>;
    type ExecStream = AnswerStream<v1::ExecResponse>;
    type ReadImageBlobStream = AnswerStream<v1::ImagePiece>;
    type CommandVolumeStream = AnswerStream<v1::VolumeEvent>;
    type ReceiveVolumeStream = AnswerStream<v1::ReceiveVolumeResponse>;
    type BuildStream = AnswerStream<v1::BuildEvent>;
    type RunBackupTaskStream = AnswerStream<v1::BackupEvent>;
    type BackupPartStream = AnswerStream<v1::PartAnswer>;
    type ServeRepositoryStream = AnswerStream<v1::RepositoryBytes>;

    async fn build(&self, _: Request<Streaming<v1::NodeBuildRequest>>) -> Result<Response<Self::BuildStream>, Status> {
        not_here()
    }

    async fn builder_status(
        &self,
        _: Request<v1::BuilderStatusRequest>,
    ) -> Result<Response<v1::BuilderStatusResponse>, Status> {
        not_here()
    }

    async fn built_image(&self, _: Request<v1::BuiltImageRequest>) -> Result<Response<v1::BuiltImageResponse>, Status> {
        not_here()
    }

    async fn command_volume(
        &self,
        _: Request<Streaming<v1::NodeVolumeRequest>>,
    ) -> Result<Response<Self::CommandVolumeStream>, Status> {
        not_here()
    }

    async fn receive_volume(
        &self,
        _: Request<Streaming<v1::ReceiveVolumeRequest>>,
    ) -> Result<Response<Self::ReceiveVolumeStream>, Status> {
        not_here()
    }

    async fn run_backup_task(
        &self,
        _: Request<Streaming<v1::BackupTaskRequest>>,
    ) -> Result<Response<Self::RunBackupTaskStream>, Status> {
        not_here()
    }

    async fn backup_part(
        &self,
        _: Request<Streaming<v1::PartOrder>>,
    ) -> Result<Response<Self::BackupPartStream>, Status> {
        not_here()
    }

    async fn serve_repository(
        &self,
        _: Request<Streaming<v1::RepositoryBytes>>,
    ) -> Result<Response<Self::ServeRepositoryStream>, Status> {
        not_here()
    }

    async fn search_logs(
        &self,
        _: Request<Streaming<v1::NodeLogSearch>>,
    ) -> Result<Response<Self::SearchLogsStream>, Status> {
        not_here()
    }

    async fn copy_logs(&self, _: Request<v1::CopyLogsRequest>) -> Result<Response<v1::LogCursor>, Status> {
        not_here()
    }

    async fn purge_logs(&self, _: Request<v1::PurgeLogsRequest>) -> Result<Response<v1::PurgedLogs>, Status> {
        not_here()
    }

    async fn read_image_blob(
        &self,
        _: Request<Streaming<v1::ImageBlobRequest>>,
    ) -> Result<Response<Self::ReadImageBlobStream>, Status> {
        not_here()
    }

    async fn keep_image(&self, _: Request<v1::KeepImageRequest>) -> Result<Response<v1::KeepImageResponse>, Status> {
        not_here()
    }

    async fn list_images(&self, _: Request<v1::NodeImagesRequest>) -> Result<Response<v1::NodeImages>, Status> {
        not_here()
    }

    async fn prune_images(&self, _: Request<v1::PruneImagesRequest>) -> Result<Response<v1::PrunedImages>, Status> {
        not_here()
    }

    async fn read_blob(&self, _: Request<v1::BlobPiece>) -> Result<Response<v1::BlobPiece>, Status> {
        not_here()
    }

    async fn fetch_blobs(&self, _: Request<v1::BlobList>) -> Result<Response<v1::ReplicateResponse>, Status> {
        not_here()
    }

    async fn compose_volumes(
        &self,
        _: Request<v1::ComposeVolumesRequest>,
    ) -> Result<Response<v1::ComposeVolumesResponse>, Status> {
        not_here()
    }

    async fn list_volumes(&self, _: Request<v1::ListRequest>) -> Result<Response<v1::ListVolumesResponse>, Status> {
        not_here()
    }

    async fn peer(&self, _: Request<v1::PeerMessage>) -> Result<Response<v1::PeerMessage>, Status> {
        not_here()
    }

    async fn peer_stream(
        &self,
        _: Request<Streaming<v1::PeerMessage>>,
    ) -> Result<Response<Self::PeerStreamStream>, Status> {
        not_here()
    }

    async fn session(
        &self,
        _: Request<Streaming<v1::SessionRequest>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        not_here()
    }

    async fn relocate(&self, _: Request<v1::RelocateRequest>) -> Result<Response<v1::RelocateResponse>, Status> {
        not_here()
    }

    async fn admit(&self, _: Request<v1::JoinRequest>) -> Result<Response<v1::JoinResponse>, Status> {
        not_here()
    }

    async fn sign_node_cert(
        &self,
        request: Request<v1::SignNodeCertRequest>,
    ) -> Result<Response<v1::SignNodeCertResponse>, Status> {
        let Caller::Node(node) = caller(&request) else { return not_here() };
        self.0.sign_node(node, request.get_ref())
    }

    async fn confirm_node(
        &self,
        _: Request<v1::ConfirmNodeRequest>,
    ) -> Result<Response<v1::ConfirmNodeResponse>, Status> {
        not_here()
    }

    async fn logs(&self, _: Request<v1::NodeLogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        not_here()
    }

    async fn node_status(&self, _: Request<v1::NodeStatusRequest>) -> Result<Response<v1::NodeStatusResponse>, Status> {
        not_here()
    }

    async fn set_log_level(
        &self,
        _: Request<v1::NodeLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        not_here()
    }

    async fn diagnose(&self, _: Request<v1::DiagnoseRequest>) -> Result<Response<v1::DiagnoseResponse>, Status> {
        not_here()
    }

    async fn replicas(
        &self,
        _: Request<v1::NodeReplicasRequest>,
    ) -> Result<Response<v1::NodeReplicasResponse>, Status> {
        not_here()
    }

    async fn read_history(&self, _: Request<v1::NodeHistoryRequest>) -> Result<Response<v1::NodeHistory>, Status> {
        not_here()
    }

    async fn read_vitals(&self, _: Request<v1::VitalsRequest>) -> Result<Response<v1::Vitals>, Status> {
        not_here()
    }

    async fn measure_usage(
        &self,
        _: Request<v1::MeasureUsageRequest>,
    ) -> Result<Response<v1::MeasureUsageResponse>, Status> {
        not_here()
    }

    async fn routes_applied(
        &self,
        _: Request<v1::RoutesAppliedRequest>,
    ) -> Result<Response<v1::RoutesAppliedResponse>, Status> {
        not_here()
    }

    async fn withdraw(&self, _: Request<v1::WithdrawRequest>) -> Result<Response<v1::WithdrawResponse>, Status> {
        not_here()
    }

    async fn offer_sandbox(
        &self,
        _: Request<v1::OfferSandboxRequest>,
    ) -> Result<Response<v1::OfferSandboxResponse>, Status> {
        not_here()
    }

    async fn try_connection(
        &self,
        _: Request<v1::TryConnectionRequest>,
    ) -> Result<Response<v1::TryConnectionResponse>, Status> {
        not_here()
    }

    async fn exec(&self, _: Request<Streaming<v1::NodeExecRequest>>) -> Result<Response<Self::ExecStream>, Status> {
        not_here()
    }
}
