//! Starts the tasks that a node needs to catch up, and to find out whether it is a clone or was restored from a
//! snapshot. None of them starts a container.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_api::{Api, InternalApi, InternalParts, PortLimits, serve_nodes};
use jaco_consensus::{RaftThread, ReplicatedStore, SelfCheck, step_down_on_hang};
use jaco_controlplane::{BootClock, KnownNodes, Renewal, SessionClient};
use jaco_task::{Backoff, LoopSpec, OnExit, TaskContext, Wake};
use jaco_workers::{Dispatcher, WorkerStore};
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use super::duplicate_tcp;
use crate::daemon::parts::{Base, ClusterParts, Parts};
use crate::demand::{DEMAND_INTERVAL, DemandMeter};
use crate::listeners::reject_all;
use crate::node_store::NodeStore;
use crate::sessions::{NodeReporter, SessionReceiver};
use crate::stop_order::{
    API_TLS, DEMAND, DISPATCHER, METRICS, NODE_PORT, SELF_CHECK, SESSION, STORE, UNUSED_CONNECTIONS,
};
use crate::{data_plane, startup_check};

/// The interval at which the Raft task is pinged and its progress is reported to the watchdog.
const STORE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which unused connections to other nodes are closed, and those between voters are opened.
const CONNECTION_CLEANUP_INTERVAL: Duration = Duration::from_secs(5);

pub(in crate::daemon) fn start(parts: &Parts, api: &Api) {
    match &parts.base.node_store {
        NodeStore::Raft(store) => spawn_store_watch(&parts.base, store),
        NodeStore::Worker(store, check) => {
            spawn_self_check(&parts.base, check.clone());
            spawn_assignment(&parts.base, store);
            spawn_reject_all(&parts.base, API_TLS, &parts.listeners.api);
        }
    }
    spawn_metrics(parts);
    let Some(cluster) = &parts.cluster else {
        spawn_reject_all(&parts.base, NODE_PORT, &parts.listeners.nodes);
        spawn_reject_all(&parts.base, API_TLS, &parts.listeners.api);
        return;
    };
    if let Some(connection) = &parts.frontend.connection {
        data_plane::spawn(&parts.base.supervisor, &parts.frontend.data_plane, connection);
    }
    spawn_node_port(parts, cluster, api);
    spawn_renewal(&parts.base, cluster);
    spawn_session(parts, cluster);
    spawn_connection_cleanup(&parts.base, cluster);
}

fn spawn_self_check(base: &Base, check: jaco_workers::WorkerSelfCheck) {
    let interval = jaco_consensus::Limits::default().sequence_number_interval;
    base.supervisor.spawn_service(SELF_CHECK, OnExit::Restart(Backoff::default()), move |context| {
        let check = check.clone();
        async move {
            let result = check.run(interval, &context.shutdown).await;
            result.map_err(|error| format!("cannot write this node's sequence number to disk: {error}"))
        }
    });
}

fn spawn_connection_cleanup(base: &Base, cluster: &ClusterParts) {
    let (dialer, store) = (cluster.node_client.clone(), base.node_store.clone());
    let node = base.node;
    base.supervisor.spawn_loop(
        LoopSpec::new(UNUSED_CONNECTIONS, CONNECTION_CLEANUP_INTERVAL),
        Wake::new(),
        move |context: TaskContext| {
            let (dialer, store) = (dialer.clone(), store.clone());
            async move {
                dialer.close_idle();
                let voters = store.raft().map(|raft| raft.status().voters).unwrap_or_default();
                if voters.contains(&node) {
                    // Over a long distance, a handshake would exhaust Raft's vote timeout.
                    let view = store.shared().view();
                    let others = view.managers().filter(|other| other.id != node && voters.contains(&other.id));
                    let calls = others.map(|other| dialer.connect_raft(other.id, other.cluster_address.clone()));
                    let all = join_all(Vec::from_iter(calls));
                    context.shutdown.run_until_cancelled(all).await;
                }
                Ok::<(), std::convert::Infallible>(())
            }
        },
    );
}

/// Monitors the store. An I/O error in the Raft log or a snapshot stops the daemon, which could otherwise acknowledge
/// writes without persisting them.
fn spawn_store_watch(base: &Base, store: &ReplicatedStore) {
    let (replicated_store, config) = (store.clone(), base.config.clone());
    let raft_runtime = base.raft_thread.as_ref().map(RaftThread::handle);
    base.supervisor.spawn_service(STORE, OnExit::StopNode, move |context| {
        let (replicated_store, config) = (replicated_store.clone(), config.clone());
        let hang_watch = raft_runtime.as_ref().map(|raft_runtime| {
            AbortOnDropHandle::new(raft_runtime.spawn(step_down_on_hang(replicated_store.clone(), Handle::current())))
        });
        async move {
            let _hang_watch = hang_watch;
            let follow_settings = async {
                // A failure to catch up is logged when the API opens.
                drop(replicated_store.ready().await);
                config.follow_cluster(&replicated_store).await;
                std::future::pending().await
            };
            let heartbeat = async {
                loop {
                    replicated_store.ping().await;
                    context.heartbeat.beat();
                    tokio::time::sleep(STORE_HEARTBEAT_INTERVAL).await;
                }
            };
            tokio::select! {
                () = follow_settings => Ok(()),
                () = heartbeat => Ok(()),
                () = context.shutdown.cancelled() => Ok(()),
                fatal = replicated_store.fatal() => Err(fatal.reason),
            }
        }
    });
}

/// Receives a worker's assignment.
fn spawn_assignment(base: &Base, store: &WorkerStore) {
    let (store, config) = (store.clone(), base.config.clone());
    base.supervisor.spawn_service(STORE, OnExit::StopNode, move |context| {
        let (store, config) = (store.clone(), config.clone());
        async move {
            context
                .shutdown
                .run_until_cancelled(async { tokio::join!(store.run(), config.follow_cluster(&store)) })
                .await;
            Ok::<(), String>(())
        }
    });
}

/// Returns the node-to-node service of a manager, and starts the task that wakes its workers' streams.
fn manager_service(parts: &Parts, cluster: &ClusterParts, raft: &ReplicatedStore, api: &Api) -> InternalApi {
    let Parts { base, control_plane, .. } = parts;
    let dispatcher = Dispatcher::new(raft.clone(), cluster.enrollment.encryption().clone());
    let (running, clock) = (dispatcher.clone(), Arc::clone(&base.clock));
    base.supervisor.spawn_service(DISPATCHER, OnExit::Restart(Backoff::default()), move |context| {
        let (dispatcher, clock) = (running.clone(), Arc::clone(&clock));
        async move {
            context.shutdown.run_until_cancelled(dispatcher.run(&*clock)).await;
            Ok::<(), String>(())
        }
    });
    let joined = cluster.trust.record.nodes.clone();
    let data_dir = base.config.data_dir.clone();
    let known_nodes = KnownNodes::new(base.node, Arc::new(raft.clone()), cluster.node_client.clone(), joined)
        .while_replaying(move || crate::role::is_promoting(&data_dir));
    InternalApi::new(InternalParts { store: Arc::clone(&base.store), peers: Arc::new(raft.clone()), known_nodes })
        .with_daemon(api.clone())
        .with_sessions(control_plane.sessions.clone())
        .with_dispatcher(dispatcher)
}

fn spawn_metrics(Parts { base, monitoring, listeners, .. }: &Parts) {
    let metrics = Arc::clone(&monitoring.metrics);
    let listener = listeners.metrics.try_clone();
    base.supervisor.spawn_service(METRICS, OnExit::Restart(Backoff::default()), move |context| {
        let metrics = Arc::clone(&metrics);
        let listener = duplicate_tcp(&listener);
        async move { metrics.serve(listener?, context).await.map_err(|error| error.to_string()) }
    });
}

/// Closes all connections to `listen_addr` or `cluster_addr` while this node does not serve that port.
fn spawn_reject_all(base: &Base, name: &'static str, listener: &std::net::TcpListener) {
    let listener = listener.try_clone();
    base.supervisor.spawn_service(name, OnExit::Restart(Backoff::default()), move |context| {
        let listener = duplicate_tcp(&listener);
        async move {
            reject_all(listener?, context.shutdown).await;
            Ok::<(), String>(())
        }
    });
}

/// Serves the port for other nodes: Raft, heartbeats, certificates and logs.
fn spawn_node_port(parts: &Parts, cluster: &ClusterParts, api: &Api) {
    let Parts { base, listeners, .. } = parts;
    let api = match base.node_store.raft() {
        Some(raft) => manager_service(parts, cluster, raft, api),
        None => InternalApi::of_worker(api.clone()),
    };
    let acceptor = cluster.trust.nodes_acceptor().map_err(|error| error.to_string());
    let listener = listeners.nodes.try_clone();
    let raft_runtime = base.raft_thread.as_ref().map_or_else(Handle::current, RaftThread::handle);
    base.supervisor.spawn_service(NODE_PORT, OnExit::StopNode, move |context| {
        let (api, acceptor, raft_runtime) = (api.clone(), acceptor.clone(), raft_runtime.clone());
        let listener = duplicate_tcp(&listener);
        async move {
            Box::pin(serve_nodes(api, listener?, acceptor?, PortLimits::default(), raft_runtime, context.shutdown))
                .await
                .map_err(|error| error.to_string())
        }
    });
}

fn spawn_renewal(base: &Base, cluster: &ClusterParts) {
    let renewal = Renewal {
        node: base.node,
        data_dir: base.config.data_dir.clone(),
        credential: Arc::clone(&cluster.trust.credential),
        authorities: Arc::clone(&cluster.trust.authorities),
        enrollment: cluster.enrollment.clone(),
        signers: Arc::new(cluster.node_client.clone()),
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
    };
    renewal.spawn(&base.supervisor);
}

/// Maintains this node's session: its heartbeat connection to the leader.
fn spawn_session(parts: &Parts, cluster: &ClusterParts) {
    let Parts { base, control_plane, workload, .. } = parts;
    let mut client = SessionClient::new(
        Arc::clone(&base.store),
        control_plane.sessions.clone(),
        Arc::new(BootClock),
        Arc::new(cluster.node_client.clone()),
        Arc::new(NodeReporter::new(
            base.node_store.clone(),
            spawn_demand_meter(parts),
            base.config.clone(),
            &cluster.trust,
        )),
        Arc::new(SessionReceiver {
            lease: workload.lease.clone(),
            node_store: base.node_store.clone(),
            removed: base.removed.clone(),
            role_changed: base.role_changed.clone(),
        }),
    );
    if cluster.trust.record.is_worker {
        client = client
            .of_worker(cluster.trust.record.nodes.iter().map(|node| (node.node_id, node.address.clone())).collect());
    }
    let client = Arc::new(client);
    let (checks, is_worker) = (base.node_store.self_check(), cluster.trust.record.is_worker);
    // A worker's check depends on its session.
    let may_open = move |check: &SelfCheck| {
        if is_worker { !matches!(check, SelfCheck::Cloned { .. }) } else { check.may_open_session() }
    };
    base.supervisor.spawn_service(SESSION, OnExit::Restart(Backoff::default()), move |context| {
        let (client, mut checks) = (Arc::clone(&client), checks.clone());
        async move {
            context.shutdown.run_until_cancelled(startup_check::until(&mut checks, may_open)).await;
            client.run(context).await
        }
    });
}

fn spawn_demand_meter(Parts { base, workload, frontend, .. }: &Parts) -> Arc<DemandMeter> {
    let meter = Arc::new(DemandMeter {
        store: Arc::clone(&base.store),
        node: base.node,
        data_plane: Arc::clone(&frontend.data_plane),
        runtime: Arc::clone(&workload.runtime),
        measured: Default::default(),
    });
    let measuring = Arc::clone(&meter);
    base.supervisor.spawn_loop(
        LoopSpec::new(DEMAND, DEMAND_INTERVAL),
        Wake::new(),
        move |context: jaco_task::TaskContext| {
            let meter = Arc::clone(&measuring);
            async move {
                context.shutdown.run_until_cancelled(meter.measure()).await;
                Ok::<(), std::convert::Infallible>(())
            }
        },
    );
    meter
}
