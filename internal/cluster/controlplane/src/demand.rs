//! Collects the load metrics ("demand") that a node sends in its heartbeats for the leader's autoscaler and rebalancer.
//! Performs no I/O.
//!
//! A node with low utilization and no autoscaled services only counts the responses of its routes. The `scaling` module
//! sums the demand of all nodes.

mod rates;
mod route_responses;

use std::collections::BTreeMap;
use std::time::Instant;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DeploymentName, NodeId, ReplicaDesired, ReplicaId, Route, ServiceName, Stored, service_key};

use self::rates::{CounterSample, RequestRates};
use self::route_responses::{Counts, ResponseCounter, RouteSample};

/// At or above this utilization, all containers are measured. It is below the rebalancer's threshold.
const BUSY_THRESHOLD: f64 = 0.7;
/// Maximum number of services in a heartbeat. The same limit applies to replicas.
const MAX_ENTRIES: usize = 2_000;

/// Request counters of one route on this node's ingress.
#[derive(Debug, Clone, Copy)]
pub struct RouteCounters {
    /// Responses sent since the route was added to the ingress.
    pub responses: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
    /// Requests in flight.
    pub in_flight: u64,
}

/// The measurements of one node.
///
/// Methods look up a route in `counters` by its key, and only when they need it.
#[derive(Default)]
pub struct MeasuredDemand {
    is_busy: bool,
    /// Request rates of the routes of autoscaled services.
    rates: RequestRates,
    replicas: BTreeMap<String, v1::ReplicaDemand>,
    responses: ResponseCounter,
}

fn is_autoscaled(view: &View, deployment: &DeploymentName, service: &ServiceName) -> bool {
    view.active_spec(deployment).and_then(|spec| spec.services.get(service)?.autoscaling()).is_some()
}

impl MeasuredDemand {
    /// Records the node's utilization, from 0 to 1.
    pub fn record_utilization(&mut self, utilization: f64) {
        self.is_busy = utilization >= BUSY_THRESHOLD;
    }

    /// Returns whether the leader needs the resource usage of this node's containers.
    pub fn needs_usage(&self, view: &View, node: NodeId) -> bool {
        self.is_busy
            || view
                .on_node::<ReplicaDesired>(node)
                .any(|replica| is_autoscaled(view, &replica.deployment, &replica.service))
    }

    /// Records the resource usage of this node's replicas.
    pub fn record_usage(&mut self, replicas: impl Iterator<Item = (ReplicaId, v1::ReplicaDemand)>) {
        self.replicas = replicas.take(MAX_ENTRIES).map(|(id, usage)| (id.into(), usage)).collect();
    }

    /// Computes the request rates of autoscaled services since the previous call.
    pub fn count_requests(&mut self, view: &View, counters: impl Fn(&str) -> Option<RouteCounters>, now: Instant) {
        let routes = view.list::<Route>().filter(|route| is_autoscaled(view, &route.deployment, &route.service));
        let counts = routes.take(MAX_ENTRIES).map(|route| CounterSample {
            route: route.key(),
            service: service_key(&route.deployment, &route.service),
            requests: counters(&route.key()).map_or(0, |route_counters| route_counters.responses),
        });
        self.rates.update(counts, now);
    }

    /// Returns the latest measurement, or `None` if there is nothing to report. In-flight requests are counted now,
    /// because they may be waiting for a service that is scaled to zero.
    pub fn report(
        &mut self,
        view: &View,
        counters: impl Fn(&str) -> Option<RouteCounters>,
        now: Instant,
    ) -> Option<v1::Demand> {
        if view.count::<Route>() == 0 && self.replicas.is_empty() {
            return None;
        }
        // Computing a deployment's state scans all its rollouts and replicas, so do it once per deployment, not per
        // route.
        let mut deployment_states = BTreeMap::new();
        let samples = view.list::<Route>().take(MAX_ENTRIES).filter_map(|route| {
            let RouteCounters { responses, errors, .. } = counters(&route.key())?;
            let read = || RouteSample::of(view, &route.deployment);
            let state = (*deployment_states.entry(&route.deployment).or_insert_with(read))?;
            Some((route.key(), state.with_counts(Counts { responses, errors })))
        });
        let routes = self.responses.update(samples, now);
        let services =
            self.rates.by_service(|route| counters(route).map_or(0, |route_counters| route_counters.in_flight));
        let demand = v1::Demand { services, replicas: self.replicas.clone(), routes };
        (demand != v1::Demand::default()).then_some(demand)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_spec, ready_node, replica_desired, route, service};
    use jaco_types::{Autoscale, ServiceSpec};

    use super::*;

    /// Returns a two-node cluster in which the shop has a route and a replica on node 1.
    fn view_with(autoscale: Option<Autoscale>) -> View {
        let cluster = cluster_store(&["a", "b"]);
        let shop = deployed(deployment_spec("shop", [("web", ServiceSpec { autoscale, ..service("web:1", 1) })]));
        let written = cluster.write(|transaction| {
            shop.put_into(transaction);
            transaction.put(replica_desired(&shop.revision, "web", 0, &ready_node(1, "a").node));
            transaction.put(route("shop.test", "shop", "web", 80));
        });
        written.unwrap();
        cluster.store.view()
    }

    fn counters(responses: u64, in_flight: u64) -> impl Fn(&str) -> Option<RouteCounters> {
        move |_: &str| Some(RouteCounters { responses, errors: 0, in_flight })
    }

    #[test]
    fn containers_are_measured_only_on_busy_nodes_or_with_autoscaled_replicas() {
        let fixed = view_with(None);
        let autoscaled = view_with(Some(Autoscale::default()));
        let mut measured = MeasuredDemand::default();
        measured.record_utilization(0.69);
        assert!(!measured.needs_usage(&fixed, NodeId(1)));
        assert!(measured.needs_usage(&autoscaled, NodeId(1)));
        assert!(!measured.needs_usage(&autoscaled, NodeId(2)));
        measured.record_utilization(0.7);
        assert!(measured.needs_usage(&fixed, NodeId(1)));
    }

    #[test]
    fn only_an_autoscaled_service_is_reported_with_its_last_rate_and_its_present_requests() {
        let services_in = |view: &View| {
            let begun = Instant::now();
            let at = |second| begun + Duration::from_secs(second);
            let mut measured = MeasuredDemand::default();
            measured.count_requests(view, counters(100, 1), at(0));
            measured.count_requests(view, counters(130, 2), at(3));
            measured.report(view, counters(900, 7), at(4)).map(|demand| demand.services)
        };
        let web = v1::ServiceDemand { per_second: 10.0, in_flight: 7 };
        assert_eq!(
            services_in(&view_with(Some(Autoscale::default()))),
            Some(BTreeMap::from([("shop/web".to_owned(), web)]))
        );
        assert_eq!(services_in(&view_with(None)), None);
    }

    #[test]
    fn a_heartbeat_has_a_bounded_number_of_replicas() {
        let view = view_with(None);
        let mut measured = MeasuredDemand::default();
        let replica = |number| (ReplicaId::new(format!("shop-web-{number}")).unwrap(), v1::ReplicaDemand::default());
        measured.record_usage((0..=MAX_ENTRIES).map(replica));
        assert_eq!(measured.report(&view, counters(0, 0), Instant::now()).unwrap().replicas.len(), MAX_ENTRIES);
        measured.record_usage(std::iter::empty());
        assert_eq!(measured.report(&view, counters(0, 0), Instant::now()), None);
    }
}
