//! Measures the requests and the containers that the leader's autoscaler and rebalancer decide by.
//!
//! A node without autoscaled services and without pressure only counts the answers of its routes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jaco_ingress::Ingress;
use jaco_proto::v1;
use jaco_runtime::Runtime;
use jaco_state::{Store, View};
use jaco_types::{
    Deployment, DeploymentName, NodeId, ReplicaDesired, ReplicaObserved, Rollout, Route, ServiceName, Stored,
    service_key,
};

use crate::route_answers::{AnswerCounter, Reading};

/// Time between two measurements. Rates are averages over this time.
pub(crate) const DEMAND_TICK: Duration = Duration::from_secs(3);
/// From this pressure on all containers are measured. It is below the pressure at which the rebalancer acts.
const BUSY: f64 = 0.7;
/// Maximum number of services, and of replicas, in a heartbeat.
const MAX_ENTRIES: usize = 2_000;

pub(crate) struct DemandMeter {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
    pub(crate) ingress: Arc<Ingress>,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) measured: Mutex<Measured>,
}

#[derive(Default)]
pub(crate) struct Measured {
    is_busy: bool,
    /// The routes of autoscaled services, by name.
    routes: BTreeMap<String, RouteRate>,
    replicas: BTreeMap<String, v1::ReplicaDemand>,
    answers: AnswerCounter,
}

struct RouteRate {
    service: String,
    counted: (Instant, u64),
    per_second: f64,
}

fn is_autoscaled(view: &View, deployment: &DeploymentName, service: &ServiceName) -> bool {
    view.active_spec(deployment).and_then(|spec| spec.services.get(service)?.autoscaling()).is_some()
}

fn reading(view: &View, deployment: &DeploymentName, counts: (u64, u64)) -> Option<Reading> {
    let open: Vec<&Rollout> = view.of_deployment::<Rollout>(deployment).filter(|rollout| rollout.is_open()).collect();
    let serves = |replica: &ReplicaDesired| {
        view.get::<ReplicaObserved>(replica.id.as_str()).is_some_and(|observed| observed.serving(replica).is_some())
    };
    let is_in_gap = open.iter().any(|rollout| {
        rollout.step < rollout.total
            && !view.replicas_of(deployment).any(|replica| replica.service == rollout.service && serves(replica))
    });
    let attempt = view.get::<Deployment>(deployment.as_str())?.attempt;
    Some(Reading { counts, attempt, is_rolling: !open.is_empty(), is_in_gap })
}

impl DemandMeter {
    fn measured(&self) -> MutexGuard<'_, Measured> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn note_pressure(&self, pressure: f64) {
        self.measured().is_busy = pressure >= BUSY;
    }

    pub(crate) async fn measure(&self) {
        let view = self.store.view();
        self.count_requests(&view);
        let is_needed = self.measured().is_busy
            || view
                .on_node::<ReplicaDesired>(self.node)
                .any(|replica| is_autoscaled(&view, &replica.deployment, &replica.service));
        let replicas = if is_needed { self.runtime.usage().await.replicas } else { BTreeMap::new() };
        let replicas = replicas.into_iter().take(MAX_ENTRIES);
        self.measured().replicas = replicas
            .map(|(id, used)| {
                (
                    id.into(),
                    v1::ReplicaDemand { nano_cpus: (used.processors * 1e9) as u64, memory_bytes: used.memory_bytes },
                )
            })
            .collect();
    }

    fn count_requests(&self, view: &View) {
        let (mut measured, now, mut stats) = (self.measured(), Instant::now(), None);
        let routes = view.list::<Route>().filter(|route| is_autoscaled(view, &route.deployment, &route.service));
        let rates = routes.take(MAX_ENTRIES).map(|route| {
            let counters = stats.get_or_insert_with(|| self.ingress.stats()).routes.get(&route.key());
            let count: u64 = counters.map_or(0, |counters| counters.finished.requests.iter().sum());
            let (then, before) = measured.routes.get(&route.key()).map_or((now, count), |rate| rate.counted);
            let per_second = count.saturating_sub(before) as f64 / (now - then).as_secs_f64().max(1.0);
            (
                route.key(),
                RouteRate {
                    service: service_key(&route.deployment, &route.service),
                    counted: (now, count),
                    per_second,
                },
            )
        });
        measured.routes = rates.collect();
    }

    /// The last measurement. Requests in flight are counted now, because they may be waiting for a sleeping service.
    pub(crate) fn demand(&self) -> Option<v1::Demand> {
        let (view, mut measured) = (self.store.view(), self.measured());
        if view.count::<Route>() == 0 && measured.replicas.is_empty() {
            return None;
        }
        let (stats, mut services) = (self.ingress.stats(), BTreeMap::<String, v1::ServiceDemand>::new());
        let readings = view.list::<Route>().take(MAX_ENTRIES).filter_map(|route| {
            let requests = stats.routes.get(&route.key())?.finished.requests;
            let [.., errors] = requests;
            Some((route.key(), reading(&view, &route.deployment, (requests.iter().sum(), errors))?))
        });
        let routes = measured.answers.follow(readings, Instant::now());
        for (name, rate) in &measured.routes {
            let sum = services.entry(rate.service.clone()).or_default();
            sum.per_second += rate.per_second;
            sum.in_flight += stats.routes.get(name).map_or(0, |counters| counters.in_flight.max(counters.at_replicas));
        }
        Some(v1::Demand { services, replicas: measured.replicas.clone(), routes })
            .filter(|demand| *demand != v1::Demand::default())
    }
}
