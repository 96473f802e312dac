//! Checks that a spec stays within the deployments that its requester's token is scoped to. Does no I/O.
//!
//! The rule: **a scoped identity may keep what its deployments already share with others, but may not add to it.** An
//! unscoped identity therefore grants a secret, a network or a domain by applying it once, and revokes it by applying a
//! spec without it.
//!
//! Host access settings are rejected by [`authorize_host_access`]. `volumes_from`, `links` and shared namespaces can refer
//! only to services of the same deployment, because the manifest has no syntax for others. Service discovery forwards
//! no query to a `dns` server on a network that the container has not joined.

mod images;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, Domain, Mount, NetworkName, Requester, Route, RouteSpec, UserError, VolumeCopy,
    is_time_zone_path,
};

use super::{AllowedBinds, authorize_host_access};
use crate::error::ScopeViolation;

pub use images::{authorize_image_names, authorize_unpinned_images, forbidden_repositories};

/// Checks that the requester's scope and the preview rules allow activating this spec. Errors reveal nothing about
/// other deployments.
///
/// Errors: `permission_denied` with the key in `details.field`; those of [`authorize_host_access`].
pub fn authorize_scope(view: &View, spec: &DeploymentSpec, requester: &Requester) -> Result<(), UserError> {
    let scope = ScopeCheck::of(view, spec, requester)?;
    crate::previews::validate(view, spec, requester)?;
    let Some(scope) = scope else { return Ok(()) };
    authorize_host_access(spec, requester, &AllowedBinds::of(view))?;
    scope.check().map_err(|violation| violation.to_user_error(requester))
}

/// A scoped requester's spec and the cluster state to check it against.
struct ScopeCheck<'a> {
    view: &'a View,
    spec: &'a DeploymentSpec,
    requester: &'a Requester,
}

impl<'a> ScopeCheck<'a> {
    /// Returns `None` for an unscoped requester.
    fn of(view: &'a View, spec: &'a DeploymentSpec, requester: &'a Requester) -> Result<Option<Self>, UserError> {
        requester.deployments.check(&requester.identity, spec.name.as_str())?;
        if !requester.deployments.is_limited() {
            return Ok(None);
        }
        Ok(Some(ScopeCheck { view, spec, requester }))
    }

    /// Returns the active specs within the scope. The requester can already access whatever these specs use, by running
    /// a command in their containers. A preview (a temporary copy of a deployment) may run the images of its original
    /// deployment.
    fn granted(&self) -> impl Iterator<Item = &'a DeploymentSpec> {
        let scope = &self.requester.deployments;
        scope.names().chain(scope.original_of(&self.spec.name)).filter_map(|name| self.view.active_spec(name))
    }

    fn check(&self) -> Result<(), ScopeViolation> {
        // Everything that a preview shares was granted by its original.
        if self.spec.preview.is_some() {
            return self.check_container_names();
        }
        self.check_secrets()?;
        self.check_preview_rules()?;
        self.check_networks()?;
        self.check_volumes()?;
        self.binds()?;
        self.check_container_names()?;
        self.spec.routes.iter().try_for_each(|route| self.route(route))
    }

    fn check_secrets(&self) -> Result<(), ScopeViolation> {
        for name in self.spec.external_secrets() {
            if !self.granted().flat_map(DeploymentSpec::external_secrets).any(|granted| granted == name) {
                return Err(ScopeViolation::Secret(name.clone()));
            }
        }
        Ok(())
    }

    /// Checks the `previews` rules in jaco.yaml, because the deployment's previews would gain access to whatever the
    /// rules name.
    fn check_preview_rules(&self) -> Result<(), ScopeViolation> {
        let Some(requested) = &self.spec.preview_rules else { return Ok(()) };
        let granted =
            self.view.active_spec(&self.spec.name).and_then(|active| active.preview_rules.clone()).unwrap_or_default();
        let has_new_secret =
            requested.secrets.values().any(|name| !granted.secrets.values().any(|known| known == name));
        let has_new_domain = requested.domain.is_some() && requested.domain != granted.domain;
        let has_new_network =
            requested.networks.values().any(|name| !granted.networks.values().any(|known| known == name));
        let has_new_data = !requested.paths.is_subset(&granted.paths) || !requested.volumes.is_subset(&granted.volumes);
        if has_new_secret || has_new_domain || has_new_network || has_new_data {
            return Err(ScopeViolation::PreviewRules);
        }
        Ok(())
    }

    /// Checks external networks, because a new DNS name on one could intercept the connections of its other members.
    fn check_networks(&self) -> Result<(), ScopeViolation> {
        let granted: Vec<_> = self.granted().flat_map(external_names).collect();
        match external_names(self.spec).into_iter().find(|requested| !granted.contains(requested)) {
            Some((network, name)) => {
                Err(ScopeViolation::NameInNetwork { network: network.clone(), name: name.to_owned() })
            }
            None => Ok(()),
        }
    }

    /// Checks volume names. A name's ownership record (`Claim`) is deleted with its deployment but the volume is not,
    /// so the `VolumeCopy` records determine whose data a name refers to.
    fn check_volumes(&self) -> Result<(), ScopeViolation> {
        let name = &self.spec.name;
        for key in self.spec.volumes.keys() {
            let requested = self.spec.volume_pattern(key);
            if self.granted().any(|spec| spec.volumes.keys().any(|key| spec.volume_pattern(key) == requested)) {
                continue;
            }
            let prefixes = [format!("jaco_{name}_"), format!("{name}_"), format!("{name}-")];
            if !prefixes.iter().any(|prefix| jaco_types::declared_volume_name(&requested).starts_with(prefix)) {
                return Err(ScopeViolation::ForeignVolumeName { volume: requested, deployment: name.clone() });
            }
            let mut foreign =
                self.view.list::<VolumeCopy>().filter(|copy| !self.requester.deployments.allows(&copy.deployment));
            if foreign.any(|copy| self.spec.is_volume_of(key, &copy.volume)) {
                return Err(ScopeViolation::TakenVolume(requested));
            }
        }
        Ok(())
    }

    /// Checks bind mounts, because the paths in the nodes' `allowed_binds` are the same for all deployments.
    fn binds(&self) -> Result<(), ScopeViolation> {
        for requested in binds(self.spec) {
            let path = requested.path;
            if !requested.writes && is_time_zone_path(path) {
                continue;
            }
            if !self.granted().flat_map(binds).any(|granted| granted.covers(requested)) {
                return Err(ScopeViolation::Bind(path.to_owned()));
            }
        }
        Ok(())
    }

    /// Checks container names, because claims do not cover every possible replica id, such as those of global replicas,
    /// standby replicas and job runs.
    fn check_container_names(&self) -> Result<(), ScopeViolation> {
        let foreign = self.view.list::<Deployment>().filter(|other| !self.requester.deployments.allows(&other.name));
        let taken: Vec<String> =
            foreign.filter_map(|other| self.view.active_spec(&other.name)).flat_map(id_prefixes).collect();
        let names = |spec: &'a DeploymentSpec| {
            id_prefixes(spec)
                .chain(spec.services.values().filter_map(|service| service.container.container_name.clone()))
        };
        for name in names(self.spec) {
            if taken.iter().any(|prefix| name.starts_with(prefix))
                && !self.granted().flat_map(names).any(|own| own == name)
            {
                return Err(ScopeViolation::ContainerName(name.trim_end_matches('-').to_owned()));
            }
        }
        Ok(())
    }

    /// Checks a route. A domain belongs to the deployments that serve it or, if none does, to those that serve its
    /// nearest parent domain. A deployment's preview domain counts as served by that deployment.
    fn route(&self, requested: &RouteSpec) -> Result<(), ScopeViolation> {
        let is_own = |route: &Route| self.requester.deployments.allows(&route.deployment);
        if self.view.get::<Route>(&Route::key_of(&requested.domain, &requested.path)).is_some_and(is_own) {
            return Ok(());
        }
        let served = self.view.list::<Route>().map(|route| (zone(&route.domain), &route.deployment));
        let preview_zones = self.view.list::<Deployment>().filter_map(|deployment| {
            let rules = self.view.active_spec(&deployment.name)?.preview_rules.as_ref()?;
            Some((zone(rules.domain.as_ref()?), &deployment.name))
        });
        let enclosing =
            Vec::from_iter(served.chain(preview_zones).filter(|(zone, _)| requested.domain.is_within(zone)));
        let nearest = enclosing.iter().map(|(zone, _)| zone.len()).max();
        let is_foreign = enclosing
            .iter()
            .any(|(zone, owner)| Some(zone.len()) == nearest && !self.requester.deployments.allows(owner));
        // Reject a wildcard that covers another deployment's route. It would obtain a certificate for its subdomains,
        // and receive their requests whenever they have no route.
        let covers_foreign =
            self.view.list::<Route>().any(|route| !is_own(route) && requested.domain.covers(&route.domain));
        if is_foreign || covers_foreign {
            return Err(ScopeViolation::Route { domain: requested.domain.clone(), path: requested.path.to_string() });
        }
        Ok(())
    }
}

fn zone(domain: &Domain) -> &str {
    domain.wildcard_base().unwrap_or(domain.as_str())
}

/// Returns the replica id prefix of each service.
fn id_prefixes(spec: &DeploymentSpec) -> impl Iterator<Item = String> {
    spec.services.keys().map(|service| format!("{}-{service}-", spec.name))
}

/// A bind mount of a host path.
#[derive(Clone, Copy)]
struct Bind<'a> {
    path: &'a str,
    writes: bool,
}

impl Bind<'_> {
    /// Whether this mount grants all the access that `other` needs.
    fn covers(self, other: Bind<'_>) -> bool {
        self.path == other.path && (self.writes || !other.writes)
    }
}

fn binds(spec: &DeploymentSpec) -> impl Iterator<Item = Bind<'_>> {
    spec.services.values().flat_map(|service| &service.container.mounts).filter_map(|mount| match mount {
        Mount::Bind { source, read_only, .. } => Some(Bind { path: source, writes: !read_only }),
        Mount::Volume { .. } | Mount::Anonymous { .. } | Mount::Tmpfs(_) | Mount::Project(_) => None,
    })
}

/// Returns the external networks that services join, with each DNS name that they have there.
fn external_names(spec: &DeploymentSpec) -> Vec<(&NetworkName, &str)> {
    let mut found = Vec::new();
    for (service, settings) in &spec.services {
        let container = &settings.container;
        for attachment in container.networks.values() {
            let Some(network) = &attachment.external else { continue };
            let extra_names = attachment.aliases.iter().chain(&container.container_name).chain(&container.hostname);
            found.push((network, service.as_str()));
            found.extend(extra_names.map(|name| (network, name.as_str())));
        }
    }
    found
}
