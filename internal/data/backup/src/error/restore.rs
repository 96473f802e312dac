//! Defines the errors of a volume restore in a running cluster.

use jaco_types::{DeploymentName, ErrorCode, Hostname, ServiceName, UserError};

/// An error that prevents volumes from being restored. `name` is a volume or deployment as written on the command line.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("a prune is deleting old backups; wait for it to finish, or cancel it with `jaco backup pause`")]
    PruneRunning,
    #[error("the restore plan changed after it was shown, so nothing was restored; run the command again")]
    PlanChanged,
    #[error("{host} is back up and still has {name}, so the backup was not restored")]
    NodeIsBack { name: String, host: String },
    #[error("{name} was moved off {host} during the restore; run the command again")]
    CopyMoved { name: String, host: String },
    #[error(
        "{name} uses driver_opts and may be shared between nodes; stop its services, then restore only this volume \
         with --node"
    )]
    SharedByNodes { name: String },
    #[error("the volume for {name} on {host} belongs to deployment {owner}, so it was left unchanged; {advice}")]
    OwnedByOtherDeployment { name: String, host: String, owner: DeploymentName, advice: String },
    #[error(
        "{name} on {host} is skipped because it was backed up under deployment {other}; restore it with `jaco \
         backup restore {name}`"
    )]
    SavedUnderOther { name: String, host: String, other: DeploymentName },
    #[error(
        "deployments {deployment} and {other} both claim volume {volume} on {host}, and neither the node nor the \
         backup identifies its owner; extract its files with restic and pass them to `jaco volume restore`"
    )]
    UnknownCreator { deployment: DeploymentName, other: DeploymentName, volume: String, host: String },
    #[error(
        "cannot determine the owner of {name} because {host} did not list its volumes ({reason}); nothing was \
         restored; run the command again once {host} responds or is marked down"
    )]
    NodeUnresponsive { name: String, host: String, reason: String },
    #[error(
        "{host} is up and has all its volumes, so there is nothing to restore; wait until `jaco node list` shows it \
         as down, or specify a deployment or volume to restore to an earlier time"
    )]
    NodeIsUp { host: Hostname },
    /// `node` is empty if the operator did not specify one.
    #[error(
        "the cluster has no record of data for {name}{}; see `jaco volume list`. A removed volume can be restored \
         once its service has recreated it",
        on_node(.node)
    )]
    NoData { name: String, node: String },
    #[error(
        "{name} on {host} is skipped because no replica is waiting for it. Its backup is kept, and can be restored \
         once a service in its deployment needs it."
    )]
    NotAwaited { name: String, host: String },
    #[error("{name} is external to the cluster and is not included in backups; {advice}")]
    External { name: String, advice: String },
    #[error("no node is available for {name}: {advice}; then run the command again")]
    NoNewNode { name: String, advice: String },
    /// `latest` is the time that the operator specified.
    #[error("no complete backup of {name} exists{}; see `jaco backup list {name}`", up_to(.latest.as_deref()))]
    NoCompleteBackup { name: DeploymentName, latest: Option<String> },
    #[error("no backup of {name} exists{}; {advice}", up_to(.latest.as_deref()))]
    NoBackup { name: String, latest: Option<String>, advice: String },
}

impl From<RestoreError> for UserError {
    fn from(error: RestoreError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            RestoreError::PruneRunning
            | RestoreError::PlanChanged
            | RestoreError::NodeIsBack { .. }
            | RestoreError::CopyMoved { .. }
            | RestoreError::SharedByNodes { .. }
            | RestoreError::OwnedByOtherDeployment { .. }
            | RestoreError::SavedUnderOther { .. }
            | RestoreError::UnknownCreator { .. }
            | RestoreError::NodeIsUp { .. } => coded(ErrorCode::Conflict),
            RestoreError::NodeUnresponsive { host, .. } => coded(ErrorCode::Unreachable).with("host", host),
            RestoreError::NoData { .. } => coded(ErrorCode::VolumeNotFound),
            RestoreError::NotAwaited { .. } | RestoreError::External { .. } | RestoreError::NoNewNode { .. } => {
                coded(ErrorCode::DataMissing)
            }
            RestoreError::NoCompleteBackup { .. } | RestoreError::NoBackup { .. } => coded(ErrorCode::BackupNotFound),
        }
    }
}

fn on_node(node: &str) -> String {
    if node.is_empty() { String::new() } else { format!(" on {node}") }
}

fn up_to(latest: Option<&str>) -> String {
    latest.map(|time| format!(" from {time} or earlier")).unwrap_or_default()
}

/// An error that prevents a restore into a second deployment: a new one that `--as` creates next to the original.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecondDeploymentError {
    #[error("--as restores an entire deployment; specify a deployment, not a volume or --node")]
    NoDeploymentNamed,
    #[error("{0} was deleted, so its services are unknown; apply it first")]
    OriginalDeleted(DeploymentName),
    #[error("deployment {0} already exists; choose another name")]
    NameTaken(DeploymentName),
    #[error("deployment {0} was created in the meantime; choose another name")]
    NameTakenMeanwhile(DeploymentName),
    #[error(
        "volume {volume} remains from an earlier deployment named {name}; choose another name, or run `jaco volume \
         remove {volume}`"
    )]
    LeftoverData { name: DeploymentName, volume: String },
    #[error(
        "service {0} is privileged or uses host devices, the host network or host IPC, which the deployment created \
         by --as would share"
    )]
    SharesHost(ServiceName),
    #[error("several replicas have their own copy of {volume}, and the copies would have the same name on one node")]
    CopiesOnOneNode { volume: String },
    #[error(
        "no node can currently run the services that use {volume}; check `jaco node list` and their placement \
         constraints"
    )]
    NoNode { volume: String },
    #[error(
        "none of the volumes that {name} mounts has a copy on {host} that is diverged, outdated or left over from \
         scaling down; see `jaco volume list`"
    )]
    NoCopy { name: DeploymentName, host: jaco_types::Hostname },
    #[error("a node runs a version that does not support `jaco volume open`; upgrade all nodes first")]
    OlderNodes,
}

impl From<SecondDeploymentError> for UserError {
    fn from(error: SecondDeploymentError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            SecondDeploymentError::NoDeploymentNamed => coded(ErrorCode::Usage),
            SecondDeploymentError::NoCopy { .. } => coded(ErrorCode::VolumeNotFound),
            SecondDeploymentError::OlderNodes => coded(ErrorCode::VersionIncompatible),
            SecondDeploymentError::OriginalDeleted(_) => coded(ErrorCode::DeploymentNotFound),
            SecondDeploymentError::NameTaken(_)
            | SecondDeploymentError::NameTakenMeanwhile(_)
            | SecondDeploymentError::LeftoverData { .. }
            | SecondDeploymentError::SharesHost(_)
            | SecondDeploymentError::CopiesOnOneNode { .. }
            | SecondDeploymentError::NoNode { .. } => coded(ErrorCode::Conflict),
        }
    }
}
