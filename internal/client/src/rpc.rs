//! Provides one method for each call of the API.

use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::alerts_client::AlertsClient;
use jaco_proto::v1::audit_client::AuditClient;
use jaco_proto::v1::backups_client::BackupsClient;
use jaco_proto::v1::blobs_client::BlobsClient;
use jaco_proto::v1::certificates_client::CertificatesClient;
use jaco_proto::v1::cluster_client::ClusterClient;
use jaco_proto::v1::deploy_client::DeployClient;
use jaco_proto::v1::images_client::ImagesClient;
use jaco_proto::v1::monitoring_client::MonitoringClient;
use jaco_proto::v1::networks_client::NetworksClient;
use jaco_proto::v1::node_client::NodeClient;
use jaco_proto::v1::node_labels_client::NodeLabelsClient;
use jaco_proto::v1::registry_client::RegistryClient;
use jaco_proto::v1::sandboxes_client::SandboxesClient;
use jaco_proto::v1::scheduler_client::SchedulerClient;
use jaco_proto::v1::secrets_client::SecretsClient;
use jaco_proto::v1::settings_client::SettingsClient;
use jaco_proto::v1::tokens_client::TokensClient;
use jaco_proto::v1::upgrades_client::UpgradesClient;
use jaco_proto::v1::volumes_client::VolumesClient;
use jaco_proto::v1::watch_client::WatchClient;
use jaco_proto::v1::*;
use jaco_types::UserError;

use crate::retry::Repeat;
use crate::{Client, Deadline, Events};

macro_rules! calls {
    ($($(#[$doc:meta])* $vis:vis $name:ident = $service:ident.$method:ident($request:ty) -> $response:ty, $repeat:ident;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                $vis async fn $name(&self, request: $request, deadline: Deadline) -> Result<$response, UserError> {
                    self.call(Repeat::$repeat, request, deadline, |channel, request| async move {
                        // Requests have no limit here: the daemon refuses one that is too large, with an error code.
                        let mut stub = $service::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES);
                        stub.$method(request).await
                    })
                    .await
                }
            )*
        }
    };
}

calls! {
    /// Makes the node the first node of a new cluster.
    pub cluster_init = ClusterClient.init(InitRequest) -> InitResponse, NotIdempotent;
    /// The status of the cluster. A node that belongs to none answers as well.
    pub cluster_status = ClusterClient.status(ClusterStatusRequest) -> ClusterStatusResponse, Read;
    /// Makes the node join the cluster of another node.
    pub node_join = ClusterClient.node_join(NodeJoinRequest) -> NodeJoinResponse, NotIdempotent;
    /// Makes a copy of a node a machine that belongs to no cluster.
    pub node_reset = ClusterClient.node_reset(NodeResetRequest) -> NodeOperationResponse, NotIdempotent;
    /// Makes the nodes find each other at new addresses.
    pub readdress = ClusterClient.readdress(ReaddressRequest) -> ReaddressResponse, NotIdempotent;
    /// The nodes of the cluster.
    pub node_list = ClusterClient.node_list(NodeListRequest) -> NodeListResponse, Read;
    /// The progress of an operation on a node.
    pub node_progress = ClusterClient.node_progress(NodeProgressRequest) -> NodeProgressResponse, Read;
    pub(crate) issue_join_token_with_id = ClusterClient.issue_join_token(IssueJoinTokenRequest) -> IssueJoinTokenResponse, Deduplicated;
    pub(crate) node_drain_with_id = ClusterClient.node_drain(NodeDrainRequest) -> NodeOperationResponse, Deduplicated;
    pub(crate) node_uncordon_with_id = ClusterClient.node_uncordon(NodeUncordonRequest) -> NodeOperationResponse, Deduplicated;
    pub(crate) node_accept_data_with_id = ClusterClient.node_accept_data(NodeAcceptDataRequest) -> NodeOperationResponse, Deduplicated;
    pub(crate) node_remove_with_id = ClusterClient.node_remove(NodeRemoveRequest) -> NodeOperationResponse, Deduplicated;
    pub(crate) token_issue_with_id = TokensClient.issue(IssueTokenRequest) -> IssueTokenResponse, Deduplicated;
    pub(crate) token_revoke_with_id = TokensClient.revoke(RevokeTokenRequest) -> RevokeTokenResponse, Deduplicated;
    /// The tokens of all operators, including revoked ones, without their secrets.
    pub token_list = TokensClient.list(ListTokensRequest) -> ListTokensResponse, Read;
    /// Starts a sandbox.
    pub sandbox_create = SandboxesClient.create(CreateSandboxRequest) -> Sandbox, NotIdempotent;
    /// The sandboxes and the templates that the caller may see.
    pub sandbox_list = SandboxesClient.list(ListSandboxesRequest) -> SandboxList, Read;
    /// One sandbox, with its tokens.
    pub sandbox_get = SandboxesClient.get(SandboxRequest) -> Sandbox, Read;
    /// Moves the deadline of a sandbox.
    pub sandbox_extend = SandboxesClient.extend(ExtendSandboxRequest) -> Sandbox, NotIdempotent;
    /// Ends a sandbox, and keeps its record.
    pub sandbox_stop = SandboxesClient.stop(SandboxRequest) -> Sandbox, NotIdempotent;
    /// Ends a sandbox, and deletes its record.
    pub sandbox_remove = SandboxesClient.remove(SandboxRequest) -> Sandbox, NotIdempotent;
    /// The caller's own identity.
    pub own_token = TokensClient.get_own(GetOwnTokenRequest) -> OperatorToken, Read;
    /// Registers the code of a link to the dashboard.
    pub issue_link = TokensClient.issue_link(IssueLinkRequest) -> IssueLinkResponse, Deduplicated;
    /// Ends the caller's logins at the dashboard's domain.
    pub end_logins = TokensClient.end_logins(EndLoginsRequest) -> EndLoginsResponse, Deduplicated;
    pub(crate) apply_with_id = DeployClient.apply(ApplyRequest) -> ApplyResponse, Deduplicated;
    pub(crate) rollback_with_id = DeployClient.rollback(RollbackRequest) -> RollbackResponse, Deduplicated;
    pub(crate) change_services_with_id = DeployClient.change_services(ChangeServicesRequest) -> ApplyResponse, Deduplicated;
    pub(crate) delete_with_id = DeployClient.delete(DeleteRequest) -> DeleteResponse, Deduplicated;
    pub(crate) apply_dry_run = DeployClient.apply(ApplyRequest) -> ApplyResponse, Read;
    pub(crate) rollback_dry_run = DeployClient.rollback(RollbackRequest) -> RollbackResponse, Read;
    /// Deployments, replicas and routes.
    pub status = DeployClient.status(StatusRequest) -> StatusResponse, Read;
    /// Every deployment.
    pub get_deployments = DeployClient.get_deployments(GetDeploymentsRequest) -> GetDeploymentsResponse, Read;
    /// One deployment, its manifests included.
    pub get_deployment = DeployClient.get_deployment(GetDeploymentRequest) -> GetDeploymentResponse, Read;
    /// Replicas in detail.
    pub get_replicas = DeployClient.get_replicas(GetReplicasRequest) -> GetReplicasResponse, Read;
    /// Every route.
    pub get_routes = DeployClient.get_routes(GetRoutesRequest) -> GetRoutesResponse, Read;
    /// The routes of one domain.
    pub get_route = DeployClient.get_route(GetRouteRequest) -> GetRouteResponse, Read;
    /// The stored revisions of a deployment.
    pub history = DeployClient.history(HistoryRequest) -> HistoryResponse, Read;
    /// The status of a node's daemon.
    pub node_status = NodeClient.status(NodeStatusRequest) -> NodeStatusResponse, Read;
    /// The resources that nodes and containers use now.
    pub usage = ClusterClient.get_usage(UsageRequest) -> UsageResponse, Read;
    /// What nodes, services, volumes and routes have used in a period.
    pub usage_history = MonitoringClient.get_usage_history(UsageHistoryRequest) -> UsageHistory, Read;
    /// Files that help to find a fault of a node.
    pub diagnose = NodeClient.diagnose(DiagnoseRequest) -> DiagnoseResponse, Read;
    /// Sets the log level of the daemon until its next start.
    pub set_log_level = NodeClient.set_log_level(SetLogLevelRequest) -> SetLogLevelResponse, Read;
    /// All networks, or one with its replicas.
    pub network_list = NetworksClient.list(ListNetworksRequest) -> ListNetworksResponse, Read;
    /// Measures the mesh from the answering node.
    pub check_mesh = NetworksClient.check_mesh(CheckMeshRequest) -> CheckMeshResponse, Read;
    /// Whether one replica may reach another, and whether it does.
    pub explain_connection = NetworksClient.explain_connection(ExplainConnectionRequest) -> ExplainConnectionResponse, Read;
    /// The certificates of all domains.
    pub certificate_list = CertificatesClient.list(ListCertificatesRequest) -> ListCertificatesResponse, Read;
    /// The internal authority.
    pub get_authority = CertificatesClient.get_authority(GetAuthorityRequest) -> InternalAuthority, Read;
    /// The settings of the cluster.
    pub get_settings = SettingsClient.get(GetSettingsRequest) -> SettingsResponse, Read;
    /// The blobs that the node lacks.
    pub lacking_blobs = BlobsClient.lacking(BlobList) -> BlobList, Read;
    /// Stores a piece of a blob. Repeating it does no harm.
    pub write_blob = BlobsClient.write(BlobPiece) -> WriteBlobResponse, Read;
    /// Copies blobs to a majority, or a part of them.
    pub replicate_blobs = BlobsClient.replicate(BlobList) -> ReplicateResponse, Read;
    /// The secrets of the cluster, without their values.
    pub secret_list = SecretsClient.list(ListRequest) -> ListSecretsResponse, Read;
    /// The registry logins, without their passwords.
    pub registry_list = RegistryClient.list(ListRequest) -> ListLoginsResponse, Read;
    /// The images that revisions name by digest.
    pub image_list = ImagesClient.list(ListImagesRequest) -> ListImagesResponse, Read;
    /// Removes a text, or all lines, from the stored logs.
    pub purge_logs = DeployClient.purge_logs(PurgeLogsRequest) -> PurgeLogsResponse, NotIdempotent;
    /// Removes the images that no kept revision needs.
    pub image_prune = ImagesClient.prune(PruneImagesRequest) -> PruneImagesResponse, NotIdempotent;
    /// Forgets the images that were pushed under a tag.
    pub image_remove = ImagesClient.remove(RemoveImageRequest) -> RemoveImageResponse, NotIdempotent;
    /// The labels of a node.
    pub node_labels = NodeLabelsClient.get(NodeLabelsRequest) -> NodeLabelsResponse, Read;
    /// The volumes of all nodes.
    pub volume_list = VolumesClient.list(ListRequest) -> ListVolumesResponse, Read;
    /// Gives up a valid copy of a volume.
    pub volume_choose = VolumesClient.choose(ChooseCopyRequest) -> ChooseCopyResponse, NotIdempotent;
    /// The schedules and results of the backups in the repository.
    pub backup_status = BackupsClient.status(BackupStatusRequest) -> BackupStatus, Read;
    /// Changes those schedules. Repeating it does no harm.
    pub change_backups = BackupsClient.change(ChangeBackupsRequest) -> BackupStatus, Read;
    /// Why a replica is on its node, or on none.
    pub explain = SchedulerClient.explain(ExplainRequest) -> ExplainResponse, Read;
    /// Has a node install a release.
    pub request_upgrade = UpgradesClient.request(RequestUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// Takes the turn for an upgrade of the answering node.
    pub begin_upgrade = UpgradesClient.begin(BeginUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// Ends that turn.
    pub finish_upgrade = UpgradesClient.finish(FinishUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// The latest upgrade of any node.
    pub get_upgrade = UpgradesClient.get(GetUpgradeRequest) -> GetUpgradeResponse, Read;
    pub(crate) command_rollout_with_id = SchedulerClient.command_rollout(CommandRolloutRequest) -> SchedulerResponse, Deduplicated;
    pub(crate) run_job_with_id = SchedulerClient.run_job(RunJobRequest) -> RunJobResponse, Deduplicated;
    pub(crate) cordon_with_id = SchedulerClient.cordon(CordonRequest) -> SchedulerResponse, Deduplicated;
    pub(crate) secret_set_with_id = SecretsClient.set(SetSecretRequest) -> SetSecretResponse, Deduplicated;
    pub(crate) secret_remove_with_id = SecretsClient.remove(RemoveRequest) -> RemoveResponse, Deduplicated;
    /// The targets, the open alerts and the silences.
    pub alert_list = AlertsClient.list(ListRequest) -> AlertList, Read;
    /// Sends a test message to targets of alerts.
    pub alert_test = AlertsClient.test(TestAlertsRequest) -> TestAlertsResponse, NotIdempotent;
    pub(crate) alert_add_with_id = AlertsClient.add(AddAlertTargetRequest) -> AlertTarget, Deduplicated;
    pub(crate) alert_remove_with_id = AlertsClient.remove(RemoveRequest) -> RemoveResponse, Deduplicated;
    pub(crate) alert_silence_with_id = AlertsClient.silence(SilenceAlertsRequest) -> AlertSilence, Deduplicated;
    pub(crate) registry_login_with_id = RegistryClient.login(LoginRequest) -> RegistryLogin, Deduplicated;
    pub(crate) registry_logout_with_id = RegistryClient.logout(RemoveRequest) -> RemoveResponse, Deduplicated;
    pub(crate) label_node_with_id = NodeLabelsClient.change(NodeLabelsRequest) -> NodeLabelsResponse, Deduplicated;
    pub(crate) certificate_add_with_id = CertificatesClient.add(AddCertificateRequest) -> AddCertificateResponse, Deduplicated;
    pub(crate) certificate_remove_with_id = CertificatesClient.remove(ChangeCertificateRequest) -> ChangeCertificateResponse, Deduplicated;
    pub(crate) certificate_retry_with_id = CertificatesClient.retry(ChangeCertificateRequest) -> ChangeCertificateResponse, Deduplicated;
    pub(crate) create_authority_with_id = CertificatesClient.create_authority(CreateAuthorityRequest) -> InternalAuthority, Deduplicated;
    pub(crate) set_settings_with_id = SettingsClient.set(SetSettingsRequest) -> SettingsResponse, Deduplicated;
    pub(crate) network_create_with_id = NetworksClient.create(ChangeNetworkRequest) -> ChangeNetworkResponse, Deduplicated;
    pub(crate) network_remove_with_id = NetworksClient.remove(ChangeNetworkRequest) -> ChangeNetworkResponse, Deduplicated;
    pub(crate) open_image_export = ImagesClient.export(ExportImageRequest) -> tonic::Streaming<ExportedPiece>, Stream;
    pub(crate) open_backup = ClusterClient.backup(BackupRequest) -> tonic::Streaming<BackupResponse>, Stream;
    pub(crate) rotate_ca_with_id = ClusterClient.rotate_ca(RotateCaRequest) -> RotateCaResponse, Deduplicated;
    pub(crate) rotate_key_with_id = ClusterClient.rotate_key(RotateKeyRequest) -> RotateKeyResponse, Deduplicated;
    pub(crate) open_status_watch = DeployClient.watch_status(StatusRequest) -> tonic::Streaming<StatusResponse>, Stream;
    pub(crate) open_progress_watch = ClusterClient.watch_node_progress(NodeProgressRequest) -> tonic::Streaming<NodeProgressResponse>, Stream;
    pub(crate) open_sandbox_logs = SandboxesClient.logs(LogsRequest) -> tonic::Streaming<LogsResponse>, Stream;
    pub(crate) open_logs = DeployClient.logs(LogsRequest) -> tonic::Streaming<LogsResponse>, Stream;
    pub(crate) open_audit = AuditClient.query(AuditQueryRequest) -> tonic::Streaming<AuditQueryResponse>, Stream;
    pub(crate) open_watch = WatchClient.subscribe(SubscribeRequest) -> tonic::Streaming<SubscribeResponse>, Stream;
}

macro_rules! changes {
    ($($(#[$doc:meta])* $name:ident = $with_id:ident($request:ty) -> $response:ty;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                /// A request without an id gets one here.
                pub async fn $name(&self, mut request: $request, deadline: Deadline) -> Result<$response, UserError> {
                    if request.request_id.is_none() {
                        request.request_id = Some(self.new_request_id(deadline).await?);
                    }
                    self.$with_id(request, deadline).await
                }
            )*
        }
    };
}

changes! {
    /// Stores a secret.
    secret_set = secret_set_with_id(SetSecretRequest) -> SetSecretResponse;
    /// Pauses, resumes or aborts rollouts.
    command_rollout = command_rollout_with_id(CommandRolloutRequest) -> SchedulerResponse;
    /// Starts a run of a job.
    run_job = run_job_with_id(RunJobRequest) -> RunJobResponse;
    /// Keeps new replicas off a node.
    cordon = cordon_with_id(CordonRequest) -> SchedulerResponse;
    /// Removes a secret.
    secret_remove = secret_remove_with_id(RemoveRequest) -> RemoveResponse;
    /// Adds a target of alerts.
    alert_add = alert_add_with_id(AddAlertTargetRequest) -> AlertTarget;
    /// Removes a target of alerts.
    alert_remove = alert_remove_with_id(RemoveRequest) -> RemoveResponse;
    /// Begins or ends a silence of alerts.
    alert_silence = alert_silence_with_id(SilenceAlertsRequest) -> AlertSilence;
    /// Stores a registry login.
    registry_login = registry_login_with_id(LoginRequest) -> RegistryLogin;
    /// Removes a registry login.
    registry_logout = registry_logout_with_id(RemoveRequest) -> RemoveResponse;
    /// Changes the labels of a node.
    label_node = label_node_with_id(NodeLabelsRequest) -> NodeLabelsResponse;
    /// Adds a custom certificate.
    certificate_add = certificate_add_with_id(AddCertificateRequest) -> AddCertificateResponse;
    /// Removes a custom certificate.
    certificate_remove = certificate_remove_with_id(ChangeCertificateRequest) -> ChangeCertificateResponse;
    /// Ends the backoff after a failed order.
    certificate_retry = certificate_retry_with_id(ChangeCertificateRequest) -> ChangeCertificateResponse;
    /// Creates the internal authority.
    create_authority = create_authority_with_id(CreateAuthorityRequest) -> InternalAuthority;
    /// Changes settings of the cluster.
    set_settings = set_settings_with_id(SetSettingsRequest) -> SettingsResponse;
    /// Creates an external network.
    network_create = network_create_with_id(ChangeNetworkRequest) -> ChangeNetworkResponse;
    /// Removes an external network.
    network_remove = network_remove_with_id(ChangeNetworkRequest) -> ChangeNetworkResponse;
    /// Registers a join token, by the hash of its secret.
    issue_join_token = issue_join_token_with_id(IssueJoinTokenRequest) -> IssueJoinTokenResponse;
    /// Starts to drain a node. [`Client::node_progress`] reports the progress.
    node_drain = node_drain_with_id(NodeDrainRequest) -> NodeOperationResponse;
    /// Lets a node take replicas again.
    node_uncordon = node_uncordon_with_id(NodeUncordonRequest) -> NodeOperationResponse;
    /// Lets the replicas of a node that was put back start on the data that it has now.
    node_accept_data = node_accept_data_with_id(NodeAcceptDataRequest) -> NodeOperationResponse;
    /// Starts to drain a node and to remove it from the cluster. [`Client::node_progress`] reports the progress.
    node_remove = node_remove_with_id(NodeRemoveRequest) -> NodeOperationResponse;
    /// Registers an operator's token by its hash, and signs a client certificate if one is requested.
    token_issue = token_issue_with_id(IssueTokenRequest) -> IssueTokenResponse;
    /// Revokes an operator's token and certificates.
    token_revoke = token_revoke_with_id(RevokeTokenRequest) -> RevokeTokenResponse;
    /// Starts to replace the certificate authority. A preview only lists the tokens and certificates that would become invalid.
    rotate_ca = rotate_ca_with_id(RotateCaRequest) -> RotateCaResponse;
    /// Scales, restarts, stops or starts services of a deployment.
    change_services = change_services_with_id(ChangeServicesRequest) -> ApplyResponse;
    /// Deletes a deployment.
    delete = delete_with_id(DeleteRequest) -> DeleteResponse;
}

impl Client {
    /// Applies a deployment, or only shows the differences (`dry_run`). The request id is made here.
    pub async fn apply(&self, mut request: ApplyRequest, deadline: Deadline) -> Result<ApplyResponse, UserError> {
        if request.dry_run {
            return self.apply_dry_run(request, deadline).await;
        }
        request.request_id = Some(self.new_request_id(deadline).await?);
        self.apply_with_id(request, deadline).await
    }

    /// Makes a stored revision the active one, or only shows the differences (`dry_run`). A request without an id gets one here.
    pub async fn rollback(
        &self,
        mut request: RollbackRequest,
        deadline: Deadline,
    ) -> Result<RollbackResponse, UserError> {
        if request.dry_run {
            return self.rollback_dry_run(request, deadline).await;
        }
        if request.request_id.is_none() {
            request.request_id = Some(self.new_request_id(deadline).await?);
        }
        self.rollback_with_id(request, deadline).await
    }

    /// A backup in parts; the last part has its size and hash. The deadline is for the first part only.
    pub async fn backup(&self, deadline: Deadline) -> Result<Events<BackupResponse>, UserError> {
        Ok(Events::new(self.open_backup(BackupRequest {}, deadline).await?, self))
    }

    /// The blobs of an image that exists only in the cluster. The deadline is for the start only.
    pub async fn image_export(
        &self,
        request: ExportImageRequest,
        deadline: Deadline,
    ) -> Result<Events<ExportedPiece>, UserError> {
        Ok(Events::new(self.open_image_export(request, deadline).await?, self))
    }

    /// Makes a new data key. The request id is made here.
    pub async fn rotate_key(&self, deadline: Deadline) -> Result<RotateKeyResponse, UserError> {
        let request = RotateKeyRequest { request_id: Some(self.new_request_id(deadline).await?) };
        self.rotate_key_with_id(request, deadline).await
    }

    /// Log lines; with `follow`, the stream continues until it is dropped. The deadline is for the first answer only.
    pub async fn logs(&self, request: LogsRequest, deadline: Deadline) -> Result<Events<LogsResponse>, UserError> {
        Ok(Events::new(self.open_logs(request, deadline).await?, self))
    }

    /// The same for the sandbox whose id is the request's `replica_id`.
    pub async fn sandbox_logs(
        &self,
        request: LogsRequest,
        deadline: Deadline,
    ) -> Result<Events<LogsResponse>, UserError> {
        Ok(Events::new(self.open_sandbox_logs(request, deadline).await?, self))
    }

    /// Events of the audit log; with `follow`, the stream continues until it is dropped. The deadline is for the first answer only.
    pub async fn audit(
        &self,
        request: AuditQueryRequest,
        deadline: Deadline,
    ) -> Result<Events<AuditQueryResponse>, UserError> {
        Ok(Events::new(self.open_audit(request, deadline).await?, self))
    }

    /// The status at once, and again whenever it has changed, until the stream is dropped. The deadline is for the first answer only.
    pub async fn watch_status(
        &self,
        request: StatusRequest,
        deadline: Deadline,
    ) -> Result<Events<StatusResponse>, UserError> {
        Ok(Events::new(self.open_status_watch(request, deadline).await?, self))
    }

    /// The progress of a drain or removal, in the same way as [`Client::watch_status`].
    pub async fn watch_node_progress(
        &self,
        request: NodeProgressRequest,
        deadline: Deadline,
    ) -> Result<Events<NodeProgressResponse>, UserError> {
        Ok(Events::new(self.open_progress_watch(request, deadline).await?, self))
    }

    /// Changes of the store, until the stream is dropped. The deadline is for the first answer only.
    pub async fn subscribe(
        &self,
        request: SubscribeRequest,
        deadline: Deadline,
    ) -> Result<Events<SubscribeResponse>, UserError> {
        Ok(Events::new(self.open_watch(request, deadline).await?, self))
    }
}
