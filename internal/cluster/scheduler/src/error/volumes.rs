//! Defines the errors for moving volumes, selecting copies, placing one-off containers and splitting databases.

use jaco_types::{DeploymentName, Divergence, ErrorCode, Hostname, NodeMark, ReplicaId, ServiceName, UserError};

/// Why a volume move would lose data or leave a replica without a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("no replica has its data in {volume} on that node; `jaco volume list` shows where the volume is in use")]
    Unused { volume: String },
    #[error("{0} takes no replicas now; see `jaco node list`")]
    NotEligible(Hostname),
    #[error("{}", NodeMark::why_data_waits(host))]
    DataWaits { host: String },
    #[error("service {service} cannot move to {to}: {obstacle}")]
    CannotFollow { service: ServiceName, to: Hostname, obstacle: MoveObstacle },
    #[error("{to} has data in {volume} already")]
    AlreadyThere { to: Hostname, volume: String },
    #[error(
        "{to} has a diverged copy of {name}, with {writes}; move to another node. {}",
        Divergence::advice(name, to.as_str())
    )]
    Diverged { to: Hostname, name: String, writes: Divergence },
    #[error(
        "{to} has other data of {name}; move to another node, or save that data with `jaco volume backup` and run \
         `jaco volume remove {volume} --node {to}`"
    )]
    OtherDataThere { to: Hostname, name: String, volume: String },
    #[error("{0} of another deployment would stay on the old copy; stop its service first")]
    ForeignReplica(ReplicaId),
    #[error("{0} is being replaced; try again when the rollout is over")]
    BeingReplaced(ReplicaId),
    #[error(
        "{0} also has an anonymous volume or a changed file without a record, which a move would leave behind; try \
         again when it runs, and every node has version 0.0.3"
    )]
    UnrecordedData(ReplicaId),
}

/// Why a service cannot move to a node together with its volumes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveObstacle {
    #[error("each of its replicas has a volume of its own; use backup and restore")]
    VolumePerReplica,
    #[error("its placement does not allow that node; apply one that allows both nodes first")]
    Placement,
    #[error("it writes to a path of its node")]
    WritesToSystem,
    #[error("that node lacks a path that it mounts")]
    MissingPath,
    #[error("it has a volume that is external or has driver_opts")]
    SpecialVolume,
    #[error("its network has a fixed subnet")]
    FixedSubnet,
    #[error(
        "it writes to a path of its node; bring that there first, and choose it with `jaco volume use PATH --node NODE`"
    )]
    PathNotBrought,
}

impl From<MoveError> for UserError {
    fn from(error: MoveError) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
    }
}

/// Why a volume copy cannot be selected or abandoned. `name` is the user-facing volume name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("{name} was given up or restored meanwhile; see `jaco volume list`")]
    NotAwaited { name: String },
    #[error(
        "{host} is drained or removed with --force, so no replica would start on its data; run `jaco node uncordon \
         {host}` first"
    )]
    NodeIsForced { host: String },
    #[error("no replica lacks {name}; apply its service first, with 0 replicas")]
    NotLacked { name: String },
    #[error("the copy on {host} is a valid one already")]
    AlreadyValid { host: String },
    #[error(
        "the copy on {host} is there, and no replica waits for it; to empty it, stop its services and delete its files"
    )]
    PathIsThere { host: String },
    #[error(
        "the copy on {host} is there, and no replica waits for it; to empty it, stop its services and run `jaco volume \
         remove`"
    )]
    VolumeIsThere { host: String },
    #[error(
        "several replicas share the copy on {host}, and all would leave it; pass `--instead-of {host}` if that is meant"
    )]
    Shared { host: String },
    #[error("replicas have their copies on {}; name the one to give up with {flag}", hosts.join(", "))]
    Ambiguous { hosts: Vec<String>, flag: &'static str },
    #[error("there is no such valid copy; `jaco volume list` shows those there are")]
    NotFound,
}

impl From<CopyError> for UserError {
    fn from(error: CopyError) -> Self {
        let code = match error {
            CopyError::NotAwaited { .. }
            | CopyError::NodeIsForced { .. }
            | CopyError::NotLacked { .. }
            | CopyError::AlreadyValid { .. }
            | CopyError::PathIsThere { .. }
            | CopyError::VolumeIsThere { .. } => ErrorCode::Conflict,
            CopyError::Shared { .. } | CopyError::Ambiguous { .. } => ErrorCode::Usage,
            CopyError::NotFound => ErrorCode::VolumeNotFound,
        };
        UserError::new(code, error.to_string())
    }
}

/// Why a one-off container of a service cannot be placed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OneOffError {
    #[error("service {0} is exclusive, or shares the namespaces or mounts of another; use `jaco exec`")]
    CannotRunAlone(ServiceName),
    /// Contains the same reason as the deployment status.
    #[error("{0}")]
    DataMissing(String),
    #[error("no node can run service {service}; see `jaco status {deployment}`")]
    NoNode { deployment: DeploymentName, service: ServiceName },
}

impl From<OneOffError> for UserError {
    fn from(error: OneOffError) -> Self {
        let code = match error {
            OneOffError::CannotRunAlone(_) | OneOffError::NoNode { .. } => ErrorCode::Conflict,
            OneOffError::DataMissing(_) => ErrorCode::DataMissing,
        };
        UserError::new(code, error.to_string())
    }
}

/// The error for adding a second replica to a database.
#[derive(Debug, thiserror::Error)]
#[error(
    "{service} keeps a database in {data}, and JACO does not replicate it. A second replica would start empty under the \
     same DNS name, or run on the same files. Keep one replica; if the program replicates itself, pass --split-data to \
     `jaco scale` or `jaco apply`"
)]
pub(crate) struct SplitDatabase {
    pub(crate) service: ServiceName,
    pub(crate) data: String,
}

impl From<SplitDatabase> for UserError {
    fn from(error: SplitDatabase) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
            .with("service", &error.service)
            .with("reason", "split_data")
    }
}

/// The error for two services that would run the same database on the same files.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} and {} would run the same database on {data}, which corrupts it. Give each a volume of its own; if only one \
     of them opens the files, pass --split-data",
    services[0],
    services[1]
)]
pub(crate) struct TwinDatabase {
    pub(crate) services: [ServiceName; 2],
    pub(crate) data: String,
}

impl From<TwinDatabase> for UserError {
    fn from(error: TwinDatabase) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
            .with("service", &error.services[1])
            .with("reason", "split_data")
    }
}
