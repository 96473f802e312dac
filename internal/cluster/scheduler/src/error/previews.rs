//! Defines the errors for previews, and for deployments that would conflict with previews.

use jaco_types::{DeploymentName, ErrorCode, NetworkName, SecretName, ServiceName, UserError};

/// Why a preview, or a deployment that would conflict with previews, is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PreviewError {
    #[error("{0} is no name of a preview")]
    BadName(DeploymentName),
    #[error("there is no deployment {0}, from which a preview would take its rules; apply that first")]
    NoOriginal(DeploymentName),
    #[error("{0} is a preview itself, and has none")]
    OriginalIsPreview(DeploymentName),
    #[error(
        "--ttl must be above 0 and at most {}, which is `previews.max_ttl` of the original",
        in_largest_unit(*max_ms)
    )]
    BadTtl { max_ms: u64 },
    #[error("a preview may have {limit} {unit}, and this one has {count}")]
    TooLarge { unit: &'static str, limit: usize, count: usize },
    #[error("a preview of {original} may not have {what}")]
    BeyondRules { original: DeploymentName, what: Forbidden },
    #[error(
        "a preview does not get the cluster's secret {secret}; set another secret, and apply {original} with \
         `previews: {{secrets: {{{secret}: OTHER}}}}` in jaco.yaml"
    )]
    SecretNotReplaced { original: DeploymentName, secret: SecretName },
    #[error(
        "service {service} reaches the host by {}, which no preview may; leave that out for previews",
        fields.join(",")
    )]
    ReachesHost { service: ServiceName, fields: Vec<&'static str> },
    #[error("service {0} is built in the host's network, which no preview may; leave that out for previews")]
    BuildsOnHost(ServiceName),
    #[error("{identity} may not reach the host, as the external volume {volume} in `previews.volumes` does")]
    OpensVolume { identity: String, volume: String },
    #[error("another deployment serves {0}; choose another label, or another `previews.domain`")]
    DomainTaken(String),
    #[error("{0} is a preview; apply it with --preview, or choose another name")]
    NameOfPreview(DeploymentName),
    #[error("the name {name} is kept for a preview of {original}; choose another")]
    NameKept { name: DeploymentName, original: DeploymentName },
    #[error("{0} is a deployment that is no preview; choose another label")]
    NameOfDeployment(DeploymentName),
    #[error("another deployment has made the volume {0}; choose another label")]
    ForeignVolume(String),
    #[error("an earlier deployment has left the volume {0}; remove it, or choose another label")]
    LeftVolume(String),
    #[error(
        "the end of an earlier {name} still waits for {}; try again in a moment. If that lasts, `jaco node status` \
         there says why; a node that is down must return or be removed",
        hosts_or_leader(hosts)
    )]
    StillEnding { name: DeploymentName, hosts: Vec<String> },
    #[error("{original} may have {limit} previews at once; delete one, or raise `previews.max` and apply {original}")]
    TooMany { original: DeploymentName, limit: u32 },
    #[error("too many ended previews of {0} wait for a node to delete their data; see `jaco node list`")]
    NoFreeSlot(DeploymentName),
}

/// Something that a preview uses and that its original deployment's rules do not allow.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Forbidden {
    #[error("the secret {0}")]
    Secret(SecretName),
    #[error("the volume {0}")]
    Volume(String),
    #[error("the network {0}")]
    Network(NetworkName),
    #[error("a schedule")]
    Schedule,
}

/// Formats a duration in the largest unit that divides it evenly, or else in seconds.
fn in_largest_unit(time_ms: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m")];
    let (unit_ms, unit) = units.into_iter().find(|(ms, _)| time_ms.is_multiple_of(*ms)).unwrap_or((1000, "s"));
    format!("{}{unit}", time_ms / unit_ms)
}

fn hosts_or_leader(hosts: &[String]) -> String {
    if hosts.is_empty() { "the leader".to_owned() } else { hosts.join(", ") }
}

impl From<PreviewError> for UserError {
    fn from(error: PreviewError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            PreviewError::BadName(_) => coded(ErrorCode::ValidationFailed),
            PreviewError::NoOriginal(name) => coded(ErrorCode::DeploymentNotFound).with("deployment", name),
            PreviewError::BadTtl { .. } => coded(ErrorCode::ValidationFailed).with("field", "ttl"),
            PreviewError::TooLarge { unit, limit, .. } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", unit)
            }
            PreviewError::TooMany { limit, .. } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "previews")
            }
            PreviewError::BeyondRules { .. } => coded(ErrorCode::PermissionDenied),
            PreviewError::SecretNotReplaced { .. } => coded(ErrorCode::PermissionDenied).with("field", "secrets"),
            PreviewError::ReachesHost { service, fields } => {
                coded(ErrorCode::PrivilegeDenied).with("service", service).with("fields", fields.join(","))
            }
            PreviewError::BuildsOnHost(service) => {
                coded(ErrorCode::PrivilegeDenied).with("service", service).with("fields", "build.network")
            }
            PreviewError::OpensVolume { .. } => coded(ErrorCode::PrivilegeDenied).with("fields", "previews.volumes"),
            PreviewError::DomainTaken(domain) => coded(ErrorCode::RouteConflict).with("domain", domain),
            PreviewError::OriginalIsPreview(_)
            | PreviewError::NameOfPreview(_)
            | PreviewError::NameKept { .. }
            | PreviewError::NameOfDeployment(_)
            | PreviewError::ForeignVolume(_)
            | PreviewError::LeftVolume(_)
            | PreviewError::StillEnding { .. }
            | PreviewError::NoFreeSlot(_) => coded(ErrorCode::Conflict),
        }
    }
}
