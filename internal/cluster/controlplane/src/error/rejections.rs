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
}

impl From<ClusterError> for UserError {
    fn from(error: ClusterError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            ClusterError::Uninitialized => coded(ErrorCode::ClusterUninitialized),
            ClusterError::AlreadyInCluster => coded(ErrorCode::ClusterAlreadyInitialized),
            ClusterError::InvalidField { field, .. } => coded(ErrorCode::ValidationFailed).with("field", field),
            ClusterError::JoinerTooOld { .. } | ClusterError::CaRotationUnsupported => {
                coded(ErrorCode::VersionIncompatible)
            }
            ClusterError::TokenNotStored => coded(ErrorCode::Internal),
            ClusterError::UnknownNode(_) => coded(ErrorCode::NodeUnknown),
            ClusterError::RenewalWithOtherKey(_) => coded(ErrorCode::CsrInvalid),
            ClusterError::RotationUnfinished { .. } => coded(ErrorCode::OutcomeUnknown),
        }
    }
}

/// Why a deployment cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeploymentError {
    #[error("invalid deployment name: {problem}")]
    InvalidDeploymentName { given: String, problem: InvalidName },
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
            DeploymentError::InvalidDeploymentName { given, .. } => {
                UserError::new(ErrorCode::DeploymentNotFound, message).with("deployment", given)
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
        "deployment {user} uses secret {secret}; apply the deployment without the secret first, or delete the \
         deployment"
    )]
    InUse { secret: SecretName, user: DeploymentName },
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
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            SecretError::InUse { user, .. } => coded(ErrorCode::Conflict).with("deployment", user),
            SecretError::TooLarge { .. } => coded(ErrorCode::RequestTooLarge).with("limit", MAX_SECRET_BYTES),
            SecretError::NotSent { .. } => coded(ErrorCode::ProjectFileInvalid),
            SecretError::CredentialLimit { .. } => coded(ErrorCode::RequestTooLarge),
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
    #[error("this upgrade lost the upgrade lock; start it again")]
    LockLost,
}

impl From<UpgradeError> for UserError {
    fn from(error: UpgradeError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            UpgradeError::NotSupported => coded(ErrorCode::VersionIncompatible),
            UpgradeError::LockHeld { hostname } => coded(ErrorCode::Conflict).with("hostname", hostname),
            UpgradeError::LockLost => coded(ErrorCode::Conflict),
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
    /// `what` is the message of the lock error.
    #[error("{what}")]
    CannotLock { what: String, reason: String },
    #[error(
        "{} already contains cluster state; restore into an empty data directory, or move this one aside if it is \
         not needed",
        data_dir.display()
    )]
    NotEmpty { data_dir: PathBuf },
    #[error("the state contains no cluster")]
    NoCluster,
    #[error(
        "wrong recovery key for cluster {name:?}; use the key that `jaco cluster init` printed for it; nothing was \
         changed on disk"
    )]
    WrongRecoveryKey { name: String, cluster_id: String },
    #[error("{piece}: {reason}")]
    UnreadableFile { piece: String, reason: String },
    #[error("according to its own cluster state, this node is not a cluster member")]
    NodeRemoved,
}

impl From<RestoreError> for UserError {
    fn from(error: RestoreError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            RestoreError::DaemonRunning { .. } => coded(ErrorCode::Conflict),
            RestoreError::CannotLock { reason, .. } => coded(ErrorCode::Internal).with("reason", reason),
            RestoreError::NotEmpty { data_dir } => {
                coded(ErrorCode::RestoreNotEmpty).with("data_dir", data_dir.display())
            }
            RestoreError::NoCluster => coded(ErrorCode::ClusterUninitialized),
            RestoreError::WrongRecoveryKey { cluster_id, .. } => {
                coded(ErrorCode::ValidationFailed).with("field", "recovery-key-file").with("cluster_id", cluster_id)
            }
            RestoreError::UnreadableFile { .. } => coded(ErrorCode::BackupIncompatible),
            RestoreError::NodeRemoved => coded(ErrorCode::NodeRemoved),
        }
    }
}
