//! Determines which images the cluster needs, and which nodes keep them. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_registry_client::Repository;
use jaco_state::View;
use jaco_types::{
    Deployment, ErrorCode, ImageSource, Node, NodeId, NodeStatus, PullPolicy, PushedImage, ReplicaObserved,
    ServiceSpec, local_architecture,
};

use crate::digest::Digest;

/// The number of nodes that keep an image that has an upstream registry. Two tolerate a node failure while the registry
/// is unavailable; each further copy would cost disk space on another node.
const UPSTREAM_IMAGE_COPIES: usize = 2;

/// An image identified by its digest.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Image {
    /// The digest of its index or manifest.
    pub digest: Digest,
    /// The upstream repository, or `None` if the image exists only in the cluster.
    pub repository: Option<Repository>,
}

impl Image {
    /// Returns a service's image, if the service references it by digest and allows it to be pulled.
    pub fn of(service: &ServiceSpec) -> Option<Image> {
        let digest = service.container.pinned_digest()?.parse().ok()?;
        let repository = match service.image_source {
            ImageSource::Cluster => None,
            ImageSource::Registry if service.pull_policy == PullPolicy::Never => return None,
            ImageSource::Registry => Some(Repository::of(&service.container.image)?),
        };
        Some(Image { digest, repository })
    }
}

/// An image that is referenced by a deployment revision that the cluster still stores (a *retained* revision).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NeededImage {
    /// The image.
    pub image: Image,
    /// Whether an active revision references the image.
    pub is_active: bool,
}

/// Returns the images of all retained revisions, and the pushed images that are waiting for an apply.
pub fn needed_images(view: &View) -> BTreeMap<Digest, NeededImage> {
    let mut all = BTreeMap::new();
    for (revision, _, service) in view.retained_services() {
        let Some(image) = Image::of(&service) else { continue };
        let deployment = view.get::<Deployment>(revision.deployment.as_str());
        let is_active = deployment.is_some_and(|deployment| deployment.active_revision == revision.revision);
        let needed = all.entry(image.digest).or_insert(NeededImage { image: image.clone(), is_active });
        needed.is_active |= is_active;
        if image.repository.is_none() {
            needed.image = image;
        }
    }
    for digest in view.list::<PushedImage>().filter_map(|push| push.digest.parse().ok()) {
        let image = Image { digest, repository: None };
        let needed = all.entry(digest).or_insert(NeededImage { image: image.clone(), is_active: false });
        needed.image = image;
    }
    all
}

/// Returns the responsive managers in rendezvous hash order for `key`. Any two nodes have the same relative order in every
/// view, so nodes that query only their predecessors never deadlock.
pub(crate) fn ranked<'v>(view: &'v View, local_node: NodeId, key: &str) -> Vec<&'v Node> {
    let is_responsive = |node: &&Node| {
        node.id == local_node
            || view.get::<NodeStatus>(&node.id.to_string()).is_none_or(|status| !status.is_unresponsive())
    };
    let mut nodes = Vec::from_iter(view.managers().filter(is_responsive));
    nodes.sort_by_cached_key(|node| Digest::of(format!("{key} {}", node.id).as_bytes()));
    nodes
}

/// Whether this node must keep a complete copy. An image without an upstream registry is kept by all Raft voters. If
/// there is only one voter, all managers keep it, because that voter may be about to be replaced.
pub(crate) fn is_keeper(view: &View, local_node: NodeId, voters: &[NodeId], image: &Image) -> bool {
    if view.worker(local_node).is_some() {
        return false;
    }
    let Some(repository) = &image.repository else { return voters.contains(&local_node) || voters.len() < 2 };
    keepers(view, local_node, repository).any(|node| node.id == local_node)
}

/// Returns the nodes that keep a repository's images. All images of a repository use the same nodes, because they share
/// layers.
pub(crate) fn keepers<'v>(
    view: &'v View,
    local_node: NodeId,
    repository: &Repository,
) -> impl Iterator<Item = &'v Node> + use<'v> {
    ranked(view, local_node, &repository.to_string()).into_iter().take(UPSTREAM_IMAGE_COPIES)
}

/// Returns the images that replicas failed to pull. The nodes that keep them may be unable to reach the registry while
/// another node can.
pub(crate) fn failed_pulls(view: &View) -> BTreeSet<Digest> {
    let failed = view.list::<ReplicaObserved>().filter(|replica| replica.code == Some(ErrorCode::ImagePullFailed));
    let image = |replica: &ReplicaObserved| {
        let service = view.active_spec(&replica.deployment)?.services.get(&replica.service)?;
        Some(Image::of(&view.with_late_pin((&replica.deployment, &replica.service), service))?.digest)
    };
    failed.filter_map(image).collect()
}

/// Returns the architectures whose layers a complete copy of an image must include.
pub(crate) fn architectures(view: &View) -> BTreeSet<String> {
    let node_architectures = view.list::<Node>().map(|node| node.architecture.as_str());
    node_architectures.chain([local_architecture()]).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}
