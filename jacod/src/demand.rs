//! Measures demand (request counts from the ingress, and replica resource usage from Docker), which this node reports
//! to the leader for autoscaling and rebalancing.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use jaco_controlplane::{MeasuredDemand, RouteCounters};
use jaco_data_plane::DataPlane;
use jaco_ingress::RouteStats;
use jaco_proto::v1;
use jaco_runtime::{Runtime, Usage};
use jaco_state::Store;
use jaco_types::NodeId;

/// The measurement interval. Rates are averaged over this interval.
pub(crate) const DEMAND_INTERVAL: Duration = Duration::from_secs(3);

pub(crate) struct DemandMeter {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) runtime: Arc<Runtime>,
    pub(crate) measured: Mutex<MeasuredDemand>,
}

impl DemandMeter {
    fn measured(&self) -> MutexGuard<'_, MeasuredDemand> {
        self.measured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record_utilization(&self, utilization: f64) {
        self.measured().record_utilization(utilization);
    }

    pub(crate) async fn measure(&self) {
        self.data_plane.refresh_stats().await;
        let view = self.store.view();
        self.measured().count_requests(&view, self.counters(), Instant::now());
        let is_needed = self.measured().needs_usage(&view, self.node);
        let replicas = if is_needed { self.runtime.usage().await.replicas } else { BTreeMap::new() };
        self.measured().record_usage(replicas.into_iter().map(|(id, usage)| (id, replica_demand(&usage))));
    }

    pub(crate) fn demand(&self) -> Option<v1::Demand> {
        let view = self.store.view();
        self.measured().report(&view, self.counters(), Instant::now())
    }

    /// Reads the ingress statistics lazily, because most nodes have no autoscaled service and never need them.
    fn counters(&self) -> impl Fn(&str) -> Option<RouteCounters> {
        let stats = LazyCell::new(move || self.data_plane.stats());
        move |route: &str| stats.routes.get(route).map(route_counters)
    }
}

fn route_counters(stats: &RouteStats) -> RouteCounters {
    let by_status = stats.finished.requests;
    let [.., errors] = by_status;
    RouteCounters {
        responses: by_status.iter().sum(),
        errors,
        in_flight: stats.in_flight.max(stats.upstream_in_flight),
    }
}

fn replica_demand(usage: &Usage) -> v1::ReplicaDemand {
    v1::ReplicaDemand { nano_cpus: (usage.cpus * 1e9) as u64, memory_bytes: usage.memory_bytes }
}
