//! Defines the errors for moving volumes, selecting one node's copy of a volume, placing one-off containers and
//! splitting databases.

use jaco_types::{DeploymentName, Divergence, ErrorCode, Hostname, NodeMark, ReplicaId, ServiceName, UserError};

/// Why a volume move would lose data or leave a replica without a node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error(
        "no replica stores its data in {volume} on the source node; run `jaco volume list` to see where the volume \
         is in use"
    )]
    Unused { volume: String },
    #[error("{0} is not accepting new replicas; see `jaco node list`")]
    NotEligible(Hostname),
    #[error("{}", NodeMark::data_waits_message(host))]
    DataNotAccepted { host: String },
    #[error("cannot move service {service} to {to}: {obstacle}")]
    ServiceCannotMove { service: ServiceName, to: Hostname, obstacle: MoveObstacle },
    #[error("{to} already has data in {volume}")]
    AlreadyHasData { to: Hostname, volume: String },
    #[error(
        "{to} has a diverged copy of {name}, with {writes}; choose a different node. {}",
        Divergence::advice(name, to.as_str())
    )]
    Diverged { to: Hostname, name: String, writes: Divergence },
    #[error(
        "{to} already has different data for {name}; choose a different node, or back up that data with `jaco \
         volume backup` and run `jaco volume remove {volume} --node {to}`"
    )]
    ConflictingData { to: Hostname, name: String, volume: String },
    #[error("replica {0} of another deployment would keep using the old copy; stop its service first")]
    ForeignReplica(ReplicaId),
    #[error("{0} is being replaced; retry when the rollout has finished")]
    BeingReplaced(ReplicaId),
    #[error(
        "{0} also has an anonymous volume or a modified file that is not recorded yet, and a move would leave it \
         behind; retry when the replica is running and all nodes run version 0.0.3 or later"
    )]
    UnrecordedData(ReplicaId),
}

/// Why a service cannot move to a node together with its volumes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveObstacle {
    #[error("each of its replicas has its own volume; use backup and restore instead")]
    VolumePerReplica,
    #[error("its placement does not allow the destination node; first apply a placement that allows both nodes")]
    Placement,
    #[error("it writes to a host path")]
    WritesSystemPath,
    #[error("a host path that it mounts does not exist on the destination node")]
    MissingPath,
    #[error("it mounts a volume that is external or has driver_opts")]
    SpecialVolume,
    #[error("it mounts a replicated volume; move that volume instead")]
    Replicated,
    #[error("its network has a fixed subnet")]
    FixedSubnet,
    #[error(
        "it writes to a host path; copy that data to the destination node first, and select it with `jaco volume \
         use PATH --node NODE`"
    )]
    PathNotCopied,
}

impl From<MoveError> for UserError {
    fn from(error: MoveError) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
    }
}

/// Why a volume copy cannot be selected or abandoned. `name` is the user-facing volume name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("{name} was abandoned or restored in the meantime; see `jaco volume list`")]
    NotAwaited { name: String },
    #[error(
        "{host} was drained with --force or is being removed with --force, so no replica would use the data on that \
         node; run `jaco node uncordon {host}` first"
    )]
    NodeIsForced { host: String },
    #[error("no replica would use this copy of {name}; first apply its service with 0 replicas")]
    NotMissing { name: String },
    #[error("the copy on {host} is already the current copy")]
    AlreadyValid { host: String },
    #[error(
        "the copy on {host} still exists, and no replica is waiting for it; to empty it, stop its services and \
         delete its files"
    )]
    PathPresent { host: String },
    #[error(
        "the copy on {host} still exists, and no replica is waiting for it; to empty it, stop its services and \
         run `jaco volume remove`"
    )]
    VolumePresent { host: String },
    #[error(
        "several replicas share the copy on {host}, and all of them would abandon it; pass `--instead-of {host}` to \
         confirm"
    )]
    Shared { host: String },
    #[error("the replicas have copies on {}; select the copy to abandon with {flag}", hosts.join(", "))]
    Ambiguous { hosts: Vec<String>, flag: &'static str },
    #[error(
        "found no current copy of the volume to abandon; run `jaco volume list` to see the node and state of each copy"
    )]
    NotFound,
}

impl From<CopyError> for UserError {
    fn from(error: CopyError) -> Self {
        let code = match error {
            CopyError::NotAwaited { .. }
            | CopyError::NodeIsForced { .. }
            | CopyError::NotMissing { .. }
            | CopyError::AlreadyValid { .. }
            | CopyError::PathPresent { .. }
            | CopyError::VolumePresent { .. } => ErrorCode::Conflict,
            CopyError::Shared { .. } | CopyError::Ambiguous { .. } => ErrorCode::Usage,
            CopyError::NotFound => ErrorCode::VolumeNotFound,
        };
        UserError::new(code, error.to_string())
    }
}

/// Why a one-off container of a service cannot be placed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OneOffError {
    #[error(
        "service {0} sets `exclusive: true`, or shares the namespaces or mounts of another service; use `jaco exec` \
         instead"
    )]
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
    "service {service} stores a database in {data}, which JACO does not replicate. A second replica would either \
     serve an empty database to some clients, or corrupt the data by opening the same files. Keep one replica or, if \
     the database handles replication itself, pass --split-data to `jaco scale` or `jaco apply`"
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
    "{} and {} would run the same database on {data}, which would corrupt it; give each service its own volume, or \
     pass --split-data if only one of them opens the files",
    services[0],
    services[1]
)]
pub(crate) struct DuplicateDatabase {
    pub(crate) services: [ServiceName; 2],
    pub(crate) data: String,
}

impl From<DuplicateDatabase> for UserError {
    fn from(error: DuplicateDatabase) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
            .with("service", &error.services[1])
            .with("reason", "split_data")
    }
}
