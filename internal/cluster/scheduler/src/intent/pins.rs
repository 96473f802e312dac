//! Decides which image each service of a new revision runs: its current image, or the one that its tag currently points
//! to. Does no I/O.
//!
//! A service keeps its pinned digest (the one that its tag was resolved to) unless its containers are replaced anyway
//! or a user requests the tag's newer image. Scaling, failover and rollbacks therefore never change an image, and a
//! cluster upgrade restarts nothing. The caller resolves the tags from [`PinMode::tags`] in their registries, reads the
//! configurations of [`PinMode::images_to_compare`], and passes both to [`PinMode::pin`].
//!
//! A stateful service follows its tag automatically only if the new image is [known to be
//! compatible](super::data_images) with its data.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, ImageInfo, ImageSource, Mount, Node, Placement, PullPolicy,
    ReplicaDesired, Reschedule, ServiceName, ServiceSpec, UserError,
};

use super::data_images::{
    DataRisk, ImageConfigs, changed_images, data_risk, has_floating_version, is_database, predecessor,
    stateful_predecessor,
};
use super::pushes::pushed_for;
use crate::data::{written_by, written_copies};
use crate::error::{ArchitectureMismatch, ImageError};

/// The text that a dry run uses for the digest of an image that it does not build.
pub const NOT_BUILT: &str = "(to be built)";

/// The registry's response for each tag, or the reason why the lookup failed.
pub type Lookups = BTreeMap<String, Result<ImageInfo, String>>;

/// The command that creates the revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PinMode {
    /// `jaco restart`: only the restarted services check for a newer image.
    Restart,
    /// `jaco apply`: services with `pull_policy: always` also check.
    Apply,
    /// `jaco apply --pull`: all services check, except those with `pull_policy: never`.
    Pull,
}

impl PinMode {
    /// Returns the tags to resolve for this spec.
    pub fn tags(self, view: &View, spec: &DeploymentSpec) -> BTreeSet<String> {
        let to_resolve = spec.services.iter().filter(|(name, service)| self.resolves_tag(view, spec, name, service));
        to_resolve.map(|(_, service)| service.container.image.clone()).collect()
    }

    /// Returns the stateful services whose image would change, each with its old and its new pinned digest.
    pub fn images_to_compare(self, view: &View, spec: &DeploymentSpec, lookups: &Lookups) -> Vec<ServiceSpec> {
        let mut spec = spec.clone();
        self.apply_pushed_images(view, &mut spec);
        let requested = spec.clone();
        for (name, service) in &mut spec.services {
            if let Some(Ok(result)) = lookups.get(&service.container.image)
                && self.resolves_tag(view, &requested, name, service)
            {
                set_pin(service, Some(result.clone()));
            }
        }
        changed_images(view, &spec)
    }

    /// Writes the pinned digests into the spec, and returns a warning for each service that does not get the image that
    /// its tag points to.
    ///
    /// Errors: `image_pull_failed` if a tag cannot be resolved with `--pull`; `validation_failed` for an image that no
    /// node can run, or a built image that is incompatible with its database's files.
    pub fn pin(
        self,
        view: &View,
        spec: &mut DeploymentSpec,
        lookups: &Lookups,
        configs: &ImageConfigs,
    ) -> Result<Vec<UserError>, UserError> {
        self.apply_pushed_images(view, spec);
        let requested = spec.clone();
        let mut warnings = Vec::new();
        for (name, service) in &mut spec.services {
            let previous = active_service(view, &requested, name);
            if service.image_source == ImageSource::Cluster {
                check_architecture(view, (&requested.name, name), service)?;
                self.check_built_database(view, (&requested, name), service, configs)?;
                continue;
            }
            let mut lookup = lookups.get(&service.container.image);
            // Ignore a lookup that was made only for another service with the same tag.
            if lookup.is_some() && !self.resolves_tag(view, &requested, name, service) {
                lookup = None;
            }
            match lookup {
                Some(Ok(result)) => {
                    if let Some((kept, warning)) = self.held_back(view, (&requested, name), &result.digest, configs) {
                        set_pin(service, Some(kept));
                        warnings.push(warning.into());
                        continue;
                    }
                    set_pin(service, Some(result.clone()));
                    check_architecture(view, (&requested.name, name), service)?;
                }
                Some(Err(reason)) => {
                    set_pin(service, fallback_pin(view, (&requested, name), service));
                    let failure = self.failed_lookup(name, service, reason).into();
                    if self == PinMode::Pull {
                        return Err(failure);
                    }
                    warnings.extend((service.pull_policy != PullPolicy::Missing).then_some(failure));
                }
                None => {
                    let previous = previous.map(Cow::Borrowed).or_else(|| predecessor(view, &requested, name));
                    set_pin(service, previous.and_then(|previous| pin_for(service, &previous)));
                }
            }
        }
        pin_jobs(view, &requested, spec);
        Ok(warnings)
    }

    /// Returns the pinned digest that a service keeps although its tag has moved to `digest`, and the warning.
    ///
    /// Services that share a digest with a held-back service keep it too, so that a server and its clients run the same
    /// version.
    fn held_back(
        self,
        view: &View,
        (spec, name): (&DeploymentSpec, &ServiceName),
        digest: &str,
        configs: &ImageConfigs,
    ) -> Option<(ImageInfo, ImageError)> {
        let old_pin = |name: &ServiceName| {
            let service = spec.services.get(name).filter(|service| self.resolves_tag(view, spec, name, service))?;
            let previous = predecessor(view, spec, name)?;
            let is_requested = self == PinMode::Pull || service.pull_policy == PullPolicy::Always;
            pin_for(service, &previous).filter(|kept| !is_requested && kept.digest != digest)
        };
        let (kept, image) = (old_pin(name)?, &spec.services.get(name)?.container.image);
        let blocked_by = |(stateful_service, service): (&ServiceName, &ServiceSpec)| {
            let previous = stateful_predecessor(view, spec, stateful_service)?;
            old_pin(stateful_service).filter(|pin| pin.digest == kept.digest && service.container.image == *image)?;
            let risk = data_risk(configs, &kept.digest, digest)?;
            // If the images cannot be compared, hold back only databases. Otherwise, an application in a registry that
            // only Docker can reach could never be updated. A service that writes only to a volume declared by its
            // image counts as a database.
            let is_held =
                !matches!(risk, DataRisk::Unknown { .. }) || is_database(&previous, configs) || !previous.keeps_data();
            is_held.then(|| (stateful_service.clone(), risk.to_string()))
        };
        let (stateful_service, risk) =
            spec.services.get_key_value(name).into_iter().chain(&spec.services).find_map(blocked_by)?;
        Some((kept, ImageError::HeldBack { service: name.clone(), stateful_service, image: image.clone(), risk }))
    }

    /// Rejects a built image that is incompatible with its database's files, which can happen if its base image tag has
    /// moved. The old image cannot be kept instead, because it lacks the changes that the new one was built for.
    fn check_built_database(
        self,
        view: &View,
        (spec, name): (&DeploymentSpec, &ServiceName),
        service: &ServiceSpec,
        configs: &ImageConfigs,
    ) -> Result<(), UserError> {
        let is_requested = self != PinMode::Apply || service.pull_policy == PullPolicy::Always;
        let result = || {
            let previous = stateful_predecessor(view, spec, name).filter(|previous| previous.built_from.is_some())?;
            let (old, new) = (previous.container.pinned_digest()?, service.container.pinned_digest()?);
            let is_compared = old != new && new != NOT_BUILT && is_database(&previous, configs);
            data_risk(configs, old, new).filter(|_| is_compared)
        };
        match result() {
            Some(risk) if !is_requested && service.built_from.is_some() => {
                Err(ImageError::BaseVersionChanged { service: name.clone(), risk: risk.to_string() }.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Applies pushed images. A push is a request to deploy that image, so every apply uses it. A restart uses it for
    /// the restarted services and their jobs.
    fn apply_pushed_images(self, view: &View, spec: &mut DeploymentSpec) {
        let requested = spec.clone();
        let is_restarted = |(name, service): (&ServiceName, &ServiceSpec)| {
            service.has_pushed_image() && is_replaced(service, active_service(view, &requested, name))
        };
        for (name, service) in &mut spec.services {
            let applies_on_restart = || {
                let is_affected =
                    is_restarted((name, service)) || services_of_job(&requested, service).any(is_restarted);
                is_affected && !is_rolling_back(view, &requested)
            };
            if let Some(push) = pushed_for(view, &requested, service)
                && (self != PinMode::Restart || applies_on_restart())
            {
                service.image_source = ImageSource::Cluster;
                set_pin(
                    service,
                    Some(ImageInfo { digest: push.digest.clone(), architectures: push.architectures.clone() }),
                );
            }
        }
    }

    fn resolves_tag(self, view: &View, spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> bool {
        if self != PinMode::Restart && pushed_for(view, spec, service).is_some() {
            return false;
        }
        if !view.can_be_pinned(service) || services_of_job(spec, service).next().is_some() {
            return false;
        }
        let previous = active_service(view, spec, name);
        if self == PinMode::Restart {
            // A restart does not resolve the tag of a service that has no pinned digest, because the first digest would
            // look like a new image and trigger the `pre_deploy` jobs. Nor does it resolve tags during a rollback,
            // because a new image would run without those jobs.
            if is_rolling_back(view, spec) || previous.is_none_or(|previous| previous.container.digest.is_none()) {
                return false;
            }
        }
        match (service.pull_policy, self) {
            (PullPolicy::Never, _) => false,
            (_, PinMode::Pull) | (PullPolicy::Always, PinMode::Apply) => true,
            // Normally the tag is not resolved, because the nodes may have a local image with this name. However, a new
            // database must not get a different image on each node.
            (PullPolicy::Missing, _) => has_floating_version(service) && starts_empty(view, spec, name, service),
            (PullPolicy::Always | PullPolicy::PreferRemote, _) => is_replaced(service, previous),
        }
    }

    /// Returns the warning for a service whose tag could not be resolved or, with `--pull`, the error.
    fn failed_lookup(self, name: &ServiceName, service: &ServiceSpec, reason: &str) -> ImageError {
        let image = service.container.image.clone();
        let noun = if service.sandbox.is_some() { "template" } else { "service" };
        let reason = reason.to_owned();
        match (self, service.container.digest.clone()) {
            (PinMode::Pull, _) => ImageError::LookupFailed { service: name.clone(), image, reason },
            (_, Some(digest)) => ImageError::KeepsPinnedDigest { noun, service: name.clone(), image, digest, reason },
            (_, None) => ImageError::Unpinned { noun, service: name.clone(), image, reason },
        }
    }
}

/// Whether a service is known to start without data. A host path or an external volume may contain data that the node's
/// local image wrote.
fn starts_empty(view: &View, spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> bool {
    let is_external =
        |mount: &Mount| matches!(mount, Mount::Volume { source, .. } if !spec.is_self_contained_volume(source));
    let has_external_data =
        service.container.mounts.iter().any(is_external) || service.data_paths().any(|(_, is_written)| is_written);
    !has_external_data && predecessor(view, spec, name).is_none() && written_copies(view, spec, name).next().is_none()
}

fn is_rolling_back(view: &View, spec: &DeploymentSpec) -> bool {
    view.get::<Deployment>(spec.name.as_str()).is_some_and(|deployment| deployment.outcomes.is_returning)
}

fn active_service<'v>(view: &'v View, spec: &DeploymentSpec, name: &ServiceName) -> Option<&'v ServiceSpec> {
    view.active_spec(&spec.name)?.services.get(name)
}

/// Returns the digest for a service whose tag could not be resolved: one that the active revision has pinned for that
/// tag.
fn fallback_pin(
    view: &View,
    (spec, name): (&DeploymentSpec, &ServiceName),
    service: &ServiceSpec,
) -> Option<ImageInfo> {
    let previous = active_service(view, spec, name);
    if !is_replaced(service, previous) {
        return pin_for(service, previous?);
    }
    // An old image must not be mistaken for a freshly pulled one. The nodes pull the tag, and the rollout fails if they
    // cannot.
    if service.pull_policy == PullPolicy::Always {
        return None;
    }
    // The containers are replaced anyway, so a digest that was pinned at their first pull can become part of the spec.
    let mut others =
        previous.map(|previous| (name, previous)).into_iter().chain(&view.active_spec(&spec.name)?.services);
    others.find_map(|(name, other)| pin_for(service, &view.with_late_pin((&spec.name, name), other)))
}

/// Returns the services whose image a job runs: the service that it is a copy of, or else the services with the same
/// tag. Empty if `job` is not a job.
fn services_of_job<'s>(
    spec: &'s DeploymentSpec,
    job: &'s ServiceSpec,
) -> impl Iterator<Item = (&'s ServiceName, &'s ServiceSpec)> {
    spec.services.iter().filter(|(name, service)| {
        let runs_for_service = job.job.as_ref().is_some_and(|job| job.copy_of.as_ref().is_none_or(|of| of == *name));
        runs_for_service && service.job.is_none() && service.container.image == job.container.image
    })
}

/// Gives jobs the pinned digests of their services. A migration must come from the revision that it precedes, never
/// from a newer image.
fn pin_jobs(view: &View, requested: &DeploymentSpec, spec: &mut DeploymentSpec) {
    for (name, job) in requested.services.iter().filter(|(_, job)| job.image_source == ImageSource::Registry) {
        let has_new_pin = |(name, service): &(&ServiceName, &ServiceSpec)| {
            active_service(view, requested, name)
                .is_none_or(|previous| previous.container.digest != service.container.digest)
        };
        let is_changed = is_replaced(job, active_service(view, requested, name));
        let mut source = services_of_job(spec, job).find(has_new_pin);
        if source.is_none() && is_changed {
            source = services_of_job(spec, job).next();
        }
        if let Some(pin) = source.map(|(_, service)| pin_for(job, service))
            && let Some(job) = spec.services.get_mut(name)
        {
            set_pin(job, pin);
        }
    }
}

/// Whether a service gets new containers even if its image is unchanged.
fn is_replaced(service: &ServiceSpec, previous: Option<&ServiceSpec>) -> bool {
    let Some(previous) = previous else { return true };
    // Manifests have no restart count, and an apply keeps the active revision's count.
    let mut same_image = ServiceSpec { restarts: service.restarts.max(previous.restarts), ..service.clone() };
    set_pin(&mut same_image, pin_for(service, previous));
    same_image.hash() != previous.hash()
}

/// Returns the pinned digest of `other`, if `service` can use it.
fn pin_for(service: &ServiceSpec, other: &ServiceSpec) -> Option<ImageInfo> {
    let own = &service.container;
    let others = &other.container;
    // A change to `missing` or `never` requests the nodes' local image.
    let wants_local = match service.pull_policy {
        PullPolicy::Never => true,
        PullPolicy::Missing => other.pull_policy != PullPolicy::Missing && !has_floating_version(service),
        PullPolicy::Always | PullPolicy::PreferRemote => false,
    };
    let is_same =
        own.image == others.image && own.platform == others.platform && service.image_source == other.image_source;
    if (wants_local && service.image_source == ImageSource::Registry) || !is_same {
        return None;
    }
    Some(ImageInfo { digest: other.container.digest.clone()?, architectures: other.architectures.clone() })
}

fn set_pin(service: &mut ServiceSpec, pin: Option<ImageInfo>) {
    let (digest, architectures) = pin.map(|pin| (pin.digest, pin.architectures)).unzip();
    service.container.digest = digest;
    service.architectures = architectures.unwrap_or_default();
}

/// Rejects an image that none of the service's nodes can run, or that is incompatible with the node of a global or
/// stateful replica.
fn check_architecture(
    view: &View,
    (deployment, name): (&DeploymentName, &ServiceName),
    service: &ServiceSpec,
) -> Result<(), UserError> {
    let reject = |mismatch| {
        let image = service.container.image.clone();
        let built_for = service.architectures.clone();
        Err(ImageError::WrongArchitecture { service: name.clone(), image, built_for, mismatch }.into())
    };
    let is_in_hosts = |node: &Node| match &service.placement {
        Placement::Hosts(hosts) => hosts.contains(&node.hostname),
        Placement::Spread | Placement::Pack | Placement::Global => true,
    };
    let is_allowed = |node: &&Node| is_in_hosts(node) && service.node_rules.unmet_by(node).is_none();
    let node_architectures =
        BTreeSet::from_iter(view.list::<Node>().filter(is_allowed).map(|node| node.architecture.as_str()));
    if !node_architectures.is_empty() && !node_architectures.iter().any(|architecture| service.runs_on(architecture)) {
        return reject(ArchitectureMismatch::AllNodes {
            architectures: node_architectures.into_iter().map(str::to_owned).collect(),
        });
    }
    let incompatible = view.list::<Node>().filter(is_allowed).filter(|node| !service.runs_on(&node.architecture));
    for Node { id, hostname, architecture, .. } in incompatible {
        let mut local_replicas = view.on_node::<ReplicaDesired>(*id);
        let Some(replica) =
            local_replicas.find(|replica| replica.deployment == *deployment && replica.service == *name)
        else {
            continue;
        };
        // Reject the image if such a node runs a global or stateful replica, which would be removed without a
        // replacement, before any health verification.
        if service.placement == Placement::Global {
            return reject(ArchitectureMismatch::GlobalServiceNode {
                hostname: hostname.clone(),
                architecture: architecture.clone(),
            });
        }
        if service.reschedule != Reschedule::Always && !written_by(view, replica).is_empty() {
            return reject(ArchitectureMismatch::NodeWithData {
                hostname: hostname.clone(),
                architecture: architecture.clone(),
            });
        }
    }
    Ok(())
}
