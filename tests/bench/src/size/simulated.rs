//! Simulates workers in this process. They use the daemon's own session client and store, each with its own
//! certificate and connections, so the managers cannot tell them from real ones.
//!
//! A simulated worker requests its subnets and reports each replica as running, without the states in between. It
//! responds to calls with empty messages, and to pings over WireGuard. It sends no logs and no metrics.

#![expect(clippy::disallowed_methods, reason = "the tasks end with their own runtime")]

mod identity;
mod mesh;
mod node_port;
mod worker;

use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use jaco_lab::Lab;
use jaco_state::Store;
use tokio::runtime::Runtime;

use self::worker::Worker;

/// The simulated workers, in the network namespace of the lab's switch. Dropping this value stops them.
pub(super) struct SimulatedWorkers {
    runtime: Runtime,
    address: Ipv4Addr,
    peer: String,
    workers: Mutex<Vec<Arc<Worker>>>,
}

impl SimulatedWorkers {
    pub(super) fn new(lab: &Lab) -> anyhow::Result<SimulatedWorkers> {
        // The runtime's threads inherit the namespace.
        let build = || tokio::runtime::Builder::new_multi_thread().enable_all().build();
        Ok(SimulatedWorkers {
            runtime: lab.network().inside(build)??,
            address: lab.network().address(),
            peer: format!("{}:7000", lab.host(1).address()),
            workers: Mutex::default(),
        })
    }

    /// Adds a worker to the cluster.
    pub(super) fn join(&self, number: usize, token: String) -> anyhow::Result<()> {
        let joining = Worker::join(format!("simulated{number}"), self.address, self.peer.clone(), token);
        let worker = self.runtime.block_on(self.runtime.spawn(joining))??;
        self.workers.lock().unwrap_or_else(PoisonError::into_inner).push(worker);
        Ok(())
    }

    fn each<T>(&self, read: impl Fn(&Worker) -> T) -> Vec<T> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner).iter().map(|worker| read(worker)).collect()
    }

    fn counters(&self, counter: fn(&Worker) -> &AtomicUsize) -> Vec<usize> {
        self.each(|worker| counter(worker).load(Ordering::Relaxed))
    }

    /// Returns the number of replicas whose start has been committed.
    pub(super) fn running(&self) -> usize {
        self.counters(|worker| &worker.running).iter().sum()
    }

    /// Returns how often real workers would have started or stopped a container.
    pub(super) fn starts_and_stops(&self) -> usize {
        self.counters(|worker| &worker.starts_and_stops).iter().sum()
    }

    /// Returns for each worker the log index of its last update, and the number of calls that it has served. Neither
    /// changes while it receives nothing but the responses to its heartbeats.
    pub(super) fn received(&self) -> Vec<(u64, usize)> {
        self.each(|worker| (worker.store.view().index(), worker.calls.load(Ordering::Relaxed)))
    }

    /// Returns the number of workers that have an assignment from a later term than this one.
    pub(super) fn updated_after(&self, term: u64) -> usize {
        self.each(|worker| usize::from(worker.store.view().term() > term)).iter().sum()
    }
}
