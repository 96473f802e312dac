//! Prevents an identity whose token is scoped to certain deployments from running the images of other deployments. Does
//! no I/O.
//!
//! All deployments share the nodes' local Docker images and the cluster's registry credentials. An image must therefore
//! come from a registry that resolved its name, and a repository that needs credentials must not belong to another
//! deployment.
//!
//! Only an apply is checked. The images of a stored revision were already authorized for its deployment.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use jaco_state::View;
use jaco_types::{
    Claim, ClaimKind, DeploymentRevision, DeploymentSpec, ImageSource, PullPolicy, PushedImage, RegistryCredential,
    Requester, ServiceSpec, UserError,
};

use super::ScopeCheck;
use crate::error::{ImageError, ImageViolation, ScopeViolation};
use crate::intent::Lookups;

/// The registry name under which Docker stores the cluster's own images.
const CLUSTER_REGISTRY: &str = "jaco.internal";
/// Docker Hub's official images are public, even if the cluster has Docker Hub credentials.
const OFFICIAL_IMAGES: &str = "docker.io/library/";

/// Authorizes the image names in the manifest. Must be called before they are resolved, because that uses the cluster's
/// registry credentials.
///
/// Errors: `permission_denied`.
pub fn authorize_image_names(view: &View, spec: &DeploymentSpec, requester: &Requester) -> Result<(), UserError> {
    let Some(scope) = ScopeCheck::of(view, spec, requester)? else { return Ok(()) };
    for (name, service) in &spec.services {
        let image = &service.container.image;
        if let Some(image_violation) = scope.image_violation(image) {
            return Err(ScopeViolation::Image {
                service: name.clone(),
                image: image.clone(),
                violation: image_violation,
            }
            .to_user_error(requester));
        }
    }
    Ok(())
}

/// Authorizes the images that still have no digest after pinning. For such an image, a node may run its local copy of
/// the tag, no matter who put it there.
///
/// Errors: `image_pull_failed` for a tag that could not be resolved, otherwise `permission_denied`.
pub fn authorize_unpinned_images(
    view: &View,
    spec: &DeploymentSpec,
    requester: &Requester,
    lookups: &Lookups,
) -> Result<(), UserError> {
    let Some(scope) = ScopeCheck::of(view, spec, requester)? else { return Ok(()) };
    for (name, service) in spec.services.iter().filter(|(_, service)| may_run_local_copy(service)) {
        let image = &service.container.image;
        if scope.has_local_copy(image) {
            continue;
        }
        return Err(match lookups.get(image) {
            Some(Err(reason)) => {
                ImageError::LookupFailed { service: name.clone(), image: image.clone(), reason: reason.clone() }.into()
            }
            Some(Ok(_)) | None => {
                ScopeViolation::LocalCopy { service: name.clone(), image: image.clone() }.to_user_error(requester)
            }
        });
    }
    Ok(())
}

/// Returns the repositories that this requester's builds may not read, for example with `FROM`. These are other
/// deployments' repositories that a node accesses with the cluster's credentials or has a local copy of, unless the
/// requester's own deployments also run them.
///
/// Errors: `permission_denied` for a deployment outside the scope.
pub fn forbidden_repositories(
    view: &View,
    spec: &DeploymentSpec,
    requester: &Requester,
) -> Result<BTreeSet<String>, UserError> {
    let Some(scope) = ScopeCheck::of(view, spec, requester)? else { return Ok(BTreeSet::new()) };
    let is_private = |service: &&ServiceSpec| {
        let image = &service.container.image;
        service.image_source == ImageSource::Registry
            && (digest_of(service).is_none()
                || RegistryCredential::for_image(view.list(), image).is_some()
                || scope.is_node_local(&host_of(image)))
    };
    let is_forbidden = |repository: &String| {
        !repository.starts_with(OFFICIAL_IMAGES)
            && !scope.granted_services().any(|own| is_in_repository(own, repository))
    };
    let private = scope.foreign_services().filter(is_private);
    Ok(private
        .filter_map(|service| RegistryCredential::repository_of(&service.container.image))
        .filter(is_forbidden)
        .collect())
}

/// Whether a node may run its local copy of the service's image. The cluster's own images are exempt: a manifest cannot
/// name them, so they appear in a spec only as the result of its build.
fn may_run_local_copy(service: &ServiceSpec) -> bool {
    let image = &service.container.image;
    digest_of(service).is_none() && service.pull_policy != PullPolicy::Always && host_of(image) != CLUSTER_REGISTRY
}

fn digest_of(service: &ServiceSpec) -> Option<&str> {
    service.container.digest.as_deref().or(service.container.image.split_once('@').map(|(_, digest)| digest))
}

/// Whether Docker may interpret the name as an image ID. Docker accepts any ID prefix if no tag has that name.
fn may_be_id(image: &str) -> bool {
    image.starts_with("sha256:") || image.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the host of an image's registry, in lowercase and without a port.
fn host_of(image: &str) -> String {
    let registry = RegistryCredential::registry_of(image).unwrap_or_default();
    let host = registry.rsplit_once(':').filter(|(_, port)| !port.contains(']')).map_or(&*registry, |(host, _)| host);
    host.trim_matches(['[', ']', '.']).to_owned()
}

fn is_in_repository(service: &ServiceSpec, repository: &str) -> bool {
    RegistryCredential::repository_of(&service.container.image).is_some_and(|own| own == repository)
}

impl<'a> ScopeCheck<'a> {
    fn granted_services(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        self.granted().flat_map(|spec| spec.services.values())
    }

    /// Returns the services of all stored revisions outside the scope.
    fn foreign_services(&self) -> impl Iterator<Item = &'a ServiceSpec> {
        let revisions = self.view.list::<DeploymentRevision>();
        let foreign = revisions.filter(|revision| !self.requester.deployments.allows(&revision.deployment));
        foreign.flat_map(|revision| revision.spec.services.values())
    }

    /// Returns the reason why the requester may not reference this image. A service that is built references no image.
    fn image_violation(&self, image: &str) -> Option<ImageViolation> {
        if image.is_empty() || self.granted_services().any(|service| service.container.image == image) {
            return None;
        }
        if may_be_id(image) {
            return Some(ImageViolation::MayBeId);
        }
        let Some(repository) = RegistryCredential::repository_of(image) else {
            return Some(ImageViolation::NoRepository);
        };
        let host = host_of(image);
        if host == CLUSTER_REGISTRY {
            return Some(ImageViolation::ReservedName);
        }
        // Docker may find an image by its digest under any name, and JACO's image store always does.
        if let Some((_, digest)) = image.split_once('@') {
            let uses_digest = |service: &ServiceSpec| {
                let has_no_registry = service.image_source == ImageSource::Cluster;
                digest_of(service) == Some(digest) && (has_no_registry || !is_in_repository(service, &repository))
            };
            if self.foreign_services().any(uses_digest)
                || self.view.list::<PushedImage>().any(|push| push.digest == digest)
            {
                return Some(ImageViolation::ForeignDigest);
            }
        }
        if let Some(push) = self.view.pushes_of(image).into_iter().find(|push| push.deployments.allows(&self.spec.name))
        {
            return if push.deployments.is_limited() { None } else { Some(ImageViolation::PushedForAll) };
        }
        if self.granted_services().any(|service| is_in_repository(service, &repository)) {
            return None;
        }
        if self.is_node_local(&host) {
            return Some(ImageViolation::LocalRegistry);
        }
        let needs_credentials = !repository.starts_with(OFFICIAL_IMAGES)
            && RegistryCredential::for_image(self.view.list(), image).is_some();
        if needs_credentials && self.foreign_services().any(|service| is_in_repository(service, &repository)) {
            return Some(ImageViolation::ForeignRepository);
        }
        None
    }

    /// Whether an address is in a container address range. Nodes can reach all such addresses.
    fn is_container_address(&self, address: Ipv4Addr) -> bool {
        let fixed = self.view.list::<Claim>().filter(|claim| claim.kind == ClaimKind::FixedSubnet);
        let fixed = fixed.filter_map(|claim| claim.key.parse::<ipnet::Ipv4Net>().ok());
        fixed
            .chain(self.view.cluster().into_iter().flat_map(jaco_types::ClusterMeta::pools))
            .any(|range| range.contains(&address))
    }

    fn is_node_local(&self, host: &str) -> bool {
        match host.parse::<IpAddr>().map(|address| address.to_canonical()) {
            Ok(address) if address.is_loopback() || address.is_unspecified() => true,
            Ok(IpAddr::V4(address)) => self.is_container_address(address),
            Ok(IpAddr::V6(_)) => false,
            Err(_) => host == "localhost" || host.ends_with(".localhost"),
        }
    }

    /// Whether the requester's deployments already run the nodes' local copies of this image, or of any image in its
    /// repository if no other deployment uses that repository.
    fn has_local_copy(&self, image: &str) -> bool {
        let granted = || self.granted_services().filter(|service| may_run_local_copy(service));
        let is_own = |repository: String| {
            granted().any(|service| is_in_repository(service, &repository))
                && !self.foreign_services().any(|service| is_in_repository(service, &repository))
        };
        granted().any(|service| service.container.image == image)
            || RegistryCredential::repository_of(image).is_some_and(is_own)
    }
}
