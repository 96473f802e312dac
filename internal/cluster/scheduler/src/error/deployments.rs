//! Defines the errors for commands on deployments, services, rollouts and jobs.

use jaco_types::{DeploymentName, ErrorCode, Hostname, SecretName, ServiceName, Templates, UserError};

/// Maximum number of services that an error lists.
const MAX_LISTED_SERVICES: usize = 20;

/// A deployment, revision, secret or replica does not exist.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeploymentError {
    #[error("deployment {0:?} not found; run `jaco status` to list deployments")]
    NotFound(DeploymentName),
    #[error(
        "deployment {name:?} has no successful revision before revision {active}, so nothing was changed; \
         pass `--to` with a revision from `jaco history {name}`"
    )]
    NoEarlierRevision { name: DeploymentName, active: u64 },
    #[error(
        "revision {revision} of deployment {name:?} not found; run `jaco history {name}` to list the stored \
         revisions"
    )]
    NoSuchRevision { name: DeploymentName, revision: u64 },
    #[error(
        "secret {0} not found; create it with `jaco secret set {0}`, or run `jaco apply` to update a secret that \
         comes from a file"
    )]
    NoSuchSecret(SecretName),
    #[error(
        "replica {0:.300} not found; specify a replica ID from `jaco status`, or deployment/service for the first \
         replica of a service"
    )]
    NoSuchReplica(String),
}

impl From<DeploymentError> for UserError {
    fn from(error: DeploymentError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            DeploymentError::NotFound(name) => with_code(ErrorCode::DeploymentNotFound).with("deployment", name),
            DeploymentError::NoEarlierRevision { name, .. } => {
                with_code(ErrorCode::NoPreviousRevision).with("deployment", name)
            }
            DeploymentError::NoSuchRevision { name, revision } => {
                with_code(ErrorCode::RevisionNotFound).with("deployment", name).with("revision", revision)
            }
            DeploymentError::NoSuchSecret(name) => with_code(ErrorCode::SecretNotFound).with("secret", name),
            DeploymentError::NoSuchReplica(_) => with_code(ErrorCode::ReplicaNotFound),
        }
    }
}

/// Why a service cannot be placed, scaled or stopped as requested.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    #[error("service {service:?} not found in deployment {deployment:?}; its services are: {}", join_names(known))]
    Unknown { deployment: DeploymentName, service: ServiceName, known: Vec<ServiceName> },
    #[error(
        "service {service:?} is pinned to host {host:?}, which is not a member of this cluster; run `jaco cluster \
         status` to list the members"
    )]
    UnknownHost { service: ServiceName, host: Hostname },
    #[error(
        "stopping service {service:?} would delete the data in its anonymous volumes, or its changes to bind-mounted \
         files; use a named volume, or delete the data with `jaco scale {deployment}/{service}=0`"
    )]
    StopDeletesData { deployment: DeploymentName, service: ServiceName },
    #[error("cannot scale {0}: a preview runs one replica of each service; use `jaco stop` and `jaco start` instead")]
    ScalesPreview(DeploymentName),
    #[error("cannot scale {0:?}: it is a job and has no replicas; run it with `jaco job run`")]
    ScalesJob(ServiceName),
    #[error("cannot scale {0:?}: it is a sandbox template; change its `pool` in jaco.yaml")]
    ScalesTemplate(ServiceName),
    #[error("cannot scale service {0:?}: it uses `autoscale`; change its `min` and `max` in jaco.yaml")]
    ScalesAutoscaled(ServiceName),
    #[error("cannot scale service {0:?}: it is a global service, which runs one replica on every node")]
    ScalesGlobal(ServiceName),
    #[error(
        "cannot run {replicas} replicas of {service:?} on {hosts} {}, because each host runs at most one; add \
         hosts in jaco.yaml",
        if *hosts == 1 { "host" } else { "hosts" }
    )]
    TooFewHosts { service: ServiceName, replicas: u32, hosts: usize },
    #[error(
        "service {0} uses `.Replica.Peers`, so it can have at most {max} replicas",
        max = Templates::MAX_PEERS
    )]
    TooManyPeers(ServiceName),
    #[error("the deployment would have {total} replicas, which exceeds the limit of {limit}")]
    TooManyReplicas { total: u64, limit: u64 },
}

fn join_names(services: &[ServiceName]) -> String {
    Vec::from_iter(services.iter().take(MAX_LISTED_SERVICES).map(ServiceName::as_str)).join(", ")
}

impl From<ServiceError> for UserError {
    fn from(error: ServiceError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            ServiceError::Unknown { service, .. } => with_code(ErrorCode::UnknownService).with("service", service),
            ServiceError::UnknownHost { service, host } => {
                with_code(ErrorCode::UnknownHost).with("service", service).with("host", host).with("field", "hosts")
            }
            ServiceError::ScalesPreview(_) => with_code(ErrorCode::ValidationFailed),
            ServiceError::StopDeletesData { service, .. }
            | ServiceError::ScalesJob(service)
            | ServiceError::ScalesTemplate(service)
            | ServiceError::ScalesAutoscaled(service)
            | ServiceError::ScalesGlobal(service) => with_code(ErrorCode::ValidationFailed).with("service", service),
            ServiceError::TooFewHosts { service, .. } => {
                with_code(ErrorCode::ReplicasExceedPinnedHosts).with("service", service)
            }
            ServiceError::TooManyPeers(service) => with_code(ErrorCode::RequestTooLarge).with("service", service),
            ServiceError::TooManyReplicas { limit, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "replicas")
            }
        }
    }
}

/// Why a rollout cannot be paused, resumed or aborted, or a job cannot be run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RolloutError {
    #[error("nothing was aborted, because revision {active} became active in the meantime")]
    Superseded { active: u64 },
    #[error("no matching rollout is in progress; run `jaco rollout status {0}` to see the result of the last one")]
    NoneInProgress(DeploymentName),
    #[error("{0} is already rolling back, or has no revision to roll back to; apply a new revision")]
    NoRollbackTarget(DeploymentName),
    #[error("job {job} not found in deployment {deployment}; run `jaco job list {deployment}` to list its jobs")]
    NoSuchJob { deployment: DeploymentName, job: ServiceName },
    #[error("the job is stopped; run `jaco start {deployment}/{job}` first")]
    JobStopped { deployment: DeploymentName, job: ServiceName },
    #[error(
        "the job is already running, and its `concurrency` does not allow another run; see `jaco job list \
         {deployment}/{job}`"
    )]
    JobAlreadyRunning { deployment: DeploymentName, job: ServiceName },
}

impl From<RolloutError> for UserError {
    fn from(error: RolloutError) -> Self {
        let code = match error {
            RolloutError::NoRollbackTarget(_) => ErrorCode::NoPreviousRevision,
            RolloutError::NoSuchJob { .. } => ErrorCode::UnknownService,
            RolloutError::Superseded { .. }
            | RolloutError::NoneInProgress(_)
            | RolloutError::JobStopped { .. }
            | RolloutError::JobAlreadyRunning { .. } => ErrorCode::Conflict,
        };
        UserError::new(code, error.to_string())
    }
}
