//! Defines the errors for a spec that exceeds the scope of a scoped token, which is restricted to certain deployments.
//! The messages reveal nothing about other deployments.

use jaco_types::{DeploymentName, Domain, NetworkName, Requester, SecretName, ServiceName, UserError};

/// Something that a scoped identity may not add or do. The text is a fragment, which `to_user_error` inserts into a
/// full message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScopeViolation {
    #[error("the cluster secret {0}")]
    Secret(SecretName),
    #[error("a secret, path, volume, network or domain for previews")]
    PreviewRules,
    #[error("{name} to the external network {network}")]
    NameInNetwork { network: NetworkName, name: String },
    #[error("the volume {volume}, whose `name` does not start with `{deployment}_` or `{deployment}-`")]
    ForeignVolumeName { volume: String, deployment: DeploymentName },
    #[error("the volume {0}, because that name is already in use")]
    TakenVolume(String),
    #[error("this bind mount of the host path {0}")]
    Bind(String),
    #[error("the container name {0}, because that name is already in use")]
    ContainerName(String),
    #[error("the route {domain}{path}, which overlaps a domain of another deployment")]
    Route { domain: Domain, path: String },
    #[error("the image {image:.200}, {violation}")]
    Image { service: ServiceName, image: String, violation: ImageViolation },
    #[error(
        "may not run a node's local copy of {image:.200}; set `pull_policy: always` on service {service}, or have \
         an unscoped identity apply it once"
    )]
    LocalCopy { service: ServiceName, image: String },
    #[error("may not create previews of {0}")]
    PreviewOf(DeploymentName),
    #[error("may apply {0} only with --preview")]
    NotAsPreview(DeploymentName),
}

/// Why a scoped identity may not reference an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageViolation {
    #[error("which Docker may interpret as an image ID unless it has a tag")]
    MayBeId,
    #[error("which does not name a repository")]
    NoRepository,
    #[error("because such names are reserved for the cluster")]
    ReservedName,
    #[error("which belongs to another deployment")]
    ForeignDigest,
    #[error(
        "because it was pushed without a deployment scope, and a scoped identity may add a pushed image only if the \
         push was scoped to this deployment"
    )]
    PushedForAll,
    #[error("whose registry runs on the node itself or in a container")]
    LocalRegistry,
    #[error("whose repository belongs to another deployment and is accessed with the cluster's registry credentials")]
    ForeignRepository,
}

impl ScopeViolation {
    /// Returns the `permission_denied` error for this requester. This is not a `From` implementation because the
    /// message names the requester's scope.
    pub(crate) fn to_user_error(&self, requester: &Requester) -> UserError {
        let text = self.to_string();
        let denied_to_add = |field| requester.deployments.denied_to_add(&requester.identity, field, &text);
        let denied_action = || requester.deployments.denied(&requester.identity, &text);
        match self {
            ScopeViolation::Secret(_) => denied_to_add("secrets"),
            ScopeViolation::PreviewRules => denied_to_add("previews"),
            ScopeViolation::NameInNetwork { .. } => denied_to_add("networks"),
            ScopeViolation::ForeignVolumeName { .. } | ScopeViolation::TakenVolume(_) | ScopeViolation::Bind(_) => {
                denied_to_add("volumes")
            }
            ScopeViolation::ContainerName(_) => denied_to_add("container_name"),
            ScopeViolation::Route { .. } => denied_to_add("routes"),
            ScopeViolation::Image { service, .. } => denied_to_add("image").with("service", service),
            ScopeViolation::LocalCopy { service, image } => {
                denied_action().with("field", "pull_policy").with("service", service).with("image", image)
            }
            ScopeViolation::PreviewOf(_) | ScopeViolation::NotAsPreview(_) => denied_action(),
        }
    }
}
