//! Defines the errors for a spec that exceeds the scope of a scoped token. The messages reveal nothing about other
//! deployments.

use jaco_types::{DeploymentName, Domain, NetworkName, Requester, SecretName, ServiceName, UserError};

/// Something that a scoped identity may not add or do. The text is a fragment that the scope inserts into a full
/// message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Excess {
    #[error("the cluster's secret {0}")]
    Secret(SecretName),
    #[error("a secret, a path, a volume, a network or a domain for previews")]
    PreviewRules,
    #[error("{name} to the external network {network}")]
    NameInNetwork { network: NetworkName, name: String },
    #[error("the volume {volume}, whose `name` begins with neither `{deployment}_` nor `{deployment}-`")]
    ForeignVolumeName { volume: String, deployment: DeploymentName },
    #[error("the volume {0}, as that name is taken")]
    TakenVolume(String),
    #[error("this mount of the node's path {0}")]
    Bind(String),
    #[error("the container name {0}, as that name is taken")]
    ContainerName(String),
    #[error("the route {domain}{path}, which overlaps a domain of another deployment")]
    Route { domain: Domain, path: String },
    #[error("the image {image:.200}, {objection}")]
    Image { service: ServiceName, image: String, objection: ImageObjection },
    #[error(
        "may not run a node's own copy of {image:.200}; give service {service} `pull_policy: always`, or let an \
         identity without a limit apply it once"
    )]
    LocalCopy { service: ServiceName, image: String },
    #[error("may not make previews of {0}")]
    PreviewOf(DeploymentName),
    #[error("may apply {0} only with --preview")]
    NotAsPreview(DeploymentName),
}

/// Why a scoped identity may not reference an image.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ImageObjection {
    #[error("which an engine may take for an id unless it has a tag")]
    MayBeId,
    #[error("which names no repository")]
    NoRepository,
    #[error("as such names are the cluster's own")]
    NameOfCluster,
    #[error("which is another deployment's")]
    ForeignDigest,
    #[error("which was pushed for all deployments")]
    PushedForAll,
    #[error("whose registry is on the node itself or in a container")]
    InnerRegistry,
    #[error("whose repository is behind a login of the cluster, and another deployment's")]
    ForeignRepository,
}

impl Excess {
    /// Returns the `permission_denied` error for this requester. This is not a `From` implementation because the
    /// message names the requester's scope.
    pub(crate) fn refusal(&self, by: &Requester) -> UserError {
        let text = self.to_string();
        let adds = |field| by.deployments.refusal_to_add(&by.identity, field, &text);
        let does = || by.deployments.refusal(&by.identity, &text);
        match self {
            Excess::Secret(_) => adds("secrets"),
            Excess::PreviewRules => adds("previews"),
            Excess::NameInNetwork { .. } => adds("networks"),
            Excess::ForeignVolumeName { .. } | Excess::TakenVolume(_) | Excess::Bind(_) => adds("volumes"),
            Excess::ContainerName(_) => adds("container_name"),
            Excess::Route { .. } => adds("routes"),
            Excess::Image { service, .. } => adds("image").with("service", service),
            Excess::LocalCopy { service, image } => {
                does().with("field", "pull_policy").with("service", service).with("image", image)
            }
            Excess::PreviewOf(_) | Excess::NotAsPreview(_) => does(),
        }
    }
}
