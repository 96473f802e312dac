//! Chooses the replica count of autoscaled services from the usage that nodes report. Does no I/O.
//!
//! A count changes only if every measurement in a full window recommended the change, and only as far as all of them
//! agree. The windows are kept in the leader's memory, so a new leader waits for a full window. A request to a service
//! that is scaled to zero (sleeping) wakes it immediately.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Autoscale, Deployment, DeploymentStatus, Job, ReplicaRole, ReplicaState, Rollout, ServiceName, ServiceSpec,
    service_key,
};

use crate::service::observed;
use crate::usage::Usage;

/// Replicas are added above 110% of a target, and removed if the remaining replicas would stay below 90% of it.
const TOLERANCE: f64 = 0.1;

/// The autoscaler state for one leader term.
#[derive(Debug, Default)]
pub struct Autoscaler {
    trends: BTreeMap<String, Trend>,
}

/// Consecutive measurements that all recommended scaling up, scaling down, or no change.
#[derive(Debug, Clone, Copy)]
struct Trend {
    from: u32,
    /// The recommended count that is closest to `from`.
    to: u32,
    since: Duration,
}

impl Trend {
    fn continued(previous: Option<&Trend>, from: u32, to: u32, now: Duration) -> Trend {
        match previous.filter(|previous| previous.from == from && previous.to.cmp(&from) == to.cmp(&from)) {
            Some(previous) => Trend { to: std::cmp::min_by_key(previous.to, to, |to| to.abs_diff(from)), ..*previous },
            None => Trend { from, to, since: now },
        }
    }

    fn is_due(self, settings: Autoscale, now: Duration) -> bool {
        let has_lasted = |window_ms| now.saturating_sub(self.since) >= Duration::from_millis(window_ms);
        match self.to.cmp(&self.from) {
            Ordering::Greater => self.from == 0 || has_lasted(settings.scale_up_after_ms),
            Ordering::Less => has_lasted(settings.scale_down_after_ms),
            Ordering::Equal => false,
        }
    }
}

impl Autoscaler {
    /// Whether the last pass found an autoscaled service.
    pub fn has_services(&self) -> bool {
        !self.trends.is_empty()
    }

    /// Returns the scaling transactions that are due at `now`, which is on the leader's monotonic clock.
    pub fn pass(&mut self, view: &View, term: u64, now: Duration, usage: &Usage) -> Vec<Transaction> {
        let previous = std::mem::take(&mut self.trends);
        let mut transactions = Vec::new();
        for deployment in view.list::<Deployment>() {
            let mut due = Vec::new();
            let of_preview = Demand::of_preview(view, deployment, usage);
            for (name, service) in view.active_spec(&deployment.name).into_iter().flat_map(|spec| &spec.services) {
                let Some(settings) = service.autoscaling() else { continue };
                let key = service_key(&deployment.name, name);
                let current = deployment.replicas_of(name, service);
                let demand = of_preview.unwrap_or_else(|| Demand::of(view, deployment, name, usage));
                let (wanted, reason) = demand.recommendation(service, settings, current);
                let trend = Trend::continued(previous.get(&key), current, wanted, now);
                if trend.is_due(settings, now) {
                    due.push((name, trend, reason));
                }
                self.trends.insert(key, trend);
            }
            transactions.extend((!due.is_empty()).then(|| scale(view, term, deployment, due)));
        }
        transactions
    }
}

fn scale(view: &View, term: u64, deployment: &Deployment, due: Vec<(&ServiceName, Trend, String)>) -> Transaction {
    let mut transaction = crate::draft::begin(view, term, &deployment.name);
    let mut scaled = deployment.clone();
    for (name, Trend { from, to, .. }, reason) in due {
        scaled.autoscaled.insert(name.clone(), to);
        let subject = [("deployment", deployment.name.to_string()), ("service", name.to_string())];
        transaction.audit(
            "autoscale",
            subject.into_iter().chain([("from", from.to_string()), ("to", to.to_string()), ("reason", reason)]),
        );
    }
    transaction.put(scaled);
    transaction
}

/// The total load of a service.
#[derive(Debug, Clone, Copy, Default)]
struct Demand {
    nano_cpus: f64,
    memory: f64,
    requests_per_second: f64,
    has_requests: bool,
    /// The count below which the service must not currently scale down, regardless of its load.
    min_replicas: u32,
}

impl Demand {
    fn of(view: &View, deployment: &Deployment, name: &ServiceName, usage: &Usage) -> Self {
        let key = service_key(&deployment.name, name);
        let requests = usage.requests.get(&key).copied().unwrap_or_default();
        let mut demand = Demand {
            requests_per_second: requests.per_second,
            has_requests: requests.per_second > 0.0 || requests.in_flight > 0,
            ..Demand::default()
        };
        let mut is_uncertain = view.get::<Rollout>(&key).is_some_and(Rollout::is_open);
        for replica in view
            .replicas_of(&deployment.name)
            .filter(|replica| replica.service == *name && replica.role == ReplicaRole::Current)
        {
            let observation = observed(view, replica);
            match usage.replicas.get(&replica.id) {
                Some(used) => {
                    (demand.nano_cpus, demand.memory) =
                        (demand.nano_cpus + used.nano_cpus as f64, demand.memory + used.memory as f64)
                }
                // A missing measurement does not prove that the replica is idle.
                None => is_uncertain |= observation.is_none_or(|observation| observation.state != ReplicaState::Failed),
            }
            // Do not scale down past this replica, because the service would lose the data in its anonymous volumes.
            if observation.is_some_and(|observation| observation.has_anonymous_volumes) {
                demand.min_replicas = demand.min_replicas.max(replica.index.number().unwrap_or(0) + 1);
            }
        }
        Demand { min_replicas: if is_uncertain { u32::MAX } else { demand.min_replicas }, ..demand }
    }

    /// Returns the combined demand of a preview (a temporary copy of a deployment), or `None` for any other deployment.
    /// A preview's services sleep and wake together, because no request could wake a service without a route.
    fn of_preview(view: &View, deployment: &Deployment, usage: &Usage) -> Option<Self> {
        let spec = view.active_spec(&deployment.name).filter(|spec| spec.preview.is_some())?;
        let mut requests = spec.services.keys().filter_map(|name| usage.requests.get(&service_key(&spec.name, name)));
        let has_requests = requests.any(|requests| requests.per_second > 0.0 || requests.in_flight > 0);
        let has_active_run = view.of_deployment::<Job>(&spec.name).flat_map(|job| &job.runs).any(|run| run.is_active());
        let is_changing = deployment.status != DeploymentStatus::Active;
        Some(Demand { has_requests, min_replicas: u32::from(is_changing || has_active_run), ..Demand::default() })
    }

    /// Returns the recommended replica count for this load, and the reason.
    fn recommendation(&self, service: &ServiceSpec, settings: Autoscale, current: u32) -> (u32, String) {
        let resources = &service.container.resources;
        let share = |percent: u32, total: u64| total as f64 * f64::from(percent) / 100.0;
        let targets = [
            ("cpu", self.nano_cpus, settings.cpu.map(|percent| share(percent, resources.expected_nano_cpus()))),
            (
                "memory",
                self.memory,
                settings.memory.zip(resources.expected_memory()).map(|(percent, total)| share(percent, total)),
            ),
            ("requests_per_second", self.requests_per_second, settings.requests_per_second.map(f64::from)),
        ];
        // `exact` is the fractional replica count that just meets the tightest target.
        let needs = targets.into_iter().filter_map(|(name, used, target)| Some((name, used / target?)));
        let (target, exact) = needs.max_by(|a, b| a.1.total_cmp(&b.1)).unwrap_or(("load", 0.0));
        let by_load = if exact > f64::from(current) * (1.0 + TOLERANCE) {
            exact.ceil() as u32
        } else {
            current.min((exact / (1.0 - TOLERANCE)).ceil() as u32)
        };
        let (wanted, reason) = match (current, self.has_requests) {
            (0, true) => (1, "a request arrived".to_owned()),
            (_, false) if settings.min == 0 && by_load <= 1 => (0, "no requests".to_owned()),
            _ => {
                (by_load.max(1), format!("{target} at {:.0}% of its target", exact * 100.0 / f64::from(current.max(1))))
            }
        };
        (wanted.max(self.min_replicas.min(current)).max(settings.min).min(settings.max), reason)
    }
}
