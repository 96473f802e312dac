//! Defines the errors for conflicting routes, ports and names.

use jaco_types::{ClaimKind, DeploymentName, Domain, ErrorCode, InvalidName, ServiceName, UserError};

/// Why a deployment cannot claim a route, a port or a name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error("{}", belongs_to(*kind, key, owner))]
    Taken { kind: ClaimKind, key: String, owner: DeploymentName },
    /// The spec itself uses it twice. The second use is in `service`.
    #[error("{}", belongs_to(*kind, key, deployment))]
    Twice { kind: ClaimKind, key: String, deployment: DeploymentName, service: ServiceName },
    #[error(
        "service {0:?} has `container_name` and more than one replica, and containers cannot share a name; remove \
         `container_name` or set `replicas: 1`"
    )]
    NameForSeveral(ServiceName),
    #[error(
        "deployment {owner:?} serves {domain} with `tls: {tls}`, and a domain has one TLS mode; use the same mode or \
         another domain"
    )]
    OtherTlsMode { domain: String, tls: String, owner: DeploymentName },
    #[error("a route on {domain} would get the requests for the cluster's dashboard; use another domain")]
    DomainOfDashboard { domain: String },
    #[error("{own} collides with {other} of the deployment {owner}: sandboxes need a domain of their own")]
    DomainOfSandboxes { own: Domain, other: Domain, owner: DeploymentName },
    #[error(
        "the `egress` of the template {0} would get the bridge of another egress; write it in another way, such as one \
         range in two halves"
    )]
    BridgeOfEgress(ServiceName),
    #[error(transparent)]
    InvalidDomain(#[from] InvalidName),
}

fn belongs_to(kind: ClaimKind, key: &str, owner: &DeploymentName) -> String {
    let (subject, way_out) = match kind {
        ClaimKind::Route | ClaimKind::Domain => ("the route", "use another domain or path"),
        ClaimKind::Port => ("the host port", "publish another host port"),
        ClaimKind::ContainerName => {
            ("the container name", "rename this deployment, the service, or its `container_name`")
        }
        ClaimKind::NetworkName => ("the network name", "rename this deployment or the network"),
        ClaimKind::VolumeName => ("the volume name", "rename the volume, or declare it `external: true` to share it"),
        ClaimKind::Subnet | ClaimKind::FixedSubnet => ("the subnet", "choose another one"),
    };
    format!("{subject} {key:?} belongs to deployment {owner:?}; {way_out}, or delete that deployment")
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
        let coded = |code| UserError::new(code, error.to_string());
        let taken = |kind: ClaimKind, key: &str, owner: &DeploymentName| {
            coded(code_of(kind)).with("kind", kind.as_str()).with("key", key).with("owner", owner)
        };
        match &error {
            ClaimError::Taken { kind, key, owner } => taken(*kind, key, owner),
            ClaimError::Twice { kind, key, deployment, service } => {
                taken(*kind, key, deployment).with("service", service)
            }
            ClaimError::NameForSeveral(service) => coded(ErrorCode::ValidationFailed)
                .with("service", service)
                .with("field", format!("services.{service}.container_name")),
            ClaimError::OtherTlsMode { domain, tls, owner } => {
                coded(ErrorCode::RouteConflict).with("domain", domain).with("tls", tls).with("owner", owner)
            }
            ClaimError::DomainOfDashboard { domain } => coded(ErrorCode::RouteConflict).with("domain", domain),
            ClaimError::DomainOfSandboxes { own, owner, .. } => {
                coded(ErrorCode::RouteConflict).with("domain", own).with("owner", owner)
            }
            ClaimError::BridgeOfEgress(template) => coded(ErrorCode::NameConflict).with("service", template),
            ClaimError::InvalidDomain(_) => coded(ErrorCode::ValidationFailed),
        }
    }
}
