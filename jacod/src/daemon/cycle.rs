//! Runs one cycle: starts all daemon components, waits for a signal or a membership change, and stops them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_api::Api;
use jaco_consensus::SelfCheck;
use sd_notify::NotifyState;

use super::parts::{Base, Parts};
use super::process::StopSignals;
use super::tasks;
use crate::stop_order::STOP_ORDER;
use crate::{data_plane, node_address, shutdown, sockets, startup_check};

/// How long the API waits at startup for the node to apply all Raft log entries that it acknowledged before it started.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for all tasks to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);

/// Why a cycle ended.
pub(super) enum CycleEnd {
    /// The daemon received a stop signal.
    Stop {
        /// Whether systemd will start it again immediately.
        is_restart: bool,
    },
    /// The node was initialized or joined a cluster.
    Rebuild,
    /// The node was promoted or demoted. Has its last view.
    RoleChanged(jaco_state::View),
    /// The node was running, and then turned out to be a clone or restored from a snapshot.
    CheckFailed {
        /// The cluster's UUID.
        cluster_id: String,
    },
    /// The node was removed from its cluster.
    Removed {
        /// The cluster's UUID.
        cluster_id: String,
    },
}

/// One run of all daemon components.
pub(super) struct Cycle {
    pub(super) parts: Parts,
    pub(super) api: Api,
}

impl Cycle {
    /// Starts the tasks, and waits until the cycle ends.
    pub(super) async fn run(&self, signals: &mut StopSignals) -> anyhow::Result<CycleEnd> {
        tasks::basic::start(&self.parts, &self.api);
        let opened = async {
            self.open_api().await;
            std::future::pending().await
        };
        tokio::select! {
            // If the startup check allows it, the workload tasks start before the API opens.
            biased;
            outcome = self.wait(signals) => outcome,
            end = self.run_workload() => Ok(end),
            outcome = opened => outcome,
        }
    }

    /// Starts the workload tasks once the startup check (for a clone, or a restore from a disk snapshot) allows it.
    /// Completes if a later check result requires them to stop.
    async fn run_workload(&self) -> CycleEnd {
        let Some(cluster) = &self.parts.cluster else {
            tasks::work::start(&self.parts);
            return std::future::pending().await;
        };
        let Base { config, node_store, .. } = &self.parts.base;
        let mut checks = node_store.self_check();
        let cluster_id = cluster.trust.record.cluster_id.clone();
        if let Some(first) = startup_check::until_cleared(&mut checks, config, &cluster_id).await {
            if let Some(raft) = node_store.raft() {
                crate::role::finish_promotion(&config.data_dir, raft).await;
            }
            tasks::work::start(&self.parts);
            startup_check::until(&mut checks, |now| now.must_stop_workloads(&first)).await;
        }
        CycleEnd::CheckFailed { cluster_id }
    }

    /// Opens the API once this node has applied all Raft log entries that it acknowledged before it started, so that no
    /// response is older than one given before a restart. Without a quorum, the API opens anyway, with a warning. The
    /// daemon is ready once the API responds.
    async fn open_api(&self) {
        let Base { config, node_store, .. } = &self.parts.base;
        let caught_up = async {
            let check = startup_check::until(&mut node_store.self_check(), |check| *check != SelfCheck::Pending).await;
            if matches!(check, SelfCheck::Cloned { .. }) { Ok(()) } else { node_store.ready().await.map(drop) }
        };
        match tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "serving the API before this node has caught up"),
            Err(_elapsed) => {
                tracing::warn!(after = ?CATCH_UP_TIMEOUT, "serving the API before this node has caught up")
            }
        }
        tasks::api::start(&self.parts, &self.api);
        self.parts.monitoring.ready.store(true, Ordering::Release);
        sockets::notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
        tracing::info!(
            version = config.version,
            hostname = %config.hostname,
            socket = %config.unix_socket.display(),
            data_dir = %config.data_dir.display(),
            "jacod is ready"
        );
    }

    /// Completes with the cluster ID when the leader reports that this node was removed.
    async fn removed(&self) -> String {
        match &self.parts.cluster {
            Some(cluster) => {
                self.parts.base.removed.cancelled().await;
                cluster.trust.record.cluster_id.clone()
            }
            None => std::future::pending().await,
        }
    }

    /// Waits for the cycle to end: on a signal, a membership change, or the failure of an essential component.
    async fn wait(&self, signals: &mut StopSignals) -> anyhow::Result<CycleEnd> {
        let Base { config, supervisor, rebuild, role_changed, store, .. } = &self.parts.base;
        tokio::select! {
            _ = signals.terminate.recv() => tracing::info!("received SIGTERM; shutting down"),
            _ = signals.interrupt.recv() => tracing::info!("received SIGINT; shutting down"),
            () = rebuild.cancelled() => return Ok(CycleEnd::Rebuild),
            () = role_changed.cancelled() => return Ok(CycleEnd::RoleChanged(store.view())),
            cluster_id = self.removed() => return Ok(CycleEnd::Removed { cluster_id }),
            next = node_address::until_replaced(config) => {
                anyhow::bail!("the node's address changed to {next}; jacod must restart")
            }
            fatal = supervisor.fatal() => anyhow::bail!("{fatal}"),
        }
        // systemd skips `ExecStop` while the daemon is starting, so the marker is missing. After a stop, systemd stops
        // the data plane itself.
        let is_starting = !self.parts.monitoring.ready.load(Ordering::Acquire);
        let is_restart =
            data_plane::take_restart_marker(config) || (is_starting && data_plane::systemd_socket(config).is_some());
        if let Some(cluster) = self.parts.cluster.as_ref().filter(|_| !is_restart) {
            cluster.failover.floating_ips.hand_over().await;
        }
        shutdown::stop_containers(config, &self.parts.workload.runtime).await;
        Ok(CycleEnd::Stop { is_restart })
    }

    /// Stops all components in order, after a cycle that ended with `outcome`. Containers keep running.
    pub(super) async fn stop(self, outcome: &anyhow::Result<CycleEnd>) {
        let is_last_cycle = matches!(outcome, Ok(CycleEnd::Stop { .. }) | Err(_));
        let closes_ports = match outcome {
            Ok(CycleEnd::Stop { is_restart }) => !is_restart,
            Ok(CycleEnd::Removed { .. }) => true,
            Ok(CycleEnd::Rebuild | CycleEnd::RoleChanged(_) | CycleEnd::CheckFailed { .. }) | Err(_) => false,
        };
        let Base { node_store, supervisor, .. } = &self.parts.base;
        if is_last_cycle {
            sockets::notify(&[NotifyState::Stopping]);
        }
        self.parts.monitoring.ready.store(false, Ordering::Release);
        // Transfer leadership first: this node learns about the new leader through requests on `cluster_addr`, which
        // closes below.
        if let Some(raft) = node_store.raft() {
            raft.step_down().await;
        }
        let report = supervisor.stop(&STOP_ORDER.concat(), STOP_TIMEOUT).await;
        if !report.aborted.is_empty() {
            tracing::warn!(tasks = ?report.aborted, "tasks did not stop in time");
        }
        if closes_ports && let Err(error) = data_plane::stop(&self.parts.base.config).await {
            tracing::warn!("{error:#}");
        }
        node_store.shutdown().await;
        // This comes last, because containers need the userspace WireGuard device until the next process takes
        // over.
        self.parts.workload.discovery.close();
        tracing::info!(
            tasks = report.joined.len(),
            "{}",
            if is_last_cycle { "jacod has stopped" } else { "all components have stopped" }
        );
    }
}
