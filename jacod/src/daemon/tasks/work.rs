//! Starts the workload tasks: all tasks that must not run on a clone, or on a node that was restored from a snapshot
//! and has not caught up.

use std::sync::Arc;
use std::time::Duration;

use jaco_certificates::{Issuer, Staging};
use jaco_controlplane::{LeaderLoops, RaftMembership, spawn_reboot_loop, spawn_upgrade_loop};
use jaco_failover::Hook;
use jaco_state::commit;
use jaco_task::{Backoff, LoopSpec, OnExit, Wake};

use crate::certificates::IssuerEnvironment;
use crate::daemon::parts::{Base, ClusterParts, Parts};
use crate::reboot::RebootSocket;
use crate::stop_order::{ALERTS, AUTHORITY, FAILOVER, PORTS, REVOCATIONS, ROUTES, RUNTIME, SCHEDULER};
use crate::{allocator, backups, builds, failed_requests, files, images, previews, sandboxes, stored_logs};

/// The interval of a full scheduler pass, even if no change triggers one.
const SCHEDULER_INTERVAL: Duration = Duration::from_secs(30);

/// The debounce delay before a scheduler pass, which every rollout step waits for, and the maximum delay while changes
/// keep arriving.
const SCHEDULER_DEBOUNCE_DELAY: Duration = Duration::from_millis(4);
const SCHEDULER_MAX_DELAY: Duration = Duration::from_millis(200);

/// The retry interval if the report of unavailable ports could not be committed.
const PORTS_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum delay before a CA rotation takes its next step, once the nodes report that they are ready for it.
const CA_ROTATION_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum time until a new leader resumes its predecessor's certificate orders.
const ISSUER_INTERVAL: Duration = Duration::from_secs(3);

pub(in crate::daemon) fn start(parts: &Parts) {
    let supervisor = &parts.base.supervisor;
    if parts.base.node_store.raft().is_some() {
        let scheduler =
            LoopSpec::new(SCHEDULER, SCHEDULER_INTERVAL).debounce(SCHEDULER_DEBOUNCE_DELAY, SCHEDULER_MAX_DELAY);
        parts.control_plane.scheduling.spawn(supervisor, scheduler);
        spawn_revocation_times(parts);
    }
    spawn_runtime(parts);
    spawn_routes(parts);
    spawn_data_plane_faults(parts);
    allocator::spawn(supervisor);
    if let Some(cluster) = &parts.cluster {
        start_in_cluster(parts, cluster);
    }
}

fn start_in_cluster(parts: &Parts, cluster: &ClusterParts) {
    let Parts { base, control_plane, workload, data, frontend, .. } = parts;
    let Base { config, clock, store, supervisor, .. } = base;
    workload.discovery.spawn(supervisor);
    spawn_upgrades(base);
    files::spawn(supervisor, store, &workload.runtime, &data.blobs);
    crate::replication::spawn(supervisor, &workload.runtime);
    images::spawn(supervisor, store, &workload.runtime, &data.images);
    builds::spawn(supervisor, &data.builder);
    stored_logs::spawn(supervisor, &data.logs, config.log_export.clone(), base.proxies.clone());
    failed_requests::spawn(supervisor, store, &data.logs, &frontend.failed_requests);
    previews::spawn(supervisor, store, clock, &workload.volumes);
    spawn_usage_history(parts);
    spawn_failover(base, cluster);
    backups::spawn(supervisor, &cluster.backups);
    sandboxes::spawn(supervisor, &cluster.sandboxes);
    let raft = base.node_store.raft().map(|raft| Arc::new(raft.clone()) as Arc<dyn RaftMembership>);
    spawn_reboot_loop(supervisor, Arc::clone(store), raft.clone(), base.node, RebootSocket::of(config));
    let Some(raft) = raft else { return };
    cluster.enrollment.spawn_rotation(supervisor);
    spawn_ca_rotation(parts, cluster);
    spawn_issuer(parts, cluster);
    spawn_alerts(base, cluster);
    LeaderLoops::new(Arc::clone(store), control_plane.sessions.clone(), raft).spawn(supervisor);
}

/// Starts `jaco_runtime`, which runs this node's containers, even without a leader. Containers that were running are
/// started again, and none is removed before the store has caught up.
fn spawn_runtime(Parts { base, workload, .. }: &Parts) {
    let runtime = Arc::clone(&workload.runtime);
    base.supervisor.spawn_service(RUNTIME, OnExit::Restart(Backoff::default()), move |context| {
        let runtime = Arc::clone(&runtime);
        async move { runtime.run(context.shutdown, context.heartbeat).await.map_err(|error| error.to_string()) }
    });
}

/// Starts updating the ingress routes. Until the store has caught up, the ingress uses its cached routes.
fn spawn_routes(Parts { base, frontend, .. }: &Parts) {
    let (routes, node_store, node) = (Arc::clone(&frontend.routes), base.node_store.clone(), base.node);
    base.supervisor.spawn_service(ROUTES, OnExit::Restart(Backoff::default()), move |context| {
        let (routes, node_store) = (Arc::clone(&routes), node_store.clone());
        async move {
            tokio::select! {
                () = context.shutdown.cancelled() => return Ok(()),
                caught_up = node_store.ready() => caught_up.map_err(|error| error.to_string())?,
            };
            routes.run(node_store.shared(), node, context.shutdown).await;
            Ok::<(), String>(())
        }
    });
}

fn spawn_data_plane_faults(Parts { base, frontend, .. }: &Parts) {
    let (store, node) = (Arc::clone(&base.store), base.node);
    let data_plane = Arc::clone(&frontend.data_plane);
    let monitored = Arc::clone(&data_plane);
    let pass = move |_context| {
        let store = Arc::clone(&store);
        let transaction = data_plane.status_report(&store.view(), node);
        async move {
            let Some(transaction) = transaction else { return Ok(()) };
            commit(&store, transaction).await.map(drop)
        }
    };
    base.supervisor.spawn_woken_loop(LoopSpec::new(PORTS, PORTS_RETRY_INTERVAL), pass, move |wake| {
        let data_plane = Arc::clone(&monitored);
        async move { data_plane.monitor(|| wake.notify()).await }
    });
}

fn spawn_revocation_times(Parts { base, monitoring, .. }: &Parts) {
    let (revocations, node_store) = (monitoring.revocations.clone(), base.node_store.clone());
    let clock = Arc::clone(&base.clock);
    base.supervisor.spawn_service(REVOCATIONS, OnExit::Restart(Backoff::default()), move |context| {
        let (revocations, node_store) = (revocations.clone(), node_store.clone());
        let clock = Arc::clone(&clock);
        async move {
            revocations.follow(node_store.shared(), clock, context).await;
            Ok::<(), String>(())
        }
    });
}

/// Advances a rotation of the cluster CA while this node is the leader. It has its own control loop, so that a blocked
/// data key rotation does not block it.
fn spawn_ca_rotation(Parts { base, control_plane, .. }: &Parts, cluster: &ClusterParts) {
    let (enrollment, sessions) = (cluster.enrollment.clone(), control_plane.sessions.clone());
    base.supervisor.spawn_loop(LoopSpec::new(AUTHORITY, CA_ROTATION_INTERVAL), Wake::new(), move |_context| {
        let (enrollment, sessions) = (enrollment.clone(), sessions.clone());
        async move { enrollment.advance_ca_rotation(&sessions).await }
    });
}

/// Obtains and renews domain certificates while this node is the leader.
fn spawn_issuer(Parts { base, frontend, .. }: &Parts, cluster: &ClusterParts) {
    let environment = IssuerEnvironment {
        data_plane: Arc::clone(&frontend.data_plane),
        store: Arc::clone(&base.store),
        node: base.node,
        client: cluster.node_client.clone(),
    };
    let issuer = Issuer {
        store: Arc::clone(&base.store),
        encryption: cluster.enrollment.encryption().clone(),
        clock: Arc::clone(&base.clock),
        network: Arc::new(environment),
        initial_settings: base.config.acme.clone(),
        dns_hook: base.config.acme_dns_hook.clone().map(Hook),
        dns: cluster.failover.dns.clone(),
        staging: Staging::default(),
        proxies: base.proxies.clone(),
    };
    issuer.spawn(&base.supervisor, ISSUER_INTERVAL);
}

fn spawn_upgrades(base: &Base) {
    let socket = base.config.upgrade_socket();
    // Connecting makes systemd start the upgrade helper. No data is sent: the helper queries the daemon for the upgrade
    // request.
    spawn_upgrade_loop(&base.supervisor, Arc::clone(&base.store), base.node, move || {
        if let Err(error) = std::os::unix::net::UnixStream::connect(&socket) {
            tracing::warn!(%error, socket = %socket.display(), "cannot start the upgrade helper");
        }
    });
}

fn spawn_usage_history(Parts { base, workload, data, frontend, monitoring, .. }: &Parts) {
    let sampler = crate::usage_history::Sampler {
        history: Arc::clone(&data.history),
        node_health: monitoring.node_health.clone(),
        node: base.node,
        store: Arc::clone(&base.store),
        clock: Arc::clone(&base.clock),
        runtime: Arc::clone(&workload.runtime),
        data_plane: Arc::clone(&frontend.data_plane),
        engine: base.config.engine(),
        data_dir: base.config.data_dir.clone(),
        reboot_socket: RebootSocket::of(&base.config),
    };
    sampler.spawn(&base.supervisor);
}

fn spawn_alerts(base: &Base, cluster: &ClusterParts) {
    let alerts = cluster.alerts.clone();
    base.supervisor.spawn_service(ALERTS, OnExit::Restart(Backoff::default()), move |context| {
        let alerts = alerts.clone();
        async move {
            context.shutdown.run_until_cancelled(Box::pin(alerts.run())).await;
            Ok::<(), String>(())
        }
    });
}

fn spawn_failover(base: &Base, cluster: &ClusterParts) {
    let failover = cluster.failover.clone();
    base.supervisor.spawn_service(FAILOVER, OnExit::Restart(Backoff::default()), move |context| {
        let failover = failover.clone();
        async move {
            context.shutdown.run_until_cancelled(Box::pin(failover.run())).await;
            Ok::<(), String>(())
        }
    });
}
