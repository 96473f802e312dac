//! Defines user-facing errors and the fixed set of error codes.
//!
//! Every failure that reaches a user is a [`UserError`]: a stable [`ErrorCode`], a one-line message, and a flat map of
//! details. Each code has an exit code, and indicates whether a retry may help. `docs/reference/errors` has one page
//! per code; a test checks that the two sets match.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Declares the closed set of codes. Each row has the variant, its string, the exit code, and whether it is retryable.
macro_rules! codes {
    ($($(#[$doc:meta])* $variant:ident = $text:literal, $exit:literal, $retry:literal;)*) => {
        /// A stable, user-visible error code. Codes may be added, but are never renamed.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum ErrorCode { $($(#[$doc])* $variant,)* }

        impl ErrorCode {
            /// Every code, in the order of the reference pages.
            pub const ALL: &'static [ErrorCode] = &[$(ErrorCode::$variant,)*];

            /// Returns the code in lower `snake_case`.
            pub fn as_str(self) -> &'static str {
                match self { $(ErrorCode::$variant => $text,)* }
            }

            /// Returns the CLI exit code for this error.
            pub fn exit_code(self) -> u8 {
                match self { $(ErrorCode::$variant => $exit,)* }
            }

            /// Whether the same call may succeed later without user action.
            pub fn retryable(self) -> bool {
                match self { $(ErrorCode::$variant => $retry,)* }
            }

            /// Parses a code. Returns `None` for a code that only a newer version defines.
            pub fn parse(text: &str) -> Option<ErrorCode> {
                match text { $($text => Some(ErrorCode::$variant),)* _ => None }
            }
        }
    };
}

codes! {
    /// Anything not covered by another code; `details.reason` has the cause.
    Internal = "internal", 1, false;
    /// A flag, an argument or an output format is invalid.
    Usage = "usage", 2, false;

    /// The manifest contains an invalid value; `details.field` has its path.
    ValidationFailed = "validation_failed", 3, false;
    /// The input is not valid YAML, or not a single YAML document.
    ParseFailed = "parse_failed", 3, false;
    /// `services[].name` or `routes[].service` refers to a service that the compose file does not define.
    UnknownService = "unknown_service", 3, false;
    /// A name in a service's `hosts` is not a node of the cluster.
    UnknownHost = "unknown_host", 3, false;
    /// A network is used but not declared.
    UnknownNetwork = "unknown_network", 3, false;
    /// A published host port is reserved for the ingress or the daemon.
    ReservedPort = "reserved_port", 3, false;
    /// A key of the compose v1 file format; `details.modern_equivalent` names the key that replaced it.
    LegacyComposeField = "legacy_compose_field", 3, false;
    /// The daemon received a compose file with an unresolved `env_file`.
    EnvFileUnresolved = "env_file_unresolved", 3, false;
    /// `placement: hosts` with fewer hosts than replicas.
    ReplicasExceedPinnedHosts = "replicas_exceed_pinned_hosts", 3, false;
    /// Routes for the same domain use different TLS modes.
    RouteTlsMixed = "route_tls_mixed", 3, false;
    /// A domain has more than one route without a path.
    RouteMultipleCatchall = "route_multiple_catchall", 3, false;
    /// `depends_on` refers to the service itself, or forms a cycle.
    InvalidDependsOn = "invalid_depends_on", 3, false;
    /// `depends_on` refers to a service that does not exist.
    UnknownDependsOnService = "unknown_depends_on_service", 3, false;
    /// `depends_on` uses an unknown condition.
    UnsupportedDependsOnCondition = "unsupported_depends_on_condition", 3, false;
    /// A certificate signing request is malformed, or requests names other than the caller's.
    CsrInvalid = "csr_invalid", 3, false;
    /// The identity name is reserved for the system.
    ReservedIdentity = "reserved_identity", 3, false;
    /// A known feature that is not implemented yet; the message suggests an alternative.
    NotSupportedYet = "not_supported_yet", 3, false;
    /// A request or manifest exceeds the limit in `details.limit`.
    RequestTooLarge = "request_too_large", 3, false;

    /// The node does not belong to a cluster yet.
    ClusterUninitialized = "cluster_uninitialized", 6, false;
    /// Init or join on a node that already has cluster state.
    ClusterAlreadyInitialized = "cluster_already_initialized", 7, false;
    /// A join with a hostname that is already in use.
    NodeAlreadyMember = "node_already_member", 7, false;
    /// A leader election is in progress.
    NoLeader = "no_leader", 6, true;
    /// The responding node cannot reach a quorum.
    QuorumLost = "quorum_lost", 6, true;
    /// The connection failed, or there was no response.
    Unreachable = "unreachable", 6, true;
    /// The bearer token is unknown or missing.
    TokenInvalid = "token_invalid", 5, false;
    /// The bearer token was revoked.
    TokenRevoked = "token_revoked", 5, false;
    /// The join token is unknown.
    JoinTokenInvalid = "join_token_invalid", 5, false;
    /// Another node has already used the join token.
    JoinTokenConsumed = "join_token_consumed", 5, false;
    /// The join token has expired.
    JoinTokenExpired = "join_token_expired", 5, false;
    /// The server's CA or name is not the expected one; no secret was sent.
    CaFingerprintMismatch = "ca_fingerprint_mismatch", 5, false;
    /// A service has a setting that gives access to its host, such as a bind mount, and the caller's permissions or the
    /// node do not allow it.
    PrivilegeDenied = "privilege_denied", 5, false;
    /// No deployment of that name.
    DeploymentNotFound = "deployment_not_found", 4, false;
    /// No replica with that ID.
    ReplicaNotFound = "replica_not_found", 4, false;
    /// No route for that domain.
    RouteNotFound = "route_not_found", 4, false;
    /// There is no such certificate.
    CertificateNotFound = "certificate_not_found", 4, false;
    /// No node of that name.
    NodeNotFound = "node_not_found", 4, false;
    /// The deployment has no such stored revision.
    RevisionNotFound = "revision_not_found", 4, false;
    /// No identity of that name.
    IdentityNotFound = "identity_not_found", 4, false;
    /// A rollback of a deployment that has no earlier revision.
    NoPreviousRevision = "no_previous_revision", 7, false;
    /// A published host port is used twice, or by another deployment.
    PortConflict = "port_conflict", 7, false;
    /// A domain and path, or a domain's TLS mode, belongs to another deployment.
    RouteConflict = "route_conflict", 7, false;
    /// The name of a container, network or volume belongs to another deployment or service.
    NameConflict = "name_conflict", 7, false;
    /// An active identity with that name already exists.
    IdentityExists = "identity_exists", 7, false;
    /// No node satisfies the requested placement.
    CannotSatisfyHostPlacement = "cannot_satisfy_host_placement", 1, true;
    /// Removing the node would leave replicas that cannot be rescheduled.
    DrainNoPlacement = "drain_no_placement", 7, false;
    /// A drain timed out.
    DrainTimeout = "drain_timeout", 8, true;
    /// `--wait` timed out.
    WaitTimeout = "wait_timeout", 8, true;
    /// The new revision did not become healthy.
    RolloutAborted = "rollout_aborted", 9, false;
    /// A job run failed.
    JobFailed = "job_failed", 9, false;
    /// The image could not be pulled.
    ImagePullFailed = "image_pull_failed", 1, true;
    /// A service's image could not be built; `details.output` has the last lines of the build output.
    BuildFailed = "build_failed", 9, false;
    /// Docker rejected the request or failed.
    DockerError = "docker_error", 1, true;
    /// The container's process exited.
    ContainerExited = "container_exited", 1, true;
    /// Docker did not report the container's state.
    InspectFailed = "inspect_failed", 1, true;
    /// The container failed three or more times in a row; `details.next_attempt` has the time of the next restart.
    RestartExhausted = "restart_exhausted", 1, true;
    /// A dependency is not ready yet; `details.waiting_on` names it.
    DependsOnUnmet = "depends_on_unmet", 1, true;
    /// The source of a bind mount does not exist on the node.
    BindSourceMissing = "bind_source_missing", 1, true;
    /// No free subnet is left in `ipam_pool`.
    SubnetPoolExhausted = "subnet_pool_exhausted", 1, true;
    /// The replica's node is down.
    NodeDown = "node_down", 1, true;
    /// The firewall rules could not be loaded.
    IsolationUnavailable = "isolation_unavailable", 1, true;
    /// The active firewall rules differ from the expected ones.
    IsolationSelfTestFailed = "isolation_self_test_failed", 1, true;
    /// No certificate could be obtained.
    CertFailed = "cert_failed", 1, true;
    /// The backup was created by a newer version, or the file is not a backup.
    BackupIncompatible = "backup_incompatible", 7, false;
    /// A restore into a directory that already contains cluster state.
    RestoreNotEmpty = "restore_not_empty", 7, false;
    /// The download's signature or digest is invalid.
    UpgradeVerificationFailed = "upgrade_verification_failed", 9, false;
    /// The upgraded daemon did not become ready, and was rolled back.
    UpgradeFailed = "upgrade_failed", 9, false;
    /// The caller's role is insufficient.
    PermissionDenied = "permission_denied", 5, false;
    /// The calling node was removed from the cluster.
    NodeRemoved = "node_removed", 5, false;
    /// The responding machine is a clone of a node that runs elsewhere.
    NodeIsCopy = "node_is_copy", 7, false;
    /// The responding node has no record of the calling node, or has a different key for it.
    NodeUnknown = "node_unknown", 5, true;
    /// The calling node and the responding node have different incarnation IDs. That ID changes on every cluster
    /// restore or recovery.
    ClusterIncarnationMismatch = "cluster_incarnation_mismatch", 5, false;
    /// The disk space reserved for the Raft log is used up.
    DiskFull = "disk_full", 6, true;
    /// The request timed out before the outcome was known; it may be retried with the same request ID.
    OutcomeUnknown = "outcome_unknown", 6, true;
    /// The cluster state does not allow the request, or kept changing while the request was processed.
    Conflict = "conflict", 7, true;
    /// The versions of two binaries are too far apart to work together.
    VersionIncompatible = "version_incompatible", 7, false;
    /// A project file is missing, or cannot be uploaded to the nodes.
    ProjectFileInvalid = "project_file_invalid", 3, false;
    /// `jaco apply` needs a flag, such as `--copy-data`, that says what to do with the data in a project directory.
    DataChoiceNeeded = "data_choice_needed", 3, false;
    /// A replica is waiting because the copy of its volume that has its current data is missing or inaccessible.
    DataMissing = "data_missing", 7, false;
    /// The uploaded files do not match their digest.
    DigestMismatch = "digest_mismatch", 1, true;
    /// A project's files are not replicated to enough nodes.
    BlobMissing = "blob_missing", 6, true;
    /// The cluster has no such secret.
    SecretNotFound = "secret_not_found", 4, false;
    /// No responding node has such a volume.
    VolumeNotFound = "volume_not_found", 4, false;
    /// Files cannot be read or written on a node.
    CopyFailed = "copy_failed", 1, true;
    /// The backup repository is missing, unreachable or too slow, or restic is not installed.
    RepositoryUnavailable = "repository_unavailable", 9, true;
    /// The cluster has no backup repository, or the repository has no such backup.
    BackupNotFound = "backup_not_found", 4, false;
    /// A `post_start` or `pre_backup` command failed.
    HookFailed = "hook_failed", 1, true;
    /// The cluster has no such alert target.
    AlertTargetNotFound = "alert_target_not_found", 4, false;
    /// An alert target did not accept the test message.
    AlertNotDelivered = "alert_not_delivered", 9, true;
    /// The caller has no such sandbox, or there is no such template.
    SandboxNotFound = "sandbox_not_found", 4, false;
    /// The sandbox has stopped or is unresponsive, or no node can start one.
    SandboxUnavailable = "sandbox_unavailable", 1, true;
    /// The cluster has no such floating IP.
    FloatingIpNotFound = "floating_ip_not_found", 4, false;
    /// The cluster has no credentials for such a DNS zone, or does not manage such a name.
    DnsNameNotFound = "dns_name_not_found", 4, false;
    /// A DNS server, a provider's API or a hook rejected a request or did not respond.
    ProviderFailed = "provider_failed", 9, false;
    /// A rolling reboot stopped before its last node had recovered.
    RebootFailed = "reboot_failed", 9, false;
    /// No deployment with this name follows a Git branch, or it has no such run.
    GitSourceNotFound = "git_source_not_found", 4, false;
    /// A repository cannot be read, or a commit was not applied.
    GitFailed = "git_failed", 9, false;
    /// The cluster has no such identity provider, or the provider has no such rule.
    SsoProviderNotFound = "sso_provider_not_found", 4, false;
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for ErrorCode {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for ErrorCode {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        ErrorCode::parse(&text).ok_or_else(|| serde::de::Error::custom(format!("unknown error code {text:?}")))
    }
}

/// A failure as the user sees it. Every API error carries these three fields.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {message}")]
pub struct UserError {
    /// The stable code.
    pub code: ErrorCode,
    /// One line: what happened, where, what to do.
    pub message: String,
    /// Machine-readable details, such as `field`, `service`, `line` and `limit`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub details: BTreeMap<String, String>,
}

impl UserError {
    /// Creates an error without details.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        UserError { code, message: message.into(), details: BTreeMap::new() }
    }

    /// Adds a detail, replacing any existing one with that key.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl fmt::Display) -> Self {
        self.details.insert(key.to_owned(), value.to_string());
        self
    }

    /// Creates an [`ErrorCode::Internal`] error with its cause in `details.reason`.
    pub fn internal(message: impl Into<String>, reason: impl fmt::Display) -> Self {
        UserError::new(ErrorCode::Internal, message).with("reason", reason)
    }
}
