//! Maps each request type of the `Internal` service to its RPC and response type, so that one function can send any of
//! them.

use crate::v1;

/// A request from one node to another.
pub trait InternalRequest: prost::Message + Default + 'static {
    /// The response, or each message of a streaming response.
    type Response: prost::Message + Default + 'static;
    /// The RPC path.
    const PATH: &'static str;
}

macro_rules! internal_requests {
    ($($call:ident($request:ident) -> $response:ident;)*) => {
        $(impl InternalRequest for v1::$request {
            type Response = v1::$response;
            const PATH: &'static str = concat!("/jaco.v1.Internal/", stringify!($call));
        })*

        #[test]
        fn every_request_is_an_rpc_of_the_protocol() {
            let protocol = include_str!("../jaco/v1/internal.proto").replace("stream ", "");
            $(let call = concat!("rpc ", stringify!($call), "(", stringify!($request), ") returns (", stringify!($response), ")");
            assert!(protocol.contains(call), "{call}");)*
        }
    };
}

internal_requests! {
    Admit(JoinRequest) -> JoinResponse;
    Assignment(AssignmentRequest) -> AssignmentUpdate;
    BackupPart(PartOrder) -> PartAnswer;
    Build(NodeBuildRequest) -> BuildEvent;
    BuilderStatus(BuilderStatusRequest) -> BuilderStatusResponse;
    BuiltImage(BuiltImageRequest) -> BuiltImageResponse;
    ChangeAddresses(AddressRequest) -> AddressResponse;
    CommitMove(CommitMoveRequest) -> CommitMoveResponse;
    CommandVolume(NodeVolumeRequest) -> VolumeEvent;
    ComposeVolumes(ComposeVolumesRequest) -> ComposeVolumesResponse;
    ConfirmNode(ConfirmNodeRequest) -> ConfirmNodeResponse;
    CopyLogs(CopyLogsRequest) -> LogCursor;
    Diagnose(DiagnoseRequest) -> DiagnoseResponse;
    Exec(NodeExecRequest) -> ExecResponse;
    FetchBlobs(BlobList) -> ReplicateResponse;
    KeepImage(KeepImageRequest) -> KeepImageResponse;
    ListImages(NodeImagesRequest) -> NodeImages;
    ListVolumes(ListRequest) -> ListVolumesResponse;
    MeasureUsage(MeasureUsageRequest) -> MeasureUsageResponse;
    NodeStatus(NodeStatusRequest) -> NodeStatusResponse;
    OfferSandbox(OfferSandboxRequest) -> OfferSandboxResponse;
    Propose(WorkerProposal) -> ProposalOutcome;
    PruneImages(PruneImagesRequest) -> PrunedImages;
    PurgeLogs(PurgeLogsRequest) -> PurgedLogs;
    ReadBlob(BlobPiece) -> BlobPiece;
    ReadHistory(NodeHistoryRequest) -> NodeHistory;
    ReadImageBlob(ImageBlobRequest) -> ImagePiece;
    ReadIndex(ReadIndexRequest) -> ReadIndexResponse;
    ProbeReplication(ProbeReplicationRequest) -> ProbeReplicationResponse;
    PollGit(PollGitRequest) -> PollGitResponse;
    ReadGitLog(LiveGitLogRequest) -> LiveGitLog;
    CompleteLogin(CompleteLoginRequest) -> SsoLogin;
    ReadVitals(VitalsRequest) -> Vitals;
    ReceiveVolume(ReceiveVolumeRequest) -> ReceiveVolumeResponse;
    Relocate(RelocateRequest) -> RelocateResponse;
    Replicas(NodeReplicasRequest) -> NodeReplicasResponse;
    ReportUpgrade(UpgradeReport) -> UpgradeStepResponse;
    RoutesApplied(RoutesAppliedRequest) -> RoutesAppliedResponse;
    RunBackupTask(BackupTaskRequest) -> BackupEvent;
    SearchLogs(NodeLogSearch) -> LogsResponse;
    ServeRepository(RepositoryBytes) -> RepositoryBytes;
    SetLogLevel(NodeLogLevelRequest) -> SetLogLevelResponse;
    SignNodeCert(SignNodeCertRequest) -> SignNodeCertResponse;
    TryConnection(TryConnectionRequest) -> TryConnectionResponse;
    Withdraw(WithdrawRequest) -> WithdrawResponse;
}

/// Decodes another node's response.
pub fn decode_response<Q: InternalRequest>(response: bytes::Bytes) -> Result<Q::Response, jaco_types::UserError> {
    prost::Message::decode(response)
        .map_err(|error| jaco_types::UserError::internal(format!("cannot decode the response to {}", Q::PATH), error))
}
