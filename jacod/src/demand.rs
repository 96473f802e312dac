//! Measures the requests and the containers that the leader's autoscaler and rebalancer decide by.
//!
//! A node without autoscaled services and without pressure only counts the answers of its routes.
//!
//! [`rates`] and [`route_answers`] do the reckoning; this file reads the ingress, the runtime and the clock for them.

mod rates;
mod route_answers;

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jaco_ingress::Ingress;
use jaco_proto::v1;
use jaco_runtime::{Runtime, Usage};
use jaco_state::{Store, View};
use jaco_types::{DeploymentName, NodeId, ReplicaDesired, Route, ServiceName, Stored, service_key};

use self::rates::{Counted, RequestRates};
use self::route_answers::{AnswerCounter, Counts, Reading};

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
    /// Of the routes of autoscaled services.
    rates: RequestRates,
    replicas: BTreeMap<String, v1::ReplicaDemand>,
    answers: AnswerCounter,
}

fn is_autoscaled(view: &View, deployment: &DeploymentName, service: &ServiceName) -> bool {
    view.active_spec(deployment).and_then(|spec| spec.services.get(service)?.autoscaling()).is_some()
}

fn replica_demand(used: &Usage) -> v1::ReplicaDemand {
    v1::ReplicaDemand { nano_cpus: (used.processors * 1e9) as u64, memory_bytes: used.memory_bytes }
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
        self.measured().replicas = replicas.map(|(id, used)| (id.into(), replica_demand(&used))).collect();
    }

    fn count_requests(&self, view: &View) {
        let mut measured = self.measured();
        let now = Instant::now();
        // Most nodes have no autoscaled service, and then need not read the counters.
        let stats = LazyCell::new(|| self.ingress.stats());
        let routes = view.list::<Route>().filter(|route| is_autoscaled(view, &route.deployment, &route.service));
        let counts = routes.take(MAX_ENTRIES).map(|route| Counted {
            route: route.key(),
            service: service_key(&route.deployment, &route.service),
            requests: stats.routes.get(&route.key()).map_or(0, |counters| counters.finished.requests.iter().sum()),
        });
        measured.rates.follow(counts, now);
    }

    /// The last measurement. Requests in flight are counted now, because they may be waiting for a sleeping service.
    pub(crate) fn demand(&self) -> Option<v1::Demand> {
        let view = self.store.view();
        let mut measured = self.measured();
        if view.count::<Route>() == 0 && measured.replicas.is_empty() {
            return None;
        }
        let stats = self.ingress.stats();
        let readings = view.list::<Route>().take(MAX_ENTRIES).filter_map(|route| {
            let by_status = stats.routes.get(&route.key())?.finished.requests;
            let [.., errors] = by_status;
            let counts = Counts { answers: by_status.iter().sum(), errors };
            Some((route.key(), Reading::of(&view, &route.deployment, counts)?))
        });
        let routes = measured.answers.follow(readings, Instant::now());
        let in_flight =
            |route: &str| stats.routes.get(route).map_or(0, |counters| counters.in_flight.max(counters.at_replicas));
        let services = measured.rates.by_service(in_flight);
        let demand = v1::Demand { services, replicas: measured.replicas.clone(), routes };
        (demand != v1::Demand::default()).then_some(demand)
    }
}
