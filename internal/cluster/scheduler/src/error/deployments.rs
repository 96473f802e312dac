//! Defines the errors for commands on deployments, services, rollouts and jobs.

use jaco_types::{DeploymentName, ErrorCode, Hostname, SecretName, ServiceName, Templates, UserError};

/// Maximum number of services that an error lists.
const SHOWN_SERVICES: usize = 20;

/// A deployment, or something that it needs, does not exist.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DeploymentError {
    #[error("there is no deployment {0:?}; `jaco status` lists those there are")]
    NotFound(DeploymentName),
    #[error(
        "deployment {name:?} has no revision before {active} that is known to have run; nothing was changed. `--to` \
         takes any of `jaco history {name}`"
    )]
    NoEarlierRevision { name: DeploymentName, active: u64 },
    #[error("deployment {name:?} has no stored revision {revision}; `jaco history {name}` lists those there are")]
    NoSuchRevision { name: DeploymentName, revision: u64 },
    #[error(
        "the cluster has no secret {0}; `jaco secret set {0}` makes it; a secret from a file changes with `jaco apply`"
    )]
    NoSuchSecret(SecretName),
    #[error(
        "{0:.300} names no replica; give an id of `jaco status`, or deployment/service for the first replica of a \
         service"
    )]
    NoSuchReplica(String),
}

impl From<DeploymentError> for UserError {
    fn from(error: DeploymentError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            DeploymentError::NotFound(name) => coded(ErrorCode::DeploymentNotFound).with("deployment", name),
            DeploymentError::NoEarlierRevision { name, .. } => {
                coded(ErrorCode::NoPreviousRevision).with("deployment", name)
            }
            DeploymentError::NoSuchRevision { name, revision } => {
                coded(ErrorCode::RevisionNotFound).with("deployment", name).with("revision", revision)
            }
            DeploymentError::NoSuchSecret(name) => coded(ErrorCode::SecretNotFound).with("secret", name),
            DeploymentError::NoSuchReplica(_) => coded(ErrorCode::ReplicaNotFound),
        }
    }
}

/// Why a service cannot be placed, scaled or stopped as requested.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ServiceError {
    #[error("deployment {deployment:?} has no service {service:?}; it has {}", listed(known))]
    Unknown { deployment: DeploymentName, service: ServiceName, known: Vec<ServiceName> },
    #[error(
        "service {service:?} is pinned to host {host:?}, which is no member of this cluster; `jaco cluster status` \
         shows those that are"
    )]
    UnknownHost { service: ServiceName, host: Hostname },
    #[error(
        "service {service:?} keeps data in a project file or a volume without a name, which a stop would delete: name \
         the volume in the manifest, or delete the data with `jaco scale {deployment}/{service}=0`"
    )]
    StopDeletesData { deployment: DeploymentName, service: ServiceName },
    #[error("{0} is a preview, with one replica of each service; `jaco stop` and `jaco start` work")]
    ScalesPreview(DeploymentName),
    #[error("{0:?} is a job and has no replicas; `jaco job run` starts it")]
    ScalesJob(ServiceName),
    #[error("{0:?} is a template of sandboxes; change its `pool` in jaco.yaml")]
    ScalesTemplate(ServiceName),
    #[error("service {0:?} has `autoscale`; change its `min` and `max` in jaco.yaml")]
    ScalesAutoscaled(ServiceName),
    #[error("service {0:?} runs once on every node: it has no number of replicas")]
    ScalesGlobal(ServiceName),
    #[error("{replicas} replicas of {service:?} do not fit its {hosts} hosts, one on each; add hosts in jaco.yaml")]
    TooFewHosts { service: ServiceName, replicas: u32, hosts: usize },
    #[error("service {0} lists its peers, and so has {most} replicas at most", most = Templates::MAX_PEERS)]
    TooManySiblings(ServiceName),
    #[error("the deployment would have {total} replicas, and the limit is {limit}")]
    TooManyReplicas { total: u64, limit: u64 },
}

fn listed(services: &[ServiceName]) -> String {
    Vec::from_iter(services.iter().take(SHOWN_SERVICES).map(ServiceName::as_str)).join(", ")
}

impl From<ServiceError> for UserError {
    fn from(error: ServiceError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            ServiceError::Unknown { service, .. } => coded(ErrorCode::UnknownService).with("service", service),
            ServiceError::UnknownHost { service, host } => {
                coded(ErrorCode::UnknownHost).with("service", service).with("host", host).with("field", "hosts")
            }
            ServiceError::ScalesPreview(_) => coded(ErrorCode::ValidationFailed),
            ServiceError::StopDeletesData { service, .. }
            | ServiceError::ScalesJob(service)
            | ServiceError::ScalesTemplate(service)
            | ServiceError::ScalesAutoscaled(service)
            | ServiceError::ScalesGlobal(service) => coded(ErrorCode::ValidationFailed).with("service", service),
            ServiceError::TooFewHosts { service, .. } => {
                coded(ErrorCode::ReplicasExceedPinnedHosts).with("service", service)
            }
            ServiceError::TooManySiblings(service) => coded(ErrorCode::RequestTooLarge).with("service", service),
            ServiceError::TooManyReplicas { limit, .. } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "replicas")
            }
        }
    }
}

/// Why a rollout cannot be paused, resumed or aborted, or a job cannot be run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RolloutError {
    #[error("revision {active} has become the active one meanwhile, so nothing was aborted")]
    Overtaken { active: u64 },
    #[error("no such rollout is under way; `jaco rollout status {0}` shows how the last one ended")]
    NoneOpen(DeploymentName),
    #[error("{0} is on its way back already, or has no revision to return to; apply a new one")]
    NoWayBack(DeploymentName),
    #[error("{deployment} has no job {job}; `jaco job list {deployment}` shows its jobs")]
    NoSuchJob { deployment: DeploymentName, job: ServiceName },
    #[error("the job is stopped; run `jaco start {deployment}/{job}` first")]
    JobStopped { deployment: DeploymentName, job: ServiceName },
    #[error(
        "the job runs already, and its `concurrency` allows no further run; see `jaco job list {deployment}/{job}`"
    )]
    JobRuns { deployment: DeploymentName, job: ServiceName },
}

impl From<RolloutError> for UserError {
    fn from(error: RolloutError) -> Self {
        let code = match error {
            RolloutError::NoWayBack(_) => ErrorCode::NoPreviousRevision,
            RolloutError::NoSuchJob { .. } => ErrorCode::UnknownService,
            RolloutError::Overtaken { .. }
            | RolloutError::NoneOpen(_)
            | RolloutError::JobStopped { .. }
            | RolloutError::JobRuns { .. } => ErrorCode::Conflict,
        };
        UserError::new(code, error.to_string())
    }
}
