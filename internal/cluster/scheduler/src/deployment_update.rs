//! Compares a deployment's active revision with its last stable revision, the last one whose rollouts all completed.
//!
//! The header of `rollout.rs` describes rollouts end to end.

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, Permissions, PublishedPort, ReplicaDesired, Requester,
    RevisionKind, Role, Rollout, RolloutPolicy, RolloutState, RouteSpec, ServiceName, ServiceSpec,
};

use crate::cluster::{Availability, Cluster};
use crate::intent::{AllowedBinds, authorize_host_access};
use crate::resources::Reservation;

/// The update from the last stable revision to the active revision.
pub(crate) struct DeploymentUpdate<'a> {
    last_stable: Option<&'a DeploymentSpec>,
    /// Whether the active revision is the last stable revision.
    is_last_stable: bool,
    /// Whether the active revision is an earlier one, after an abort or `jaco rollback`.
    is_rolling_back: bool,
    /// Whether the identity that created the active revision lacks the permission for settings that give a container
    /// access to its node (host access).
    is_unprivileged: bool,
    /// Whether one of the rollouts repairs a broken service, and may therefore stay open indefinitely.
    has_open_repair: bool,
    /// Whether the active revision was created by a command such as `jaco scale`, rather than by an apply, a rollback
    /// or an abort.
    pub(crate) is_from_command: bool,
}

impl<'a> DeploymentUpdate<'a> {
    pub(crate) fn of(view: &'a View, deployment: &Deployment, active: &DeploymentRevision) -> Self {
        let outcomes = &deployment.outcomes;
        let has_open_repair = view
            .of_deployment::<Rollout>(&deployment.name)
            .any(|rollout| rollout.is_open() && !rollout.worked_before && rollout.target_revision == active.revision);
        DeploymentUpdate {
            last_stable: outcomes.baseline.and_then(|revision| view.spec(&deployment.name, revision)),
            is_last_stable: outcomes.baseline == Some(active.revision),
            is_rolling_back: outcomes.is_returning,
            is_unprivileged: active.limited_binds,
            has_open_repair,
            is_from_command: outcomes.last_abort.is_none()
                && !matches!(active.kind, RevisionKind::Apply | RevisionKind::Rollback),
        }
    }

    /// Whether a last stable revision exists and differs from the active revision.
    pub(crate) fn can_roll_back(&self) -> bool {
        self.last_stable.is_some() && !self.is_last_stable
    }

    /// Whether a replica that the update removes is kept until the update completes, so that it is still running after
    /// an abort.
    ///
    /// The replica is removed immediately if:
    /// - a new container may need its name or ports;
    /// - it reserves resources and has no anonymous volumes;
    /// - its node is draining, down or removed;
    /// - the update repairs a broken service, and may therefore never complete.
    pub(crate) fn keeps_until_complete(&self, cluster: &Cluster<'_>, replica: &ReplicaDesired) -> bool {
        let can_coexist = |service: &ServiceSpec| {
            service.start_first_blocker().is_none()
                && service.container.container_name.is_none()
                && (Reservation::of(service) == Reservation::default() || cluster.has_anonymous_volumes(replica))
        };
        self.can_roll_back()
            && !self.has_open_repair
            && cluster.availability(replica.node) == Availability::Active
            && self.stable_spec(&replica.service).is_some_and(can_coexist)
    }

    /// Whether a new service takes over a route or a published port from the last stable revision.
    pub(crate) fn takes_over(&self, spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> bool {
        let Some(last_stable) = self.last_stable else { return false };
        if last_stable.services.contains_key(name) {
            return false;
        }
        let mut routes = spec.routes.iter().filter(|route| route.service == *name);
        let mut old_ports = last_stable.services.values().flat_map(|old| &old.ports);
        let takes_route = |route: &RouteSpec| {
            last_stable.routes.iter().any(|old| old.domain == route.domain && old.path == route.path)
        };
        let is_taken = |old: &PublishedPort| {
            service.ports.iter().any(|port| port.protocol == old.protocol && port.host_port == old.host_port)
        };
        routes.any(takes_route) || old_ports.any(is_taken)
    }

    /// Returns the service's rollout policy: its `update_config`, or its `rollback_config` during a rollback.
    pub(crate) fn policy(&self, service: &ServiceSpec) -> RolloutPolicy {
        let update = service.update_config;
        let rollback = service.rollback_config;
        // A service whose containers must not overlap in an update must not overlap in a rollback either.
        let inherited = RolloutPolicy {
            order: rollback.order.or(update.order),
            monitor: rollback.monitor.or(update.monitor),
            ..rollback
        };
        if self.is_rolling_back { inherited } else { update }
    }

    /// Returns the reason, if any, why only an operator may roll back from `spec` to the last stable revision.
    pub(crate) fn abort_blocker(&self, view: &View, spec: &DeploymentSpec) -> Option<String> {
        let mut stopped = spec.services.iter().filter(|(_, service)| service.stopped.is_some()).map(|(name, _)| name);
        if let Some(name) =
            stopped.find(|name| self.stable_spec(name).is_some_and(|stable_spec| stable_spec.stopped.is_none()))
        {
            return Some(format!("it would start {name}, which was stopped"));
        }
        if self.would_regain_host_access(view) {
            return Some(
                "the last stable revision has host access, and the identity that created the active revision lacks \
                 that permission"
                    .to_owned(),
            );
        }
        None
    }

    /// Whether the last stable revision has host access while the identity that created the active revision lacks that
    /// permission. The failed containers may have written code to a volume, which the last stable revision would then
    /// run with its privileges.
    fn would_regain_host_access(&self, view: &View) -> bool {
        if !self.is_unprivileged {
            return false;
        }
        let Some(last_stable) = self.last_stable else { return false };
        let deployer = Requester::unscoped("", Permissions { role: Role::Deployer, allows_privileged: false });
        authorize_host_access(last_stable, &deployer, &AllowedBinds::of(view)).is_err()
    }

    /// Returns the service's spec in the last stable revision.
    pub(crate) fn stable_spec(&self, name: &ServiceName) -> Option<&'a ServiceSpec> {
        self.last_stable?.services.get(name)
    }

    /// Whether the service is new or its container settings changed.
    pub(crate) fn is_changed(&self, name: &ServiceName, service: &ServiceSpec) -> bool {
        !self.is_last_stable
            && self.stable_spec(name).is_none_or(|stable_spec| stable_spec.container_hash() != service.container_hash())
    }

    /// Returns the ports that this update newly publishes for an existing service.
    pub(crate) fn new_ports<'s>(
        &self,
        name: &ServiceName,
        service: &'s ServiceSpec,
    ) -> impl Iterator<Item = &'s PublishedPort> {
        let stable_spec = if self.is_last_stable { None } else { self.stable_spec(name) };
        service
            .ports
            .iter()
            .filter(move |port| stable_spec.is_some_and(|stable_spec| !stable_spec.ports.contains(port)))
    }

    /// Whether the `pre_deploy` jobs must run. A rollback skips them, because old migrations do not support a newer
    /// schema.
    pub(crate) fn needs_pre_deploy(&self, spec: &DeploymentSpec) -> bool {
        !self.is_last_stable
            && !self.is_rolling_back
            && self.last_stable.is_none_or(|last_stable| !have_same_containers(last_stable, spec))
    }
}

/// Whether the services and the `pre_deploy` jobs of two specs have the same container settings.
pub(crate) fn have_same_containers(a: &DeploymentSpec, b: &DeploymentSpec) -> bool {
    let [a, b] = [a, b].map(|spec| {
        let relevant =
            spec.services.iter().filter(|(_, service)| service.job.as_ref().is_none_or(|job| job.pre_deploy));
        relevant.map(|(name, service)| (name, service.container_hash(), service.job.is_some()))
    });
    a.eq(b)
}

/// Returns a new rollout to the active revision that starts at `now_ms`.
pub(crate) fn new_rollout(deployment: &Deployment, name: &ServiceName, service: &ServiceSpec, now_ms: u64) -> Rollout {
    Rollout {
        deployment: deployment.name.clone(),
        service: name.clone(),
        target_revision: deployment.active_revision,
        target_hash: service.hash(),
        state: RolloutState::InProgress,
        step: 0,
        total: 0,
        reason: String::new(),
        details: Default::default(),
        worked_before: false,
        started_at_ms: now_ms,
        batch_ended_at_ms: None,
        more_errors: None,
        aborted_by: None,
    }
}
