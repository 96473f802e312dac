//! Starts the tasks that a node needs to catch up, and to find out whether it is a clone or was restored from a
//! snapshot. None of them starts a container.

use std::sync::Arc;
use std::time::Duration;

use jaco_api::{Api, InternalApi, InternalParts, PortLimits, serve_nodes};
use jaco_consensus::SelfCheck;
use jaco_controlplane::{BootClock, KnownNodes, Renewal, SessionClient};
use jaco_task::{Backoff, LoopSpec, OnExit, Wake};

use super::duplicate_tcp;
use crate::daemon::parts::{Base, ClusterParts, Parts};
use crate::demand::{DEMAND_INTERVAL, DemandMeter};
use crate::listeners::reject_all;
use crate::sessions::{NodeReporter, SessionReceiver};
use crate::stop_order::{API_TLS, DEMAND, METRICS, NODE_PORT, SESSION, STORE, UNUSED_CONNECTIONS};
use crate::{data_plane, startup_check};

/// The interval at which the Raft task is pinged and its progress is reported to the watchdog.
const STORE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
/// The interval at which unused connections to other nodes are closed.
const CONNECTION_CLEANUP_INTERVAL: Duration = Duration::from_secs(5);

pub(in crate::daemon) fn start(parts: &Parts, api: &Api) {
    spawn_store_watch(&parts.base);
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

fn spawn_connection_cleanup(base: &Base, cluster: &ClusterParts) {
    let (dialer, store) = (cluster.node_client.clone(), base.replicated_store.clone());
    base.supervisor.spawn_loop(
        LoopSpec::new(UNUSED_CONNECTIONS, CONNECTION_CLEANUP_INTERVAL),
        Wake::new(),
        move |_context| {
            // Keep connections between voters open: over a long distance, a handshake would exhaust Raft's vote timeout.
            let voters = Vec::from_iter(store.status().voters);
            dialer.close_idle(if voters.contains(&store.node_id()) { &voters } else { &[] });
            std::future::ready(Ok::<(), std::convert::Infallible>(()))
        },
    );
}

/// Monitors the store. An I/O error in the Raft log or a snapshot stops the daemon, which could otherwise acknowledge
/// writes without persisting them.
fn spawn_store_watch(base: &Base) {
    let (replicated_store, config) = (base.replicated_store.clone(), base.config.clone());
    base.supervisor.spawn_service(STORE, OnExit::StopNode, move |context| {
        let (replicated_store, config) = (replicated_store.clone(), config.clone());
        async move {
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

fn spawn_metrics(Parts { base, monitoring, listeners, .. }: &Parts) {
    let metrics = Arc::clone(&monitoring.metrics);
    let listener = listeners.metrics.try_clone();
    base.supervisor.spawn_service(METRICS, OnExit::Restart(Backoff::default()), move |context| {
        let metrics = Arc::clone(&metrics);
        let listener = duplicate_tcp(&listener);
        async move { metrics.serve(listener?, context).await.map_err(|error| error.to_string()) }
    });
}

/// Closes all connections to `listen_addr` or `cluster_addr` while this node is not part of a cluster.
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
fn spawn_node_port(Parts { base, control_plane, listeners, .. }: &Parts, cluster: &ClusterParts, api: &Api) {
    let api = InternalApi::new(InternalParts {
        store: Arc::clone(&base.store),
        peers: Arc::new(base.replicated_store.clone()),
        known_nodes: KnownNodes::new(
            base.node,
            Arc::new(base.replicated_store.clone()),
            cluster.node_client.clone(),
            cluster.trust.record.nodes.clone(),
        ),
    })
    .with_daemon(api.clone())
    .with_sessions(control_plane.sessions.clone());
    let acceptor = cluster.trust.nodes_acceptor().map_err(|error| error.to_string());
    let listener = listeners.nodes.try_clone();
    base.supervisor.spawn_service(NODE_PORT, OnExit::StopNode, move |context| {
        let (api, acceptor) = (api.clone(), acceptor.clone());
        let listener = duplicate_tcp(&listener);
        async move {
            Box::pin(serve_nodes(api, listener?, acceptor?, PortLimits::default(), context.shutdown))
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
    let client = Arc::new(SessionClient::new(
        Arc::new(base.replicated_store.clone()),
        control_plane.sessions.clone(),
        Arc::new(BootClock),
        Arc::new(cluster.node_client.clone()),
        Arc::new(NodeReporter::new(
            base.replicated_store.clone(),
            spawn_demand_meter(parts),
            base.config.clone(),
            &cluster.trust,
        )),
        Arc::new(SessionReceiver {
            lease: workload.lease.clone(),
            replicated_store: base.replicated_store.clone(),
            removed: base.removed.clone(),
        }),
    ));
    let checks = base.replicated_store.self_check();
    base.supervisor.spawn_service(SESSION, OnExit::Restart(Backoff::default()), move |context| {
        let (client, mut checks) = (Arc::clone(&client), checks.clone());
        async move {
            context.shutdown.run_until_cancelled(startup_check::until(&mut checks, SelfCheck::may_open_session)).await;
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
