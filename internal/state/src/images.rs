//! Answers which image a service runs where its revision alone does not say so.

use std::borrow::Cow;

use jaco_types::{
    ClusterMeta, DeploymentName, DeploymentRevision, ImageSource, LatePin, Node, PullPolicy, ServiceName, ServiceSpec,
};

use crate::view::View;

impl View {
    /// Whether the tag of a service can get a pin. An engine with the classic image store keeps one platform under the digest of an
    /// index, so an image for an emulator gets none.
    pub fn can_be_pinned(&self, service: &ServiceSpec) -> bool {
        let is_native = |platform: &String| {
            self.list::<Node>().all(|node| platform.split('/').nth(1) == Some(node.architecture.as_str()))
        };
        self.cluster().is_some_and(ClusterMeta::pins_images)
            && service.container.names_a_tag()
            && service.image_source == ImageSource::Registry
            && service.container.platform.as_ref().is_none_or(is_native)
    }

    /// Whether a service has no pin, and gets one at its first pull. With the other policies the nodes may have images of their own.
    pub fn is_pinned_by_pull(&self, service: &ServiceSpec) -> bool {
        service.container.digest.is_none()
            && matches!(service.pull_policy, PullPolicy::PreferRemote | PullPolicy::Always)
            && self.can_be_pinned(service)
    }

    /// A service of a stored revision, with the digest of its [`LatePin`] if it has one. That changes its hash, so it serves only to
    /// name the image.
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

    /// The services of all kept revisions, each [with its late pin](Self::with_late_pin).
    pub fn kept_services(&self) -> impl Iterator<Item = (&DeploymentRevision, &ServiceName, Cow<'_, ServiceSpec>)> {
        self.list::<DeploymentRevision>().flat_map(move |revision| {
            let services = revision.spec.services.iter();
            services
                .map(move |(name, service)| (revision, name, self.with_late_pin((&revision.deployment, name), service)))
        })
    }

    /// Whether a kept revision has the settings that the pin is for.
    pub fn needs_late_pin(&self, pin: &LatePin) -> bool {
        let revisions = self.of_deployment::<DeploymentRevision>(&pin.deployment);
        let mut services = revisions.filter_map(|revision| revision.spec.services.get(&pin.service));
        services.any(|service| service.hash() == pin.spec_hash)
    }
}
