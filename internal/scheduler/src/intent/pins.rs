//! Decides which image each service of a new revision runs: the one that it has, or the one that its tag has now. Pure.
//!
//! A service keeps its pin unless its containers are replaced anyway, or somebody asks for the tag's newer image. So scaling, failover
//! and the way back never change an image, and an upgrade of the cluster restarts nothing. The caller asks the registries for the tags of
//! [`Pinning::tags`], and gives their answers to [`Pinning::pin`].

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentName, DeploymentSpec, ErrorCode, ImageInfo, Node, Placement, PullPolicy, ReplicaDesired, Reschedule,
    ServiceName, ServiceSpec, UserError,
};

use crate::data::written_by;

/// For each tag the registry's answer, or why there is none.
pub type Lookups = BTreeMap<String, Result<ImageInfo, String>>;

/// The command that makes the revision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pinning {
    /// `jaco restart`: only the services that it restarts look for a newer image.
    Restart,
    /// `jaco apply`: those with `pull_policy: always` do so too.
    Apply,
    /// `jaco apply --pull`: all do, but for those with `pull_policy: never`.
    Pull,
}

impl Pinning {
    /// The tags to look up for this spec.
    pub fn tags(self, view: &View, spec: &DeploymentSpec) -> BTreeSet<String> {
        let active = view.active_spec(&spec.name);
        let looking = spec.services.iter().filter(|(name, service)| {
            self.looks_up(view, service, active.and_then(|active| active.services.get(*name)))
        });
        looking.map(|(_, service)| service.container.image.clone()).collect()
    }

    /// Writes the pins into the spec, and returns a warning for each pin that stays because its tag could not be looked up.
    ///
    /// Errors: `image_pull_failed` if that happens with `--pull`; `validation_failed` for an image that fits no node.
    pub fn pin(self, view: &View, spec: &mut DeploymentSpec, lookups: &Lookups) -> Result<Vec<UserError>, UserError> {
        let active = view.active_spec(&spec.name);
        let mut warnings = Vec::new();
        for (name, service) in &mut spec.services {
            let before = active.and_then(|active| active.services.get(name));
            let looks_up = self.looks_up(view, service, before);
            // A job belongs to the services with its tag: a migration must be that of the release that follows it.
            let follows = service.job.is_some() && service.pull_policy != PullPolicy::Never;
            match lookups.get(&service.container.image) {
                Some(Ok(found)) if looks_up || follows => {
                    set_pin(service, Some(found.clone()));
                    check_fits(view, (&spec.name, name), service)?;
                }
                Some(Err(why)) if looks_up => {
                    let others = active.into_iter().flat_map(|active| active.services.values());
                    let known = before.into_iter().chain(others).find_map(|other| pin_for(service, other));
                    warnings.extend(self.fall_back(name, service, before, known, why)?);
                }
                Some(_) | None => set_pin(service, before.and_then(|before| pin_for(service, before))),
            }
        }
        Ok(warnings)
    }

    fn looks_up(self, view: &View, service: &ServiceSpec, before: Option<&ServiceSpec>) -> bool {
        if !view.cluster().is_some_and(|cluster| cluster.pins_images()) || !service.container.names_a_tag() {
            return false;
        }
        match (service.pull_policy, self) {
            (PullPolicy::Never, _) => false,
            (_, Pinning::Pull) | (PullPolicy::Always, Pinning::Apply) => true,
            // The nodes may have an image of their own under this name.
            (PullPolicy::Missing, _) => false,
            (PullPolicy::Always | PullPolicy::PreferRemote, _) => is_replaced(service, before),
        }
    }

    /// Pins a service whose tag could not be looked up. `known` is a pin of that tag in the active revision.
    fn fall_back(
        self,
        name: &ServiceName,
        service: &mut ServiceSpec,
        before: Option<&ServiceSpec>,
        known: Option<ImageInfo>,
        why: &str,
    ) -> Result<Option<UserError>, UserError> {
        let is_replaced = is_replaced(service, before);
        // An old image must not pass for a pulled one: the nodes pull the tag, and the rollout fails if they cannot.
        let must_pull = is_replaced && service.pull_policy == PullPolicy::Always;
        // A pin would be the only reason for new containers.
        let stays_unpinned = !is_replaced && before.is_some_and(|before| before.container.digest.is_none());
        let kept = known.filter(|_| !must_pull && !stays_unpinned);
        set_pin(service, kept.clone());
        let Some(kept) = kept else { return Ok(None) };
        let image = &service.container.image;
        let error = |outcome: String| {
            let text = format!("image {image:?} cannot be looked up, so {outcome}: {why}");
            UserError::new(ErrorCode::ImagePullFailed, text).with("service", name).with("image", image)
        };
        if self == Pinning::Pull {
            return Err(error("nothing was applied".to_owned()));
        }
        Ok(Some(error(format!("service {name:?} stays on {:.19}", kept.digest))))
    }
}

/// Whether a service gets new containers even if its image stays.
fn is_replaced(service: &ServiceSpec, before: Option<&ServiceSpec>) -> bool {
    let Some(before) = before else { return true };
    // Manifests have no count of restarts, and an apply keeps the active one.
    let mut same_image = ServiceSpec { restarts: service.restarts.max(before.restarts), ..service.clone() };
    set_pin(&mut same_image, pin_for(service, before));
    same_image.hash() != before.hash()
}

/// The pin of `other`, if `service` can use it.
fn pin_for(service: &ServiceSpec, other: &ServiceSpec) -> Option<ImageInfo> {
    if service.container.image != other.container.image || service.pull_policy == PullPolicy::Never {
        return None;
    }
    Some(ImageInfo { digest: other.container.digest.clone()?, architectures: other.architectures.clone() })
}

fn set_pin(service: &mut ServiceSpec, pin: Option<ImageInfo>) {
    let (digest, architectures) = pin.map(|pin| (pin.digest, pin.architectures)).unzip();
    service.container.digest = digest;
    service.architectures = architectures.unwrap_or_default();
}

/// Refuses an image that none of the service's nodes can run, or not those with its data.
fn check_fits(
    view: &View,
    (deployment, name): (&DeploymentName, &ServiceName),
    service: &ServiceSpec,
) -> Result<(), UserError> {
    let refusal = |why: String| {
        let image = &service.container.image;
        let text = format!(
            "image {image:?} of service {name:?} is made for {}, and {why}; build it for that architecture, or set `platform` if \
             there is an emulator",
            Vec::from_iter(service.architectures.iter().map(String::as_str)).join(", ")
        );
        Err(UserError::new(ErrorCode::ValidationFailed, text).with("service", name).with("image", image))
    };
    let is_allowed = |node: &&Node| match &service.placement {
        Placement::Hosts(hosts) => hosts.contains(&node.hostname),
        Placement::Spread | Placement::Pack | Placement::Global => true,
    };
    let of_nodes = BTreeSet::from_iter(view.list::<Node>().filter(is_allowed).map(|node| node.architecture.as_str()));
    if !of_nodes.is_empty() && !of_nodes.iter().any(|architecture| service.runs_on(architecture)) {
        return refusal(format!("its nodes are {}", Vec::from_iter(of_nodes).join(", ")));
    }
    // Such a replica could neither stay nor go.
    let has_its_data = |node: &Node| {
        view.on_node::<ReplicaDesired>(node.id).any(|replica| {
            replica.deployment == *deployment && replica.service == *name && !written_by(view, replica).is_empty()
        })
    };
    let mut unfit = view.list::<Node>().filter(|node| !service.runs_on(&node.architecture));
    match unfit.find(|node| service.reschedule != Reschedule::Always && has_its_data(node)) {
        Some(node) => refusal(format!("its data is on {}, which is {}", node.hostname, node.architecture)),
        None => Ok(()),
    }
}
