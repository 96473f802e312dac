//! Builds the daemon from its parts, runs it, and stops it in order.
//!
//! This is the composition root: it knows all parts and decides nothing.

mod tasks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Context;
use jaco_api::{Api, Limits, Parts};
use jaco_client::NodeClient;
use jaco_consensus::{DataDirLock, OpenError, Options as StoreOptions, PeerTransport, ReplicatedStore};
use jaco_controlplane::{
    BootClock, ClusterWrites, Deployments, Enrolment, Scheduling, Sealing, SessionTable, SessionTableOptions,
};
use jaco_ingress::{HttpListener, Ingress, Options as IngressOptions, UpstreamScope};
use jaco_runtime::{LeaseHandle, Runtime};
use jaco_scheduler::LeaseTerms;
use jaco_state::{Clock, Store, SystemClock};
use jaco_task::Supervisor;
use jaco_types::{Node, NodeId};
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::consensus::ClusterConsensus;
use crate::containers::OwnContainers;
use crate::diagnostics::NodeDiagnostics;
use crate::listeners::Listeners;
use crate::logging::Logging;
use crate::metrics::{ApplyDuration, CommitLatency, Metrics, Revocations, Sources};
use crate::other_nodes::OtherDaemons;
use crate::own_node::own_record;
use crate::sockets::{self, Inherited, KeptPorts};
use crate::stop_order::STOP_ORDER;
use crate::trust::Trust;
use crate::watchdog::Watchdog;
use crate::{VERSION, data_dir, wipe};

/// How long the API waits at the start for the node to apply everything that it acknowledged before.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Time for tasks to stop, and for requests in flight in the ingress to end.
const STOP_DEADLINE: Duration = Duration::from_secs(8);
const INGRESS_STOP_DEADLINE: Duration = Duration::from_secs(5);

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
/// A round ends when the node was initialised, has joined or was removed. Then every part is built anew, in the same
/// process and on the same control socket.
struct Process {
    config: Config,
    logging: Arc<Logging>,
    inherited: Inherited,
    /// Published ports, over all rounds.
    ports: Arc<KeptPorts>,
    control: std::os::unix::net::UnixListener,
    listeners: Listeners,
    /// The HTTP listeners of the ingress, once it has run. They stay open between two rounds, so that no request is refused.
    http: Vec<std::net::TcpListener>,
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
    /// Cancelled when the leader has reported that this node was removed.
    removed: CancellationToken,
}

/// Runs the daemon until a signal or a fatal failure.
pub(crate) async fn run(loaded: Loaded) -> anyhow::Result<()> {
    let mut process = load(loaded)?;
    loop {
        let built = build(&mut process).await?;
        process.watchdog.watch(&built.supervisor);
        built.spawn();
        let outcome = built.serve(&mut process.signals).await;
        let last = !matches!(outcome, Ok(End::Rebuild | End::Removed { .. }));
        process.watchdog.rest();
        built.stop(last).await;
        match outcome? {
            End::Stop => return Ok(()),
            End::Rebuild => tracing::info!("the node's place in the cluster has changed: every part starts anew"),
            End::Removed { cluster_id } => {
                tracing::warn!(
                    cluster_id,
                    "this node was removed from its cluster: its containers go, its state is moved aside"
                );
                process.ports.close();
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
    let http = inherited.http(config.http_addr);
    let signals =
        StopSignals { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? };
    let (logging, watchdog) = (Arc::new(logging), Watchdog::start());
    Ok(Process {
        config,
        logging,
        inherited,
        ports: Arc::default(),
        control,
        listeners,
        http,
        signals,
        watchdog,
        _lock: lock,
    })
}

async fn build(process: &mut Process) -> anyhow::Result<Built> {
    let config = process.config.clone();
    let node = jaco_identity::load_or_create_node_id(&config.data_dir, rand::random())?;
    let trust = Trust::load(&config.data_dir)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let ingress = Arc::new(build_ingress(node, process)?);
    let commits = CommitLatency::new();
    let applies = ApplyDuration::new();
    let revocations = Revocations::new();
    let mut options = StoreOptions::new(&config.data_dir, node);
    options.clock = Arc::clone(&clock);
    options.forwarded_writes = Arc::new(ClusterWrites);
    options.observer = Arc::new(commits.clone());
    options.feature_level = config.feature_level;
    options.limits.store_quota_bytes = config.store_quota;
    options.address = own_record(&config, node, 0).cluster_address;
    let node_client = trust.as_ref().map(|trust| trust.connector().map(NodeClient::new)).transpose()?;
    let replicated_store = open_store(options, trust.as_ref(), node_client.as_ref()).await?;
    let store: Arc<dyn Store> = Arc::new(replicated_store.clone());
    let rebuild = CancellationToken::new();
    let sealing = trust.as_ref().map(|trust| Sealing::new(node, trust.seal_key.clone()));
    let enrolment = sealing.clone().map(|sealing| {
        Enrolment::new(Arc::clone(&store), Arc::clone(&clock), sealing)
            .with_certificate_validity(config.certificate_validity)
    });
    if let Some(node_client) = &node_client {
        expect_keys(node_client, &store);
    }
    let lease = LeaseHandle::default();
    let runtime = Arc::new(crate::runtime::build(&config, &replicated_store, &ingress, lease.clone(), sealing.clone()));
    let sessions = SessionTable::new(SessionTableOptions {
        store: Arc::clone(&store),
        predecessor: Arc::new(replicated_store.clone()),
        own: node,
        clock: Arc::new(BootClock),
        terms: LeaseTerms::default(),
    });
    let scheduling = Scheduling::new(Arc::clone(&store)).with_sessions(sessions.clone());
    let supervisor = Supervisor::new();
    let ready = Arc::new(AtomicBool::new(false));
    let metrics = Arc::new(Metrics::new(Sources {
        replicated_store: replicated_store.clone(),
        scheduling: scheduling.clone(),
        runtime: Arc::clone(&runtime),
        ingress: Arc::clone(&ingress),
        supervisor: supervisor.clone(),
        commits,
        applies: applies.clone(),
        revocations: revocations.clone(),
        ready: Arc::clone(&ready),
    }));
    let api = Api::new(Parts {
        deployments: Deployments::new(Arc::clone(&store), Arc::clone(&clock)).with_sealing(sealing),
        store,
        consensus: Arc::new(ClusterConsensus {
            replicated_store: replicated_store.clone(),
            config: config.clone(),
            clock: Arc::clone(&clock),
            sessions: sessions.clone(),
            rebuild: rebuild.clone(),
        }),
        enrolment: enrolment.clone(),
        diagnostics: Arc::new(NodeDiagnostics {
            config: config.clone(),
            replicated_store: replicated_store.clone(),
            metrics: Arc::clone(&metrics),
            applies,
            logging: Arc::clone(&process.logging),
            supervisor: supervisor.clone(),
            clock: Arc::clone(&clock),
        }),
        other_nodes: Arc::new(OtherDaemons(node_client.clone())),
        containers: Arc::new(OwnContainers(Arc::clone(&runtime))),
        limits: Limits::default(),
        reserved_ports: reserved_ports(&config),
        node,
        hostname: config.hostname.clone(),
        version: VERSION,
    });
    let cluster = match (trust, enrolment, node_client) {
        (Some(trust), Some(enrolment), Some(dialer)) => {
            Some(ClusterParts { trust, enrolment, dialer, sessions, lease, removed: CancellationToken::new() })
        }
        _ => None,
    };
    Ok(Built {
        config,
        replicated_store,
        clock,
        scheduling,
        runtime,
        ingress,
        api,
        control: process.control.try_clone()?,
        metrics,
        revocations,
        listeners: process.listeners.try_clone()?,
        supervisor,
        ready,
        rebuild,
        cluster,
    })
}

/// Makes calls to other nodes fail unless the node answers with the key in its record.
fn expect_keys(node_client: &NodeClient, store: &Arc<dyn Store>) {
    // Weak, because the store itself has `node_client`: a strong reference would keep the store alive after the daemon's round.
    let store = Arc::downgrade(store);
    node_client.expect_keys(move |node| {
        let view = store.upgrade()?.view();
        view.get::<Node>(&node.to_string()).map(|node| node.public_keys.clone()).filter(|keys| !keys.is_empty())
    });
}

/// Opens the store of the node's cluster, or a store of its own while the node belongs to none.
async fn open_store(
    mut options: StoreOptions,
    trust: Option<&Trust>,
    node_client: Option<&NodeClient>,
) -> Result<ReplicatedStore, OpenError> {
    let (Some(trust), Some(node_client)) = (trust, node_client) else { return ReplicatedStore::open(options).await };
    options.transport = Arc::new(PeerTransport(node_client.clone()));
    ReplicatedStore::open_joined(options, &trust.record).await
}

/// Ports of the daemon itself: no deployment may publish them.
fn reserved_ports(config: &Config) -> Vec<u16> {
    [config.listen_addr, config.cluster_addr, config.http_addr, config.https_addr, config.metrics_addr]
        .iter()
        .map(std::net::SocketAddr::port)
        .chain([config.wg_port])
        .collect()
}

fn build_ingress(node: NodeId, process: &mut Process) -> anyhow::Result<Ingress> {
    let config = &process.config;
    let kept = std::mem::take(&mut process.http);
    let http = if kept.is_empty() {
        vec![HttpListener::Bind(config.http_addr)]
    } else {
        kept.into_iter().map(HttpListener::Inherited).collect()
    };
    let mut options = IngressOptions::new(http);
    // Without a mesh, containers of other nodes cannot be reached.
    options.reach = UpstreamScope::Node(node);
    options.cache_file = Some(config.data_dir.join("ingress/cache/routes.json"));
    options.ports = process.inherited.ports().into_iter().chain(process.ports.take()).collect();
    options.port_keeper = process.ports.clone();
    let ingress = Ingress::start(options).with_context(|| format!("http_addr {}", config.http_addr))?;
    let listeners = ingress.listeners()?;
    sockets::keep_http(&listeners);
    process.http = listeners.into_iter().map(std::net::TcpListener::from).collect();
    Ok(ingress)
}

impl Built {
    /// Opens the API and waits for the reason to stop.
    async fn serve(&self, signals: &mut StopSignals) -> anyhow::Result<End> {
        let opened = async {
            self.open().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            outcome = self.wait(signals) => outcome,
            () = opened => Ok(End::Stop),
        }
    }

    /// Opens the API, once this node has applied everything that it acknowledged before it started. So no answer is
    /// older than one given before a restart. A node that finds no majority opens the API all the same, with a warning.
    /// The daemon counts as ready when the API answers.
    async fn open(&self) {
        match tokio::time::timeout(CATCH_UP, self.replicated_store.ready()).await {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(%error, "serving before this node has caught up"),
            Err(_elapsed) => tracing::warn!(after = ?CATCH_UP, "serving before this node has caught up"),
        }
        self.spawn_api();
        if let Some(cluster) = &self.cluster {
            self.spawn_api_tls(cluster);
        }
        self.ready.store(true, Ordering::Release);
        sockets::notify(&[NotifyState::Ready, NotifyState::Status("serving")]);
        tracing::info!(
            version = VERSION,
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
            fatal = self.supervisor.fatal() => anyhow::bail!("{fatal}"),
        }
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
        tracing::info!(
            tasks = report.joined.len(),
            "{}",
            if last { "jacod has stopped" } else { "every part has stopped" }
        );
    }
}
