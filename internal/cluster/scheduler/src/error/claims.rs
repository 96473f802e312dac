//! Defines the errors for conflicting routes, ports and names.

use jaco_types::{ClaimKind, DeploymentName, Domain, ErrorCode, InvalidName, ServiceName, UserError};

/// Why a deployment cannot claim a route, a port or a name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("{}", conflict_message(*kind, key, owner))]
    Taken { kind: ClaimKind, key: String, owner: DeploymentName },
    /// The spec itself uses the route, port or name twice. The second use is in `service`.
    #[error("{}", duplicate_message(*kind, key, service))]
    Duplicate { kind: ClaimKind, key: String, deployment: DeploymentName, service: ServiceName },
    #[error(
        "service {0:?} sets `container_name` and has more than one replica, but container names must be unique; \
         remove `container_name` or set `replicas: 1`"
    )]
    ContainerNameWithReplicas(ServiceName),
    #[error(
        "deployment {owner:?} serves {domain} with `tls: {tls}`, and a domain can have only one TLS mode; use the \
         same mode or a different domain"
    )]
    TlsModeMismatch { domain: String, tls: String, owner: DeploymentName },
    #[error("a route on {domain} would receive requests meant for the cluster dashboard; use a different domain")]
    DashboardDomain { domain: String },
    #[error("{domain} conflicts with {other} of deployment {owner}; sandboxes need a dedicated domain")]
    SandboxDomain { domain: Domain, other: Domain, owner: DeploymentName },
    #[error(
        "the `egress` of sandbox template {0} would use the same bridge name as another egress configuration; write \
         the same rules differently, for example by splitting a range in two"
    )]
    EgressBridgeCollision(ServiceName),
    #[error(transparent)]
    InvalidDomain(#[from] InvalidName),
}

fn subject_of(kind: ClaimKind) -> &'static str {
    match kind {
        ClaimKind::Route | ClaimKind::Domain => "route",
        ClaimKind::Port => "host port",
        ClaimKind::ContainerName => "container name",
        ClaimKind::NetworkName => "network name",
        ClaimKind::VolumeName => "volume name",
        ClaimKind::Subnet | ClaimKind::FixedSubnet => "subnet",
    }
}

fn conflict_message(kind: ClaimKind, key: &str, owner: &DeploymentName) -> String {
    let (subject, key) = (subject_of(kind), kind.display_key(key));
    let advice = match kind {
        ClaimKind::Route | ClaimKind::Domain => "use a different domain or path",
        ClaimKind::Port => "publish a different host port",
        ClaimKind::ContainerName => "rename this deployment, the service, or its `container_name`",
        ClaimKind::NetworkName => "rename this deployment or the network",
        ClaimKind::VolumeName => "rename the volume, declare it `external: true` to share it",
        ClaimKind::Subnet | ClaimKind::FixedSubnet => "choose a different subnet",
    };
    format!("{subject} {key:?} is already used by deployment {owner:?}; {advice}, or delete that deployment")
}

fn duplicate_message(kind: ClaimKind, key: &str, service: &ServiceName) -> String {
    let (subject, key) = (subject_of(kind), kind.display_key(key));
    format!(
        "{subject} {key:?} is used twice in this deployment, the second time by service {service}; change or remove \
         one of the two"
    )
}

fn code_of(kind: ClaimKind) -> ErrorCode {
    match kind {
        ClaimKind::Route | ClaimKind::Domain => ErrorCode::RouteConflict,
        ClaimKind::Port => ErrorCode::PortConflict,
        ClaimKind::ContainerName
        | ClaimKind::NetworkName
        | ClaimKind::VolumeName
        | ClaimKind::Subnet
        | ClaimKind::FixedSubnet => ErrorCode::NameConflict,
    }
}

impl From<ClaimError> for UserError {
    fn from(error: ClaimError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        let taken = |kind: ClaimKind, key: &str, owner: &DeploymentName| {
            with_code(code_of(kind)).with("kind", kind.as_str()).with("key", key).with("owner", owner)
        };
        match &error {
            ClaimError::Taken { kind, key, owner } => taken(*kind, key, owner),
            ClaimError::Duplicate { kind, key, deployment, service } => {
                taken(*kind, key, deployment).with("service", service)
            }
            ClaimError::ContainerNameWithReplicas(service) => with_code(ErrorCode::ValidationFailed)
                .with("service", service)
                .with("field", format!("services.{service}.container_name")),
            ClaimError::TlsModeMismatch { domain, tls, owner } => {
                with_code(ErrorCode::RouteConflict).with("domain", domain).with("tls", tls).with("owner", owner)
            }
            ClaimError::DashboardDomain { domain } => with_code(ErrorCode::RouteConflict).with("domain", domain),
            ClaimError::SandboxDomain { domain: own, owner, .. } => {
                with_code(ErrorCode::RouteConflict).with("domain", own).with("owner", owner)
            }
            ClaimError::EgressBridgeCollision(template) => with_code(ErrorCode::NameConflict).with("service", template),
            ClaimError::InvalidDomain(_) => with_code(ErrorCode::ValidationFailed),
        }
    }
}
