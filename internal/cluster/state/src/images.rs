//! Determines which image a service runs when its revision does not specify the image digest: resolves digests that
//! were pinned on the first pull, and pushed images.

use std::borrow::Cow;

use jaco_types::{
    ClusterMeta, DeploymentName, DeploymentRevision, ImageSource, LatePin, Node, PullPolicy, PushedImage, ServiceName,
    ServiceSpec, Stored,
};

use crate::view::View;

impl View {
    /// Returns whether a service's tag can be pinned to a digest. Docker's classic image store keeps only one platform
    /// per multi-platform index digest, so an image for an emulated platform is not pinned.
    pub fn can_be_pinned(&self, service: &ServiceSpec) -> bool {
        let is_native = |platform: &String| {
            self.list::<Node>().all(|node| platform.split('/').nth(1) == Some(node.architecture.as_str()))
        };
        self.cluster().is_some_and(ClusterMeta::pins_images)
            && service.container.is_tag_reference()
            && service.image_source == ImageSource::Registry
            && service.container.platform.as_ref().is_none_or(is_native)
    }

    /// Returns whether a service has no pinned digest, and is pinned on its first pull. This applies only to pull
    /// policies that try the registry first, because with the others each node may have its own local image.
    pub fn is_pinned_by_pull(&self, service: &ServiceSpec) -> bool {
        service.container.digest.is_none()
            && matches!(service.pull_policy, PullPolicy::PreferRemote | PullPolicy::Always)
            && self.can_be_pinned(service)
    }

    /// Returns a service of a stored revision, with the digest of its [`LatePin`] if it has one. Adding the digest
    /// changes the spec hash, so use the result only to identify the image.
    pub fn with_late_pin<'s>(
        &self,
        (deployment, name): (&DeploymentName, &ServiceName),
        service: &'s ServiceSpec,
    ) -> Cow<'s, ServiceSpec> {
        let mut service = Cow::Borrowed(service);
        if self.count::<LatePin>() > 0
            && self.is_pinned_by_pull(&service)
            && let Some(pin) = self.get::<LatePin>(&LatePin::key_of(deployment, name, &service.hash()))
        {
            service.to_mut().container.digest = Some(pin.digest.clone());
        }
        service
    }

    /// Returns the services of all retained revisions, each [with its late-pinned digest](Self::with_late_pin).
    pub fn retained_services(&self) -> impl Iterator<Item = (&DeploymentRevision, &ServiceName, Cow<'_, ServiceSpec>)> {
        self.list::<DeploymentRevision>().flat_map(move |revision| {
            let services = revision.spec.services.iter();
            services
                .map(move |(name, service)| (revision, name, self.with_late_pin((&revision.deployment, name), service)))
        })
    }

    /// Returns whether a retained revision still has the service spec that this pin applies to.
    pub fn needs_late_pin(&self, pin: &LatePin) -> bool {
        let revisions = self.of_deployment::<DeploymentRevision>(&pin.deployment);
        let mut services = revisions.filter_map(|revision| revision.spec.services.get(&pin.service));
        services.any(|service| service.hash() == pin.spec_hash)
    }

    /// Returns the images that were pushed with a tag, newest first.
    pub fn pushes_of(&self, image: &str) -> Vec<&PushedImage> {
        let prefix = PushedImage::prefix_of(image);
        let mut pushes = Vec::from_iter(self.list::<PushedImage>().filter(|push| push.key().starts_with(&prefix)));
        // Sort by log order, because the nodes' clocks may differ.
        pushes.sort_by_cached_key(|push| std::cmp::Reverse(self.version::<PushedImage>(&push.key())));
        pushes
    }

    /// Returns whether a retained revision runs a pushed image with this tag. Without the [`PushedImage`] record, the
    /// deployment's next apply would look up the tag in a registry.
    pub fn uses_tag_of(&self, push: &PushedImage) -> bool {
        let prefix = PushedImage::prefix_of(&push.image);
        let revisions =
            self.list::<DeploymentRevision>().filter(|revision| push.deployments.allows(&revision.deployment));
        let mut services = revisions.flat_map(|revision| revision.spec.services.values());
        services.any(|service| service.has_pushed_image() && PushedImage::prefix_of(&service.container.image) == prefix)
    }

    /// Returns whether a pushed image has expired without being used by an apply. `now_ms` is the time since the Unix
    /// epoch.
    pub fn is_expired(&self, push: &PushedImage, now_ms: u64) -> bool {
        now_ms.saturating_sub(push.pushed_at_ms) >= PushedImage::UNUSED_TTL_MS && !self.uses_tag_of(push)
    }
}
