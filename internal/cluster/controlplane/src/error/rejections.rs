//! Defines the errors for rejected cluster, deployment, secret, upgrade and restore requests.

use std::path::PathBuf;

use jaco_types::{DeploymentName, ErrorCode, Hostname, InvalidName, MAX_SECRET_BYTES, NodeId, SecretName, UserError};

/// Why a cluster cannot be initialized or joined, or its certificates and keys cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClusterError {
    #[error("this node does not belong to a cluster")]
    Uninitialized,
    #[error("this node already belongs to a cluster; nothing was changed")]
    AlreadyInCluster,
    #[error("{field}: {reason}")]
    InvalidField { field: &'static str, reason: String },
    #[error(
        "the joining node (version {version}) supports feature level {supported}, but the cluster is at level \
         {needed}; install a newer jacod on it"
    )]
    JoinerTooOld { version: String, supported: u32, needed: u32 },
    #[error("the token was not stored")]
    TokenNotStored,
    #[error("node {0} is not in the cluster state")]
    UnknownNode(NodeId),
    #[error("the certificate signing request of {0} uses a different key; a renewal must keep the same key")]
    RenewalWithOtherKey(Hostname),
    #[error("a node runs a version that does not support CA rotation; upgrade all nodes first")]
    CaRotationUnsupported,
    #[error(
        "data key {epoch} was created, but the old key is still in use; the leader continues the rotation in the \
         background; run `jaco node status` on the leader to check the {loop_name} control loop"
    )]
    RotationUnfinished { epoch: u64, loop_name: &'static str },
    #[error(
        "{0} is still a manager, because it cannot leave the Raft group before the other managers are up to date; the \
         demotion continues, so check `jaco node list`, or cancel it with `jaco node promote {0}`"
    )]
    DemotionUnfinished(Hostname),
}

impl From<ClusterError> for UserError {
    fn from(error: ClusterError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            ClusterError::Uninitialized => with_code(ErrorCode::ClusterUninitialized),
            ClusterError::AlreadyInCluster => with_code(ErrorCode::ClusterAlreadyInitialized),
            ClusterError::InvalidField { field, .. } => with_code(ErrorCode::ValidationFailed).with("field", field),
            ClusterError::JoinerTooOld { .. } | ClusterError::CaRotationUnsupported => {
                with_code(ErrorCode::VersionIncompatible)
            }
            ClusterError::TokenNotStored => with_code(ErrorCode::Internal),
            ClusterError::UnknownNode(_) => with_code(ErrorCode::NodeUnknown),
            ClusterError::RenewalWithOtherKey(_) => with_code(ErrorCode::CsrInvalid),
            ClusterError::RotationUnfinished { .. } | ClusterError::DemotionUnfinished(_) => {
                with_code(ErrorCode::OutcomeUnknown)
            }
        }
    }
}

/// Why a deployment cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeploymentError {
    #[error("invalid deployment name: {problem}")]
    InvalidDeploymentName { input: String, problem: InvalidName },
    #[error("a node runs a version that does not support this change; upgrade all nodes first")]
    CannotChangeServices,
    #[error("revision {revision} of {name} is missing from the cluster state")]
    MissingRevision { name: DeploymentName, revision: u64 },
    /// Inherits the code and details of its cause.
    #[error("the secret was stored, but {name} was not restarted: {}; run the command again", cause.message)]
    NotRestarted { name: String, cause: UserError },
}

impl From<DeploymentError> for UserError {
    fn from(error: DeploymentError) -> Self {
        let message = error.to_string();
        match error {
            DeploymentError::InvalidDeploymentName { input, .. } => {
                UserError::new(ErrorCode::DeploymentNotFound, message).with("deployment", input)
            }
            DeploymentError::CannotChangeServices => UserError::new(ErrorCode::VersionIncompatible, message),
            DeploymentError::MissingRevision { .. } => UserError::internal(message, "missing revision record"),
            DeploymentError::NotRestarted { cause, .. } => UserError { message, ..cause },
        }
    }
}

/// Why a secret or registry credentials cannot be stored or removed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error(
        "deployment {deployment} uses secret {secret}; apply the deployment without the secret first, or delete the \
         deployment"
    )]
    InUse { secret: SecretName, deployment: DeploymentName },
    #[error(
        "secrets and configs are limited to {MAX_SECRET_BYTES} bytes, got {bytes}; mount large files under \
         `volumes` with `:ro`"
    )]
    TooLarge { bytes: usize },
    #[error("the client sent no value for {key}; upgrade `jaco`")]
    NotSent { key: String },
    #[error("a cluster can store credentials for at most {max} registries, up to {max_bytes} bytes each")]
    CredentialLimit { max: usize, max_bytes: usize },
}

impl From<SecretError> for UserError {
    fn from(error: SecretError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            SecretError::InUse { deployment, .. } => with_code(ErrorCode::Conflict).with("deployment", deployment),
            SecretError::TooLarge { .. } => with_code(ErrorCode::RequestTooLarge).with("limit", MAX_SECRET_BYTES),
            SecretError::NotSent { .. } => with_code(ErrorCode::ProjectFileInvalid),
            SecretError::CredentialLimit { .. } => with_code(ErrorCode::RequestTooLarge),
        }
    }
}

/// Why a node cannot acquire or keep the upgrade lock.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UpgradeError {
    #[error(
        "a node runs a version that does not support `jaco cluster upgrade`; install the release on each node \
         manually"
    )]
    NotSupported,
    #[error(
        "{hostname} is being upgraded, and only one node can upgrade at a time; retry when it finishes, within 10 \
         minutes"
    )]
    LockHeld { hostname: String },
    #[error("nodes are being rebooted; retry when `jaco node reboot` has finished")]
    RebootInProgress,
    #[error("this upgrade lost the upgrade lock; start it again")]
    LockLost,
}

impl From<UpgradeError> for UserError {
    fn from(error: UpgradeError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            UpgradeError::NotSupported => with_code(ErrorCode::VersionIncompatible),
            UpgradeError::LockHeld { hostname } => with_code(ErrorCode::Conflict).with("hostname", hostname),
            UpgradeError::LockLost | UpgradeError::RebootInProgress => with_code(ErrorCode::Conflict),
        }
    }
}

/// Why a cluster cannot be restored or recovered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    /// The socket unit must be stopped too, or the next client would restart the daemon.
    #[error(
        "jacod is running{holder} and using {}; stop it first: systemctl stop jaco.socket jaco.service",
        path.display()
    )]
    DaemonRunning { holder: String, path: PathBuf },
    /// `message` is the text of the lock error.
    #[error("{message}")]
    CannotLock { message: String, reason: String },
    #[error(
        "{} already contains cluster state; restore into an empty data directory, or move this one aside if it is \
         not needed",
        data_dir.display()
    )]
    NotEmpty { data_dir: PathBuf },
    #[error("the state contains no cluster")]
    NoCluster,
    #[error(
        "wrong recovery key for cluster {name:?}: this backup needs key {needed}, not {given}; use the key that the \
         cluster had when the backup was made; nothing was changed on disk"
    )]
    WrongRecoveryKey { name: String, cluster_id: String, needed: String, given: String },
    #[error("{chunk_name}: {reason}")]
    UnreadableFile { chunk_name: String, reason: String },
    #[error("according to its own cluster state, this node is not a cluster member")]
    NodeRemoved,
}

impl From<RestoreError> for UserError {
    fn from(error: RestoreError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            RestoreError::DaemonRunning { .. } => with_code(ErrorCode::Conflict),
            RestoreError::CannotLock { reason, .. } => with_code(ErrorCode::Internal).with("reason", reason),
            RestoreError::NotEmpty { data_dir } => {
                with_code(ErrorCode::RestoreNotEmpty).with("data_dir", data_dir.display())
            }
            RestoreError::NoCluster => with_code(ErrorCode::ClusterUninitialized),
            RestoreError::WrongRecoveryKey { cluster_id, .. } => {
                with_code(ErrorCode::ValidationFailed).with("field", "recovery-key-file").with("cluster_id", cluster_id)
            }
            RestoreError::UnreadableFile { .. } => with_code(ErrorCode::BackupIncompatible),
            RestoreError::NodeRemoved => with_code(ErrorCode::NodeRemoved),
        }
    }
}
