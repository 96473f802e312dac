//! Defines the errors of a volume restore in a running cluster.

use jaco_types::{DeploymentName, ErrorCode, Hostname, ServiceName, UserError};

/// An error that prevents volumes from being restored. `name` identifies a copy or deployment as commands do.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error("old backups are being deleted; wait for the end of that, or cancel it with `jaco backup pause`")]
    PruneRuns,
    #[error("the plan has changed since it was shown, so nothing was restored; run the command again")]
    PlanChanged,
    #[error("{host} is back with {name}, so the backup was not used")]
    NodeIsBack { name: String, host: String },
    #[error("{name} has left {host} meanwhile; run the command again")]
    CopyLeft { name: String, host: String },
    #[error("{name} has driver_opts, so its nodes may share it; stop its services, and restore it alone with --node")]
    SharedByNodes { name: String },
    #[error("on {host} the volume of {name} belongs to deployment {maker}, so it stays as it is; {advice}")]
    OfOtherDeployment { name: String, host: String, maker: DeploymentName, advice: String },
    #[error(
        "backups have {name} of {host} under deployment {other}, so it is left out; restore it with \
         `jaco backup restore {name}`"
    )]
    SavedUnderOther { name: String, host: String, other: DeploymentName },
    #[error(
        "{deployment} and {rival} both claim the volume {volume} of {host}, and neither that node nor the backup \
         tells whose it is; take its files out with plain restic, and give them to `jaco volume restore`"
    )]
    UnknownMaker { deployment: DeploymentName, rival: DeploymentName, volume: String, host: String },
    #[error(
        "{host} has not listed its volumes ({reason}), so it is not known whose data {name} has there, and nothing \
         was restored; run the command again once {host} answers or is down"
    )]
    NodeIsSilent { name: String, host: String, reason: String },
    #[error(
        "{host} is not down, and misses no volume; wait until `jaco node list` shows it as down, or name a \
         deployment or a volume to take that back in time"
    )]
    NodeIsUp { host: Hostname },
    /// `node` is empty if the operator did not specify one.
    #[error(
        "the cluster knows no data of {name}{}; see `jaco volume list`. A volume that was removed is restored once \
         its service has made it anew",
        on_node(.node)
    )]
    NoData { name: String, node: String },
    #[error(
        "No replica waits for {name} of {host}, so it is left out. Its backup stays, and is restored once a service \
         of its deployment needs it."
    )]
    NotAwaited { name: String, host: String },
    #[error("no backup has {name}, which is not the cluster's own; {ways_out}")]
    External { name: String, ways_out: String },
    #[error("{name} has no node to go to: {advice}; then run the command again")]
    NoNewNode { name: String, advice: String },
    /// `latest` is the time that the operator specified.
    #[error("there is no whole backup of {name}{}; see `jaco backup list {name}`", up_to(.latest.as_deref()))]
    NoWholeBackup { name: DeploymentName, latest: Option<String> },
    #[error("there is no backup of {name}{}; {advice}", up_to(.latest.as_deref()))]
    NoBackup { name: String, latest: Option<String>, advice: String },
}

impl From<RestoreError> for UserError {
    fn from(error: RestoreError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            RestoreError::PruneRuns
            | RestoreError::PlanChanged
            | RestoreError::NodeIsBack { .. }
            | RestoreError::CopyLeft { .. }
            | RestoreError::SharedByNodes { .. }
            | RestoreError::OfOtherDeployment { .. }
            | RestoreError::SavedUnderOther { .. }
            | RestoreError::UnknownMaker { .. }
            | RestoreError::NodeIsUp { .. } => coded(ErrorCode::Conflict),
            RestoreError::NodeIsSilent { host, .. } => coded(ErrorCode::Unreachable).with("host", host),
            RestoreError::NoData { .. } => coded(ErrorCode::VolumeNotFound),
            RestoreError::NotAwaited { .. } | RestoreError::External { .. } | RestoreError::NoNewNode { .. } => {
                coded(ErrorCode::DataMissing)
            }
            RestoreError::NoWholeBackup { .. } | RestoreError::NoBackup { .. } => coded(ErrorCode::BackupNotFound),
        }
    }
}

fn on_node(node: &str) -> String {
    if node.is_empty() { String::new() } else { format!(" on {node}") }
}

fn up_to(latest: Option<&str>) -> String {
    latest.map(|time| format!(" up to {time}")).unwrap_or_default()
}

/// An error that prevents a restore into a second deployment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecondError {
    #[error("--as makes a whole deployment; name one, and no volume or --node")]
    NoDeploymentNamed,
    #[error("{0} is deleted, so its services are not known; apply it first")]
    FirstDeleted(DeploymentName),
    #[error("there is a deployment {0} already; choose another name")]
    NameTaken(DeploymentName),
    #[error("{0} was applied meanwhile; choose another name")]
    NameTakenMeanwhile(DeploymentName),
    #[error("an earlier {name} has left {volume}; choose another name, or run `jaco volume remove {volume}`")]
    EarlierData { name: DeploymentName, volume: String },
    #[error(
        "service {0} is privileged, or has devices, the network or the memory of its host, which a second one would \
         share"
    )]
    SharesHost(ServiceName),
    #[error("several replicas have a copy of {volume} each, and one node cannot take them all")]
    CopiesOnOneNode { volume: String },
    #[error("no node may run the services of {volume} now; see `jaco node list`, and their placement")]
    NoNode { volume: String },
    #[error("{host} has no diverged, older or unused copy of a volume that {name} mounts; see `jaco volume list`")]
    NoCopy { name: DeploymentName, host: jaco_types::Hostname },
    #[error("a node runs a version that cannot open a copy; upgrade every node first")]
    OlderNodes,
}

impl From<SecondError> for UserError {
    fn from(error: SecondError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            SecondError::NoDeploymentNamed => coded(ErrorCode::Usage),
            SecondError::NoCopy { .. } => coded(ErrorCode::VolumeNotFound),
            SecondError::OlderNodes => coded(ErrorCode::VersionIncompatible),
            SecondError::FirstDeleted(_) => coded(ErrorCode::DeploymentNotFound),
            SecondError::NameTaken(_)
            | SecondError::NameTakenMeanwhile(_)
            | SecondError::EarlierData { .. }
            | SecondError::SharesHost(_)
            | SecondError::CopiesOnOneNode { .. }
            | SecondError::NoNode { .. } => coded(ErrorCode::Conflict),
        }
    }
}
