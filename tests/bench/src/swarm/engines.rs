//! Measures the baselines of part (p): the minimum work that the three Docker daemons must do, requested through their
//! API.
//!
//! Times are in seconds. A measurement cleans up after itself unless it fails.

use futures_util::future::try_join_all;
use jaco_lab::Lab;
use tokio::runtime::Runtime;

use super::service::{MONITOR_PERIOD, Order, Service, wait_for_signal_handlers};
use super::{FEW_REPLICAS, MANY_REPLICAS, ROLLED_REPLICAS, surplus_stopped};
use crate::baseline::Baseline;
use crate::clock::now;
use crate::engine_api::socket;
use crate::idle::wait;

const HOSTS: u32 = 3;

/// The Docker daemons of all hosts.
struct Engines {
    baselines: Vec<Baseline>,
    runtime: Runtime,
}

/// A container, with its Docker daemon.
struct Container<'a> {
    baseline: &'a Baseline,
    id: String,
}

/// Seconds since the start of a single-replica update.
#[derive(Debug, Clone, Copy)]
pub(super) struct Change {
    /// Until the new container responded to a request; for the baseline, until it could receive one.
    pub(super) until_request: f64,
    /// Until the old container is removed and the command has exited.
    pub(super) total: f64,
}

impl Engines {
    fn connect(lab: &Lab) -> anyhow::Result<Engines> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let compose = Service::first(1, Order::StartFirst).compose();
        let mut baselines = Vec::new();
        for host in lab.hosts() {
            baselines.push(runtime.block_on(Baseline::connect(&socket(host)?, &compose))?);
        }
        Ok(Engines { baselines, runtime })
    }

    fn create_networks(&self) -> anyhow::Result<()> {
        self.runtime.block_on(try_join_all(self.baselines.iter().map(Baseline::create_network))).map(drop)
    }

    /// Starts the containers on all hosts concurrently, divided evenly among the hosts.
    fn start(&self, count: u32) -> anyhow::Result<Vec<Container<'_>>> {
        let ids =
            self.runtime.block_on(try_join_all(self.baselines.iter().map(|baseline| baseline.start(count / HOSTS))))?;
        let by_host = self.baselines.iter().zip(ids);
        Ok(by_host.flat_map(|(baseline, ids)| ids.into_iter().map(move |id| Container { baseline, id })).collect())
    }

    fn clear(&self) -> anyhow::Result<()> {
        self.runtime.block_on(try_join_all(self.baselines.iter().map(Baseline::clear))).map(drop)
    }
}

/// Times the creation of a network and ten containers on each host.
pub(super) fn start(lab: &Lab) -> anyhow::Result<f64> {
    let engines = Engines::connect(lab)?;
    let begun = now();
    engines.create_networks()?;
    engines.start(MANY_REPLICAS)?;
    let took = now() - begun;
    engines.clear().map(|()| took)
}

/// Times starting 27 more containers, and then stopping and removing them. The daemon also stops all of them
/// concurrently.
pub(super) fn scale(lab: &Lab) -> anyhow::Result<f64> {
    let engines = Engines::connect(lab)?;
    engines.create_networks()?;
    engines.start(FEW_REPLICAS)?;
    let begun = now();
    let surplus = engines.start(MANY_REPLICAS - FEW_REPLICAS)?;
    let up = now() - begun;
    wait_for_signal_handlers();
    let begun = now();
    engines.runtime.block_on(try_join_all(surplus.iter().map(|old| old.baseline.stop_and_remove(&old.id))))?;
    let down = surplus_stopped(lab, begun)? - begun;
    engines.clear().map(|()| up + down)
}

/// Times six consecutive container starts, each followed by the monitor period. With start-first, stopping the old
/// container need not delay anything, so it is omitted.
pub(super) fn rollout(lab: &Lab, order: Order) -> anyhow::Result<f64> {
    let engines = Engines::connect(lab)?;
    engines.create_networks()?;
    let old_ones = engines.start(ROLLED_REPLICAS)?;
    wait_for_signal_handlers();
    let begun = now();
    for old in &old_ones {
        if order == Order::StopFirst {
            engines.runtime.block_on(old.baseline.stop(&old.id))?;
        }
        engines.runtime.block_on(old.baseline.start_one())?;
        wait(MONITOR_PERIOD);
    }
    let took = now() - begun;
    engines.clear().map(|()| took)
}

/// Times starting a new container alongside an old one on the first host, the monitor period, and the stop and removal
/// of the old container.
pub(super) fn change(lab: &Lab) -> anyhow::Result<Change> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let compose = Service::first(1, Order::StartFirst).compose();
    let baseline = runtime.block_on(Baseline::connect(&socket(lab.host(1))?, &compose))?;
    runtime.block_on(baseline.create_network())?;
    let old = runtime.block_on(baseline.start_one())?;
    wait_for_signal_handlers();
    let begun = now();
    runtime.block_on(baseline.start_one())?;
    wait(MONITOR_PERIOD);
    let until_request = now() - begun;
    runtime.block_on(baseline.stop_and_remove(&old))?;
    let total = now() - begun;
    runtime.block_on(baseline.clear())?;
    Ok(Change { until_request, total })
}
