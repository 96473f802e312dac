//! Builds the daemon from its parts, runs it, and stops it in order.
//!
//! This is the composition root: it knows all parts and decides nothing.
//!
//! The process runs in *cycles*. A cycle builds every part, runs them, and stops them. The first one begins with the process. Another
//! follows when the node was initialised, has joined, was removed, or turns out to be put back or a copy. So no part changes its cluster
//! while it runs: the parts of a cycle have [`parts::ClusterParts`], or they have none.
//!
//! # Start
//!
//! 1. [`process`], once: the lock of the data directory, then the sockets, the signals and the watchdog. They outlive every cycle, so
//!    connections wait in their queues between two cycles, and no signal is lost.
//! 2. [`build`]: the ingress comes first, and serves its last known routes at once. Then the store is opened, and the other parts are
//!    connected. None of those has a task yet.
//! 3. [`tasks::basic`]: the watch over the store, the metrics, the port for nodes, the renewal of the node's certificate, and its session.
//!    With these the node finds out whether it was put back or copied, and catches up.
//! 4. Side by side, in [`cycle`]:
//!    - [`tasks::work`] starts when that check allows it: the scheduler, the runtime, the routes, and all other loops.
//!    - [`tasks::api`] starts when the store has caught up, or after five seconds. Then the daemon reports that it is ready.
//!
//! # Stop
//!
//! A cycle ends for a reason of [`cycle::End`], or when a task that the node needs has failed. Containers keep running, unless the machine
//! shuts down: then they are stopped before all of this.
//!
//! 1. The node hands over its leadership, while it still hears the other nodes.
//! 2. The tasks stop, in the order of [`crate::stop_order`].
//! 3. The ingress finishes its requests. Its sockets stay open.
//! 4. The store closes.
//! 5. The names and the mesh close.
//!
//! Before the next cycle, a node that was put back or is a copy stops its containers, and a node that was removed is wiped.

mod build;
mod cycle;
mod parts;
mod process;
mod tasks;

use std::time::Duration;

use jaco_state::{Clock, SystemClock};

use self::cycle::End;
use self::process::Process;
use crate::config::Config;
use crate::logging::Logging;
use crate::{own_address, self_check, wipe};

/// Longest wait for containers to stop between two cycles, when the engine fails.
const CONTAINERS_STOP_DEADLINE: Duration = Duration::from_secs(120);

/// Runs the daemon until a signal or a fatal failure.
pub(crate) async fn run(config: Config, logging: Logging) -> anyhow::Result<()> {
    let mut process = Process::start(config, logging)?;
    loop {
        match run_cycle(&mut process).await? {
            End::Stop => return Ok(()),
            End::Rebuild => tracing::info!("the node's place in the cluster has changed: every part starts anew"),
            End::Disowned { cluster_id } => disown(&process.config, &cluster_id).await,
            End::Removed { cluster_id } => leave_cluster(&process, &cluster_id).await?,
        }
    }
}

/// Builds all parts, runs them until there is a reason to end, and stops them.
async fn run_cycle(process: &mut Process) -> anyhow::Result<End> {
    let cycle = build::build(process).await?;
    if cycle.parts.cluster.is_some() {
        own_address::keep(&process.config);
    }
    process.watchdog.watch(&cycle.parts.base.supervisor);
    let outcome = cycle.run(&mut process.signals).await;
    let is_last = matches!(outcome, Ok(End::Stop) | Err(_));
    process.watchdog.rest();
    cycle.stop(is_last).await;
    outcome
}

async fn disown(config: &Config, cluster_id: &str) {
    tracing::warn!(
        "this machine is a copy or an earlier state of its node: its containers stop, and every part starts anew"
    );
    let stopped = self_check::stop_containers(config, cluster_id);
    // The next cycle tries again, unless the node has caught up by then.
    let _elapsed = tokio::time::timeout(CONTAINERS_STOP_DEADLINE, stopped).await;
}

async fn leave_cluster(process: &Process, cluster_id: &str) -> anyhow::Result<()> {
    tracing::warn!(cluster_id, "this node was removed from its cluster: its containers go, its state is moved aside");
    process.ports.close();
    process.dns.close();
    wipe::wipe(&process.config, cluster_id, SystemClock::new().now_ms()).await
}
