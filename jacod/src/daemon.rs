//! Builds the daemon from its components, runs it, and shuts it down in order.
//!
//! This is the composition root: it knows all components and contains no logic of its own.
//!
//! The process runs in *cycles*. A cycle builds all components, runs them, and stops them. The first cycle starts with
//! the process. A new one starts when the node is initialized, joins a cluster, changes its role, is removed, or turns out to be a clone
//! (a second host with a node's identity) or restored from a disk snapshot. A component's cluster therefore never
//! changes while it runs: a cycle either has [`parts::ClusterParts`] or it does not.
//!
//! # Startup
//!
//! 1. [`process`], once: acquires the data directory lock, and then the sockets, the signal handlers and the watchdog.
//!    They outlive every cycle, so connections wait in their queues between cycles, and no signal is lost.
//! 2. [`build`]: the daemon first attaches to the data plane process, or starts one with the last known routes. The store
//!    is then opened, and the other components are wired up. None of them has a task yet.
//! 3. [`tasks::basic`]: the store monitor, the metrics, the port for other nodes, node certificate renewal, and the
//!    node's session (its heartbeat connection to the leader). These let the node find out whether it is a clone or was
//!    restored from a snapshot, and catch up.
//! 4. Concurrently, in [`cycle`]:
//!    - [`tasks::run_workload`] starts once that startup check allows it: the scheduler, `jaco_runtime` (which runs the
//!      containers), the ingress routes, and all other control loops.
//!    - [`tasks::api`] starts once the store has caught up, or after five seconds. The daemon then reports that it is
//!      ready.
//!
//! # Shutdown
//!
//! A cycle ends for one of the reasons in [`cycle::CycleEnd`], or when an essential task fails. Containers keep running,
//! unless the host is shutting down, in which case they are stopped first.
//!
//! 1. The node transfers its leadership, while it is still connected to the other nodes.
//! 2. The tasks stop, in the order defined by [`crate::stop_order`].
//! 3. If the daemon was stopped deliberately or the node was removed, the data plane finishes its in-flight requests and
//!    exits. After a restart request or a failure, it keeps serving.
//! 4. The store closes.
//! 5. The WireGuard mesh closes.
//!
//! Before the next cycle, a clone or a node restored from a snapshot stops its containers, and a removed node is wiped.

mod build;
mod cycle;
mod parts;
mod process;
mod tasks;

use std::path::Path;
use std::time::Duration;

use jaco_state::{Clock, SystemClock};

use self::cycle::CycleEnd;
use self::process::Process;
use crate::config::Config;
use crate::logging::Logging;
use crate::sockets::Inherited;
use crate::{node_address, startup_check, unverified_upgrade, wipe};

/// How long to wait for containers to stop between cycles if Docker is failing.
const CONTAINERS_STOP_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the daemon until it receives a signal or a fatal error occurs.
pub(crate) async fn run(config: Config, logging: Logging, inherited: Inherited) -> anyhow::Result<()> {
    let mut process = Process::start(config, logging, inherited)?;
    tokio::select! {
        result = run_cycles(&mut process) => result,
        never = unverified_upgrade::expire(Path::new(jaco_defaults::UNVERIFIED_UPGRADE_MARKER)) => match never {},
    }
}

async fn run_cycles(process: &mut Process) -> anyhow::Result<()> {
    loop {
        match run_cycle(process).await? {
            CycleEnd::Stop { .. } => return Ok(()),
            CycleEnd::Rebuild => tracing::info!("cluster membership changed; restarting all components"),
            CycleEnd::RoleChanged(view) => {
                tracing::info!("this node was promoted or demoted; restarting all components");
                crate::role::switch(&process.config.data_dir, &view)?;
            }
            CycleEnd::CheckFailed { cluster_id } => stop_after_failed_check(&process.config, &cluster_id).await,
            CycleEnd::Removed { cluster_id } => leave_cluster(process, &cluster_id).await?,
        }
    }
}

/// Builds all components, runs them until the cycle ends, and stops them.
async fn run_cycle(process: &mut Process) -> anyhow::Result<CycleEnd> {
    let cycle = build::build(process).await?;
    if cycle.parts.cluster.is_some() {
        node_address::save(&process.config);
    }
    process.watchdog.watch(&cycle.parts.base.supervisor);
    let outcome = cycle.run(&mut process.signals).await;
    process.watchdog.end_cycle();
    cycle.stop(&outcome).await;
    outcome
}

async fn stop_after_failed_check(config: &Config, cluster_id: &str) {
    tracing::warn!(
        "this host is a clone of another host or was restored from a snapshot; stopping its containers and restarting \
         all components"
    );
    let stopped = startup_check::stop_containers(config, cluster_id);
    // After a timeout, the next cycle stops the remaining containers, unless the node has caught up by then.
    let _elapsed = tokio::time::timeout(CONTAINERS_STOP_TIMEOUT, stopped).await;
}

async fn leave_cluster(process: &Process, cluster_id: &str) -> anyhow::Result<()> {
    tracing::warn!(
        cluster_id,
        "this node was removed from its cluster; removing its containers and moving its state aside"
    );
    process.sockets.close_all();
    wipe::wipe(&process.config, cluster_id, SystemClock::new().now_ms()).await
}
