//! Defines the errors for previews (temporary copies of a deployment), and for deployments that would conflict with
//! previews.

use jaco_types::{DeploymentName, ErrorCode, NetworkName, SecretName, ServiceName, UserError};

/// Why a preview, or a deployment that would conflict with previews, is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PreviewError {
    #[error("{0} is not a valid preview name")]
    BadName(DeploymentName),
    #[error("deployment {0} not found; apply it first, because its `previews` settings define what a preview may use")]
    NoOriginal(DeploymentName),
    #[error("{0} is itself a preview and cannot have previews")]
    OriginalIsPreview(DeploymentName),
    #[error(
        "--ttl must be greater than 0 and at most {}, the original deployment's `previews.max_ttl`",
        in_largest_unit(*max_ms)
    )]
    BadTtl { max_ms: u64 },
    #[error("a preview can have at most {limit} {unit}, but this one has {count}")]
    TooLarge { unit: &'static str, limit: usize, count: usize },
    #[error("a preview of {original} may not use {resource}")]
    NotAllowed { original: DeploymentName, resource: Forbidden },
    #[error(
        "a preview may not use the cluster secret {secret}; create a separate secret, and apply {original} with \
         `previews: {{secrets: {{{secret}: OTHER}}}}` in jaco.yaml"
    )]
    SecretNotReplaced { original: DeploymentName, secret: SecretName },
    #[error(
        "service {service} requests host access through {}, which previews may not have; omit these settings for \
         previews",
        fields.join(",")
    )]
    HostAccessDenied { service: ServiceName, fields: Vec<&'static str> },
    #[error("service {0} is built with host networking, which previews may not use; omit that setting for previews")]
    BuildsOnHost(ServiceName),
    #[error(
        "{identity} lacks the host access permission, which the external volume {volume} in `previews.volumes` \
         requires"
    )]
    VolumeNeedsHostAccess { identity: String, volume: String },
    #[error("another deployment already serves {0}; choose a different --preview label or `previews.domain`")]
    DomainTaken(String),
    #[error("{0} is a preview; apply it with --preview, or choose a different name")]
    NameOfPreview(DeploymentName),
    #[error("the name {name} is reserved for a preview of {original}; choose a different name")]
    NameReserved { name: DeploymentName, original: DeploymentName },
    #[error("deployment {0} already exists and is not a preview; choose a different --preview label")]
    NameOfDeployment(DeploymentName),
    #[error("volume {0} was created by another deployment; choose a different --preview label")]
    ForeignVolume(String),
    #[error("volume {0} is left over from an earlier deployment; remove it, or choose a different --preview label")]
    LeftoverVolume(String),
    #[error(
        "an earlier preview named {name} is still being deleted, waiting for {}; retry in a moment, and if this \
         persists, run `jaco node status` there to see why; a node that is down must return or be removed",
        hosts_or_leader(hosts)
    )]
    CleanupPending { name: DeploymentName, hosts: Vec<String> },
    #[error(
        "{original} has reached its preview limit of {limit}; delete a preview, or raise `previews.max` and apply \
         {original}"
    )]
    TooMany { original: DeploymentName, limit: u32 },
    #[error(
        "too many deleted or expired previews of {0} are waiting for a node to delete their data; see `jaco node \
         list`"
    )]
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
    #[error("nodes outside its `previews.node_role`")]
    AnyRole,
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
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            PreviewError::BadName(_) => with_code(ErrorCode::ValidationFailed),
            PreviewError::NoOriginal(name) => with_code(ErrorCode::DeploymentNotFound).with("deployment", name),
            PreviewError::BadTtl { .. } => with_code(ErrorCode::ValidationFailed).with("field", "ttl"),
            PreviewError::TooLarge { unit, limit, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", unit)
            }
            PreviewError::TooMany { limit, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "previews")
            }
            PreviewError::NotAllowed { .. } => with_code(ErrorCode::PermissionDenied),
            PreviewError::SecretNotReplaced { .. } => with_code(ErrorCode::PermissionDenied).with("field", "secrets"),
            PreviewError::HostAccessDenied { service, fields } => {
                with_code(ErrorCode::PrivilegeDenied).with("service", service).with("fields", fields.join(","))
            }
            PreviewError::BuildsOnHost(service) => {
                with_code(ErrorCode::PrivilegeDenied).with("service", service).with("fields", "build.network")
            }
            PreviewError::VolumeNeedsHostAccess { .. } => {
                with_code(ErrorCode::PrivilegeDenied).with("fields", "previews.volumes")
            }
            PreviewError::DomainTaken(domain) => with_code(ErrorCode::RouteConflict).with("domain", domain),
            PreviewError::OriginalIsPreview(_)
            | PreviewError::NameOfPreview(_)
            | PreviewError::NameReserved { .. }
            | PreviewError::NameOfDeployment(_)
            | PreviewError::ForeignVolume(_)
            | PreviewError::LeftoverVolume(_)
            | PreviewError::CleanupPending { .. }
            | PreviewError::NoFreeSlot(_) => with_code(ErrorCode::Conflict),
        }
    }
}
