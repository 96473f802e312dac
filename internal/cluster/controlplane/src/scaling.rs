//! Runs the autoscaler, the rebalancer and the route error rate monitor on the leader, using measurements from node
//! heartbeats.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::{
    Autoscaler, Rebalancer, ReplicaUsage, UNREACHABLE_TIMEOUT, Usage, Utilization, record_error_rate_increases,
};
use jaco_state::{Leadership, ProposeError, Store, View, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{Deployment, NodeId, ReplicaDesired, Rollout, Route};
use tokio::time::Instant;

use crate::sessions::{NodeReport, SessionTable};

/// Loop interval while a service is autoscaled or rolling out. It is short because requests to a service that is scaled
/// to zero wait in the meantime.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// A utilization sample is stale after this many of its node's sampling intervals.
const STALE_INTERVALS: u64 = 3;

/// The body of the loop.
pub(crate) struct ScalingPass {
    store: Arc<dyn Store>,
    session_table: SessionTable,
    /// The term to which the autoscaler's and rebalancer's state belongs.
    term: u64,
    autoscaler: Autoscaler,
    rebalancer: Rebalancer,
}

impl ScalingPass {
    pub(crate) fn new(store: Arc<dyn Store>, session_table: SessionTable) -> Self {
        ScalingPass {
            store,
            session_table,
            term: 0,
            autoscaler: Autoscaler::default(),
            rebalancer: Rebalancer::default(),
        }
    }
}

impl LoopBody for ScalingPass {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let Leadership::Leader { term } = self.store.leadership() else { return Ok(()) };
        if std::mem::replace(&mut self.term, term) != term {
            (self.autoscaler, self.rebalancer) = Default::default();
        }
        let view = self.store.view();
        let now = self.session_table.now();
        let usage = usage(&view, self.session_table.reports(), now);
        let mut transactions = self.autoscaler.pass(&view, term, now, &usage);
        transactions.extend(self.rebalancer.pass(&view, term, now, &usage));
        transactions.extend(record_error_rate_increases(&view, term, &usage));
        if self.autoscaler.has_services() || view.list::<Rollout>().any(Rollout::is_open) {
            context.run_again_at(Instant::now() + BUSY_INTERVAL);
        }
        for transaction in transactions {
            commit(&self.store, transaction).await?;
        }
        Ok(())
    }
}

/// Sums the reports of responsive nodes. A node's report counts only for its own replicas.
fn usage(view: &View, reports: BTreeMap<NodeId, NodeReport>, now: Duration) -> Usage {
    let mut usage = Usage::default();
    for (node, report) in reports {
        let stale_after = Duration::from_millis(report.hello.pressure_interval_ms.saturating_mul(STALE_INTERVALS));
        let fresh_sample = report.utilization.filter(|(.., at)| now.saturating_sub(*at) <= stale_after);
        usage.nodes.extend(fresh_sample.map(|(cpu, memory, _)| (node, Utilization { cpu, memory })));
        if now.saturating_sub(report.last_seen) >= UNREACHABLE_TIMEOUT {
            continue;
        }
        let Some(demand) = report.demand else { continue };
        for (id, measured) in demand.replicas {
            let local_replica = view.get::<ReplicaDesired>(&id).filter(|replica| replica.node == node);
            usage.replicas.extend(local_replica.map(|replica| {
                (replica.id.clone(), ReplicaUsage { nano_cpus: measured.nano_cpus, memory: measured.memory_bytes })
            }));
        }
        for (name, counts) in demand.routes {
            let deployment =
                view.get::<Route>(&name).and_then(|route| view.get::<Deployment>(route.deployment.as_str()));
            if deployment.is_some_and(|deployment| deployment.attempt == counts.attempt) {
                let sum = usage.responses.entry(name).or_default();
                sum.before.add(counts.answers_before, counts.errors_before);
                sum.since.add(counts.answers, counts.errors);
            }
        }
        for (service, requests) in demand.services {
            let sum = usage.requests.entry(service).or_default();
            sum.per_second += requests.per_second.max(0.0);
            sum.in_flight = sum.in_flight.saturating_add(requests.in_flight);
        }
    }
    usage
}
