//! Defines one client method for each API call.

use jaco_proto::rpc;
use jaco_proto::v1::*;
use jaco_types::UserError;

use crate::retry::RetryMode;
use crate::{Client, Deadline, Events};

macro_rules! calls {
    ($($(#[$doc:meta])* $name:ident = $service:ident::$method:ident($request:ty) -> $response:ty, $repeat:ident;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: $request, deadline: Deadline) -> Result<$response, UserError> {
                    self.unary(&rpc::$service::$method, RetryMode::$repeat, &request, deadline).await
                }
            )*
        }
    };
}

calls! {
    /// Initializes a new cluster with this node as its first member.
    cluster_init = cluster::INIT(InitRequest) -> InitResponse, NotIdempotent;
    /// Returns the cluster status. Also works on a node that has not joined a cluster.
    cluster_status = cluster::STATUS(ClusterStatusRequest) -> ClusterStatusResponse, Read;
    /// Joins the node to another node's cluster.
    node_join = cluster::NODE_JOIN(NodeJoinRequest) -> NodeJoinResponse, NotIdempotent;
    /// Resets a cloned node so that it belongs to no cluster.
    node_reset = cluster::NODE_RESET(NodeResetRequest) -> NodeOperationResponse, NotIdempotent;
    /// Reconnects the nodes at their new addresses.
    readdress = cluster::READDRESS(ReaddressRequest) -> ReaddressResponse, NotIdempotent;
    /// Lists the cluster's nodes.
    node_list = cluster::NODE_LIST(NodeListRequest) -> NodeListResponse, Read;
    /// Returns the progress of a node operation.
    node_progress = cluster::NODE_PROGRESS(NodeProgressRequest) -> NodeProgressResponse, Read;
    /// Lists all operator tokens, including revoked ones, without their secrets.
    token_list = tokens::LIST(ListTokensRequest) -> ListTokensResponse, Read;
    /// Starts a sandbox.
    sandbox_create = sandboxes::CREATE(CreateSandboxRequest) -> Sandbox, NotIdempotent;
    /// Lists the sandboxes and templates that the caller may see.
    sandbox_list = sandboxes::LIST(ListSandboxesRequest) -> SandboxList, Read;
    /// Returns a sandbox, with its tokens.
    sandbox_get = sandboxes::GET(SandboxRequest) -> Sandbox, Read;
    /// Changes a sandbox's expiry time.
    sandbox_extend = sandboxes::EXTEND(ExtendSandboxRequest) -> Sandbox, NotIdempotent;
    /// Stops a sandbox and keeps its record.
    sandbox_stop = sandboxes::STOP(SandboxRequest) -> Sandbox, NotIdempotent;
    /// Stops a sandbox and deletes its record.
    sandbox_remove = sandboxes::REMOVE(SandboxRequest) -> Sandbox, NotIdempotent;
    /// Returns the caller's identity.
    own_token = tokens::GET_OWN(GetOwnTokenRequest) -> OperatorToken, Read;
    /// Registers the one-time code of a dashboard login link.
    issue_link = tokens::ISSUE_LINK(IssueLinkRequest) -> IssueLinkResponse, Deduplicated;
    /// Ends the caller's login sessions on the dashboard domain.
    end_logins = tokens::END_LOGINS(EndLoginsRequest) -> EndLoginsResponse, Deduplicated;
    /// Returns the status of deployments, replicas and routes.
    status = deploy::STATUS(StatusRequest) -> StatusResponse, Read;
    /// Lists all deployments.
    get_deployments = deploy::GET_DEPLOYMENTS(GetDeploymentsRequest) -> GetDeploymentsResponse, Read;
    /// Returns a deployment, including its manifests.
    get_deployment = deploy::GET_DEPLOYMENT(GetDeploymentRequest) -> GetDeploymentResponse, Read;
    /// Returns replica details.
    get_replicas = deploy::GET_REPLICAS(GetReplicasRequest) -> GetReplicasResponse, Read;
    /// Lists all routes.
    get_routes = deploy::GET_ROUTES(GetRoutesRequest) -> GetRoutesResponse, Read;
    /// Returns the routes of one domain.
    get_route = deploy::GET_ROUTE(GetRouteRequest) -> GetRouteResponse, Read;
    /// Lists the stored revisions of a deployment.
    history = deploy::HISTORY(HistoryRequest) -> HistoryResponse, Read;
    /// Returns the status of a node's daemon.
    node_status = node::STATUS(NodeStatusRequest) -> NodeStatusResponse, Read;
    /// Returns the current resource usage of nodes and containers.
    usage = cluster::GET_USAGE(UsageRequest) -> UsageResponse, Read;
    /// Returns the usage history of nodes, services, volumes and routes.
    usage_history = monitoring::GET_USAGE_HISTORY(UsageHistoryRequest) -> UsageHistory, Read;
    /// Collects diagnostic files from a node.
    diagnose = node::DIAGNOSE(DiagnoseRequest) -> DiagnoseResponse, Read;
    /// Sets the daemon's log level until it restarts.
    set_log_level = node::SET_LOG_LEVEL(SetLogLevelRequest) -> SetLogLevelResponse, Read;
    /// Lists all networks, or one network with its replicas.
    network_list = networks::LIST(ListNetworksRequest) -> ListNetworksResponse, Read;
    /// Tests the WireGuard mesh from the responding node.
    check_mesh = networks::CHECK_MESH(CheckMeshRequest) -> CheckMeshResponse, Read;
    /// Checks whether one replica is allowed to connect to another, and whether it can.
    explain_connection = networks::EXPLAIN_CONNECTION(ExplainConnectionRequest) -> ExplainConnectionResponse, Read;
    /// Lists the certificates of all domains.
    certificate_list = certificates::LIST(ListCertificatesRequest) -> ListCertificatesResponse, Read;
    /// Returns the CA for routes with `tls: internal`.
    get_authority = certificates::GET_AUTHORITY(GetAuthorityRequest) -> InternalAuthority, Read;
    /// Returns the cluster settings.
    get_settings = settings::GET(GetSettingsRequest) -> SettingsResponse, Read;
    /// Returns which of these blobs (content-addressed files, such as project archives) are missing on the node.
    missing_blobs = blobs::LACKING(BlobList) -> BlobList, Read;
    /// Stores a chunk of a blob. Idempotent.
    write_blob = blobs::WRITE(BlobPiece) -> WriteBlobResponse, Read;
    /// Replicates blobs to a quorum. One call may replicate only some of them.
    replicate_blobs = blobs::REPLICATE(BlobList) -> ReplicateResponse, Read;
    /// Lists the cluster's secrets, without their values.
    secret_list = secrets::LIST(ListRequest) -> ListSecretsResponse, Read;
    /// Lists the registry credentials, without their passwords.
    registry_list = registry::LIST(ListRequest) -> ListLoginsResponse, Read;
    /// Lists the images that revisions reference by digest.
    image_list = images::LIST(ListImagesRequest) -> ListImagesResponse, Read;
    /// Removes a given text, or all lines, from the stored logs.
    purge_logs = deploy::PURGE_LOGS(PurgeLogsRequest) -> PurgeLogsResponse, NotIdempotent;
    /// Removes images that no retained revision uses.
    image_prune = images::PRUNE(PruneImagesRequest) -> PruneImagesResponse, NotIdempotent;
    /// Removes the records of the images pushed under a tag.
    image_remove = images::REMOVE(RemoveImageRequest) -> RemoveImageResponse, NotIdempotent;
    /// Returns a node's labels.
    node_labels = node_labels::GET(NodeLabelsRequest) -> NodeLabelsResponse, Read;
    /// Lists the volumes on all nodes.
    volume_list = volumes::LIST(ListRequest) -> ListVolumesResponse, Read;
    /// Switches a volume's replicas from the copy that they use to another node's copy, or to an empty volume.
    volume_choose = volumes::CHOOSE(ChooseCopyRequest) -> ChooseCopyResponse, NotIdempotent;
    /// Returns the schedules and results of repository backups.
    backup_status = backups::STATUS(BackupStatusRequest) -> BackupStatus, Read;
    /// Changes the backup schedules. Idempotent.
    change_backups = backups::CHANGE(ChangeBackupsRequest) -> BackupStatus, Read;
    /// Explains why a replica was placed on its node, or why it is unscheduled.
    explain = scheduler::EXPLAIN(ExplainRequest) -> ExplainResponse, Read;
    /// Requests that a node install a release.
    request_upgrade = upgrades::REQUEST(RequestUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// Acquires the cluster-wide upgrade lock for the responding node, so that nodes upgrade one at a time.
    begin_upgrade = upgrades::BEGIN(BeginUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// Releases the upgrade lock.
    finish_upgrade = upgrades::FINISH(FinishUpgradeRequest) -> UpgradeStepResponse, Deduplicated;
    /// Returns the latest upgrade of any node.
    get_upgrade = upgrades::GET(GetUpgradeRequest) -> GetUpgradeResponse, Read;
    /// Lists floating IPs and managed DNS records.
    failover_list = failover::LIST(ListRequest) -> FailoverStatus, Read;
    /// Lists the Git sources.
    git_list = git::LIST(ListRequest) -> GitSourceList, Read;
    /// Returns a deployment's Git runs, and the log of one.
    git_runs = git::GET_RUNS(GetGitRunsRequest) -> GitRuns, Read;
    /// Lists the identity providers and their rules.
    sso_list = sso::LIST(ListRequest) -> SsoProviderList, Read;
    /// Returns the URL at which a person logs in.
    sso_begin_login = sso::BEGIN_LOGIN(BeginSsoLoginRequest) -> BeginSsoLoginResponse, Read;
    /// Exchanges an authorization code or an ID token for a token.
    sso_log_in = sso::LOG_IN(SsoLoginRequest) -> SsoLogin, Deduplicated;
    /// Returns the latest rolling reboot.
    reboot_get = reboots::GET(GetRebootRequest) -> Reboot, Read;
    /// Lists alert targets, firing alerts and silences.
    alert_list = alerts::LIST(ListRequest) -> AlertList, Read;
    /// Sends a test notification to alert targets.
    alert_test = alerts::TEST(TestAlertsRequest) -> TestAlertsResponse, NotIdempotent;
}

macro_rules! changes {
    ($($(#[$doc:meta])* $name:ident = $service:ident::$method:ident($request:ty) -> $response:ty;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                ///
                /// Generates a request ID if the request has none.
                pub async fn $name(&self, mut request: $request, deadline: Deadline) -> Result<$response, UserError> {
                    if request.request_id.is_none() {
                        request.request_id = Some(self.new_request_id(deadline).await?);
                    }
                    self.unary(&rpc::$service::$method, RetryMode::Deduplicated, &request, deadline).await
                }
            )*
        }
    };
}

changes! {
    /// Stores a secret.
    secret_set = secrets::SET(SetSecretRequest) -> SetSecretResponse;
    /// Pauses, resumes or aborts rollouts.
    command_rollout = scheduler::COMMAND_ROLLOUT(CommandRolloutRequest) -> SchedulerResponse;
    /// Starts a job run.
    run_job = scheduler::RUN_JOB(RunJobRequest) -> RunJobResponse;
    /// Stops scheduling new replicas on a node.
    cordon = scheduler::CORDON(CordonRequest) -> SchedulerResponse;
    /// Removes a secret.
    secret_remove = secrets::REMOVE(RemoveRequest) -> RemoveResponse;
    /// Makes a deployment follow a Git branch.
    git_add = git::ADD(AddGitSourceRequest) -> GitSource;
    /// Changes a Git source.
    git_set = git::SET(SetGitSourceRequest) -> GitSource;
    /// Removes a Git source.
    git_remove = git::REMOVE(RemoveRequest) -> RemoveResponse;
    /// Applies the head of a branch again.
    git_sync = git::SYNC(SyncGitRequest) -> SyncGitResponse;
    /// Adds or updates an identity provider.
    sso_add = sso::ADD(AddSsoProviderRequest) -> SsoProvider;
    /// Removes an identity provider.
    sso_remove = sso::REMOVE(RemoveRequest) -> RemoveResponse;
    /// Adds a login rule.
    sso_allow = sso::ALLOW(SsoAllowRequest) -> SsoProvider;
    /// Removes a login rule.
    sso_disallow = sso::DISALLOW(SsoDisallowRequest) -> SsoProvider;
    /// Adds an alert target.
    alert_add = alerts::ADD(AddAlertTargetRequest) -> AlertTarget;
    /// Removes an alert target.
    alert_remove = alerts::REMOVE(RemoveRequest) -> RemoveResponse;
    /// Creates or ends an alert silence.
    alert_silence = alerts::SILENCE(SilenceAlertsRequest) -> AlertSilence;
    /// Adds a floating IP.
    floating_ip_add = failover::ADD_FLOATING_IP(AddFloatingIpRequest) -> FloatingIp;
    /// Moves a floating IP to another node.
    floating_ip_move = failover::MOVE_FLOATING_IP(MoveFloatingIpRequest) -> FloatingIp;
    /// Removes a floating IP.
    floating_ip_remove = failover::REMOVE_FLOATING_IP(RemoveRequest) -> RemoveResponse;
    /// Stores the credentials for a DNS zone.
    dns_login = failover::LOGIN_DNS(DnsLoginRequest) -> DnsZone;
    /// Removes the credentials for a DNS zone.
    dns_logout = failover::LOGOUT_DNS(RemoveRequest) -> RemoveResponse;
    /// Starts managing the address records of a DNS name.
    dns_add = failover::ADD_DNS_NAME(AddDnsNameRequest) -> DnsName;
    /// Stops managing a DNS name.
    dns_remove = failover::REMOVE_DNS_NAME(RemoveRequest) -> RemoveResponse;
    /// Stores registry credentials.
    registry_login = registry::LOGIN(LoginRequest) -> RegistryLogin;
    /// Removes registry credentials.
    registry_logout = registry::LOGOUT(RemoveRequest) -> RemoveResponse;
    /// Changes a node's labels.
    label_node = node_labels::CHANGE(NodeLabelsRequest) -> NodeLabelsResponse;
    /// Adds a custom certificate.
    certificate_add = certificates::ADD(AddCertificateRequest) -> AddCertificateResponse;
    /// Removes a custom certificate.
    certificate_remove = certificates::REMOVE(ChangeCertificateRequest) -> ChangeCertificateResponse;
    /// Clears the backoff after a failed certificate order.
    certificate_retry = certificates::RETRY(ChangeCertificateRequest) -> ChangeCertificateResponse;
    /// Creates the CA for routes with `tls: internal`.
    create_authority = certificates::CREATE_AUTHORITY(CreateAuthorityRequest) -> InternalAuthority;
    /// Changes cluster settings.
    set_settings = settings::SET(SetSettingsRequest) -> SettingsResponse;
    /// Creates an external network.
    network_create = networks::CREATE(ChangeNetworkRequest) -> ChangeNetworkResponse;
    /// Removes an external network.
    network_remove = networks::REMOVE(ChangeNetworkRequest) -> ChangeNetworkResponse;
    /// Registers a join token, by the hash of its secret.
    issue_join_token = cluster::ISSUE_JOIN_TOKEN(IssueJoinTokenRequest) -> IssueJoinTokenResponse;
    /// Starts draining a node. [`Client::node_progress`] reports the progress.
    node_drain = cluster::NODE_DRAIN(NodeDrainRequest) -> NodeOperationResponse;
    /// Starts a rolling reboot, or previews one.
    reboot_start = reboots::START(StartRebootRequest) -> Reboot;
    /// Ends a rolling reboot.
    reboot_cancel = reboots::CANCEL(CancelRebootRequest) -> Reboot;
    /// Changes a node's role, or whether a worker serves the ingress.
    node_update = cluster::NODE_UPDATE(NodeUpdateRequest) -> NodeOperationResponse;
    /// Makes a node schedulable again.
    node_uncordon = cluster::NODE_UNCORDON(NodeUncordonRequest) -> NodeOperationResponse;
    /// Allows the replicas of a node restored from a snapshot to start with the node's current data.
    node_accept_data = cluster::NODE_ACCEPT_DATA(NodeAcceptDataRequest) -> NodeOperationResponse;
    /// Starts draining a node and removing it from the cluster. [`Client::node_progress`] reports the progress.
    node_remove = cluster::NODE_REMOVE(NodeRemoveRequest) -> NodeOperationResponse;
    /// Registers an operator's token by its hash, and signs a client certificate if one is requested.
    token_issue = tokens::ISSUE(IssueTokenRequest) -> IssueTokenResponse;
    /// Revokes an operator's token and certificates.
    token_revoke = tokens::REVOKE(RevokeTokenRequest) -> RevokeTokenResponse;
    /// Starts a CA rotation. In preview mode, the call only lists the tokens and certificates that would become
    /// invalid.
    rotate_ca = cluster::ROTATE_CA(RotateCaRequest) -> RotateCaResponse;
    /// Scales, restarts, stops or starts services of a deployment.
    change_services = deploy::CHANGE_SERVICES(ChangeServicesRequest) -> ApplyResponse;
    /// Deletes a deployment.
    delete = deploy::DELETE(DeleteRequest) -> DeleteResponse;
}

macro_rules! streams {
    ($($(#[$doc:meta])* $name:ident = $service:ident::$method:ident($request:ty) -> $response:ty;)*) => {
        impl Client {
            $(
                $(#[$doc])*
                ///
                ///
                /// The deadline applies only to starting the stream.
                pub async fn $name(&self, request: $request, deadline: Deadline) -> Result<Events<$response>, UserError> {
                    self.server_streaming(&rpc::$service::$method, &request, deadline).await
                }
            )*
        }
    };
}

streams! {
    /// Streams the blobs of an image that exists only in the cluster.
    image_export = images::EXPORT(ExportImageRequest) -> ExportedPiece;
    /// Streams log lines. With `follow`, the stream continues until it is dropped.
    logs = deploy::LOGS(LogsRequest) -> LogsResponse;
    /// Like [`Client::logs`], for the sandbox whose ID is the request's `replica_id`.
    sandbox_logs = sandboxes::LOGS(LogsRequest) -> LogsResponse;
    /// Streams audit log events. With `follow`, the stream continues until it is dropped.
    audit = audit::QUERY(AuditQueryRequest) -> AuditQueryResponse;
    /// Streams the current status and every change to it, until the stream is dropped.
    watch_status = deploy::WATCH_STATUS(StatusRequest) -> StatusResponse;
    /// Streams the progress of a drain or removal, like [`Client::watch_status`].
    watch_node_progress = cluster::WATCH_NODE_PROGRESS(NodeProgressRequest) -> NodeProgressResponse;
    /// Streams changes to the cluster state until the stream is dropped.
    subscribe = watch::SUBSCRIBE(SubscribeRequest) -> SubscribeResponse;
    /// Sets up the cluster's backup repository.
    init_repository = backups::INIT(InitRepositoryRequest) -> BackupEvent;
    /// Lists the backups in the repository.
    list_backups = backups::LIST(ListBackupsRequest) -> BackupEvent;
    /// Runs a backup, a restore test or a prune.
    run_backup_task = backups::RUN(BackupTaskRequest) -> BackupEvent;
    /// Restores volumes from the repository.
    restore_backup = backups::RESTORE(RestoreBackupRequest) -> BackupEvent;
    /// Streams an archive of a volume.
    volume_backup = volumes::BACKUP(VolumeOnNode) -> VolumeEvent;
    /// Streams archives of several volumes, all taken at the same point in time.
    volume_backup_frozen = volumes::BACKUP_FROZEN(FrozenBackupRequest) -> VolumeEvent;
    /// Moves a volume, and the services that use it, to another node.
    volume_move = volumes::MOVE(MoveVolumeRequest) -> VolumeEvent;
    /// Copies the data of a Docker Compose volume into a deployment's volume.
    volume_copy_from_compose = volumes::COPY_FROM_COMPOSE(ComposeVolume) -> VolumeEvent;
    /// Deletes a volume.
    volume_remove = volumes::REMOVE(VolumeOnNode) -> VolumeEvent;
}

impl Client {
    /// Applies a deployment, or only returns the diff (`dry_run`). Generates the request ID.
    pub async fn apply(&self, mut request: ApplyRequest, deadline: Deadline) -> Result<ApplyResponse, UserError> {
        if request.dry_run {
            return self.unary(&rpc::deploy::APPLY, RetryMode::Read, &request, deadline).await;
        }
        request.request_id = Some(self.new_request_id(deadline).await?);
        self.unary(&rpc::deploy::APPLY, RetryMode::Deduplicated, &request, deadline).await
    }

    /// Activates a stored revision, or only returns the diff (`dry_run`). Generates a request ID if the request has
    /// none.
    pub async fn rollback(
        &self,
        mut request: RollbackRequest,
        deadline: Deadline,
    ) -> Result<RollbackResponse, UserError> {
        if request.dry_run {
            return self.unary(&rpc::deploy::ROLLBACK, RetryMode::Read, &request, deadline).await;
        }
        if request.request_id.is_none() {
            request.request_id = Some(self.new_request_id(deadline).await?);
        }
        self.unary(&rpc::deploy::ROLLBACK, RetryMode::Deduplicated, &request, deadline).await
    }

    /// Streams a backup in chunks, the last of which carries its size and hash. The deadline applies only to the first
    /// chunk.
    pub async fn backup(&self, deadline: Deadline) -> Result<Events<BackupResponse>, UserError> {
        self.server_streaming(&rpc::cluster::BACKUP, &BackupRequest {}, deadline).await
    }

    /// Rotates the data key, which encrypts the secrets in the cluster state. Generates the request ID.
    pub async fn rotate_key(&self, deadline: Deadline) -> Result<RotateKeyResponse, UserError> {
        let request = RotateKeyRequest { request_id: Some(self.new_request_id(deadline).await?) };
        self.unary(&rpc::cluster::ROTATE_KEY, RetryMode::Deduplicated, &request, deadline).await
    }
}
