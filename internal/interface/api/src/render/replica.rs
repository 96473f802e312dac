//! Renders replicas by combining the scheduler's desired state with the state that the node reports.

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::is_port_skipped;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, ErrorCode, LastEnding, Node, NodeId, NodeStatus, Protocol, PublishedPort,
    ReplicaDesired, ReplicaId, ReplicaObserved, ReplicaRole, ReplicaState, ServiceName, ServiceSpec, SpecHash,
    StateChange,
};

use crate::replica_reports::{Reports, is_unobserved};

/// Selects replicas; `None` means any.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct ReplicaFilter<'a> {
    pub(crate) deployment: Option<&'a str>,
    pub(crate) service: Option<&'a str>,
    pub(crate) id: Option<&'a str>,
}

impl ReplicaFilter<'_> {
    fn accepts(&self, id: &ReplicaId, deployment: &DeploymentName, service: &ServiceName) -> bool {
        self.id.is_none_or(|wanted| wanted == id.as_str())
            && self.deployment.is_none_or(|wanted| wanted == deployment.as_str())
            && self.service.is_none_or(|wanted| wanted == service.as_str())
    }
}

/// Returns the nodes that run these replicas, or should run them.
pub(crate) fn nodes_of(view: &View, filter: ReplicaFilter<'_>) -> BTreeSet<NodeId> {
    let desired = view
        .list::<ReplicaDesired>()
        .filter(|replica| filter.accepts(&replica.id, &replica.deployment, &replica.service));
    let observed = view
        .list::<ReplicaObserved>()
        .filter(|replica| filter.accepts(&replica.id, &replica.deployment, &replica.service));
    desired.map(|replica| replica.node).chain(observed.map(|replica| replica.node)).collect()
}

/// Renders every selected replica that is desired or still reported by its node, sorted by ID.
pub(crate) fn replicas(view: &View, filter: ReplicaFilter<'_>, reports: &Reports) -> Vec<v1::Replica> {
    let mut list = Vec::new();
    let mut services = BTreeMap::new();
    for desired in view.list::<ReplicaDesired>() {
        // Job runs are listed with their jobs.
        if filter.accepts(&desired.id, &desired.deployment, &desired.service)
            && (!desired.is_run() || filter.id.is_some())
        {
            let service = services
                .entry((&desired.deployment, desired.revision, &desired.service))
                .or_insert_with(|| ServiceInfo::of(view, desired));
            list.push(desired_replica(view, desired, service, &reports.of(desired.node, desired.id.as_str())));
        }
    }
    for observed in view.list::<ReplicaObserved>() {
        let wanted = view.get::<ReplicaDesired>(observed.id.as_str()).is_some();
        if !wanted && filter.accepts(&observed.id, &observed.deployment, &observed.service) {
            list.push(terminating_replica(view, observed, &reports.of(observed.node, observed.id.as_str())));
        }
    }
    list.sort_by(|a, b| a.id.cmp(&b.id));
    list
}

/// The data that all replicas of one service and revision share. It is computed once, because a dependency's state
/// requires scanning all replicas.
struct ServiceInfo<'a> {
    /// The spec that they should run.
    spec: Option<&'a ServiceSpec>,
    /// The hash of the service's spec in the active revision.
    active_hash: Option<SpecHash>,
    depends_on: Vec<v1::DependsOn>,
}

impl<'a> ServiceInfo<'a> {
    fn of(view: &'a View, desired: &ReplicaDesired) -> ServiceInfo<'a> {
        let spec = view.spec(&desired.deployment, desired.revision).and_then(|all| all.services.get(&desired.service));
        let active = view.active_spec(&desired.deployment).and_then(|all| all.services.get(&desired.service));
        let depends_on = spec.map(|spec| depends_on(view, desired, spec)).unwrap_or_default();
        ServiceInfo { spec, active_hash: active.map(ServiceSpec::hash), depends_on }
    }
}

/// Returns whether the observed state describes the currently desired container.
pub(super) fn is_current(desired: &ReplicaDesired, observed: &ReplicaObserved) -> bool {
    observed.generation == desired.generation && observed.node == desired.node
}

fn desired_replica(
    view: &View,
    desired: &ReplicaDesired,
    service: &ServiceInfo<'_>,
    report: &v1::ReplicaReport,
) -> v1::Replica {
    let observed = view.get::<ReplicaObserved>(desired.id.as_str());
    let current = observed.filter(|observed| is_current(desired, observed));
    let ports = service.spec.into_iter().flat_map(|spec| &spec.ports);
    let mut replica = v1::Replica {
        id: desired.id.to_string(),
        deployment: desired.deployment.to_string(),
        service: desired.service.to_string(),
        index: desired.index.to_string(),
        host: desired.hostname.to_string(),
        image: service.spec.map(|spec| spec.container.image.clone()).unwrap_or_default(),
        revision: desired.revision,
        on_trial: current.is_some_and(|observed| observed.trial.is_some()),
        has_permanent_problem: !view.is_lost(desired.node)
            && current.is_some_and(ReplicaObserved::has_permanent_problem),
        spec_current: current.is_some() && service.active_hash.as_ref() == Some(&desired.spec_hash),
        depends_on: service.depends_on.clone(),
        is_extra: matches!(desired.role, ReplicaRole::Spare | ReplicaRole::OldCopy),
        // Until the node reports again, the reported state belongs to an earlier attempt.
        attempt: current.map_or(desired.attempt, |observed| observed.attempt),
        ports: ports.filter(|own| !is_port_skipped(view, &desired.deployment, own)).map(port).collect(),
        ..v1::Replica::default()
    };
    match (current, observed) {
        (Some(observed), _) => fill_observed(&mut replica, observed.state, observed),
        // The node still reports the previous container, which has not been replaced yet.
        (None, Some(observed)) => fill_observed(&mut replica, ReplicaState::Updating, observed),
        (None, None) => replica.state = v1::ReplicaState::Pending.into(),
    }
    if !desired.waiting_on.is_empty() && current.is_none_or(|observed| observed.container_id.is_none()) {
        fill_waiting(&mut replica, &desired.waiting_on);
    }
    if view.is_lost(desired.node) {
        fill_lost(&mut replica, view, desired);
    } else if is_unobserved(view, desired) {
        fill_unobserved(&mut replica, view, desired);
    }
    fill_report(&mut replica, report);
    replica
}

fn port(port: &PublishedPort) -> String {
    let protocol = match port.protocol {
        Protocol::Tcp => "",
        Protocol::Udp => "/udp",
    };
    let (first, suffix) = (port.host_port, port.binding.range_suffix());
    let bound = port.binding.addresses.iter().map(|address| std::net::SocketAddr::new(*address, first).to_string());
    let host = if port.binding.addresses.is_empty() { first.to_string() } else { Vec::from_iter(bound).join("+") };
    format!("{host}{suffix}->{}{suffix}{protocol}", port.target)
}

/// Renders a replica that is no longer desired, and whose container is being stopped.
fn terminating_replica(view: &View, observed: &ReplicaObserved, report: &v1::ReplicaReport) -> v1::Replica {
    let host = view.get::<Node>(&observed.node.to_string()).map(|node| node.hostname.to_string()).unwrap_or_default();
    let mut replica = v1::Replica {
        id: observed.id.to_string(),
        deployment: observed.deployment.to_string(),
        service: observed.service.to_string(),
        host,
        attempt: observed.attempt,
        ..v1::Replica::default()
    };
    fill_observed(&mut replica, ReplicaState::Stopped, observed);
    fill_report(&mut replica, report);
    replica
}

fn fill_observed(replica: &mut v1::Replica, state: ReplicaState, observed: &ReplicaObserved) {
    replica.state = v1::ReplicaState::from(state).into();
    replica.container_id = observed.container_id.clone();
    replica.restart_count = observed.restart_count;
    replica.code = observed.code.map(|code| code.as_str().to_owned());
    replica.message = observed.message.clone();
    replica.details = observed.details.clone();
    replica.started_at_ms = observed.started_at_ms;
    if !observed.image.is_empty() {
        replica.image = observed.image.clone();
    }
    replica.memory_kills_ms.clone_from(&observed.mishaps.memory_kills_ms);
    replica.last_ending = observed
        .mishaps
        .last_ending
        .map(|LastEnding { at_ms, exit_code, out_of_memory }| v1::LastEnding { at_ms, exit_code, out_of_memory });
    replica.state_history = observed.history.iter().map(state_change).collect();
}

fn fill_waiting(replica: &mut v1::Replica, waiting_on: &[ServiceName]) {
    let names: Vec<&str> = waiting_on.iter().map(ServiceName::as_str).collect();
    replica.state = v1::ReplicaState::Pending.into();
    replica.code = Some(ErrorCode::DependsOnUnmet.as_str().to_owned());
    replica.message = Some(format!("waiting for {}", names.join(", ")));
    replica.details = BTreeMap::from([("waiting_on".to_owned(), names.join(","))]);
}

fn fill_unobserved(replica: &mut v1::Replica, view: &View, desired: &ReplicaDesired) {
    let is_unresponsive = view.get::<NodeStatus>(&desired.node.to_string()).is_some_and(NodeStatus::is_unresponsive);
    let (code, component) = if is_unresponsive {
        (ErrorCode::Unreachable, "JACO daemon")
    } else {
        (ErrorCode::DockerError, "Docker daemon")
    };
    replica.state = v1::ReplicaState::Pending.into();
    replica.code = Some(code.as_str().to_owned());
    replica.message = Some(format!("state unknown: the {component} on {} is not responding", desired.hostname));
}

fn fill_lost(replica: &mut v1::Replica, view: &View, desired: &ReplicaDesired) {
    replica.state = v1::ReplicaState::Pending.into();
    replica.code = Some(ErrorCode::NodeDown.as_str().to_owned());
    replica.message = Some(format!("waiting for node {}, which is down", desired.hostname));
    replica.details = BTreeMap::from([("hostname".to_owned(), desired.hostname.to_string())]);
    if view.get::<Node>(&desired.node.to_string()).is_some() {
        return;
    }
    replica.message = Some(format!("was on node {}, which has left the cluster", desired.hostname));
    let status = view.get::<Deployment>(desired.deployment.as_str()).map(|deployment| &deployment.status_details);
    let has_detail =
        |key: &str, value: &str| status.and_then(|details| details.get(key)).is_some_and(|found| found == value);
    if has_detail("reason", ErrorCode::DataMissing.as_str()) {
        replica.code = Some(ErrorCode::DataMissing.as_str().to_owned());
        let is_about_service = has_detail("service", desired.service.as_str());
        let status_message = if is_about_service { status.and_then(|details| details.get("message")) } else { None };
        replica.message =
            jaco_controlplane::lost_data(view, desired).or(status_message.cloned()).or(replica.message.take());
    }
}

fn fill_report(replica: &mut v1::Replica, report: &v1::ReplicaReport) {
    replica.last_health_at_ms = report.last_health_at_ms;
    replica.last_attempt_at_ms = report.last_attempt_at_ms;
    replica.pull = report.pull;
}

fn state_change(change: &StateChange) -> v1::StateChange {
    v1::StateChange {
        state: v1::ReplicaState::from(change.state).into(),
        code: change.code.map(|code| code.as_str().to_owned()),
        at_ms: change.at_ms,
    }
}

fn depends_on(view: &View, desired: &ReplicaDesired, spec: &ServiceSpec) -> Vec<v1::DependsOn> {
    let skipped = view.get::<Deployment>(desired.deployment.as_str()).map(|deployment| &deployment.outcomes.skipped);
    spec.depends_on
        .iter()
        .map(|(service, dependency)| {
            let best = best_state(view, &desired.deployment, service);
            let is_skipped = skipped.is_some_and(|skipped| skipped.contains_key(service));
            let is_met = best.is_some_and(|state| dependency.condition.is_met_by(state))
                || (dependency.condition.is_met_before_health() && awaits_health(view, &desired.deployment, service));
            let satisfied = !dependency.required || is_skipped || is_met;
            v1::DependsOn {
                service: service.to_string(),
                condition: dependency.condition.as_str().to_owned(),
                state: best.map(|state| v1::ReplicaState::from(state).into()),
                satisfied,
            }
        })
        .collect()
}

fn awaits_health(view: &View, deployment: &DeploymentName, service: &ServiceName) -> bool {
    let replicas = view.replicas_of(deployment).filter(|desired| desired.service == *service);
    let mut observed = replicas.filter_map(|desired| view.get::<ReplicaObserved>(desired.id.as_str()));
    observed.any(ReplicaObserved::awaits_health)
}

/// Returns the state closest to `running` among a service's observed replicas.
fn best_state(view: &View, deployment: &DeploymentName, service: &ServiceName) -> Option<ReplicaState> {
    view.replicas_of(deployment)
        .filter(|desired| desired.service == *service)
        .filter_map(|desired| {
            let observed = view.get::<ReplicaObserved>(desired.id.as_str())?;
            Some(if view.is_lost(desired.node) || is_unobserved(view, desired) {
                ReplicaState::Pending
            } else if is_current(desired, observed) {
                observed.state
            } else {
                ReplicaState::Updating
            })
        })
        .min_by_key(|state| match state {
            ReplicaState::Running => 0,
            ReplicaState::Degraded => 1,
            ReplicaState::Updating => 2,
            ReplicaState::Pulling => 3,
            ReplicaState::Pending => 4,
            ReplicaState::Failed => 5,
            ReplicaState::Stopped | ReplicaState::Completed => 6,
        })
}
