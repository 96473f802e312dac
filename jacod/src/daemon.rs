//! Builds the daemon from its parts, runs it, and stops it in order.
//!
//! This is the composition root: it knows all parts and decides nothing.

mod build;
mod tasks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use jaco_api::Api;
use jaco_client::NodeClient;
use jaco_consensus::{DataDirLock, ReplicatedStore, SelfCheck};
use jaco_controlplane::{Enrolment, Scheduling, SessionTable};
use jaco_discovery::Discovery;
use jaco_ingress::{Ingress, Scheme};
use jaco_runtime::{LeaseHandle, Runtime};
use jaco_state::{Clock, SystemClock};
use jaco_task::Supervisor;
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::listeners::Listeners;
use crate::logging::Logging;
use crate::metrics::{Metrics, Revocations};
use crate::sockets::{self, Inherited, KeptDns, KeptPorts};
use crate::stop_order::STOP_ORDER;
use crate::trust::Trust;
use crate::watchdog::Watchdog;
use crate::{data_dir, ipv6, own_address, self_check, shutdown, wipe};

/// How long the API waits at the start for the node to apply everything that it acknowledged before.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Time for tasks to stop, and for requests in flight in the ingress to end.
const STOP_DEADLINE: Duration = Duration::from_secs(8);
const INGRESS_STOP_DEADLINE: Duration = Duration::from_secs(5);

/// Longest wait for containers to stop between two rounds, when the engine fails.
const CONTAINERS_STOP_DEADLINE: Duration = Duration::from_secs(120);

/// The scheduler makes a full pass this often, even if no change has woken it.
const SCHEDULER_TICK: Duration = Duration::from_secs(30);

/// Time until the next attempt, when the report of unavailable ports could not be committed.
const PORTS_TICK: Duration = Duration::from_secs(5);

/// The configuration and the log, which `main` sets up before the daemon runs.
pub(crate) struct Loaded {
    pub(crate) config: Config,
    pub(crate) logging: Logging,
}

/// State that outlives a round of the daemon.
///
/// A round ends when the node was initialised, has joined, was removed, or turns out to be put back or a copy. Then every part is built
/// anew, in the same process and on the same control socket.
struct Process {
    config: Config,
    logging: Arc<Logging>,
    inherited: Inherited,
    /// Published ports, over all rounds.
    ports: Arc<KeptPorts>,
    dns: Arc<KeptDns>,
    control: std::os::unix::net::UnixListener,
    listeners: Listeners,
    /// The HTTP listeners of the ingress, once it has run. They stay open between two rounds, so that no request is refused.
    http: Vec<std::net::TcpListener>,
    https: Vec<std::net::TcpListener>,
    /// Kept over all rounds, because a signal between two of them must not be lost.
    signals: StopSignals,
    watchdog: Watchdog,
    _lock: DataDirLock,
}

/// The signals that end the daemon.
struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

/// Why a round ended.
enum End {
    /// A signal.
    Stop,
    /// The node was initialised, or has joined a cluster.
    Rebuild,
    /// The node has run, and then turned out to be put back or a copy.
    Disowned {
        /// UUID of the cluster.
        cluster_id: String,
    },
    /// The node was removed from its cluster.
    Removed {
        /// UUID of the cluster.
        cluster_id: String,
    },
}

/// The parts of a round, built and with their sockets bound. Only the ingress runs already, with its last known routes.
struct Built {
    config: Config,
    replicated_store: ReplicatedStore,
    clock: Arc<dyn Clock>,
    scheduling: Scheduling,
    runtime: Arc<Runtime>,
    blobs: Arc<jaco_blobs::Blobs>,
    images: Arc<jaco_images::Images>,
    builder: Arc<jaco_builds::Builder>,
    logs: jaco_logs::Logs,
    history: Arc<jaco_history::History>,
    vitals: tokio::sync::watch::Sender<jaco_proto::v1::Vitals>,
    failed_requests: crate::failed_requests::Queue,
    dashboard_requests: crate::dashboard_site::Queue,
    /// Absent until the node belongs to a cluster.
    backups: Option<jaco_repository::Backups>,
    alerts: Option<jaco_alerts::Alerts>,
    sandboxes: Option<jaco_sandboxes::Sandboxes>,
    gateway: Arc<std::net::TcpListener>,
    volumes: jaco_volumes::Volumes,
    discovery: Arc<Discovery>,
    ingress: Arc<Ingress>,
    api: Api,
    control: std::os::unix::net::UnixListener,
    metrics: Arc<Metrics>,
    revocations: Revocations,
    listeners: Listeners,
    supervisor: Supervisor,
    ready: Arc<AtomicBool>,
    rebuild: CancellationToken,
    cluster: Option<ClusterParts>,
}

/// The parts that only a node of a cluster has.
struct ClusterParts {
    trust: Trust,
    enrolment: Enrolment,
    /// Connects to other nodes.
    dialer: NodeClient,
    /// Sessions of all nodes, while this one leads.
    sessions: SessionTable,
    /// This node's right to run exclusive replicas.
    lease: LeaseHandle,
    /// Cancelled when the leader has reported that this node was removed, or an operator has reset this copy of it.
    removed: CancellationToken,
}

/// Runs the daemon until a signal or a fatal failure.
pub(crate) async fn run(loaded: Loaded) -> anyhow::Result<()> {
    let mut process = load(loaded)?;
    loop {
        let built = build::build(&mut process).await?;
        if built.cluster.is_some() {
            own_address::keep(&process.config);
        }
        process.watchdog.watch(&built.supervisor);
        built.spawn();
        let outcome = built.serve(&mut process.signals).await;
        let last = !matches!(outcome, Ok(End::Rebuild | End::Disowned { .. } | End::Removed { .. }));
        process.watchdog.rest();
        built.stop(last).await;
        match outcome? {
            End::Stop => return Ok(()),
            End::Rebuild => tracing::info!("the node's place in the cluster has changed: every part starts anew"),
            End::Disowned { cluster_id } => {
                tracing::warn!(
                    "this machine is a copy or an earlier state of its node: its containers stop, and every part starts anew"
                );
                let stopped = self_check::stop_containers(&process.config, &cluster_id);
                // The next round tries again, unless the node has caught up by then.
                let _elapsed = tokio::time::timeout(CONTAINERS_STOP_DEADLINE, stopped).await;
            }
            End::Removed { cluster_id } => {
                tracing::warn!(
                    cluster_id,
                    "this node was removed from its cluster: its containers go, its state is moved aside"
                );
                process.ports.close();
                process.dns.close();
                wipe::wipe(&process.config, &cluster_id, SystemClock::new().now_ms()).await?;
            }
        }
    }
}

fn load(loaded: Loaded) -> anyhow::Result<Process> {
    let Loaded { config, logging } = loaded;
    // The lock comes first: a second daemon must not touch the sockets of the running one.
    let lock = data_dir::lock(&config.data_dir)?;
    jaco_controlplane::Staging::finish(&lock).context("a restore or recovery that was decided cannot be finished")?;
    jaco_controlplane::finish_moving_aside(&config.data_dir, SystemClock::new().now_ms())
        .context("the state of a cluster that this node left cannot be moved aside")?;
    let mut inherited = Inherited::take().context("the service manager's sockets cannot be taken over")?;
    let control = inherited.control(&config.unix_socket)?;
    control.set_nonblocking(true)?;
    let listeners = Listeners::bind(&config)?;
    let http = inherited.http(Scheme::Http, &ipv6::fitting(config.http_addr, config.ipv6));
    let https = inherited.http(Scheme::Https, &ipv6::fitting(config.https_addr, config.ipv6));
    let dns = Arc::new(inherited.dns(config.dns_port));
    let signals =
        StopSignals { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? };
    let (logging, watchdog) = (Arc::new(logging), Watchdog::start());
    Ok(Process {
        config,
        logging,
        inherited,
        ports: Arc::default(),
        dns,
        control,
        listeners,
        http,
        https,
        signals,
        watchdog,
        _lock: lock,
    })
}

impl Built {
    /// Opens the API and waits for the reason to stop.
    async fn serve(&self, signals: &mut StopSignals) -> anyhow::Result<End> {
        let opened = async {
            self.open().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            // The work starts before the API opens, if it may.
            biased;
            outcome = self.wait(signals) => outcome,
            end = self.work() => Ok(end),
            () = opened => Ok(End::Stop),
        }
    }

    /// Starts the node's work once the check of its disk allows that. Completes when a later outcome forbids it.
    async fn work(&self) -> End {
        let Some(cluster) = &self.cluster else {
            self.spawn_work();
            return std::future::pending().await;
        };
        let (mut checks, cluster_id) = (self.replicated_store.self_check(), cluster.trust.record.cluster_id.clone());
        if let Some(first) = self_check::until_cleared(&mut checks, &self.config, &cluster_id).await {
            self.spawn_work();
            self_check::until(&mut checks, |now| self_check::must_give_up(&first, now)).await;
        }
        End::Disowned { cluster_id }
    }

    /// Opens the API, once this node has applied everything that it acknowledged before it started. So no answer is
    /// older than one given before a restart. A node that finds no majority opens the API all the same, with a warning.
    /// The daemon counts as ready when the API answers.
    async fn open(&self) {
        let caught_up = async {
            let check =
                self_check::until(&mut self.replicated_store.self_check(), |check| *check != SelfCheck::Pending).await;
            if matches!(check, SelfCheck::Copy { .. }) { Ok(()) } else { self.replicated_store.ready().await.map(drop) }
        };
        match tokio::time::timeout(CATCH_UP, caught_up).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "serving before this node has caught up"),
            Err(_elapsed) => tracing::warn!(after = ?CATCH_UP, "serving before this node has caught up"),
        }
        self.spawn_api();
        if let Some(cluster) = &self.cluster {
            self.spawn_api_tls(cluster);
            crate::dashboard_site::spawn(&self.supervisor, &self.api, &self.dashboard_requests);
        }
        if let Some(sandboxes) = &self.sandboxes {
            crate::sandboxes::spawn_gateway(&self.supervisor, sandboxes, &self.api, &self.gateway);
        }
        self.ready.store(true, Ordering::Release);
        sockets::notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
        tracing::info!(
            version = self.config.version,
            hostname = %self.config.hostname,
            socket = %self.config.unix_socket.display(),
            data_dir = %self.config.data_dir.display(),
            "jacod is ready"
        );
    }

    /// Completes with the cluster's id when the leader has reported that this node was removed.
    async fn removed(&self) -> String {
        match &self.cluster {
            Some(cluster) => {
                cluster.removed.cancelled().await;
                cluster.trust.record.cluster_id.clone()
            }
            None => std::future::pending().await,
        }
    }

    /// Waits for the end of the round: a signal, a change of the node's cluster, or the failure of a part that the node needs.
    async fn wait(&self, signals: &mut StopSignals) -> anyhow::Result<End> {
        tokio::select! {
            _ = signals.terminate.recv() => tracing::info!("stopping: SIGTERM"),
            _ = signals.interrupt.recv() => tracing::info!("stopping: SIGINT"),
            () = self.rebuild.cancelled() => return Ok(End::Rebuild),
            cluster_id = self.removed() => return Ok(End::Removed { cluster_id }),
            next = own_address::until_replaced(&self.config) => anyhow::bail!("the node's address is {next} now, so jacod must start anew"),
            fatal = self.supervisor.fatal() => anyhow::bail!("{fatal}"),
        }
        shutdown::stop_containers(&self.config, &self.runtime).await;
        Ok(End::Stop)
    }

    /// Stops all parts in order. Containers keep running, and the service manager keeps the sockets of the ingress open.
    async fn stop(self, last: bool) {
        if last {
            sockets::notify(&[NotifyState::Stopping]);
        }
        self.ready.store(false, Ordering::Release);
        // Leadership is handed over first: this node learns of the new leader by its requests, and their port closes below.
        self.replicated_store.hand_over().await;
        let report = self.supervisor.stop(&STOP_ORDER.concat(), STOP_DEADLINE).await;
        if !report.aborted.is_empty() {
            tracing::warn!(tasks = ?report.aborted, "tasks did not stop in time");
        }
        self.ingress.stop(INGRESS_STOP_DEADLINE).await;
        self.replicated_store.shutdown().await;
        // This comes last: containers need the names and a userspace mesh until the next process has them.
        self.discovery.close();
        tracing::info!(
            tasks = report.joined.len(),
            "{}",
            if last { "jacod has stopped" } else { "every part has stopped" }
        );
    }
}
