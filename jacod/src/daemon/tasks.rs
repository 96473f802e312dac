//! Starts the daemon's tasks. Each has a function here, which also decides what the end of the task means.

use std::sync::Arc;

use jaco_api::{InternalApi, InternalParts, PortLimits, serve_nodes, serve_tls, serve_unix};
use jaco_certificates::{DnsHook, Issuer, Staging};
use jaco_consensus::SelfCheck;
use jaco_controlplane::{BootClock, KnownNodes, LeaderLoops, Renewal, SessionClient, spawn_upgrade_loop};
use jaco_ingress::unavailable_ports_report;
use jaco_state::{Store, commit};
use jaco_task::{Backoff, LoopSpec, OnExit, Wake};
use tokio::net::{TcpListener, UnixListener};

use super::{Built, ClusterParts, PORTS_TICK, SCHEDULER_TICK};
use crate::certificates::ClusterSurroundings;
use crate::demand::{DEMAND_TICK, DemandMeter};
use crate::listeners::refuse;
use crate::self_check;
use crate::sessions::{NodeFacts, SessionReceiver};
use crate::stop_order::{
    ALERTS, API, API_TLS, AUTHORITY, DEMAND, METRICS, NODE_PORT, PORTS, REVOCATIONS, ROUTES, RUNTIME, SCHEDULER,
    SESSION, STORE,
};

/// Longest time between a node's report that it is ready and the next step of the authority's replacement.
const AUTHORITY_TICK: std::time::Duration = std::time::Duration::from_secs(5);

/// Longest time until a new leader continues the orders of its predecessor.
const ISSUER_TICK: std::time::Duration = std::time::Duration::from_secs(3);

/// How often the watchdog learns whether consensus still answers.
const STORE_PULSE: std::time::Duration = std::time::Duration::from_secs(10);

impl Built {
    /// Starts the parts that a node needs to find out whether it was put back or copied, and to catch up.
    pub(super) fn spawn(&self) {
        self.spawn_store_watch();
        self.spawn_metrics();
        let Some(cluster) = &self.cluster else {
            self.spawn_refusal(NODE_PORT, &self.listeners.nodes);
            self.spawn_refusal(API_TLS, &self.listeners.api);
            return;
        };
        self.spawn_node_port(cluster);
        self.spawn_renewal(cluster);
        self.spawn_session(cluster);
    }

    /// Starts all other parts but the API.
    pub(super) fn spawn_work(&self) {
        self.spawn_scheduler();
        self.spawn_runtime();
        self.spawn_routes();
        self.spawn_unavailable_ports();
        self.spawn_revocation_times();
        crate::allocator::spawn(&self.supervisor);
        let Some(cluster) = &self.cluster else { return };
        self.discovery.spawn(&self.supervisor);
        cluster.enrolment.spawn_rotation(&self.supervisor);
        self.spawn_authority(cluster);
        self.spawn_issuer(cluster);
        self.spawn_upgrades();
        let store: Arc<dyn Store> = Arc::new(self.replicated_store.clone());
        crate::files::spawn(&self.supervisor, &store, &self.runtime, &self.blobs);
        crate::images::spawn(&self.supervisor, &store, &self.runtime, &self.images);
        crate::builds::spawn(&self.supervisor, &self.builder);
        crate::stored_logs::spawn(&self.supervisor, &self.logs, self.config.log_export.clone());
        crate::failed_requests::spawn(&self.supervisor, &store, &self.logs, &self.failed_requests);
        crate::previews::spawn(&self.supervisor, &store, &self.clock, &self.volumes);
        self.spawn_usage_history();
        self.spawn_alerts();
        if let Some(backups) = &self.backups {
            crate::backups::spawn(&self.supervisor, backups);
        }
        if let Some(sandboxes) = &self.sandboxes {
            crate::sandboxes::spawn(&self.supervisor, sandboxes);
        }
        let raft = Arc::new(self.replicated_store.clone());
        LeaderLoops::new(store, cluster.sessions.clone(), raft).spawn(&self.supervisor);
    }

    /// Closes connections to a port of the cluster while this node belongs to none.
    fn spawn_refusal(&self, name: &'static str, listener: &std::net::TcpListener) {
        let listener = listener.try_clone();
        self.supervisor.spawn_service(name, OnExit::Restart(Backoff::default()), move |context| {
            let listener = duplicate(&listener, std::net::TcpListener::try_clone, TcpListener::from_std);
            async move {
                refuse(listener?, context.shutdown).await;
                Ok::<(), String>(())
            }
        });
    }

    /// Serves the port for other nodes: consensus, sessions, certificates, logs.
    fn spawn_node_port(&self, cluster: &ClusterParts) {
        let api = InternalApi::new(InternalParts {
            store: Arc::new(self.replicated_store.clone()),
            peers: Arc::new(self.replicated_store.clone()),
            known_nodes: KnownNodes::new(
                self.replicated_store.node_id(),
                Arc::new(self.replicated_store.clone()),
                cluster.dialer.clone(),
                cluster.trust.record.nodes.clone(),
            ),
        })
        .with_daemon(self.api.clone(), cluster.sessions.clone());
        let acceptor = cluster.trust.nodes_acceptor().map_err(|error| error.to_string());
        let listener = self.listeners.nodes.try_clone();
        self.supervisor.spawn_service(NODE_PORT, OnExit::StopNode, move |context| {
            let (api, acceptor) = (api.clone(), acceptor.clone());
            let listener = duplicate(&listener, std::net::TcpListener::try_clone, TcpListener::from_std);
            async move {
                Box::pin(serve_nodes(api, listener?, acceptor?, PortLimits::default(), context.shutdown))
                    .await
                    .map_err(|error| error.to_string())
            }
        });
    }

    /// Watches the store. An I/O error of the log or of a snapshot ends the daemon, because it could not keep what it acknowledges.
    fn spawn_store_watch(&self) {
        let (replicated_store, config) = (self.replicated_store.clone(), self.config.clone());
        self.supervisor.spawn_service(STORE, OnExit::StopNode, move |context| {
            let (replicated_store, config) = (replicated_store.clone(), config.clone());
            async move {
                let compared = async {
                    // A failure to catch up is logged when the API opens.
                    drop(replicated_store.ready().await);
                    config.follow_cluster(&replicated_store).await;
                    std::future::pending().await
                };
                let alive = async {
                    loop {
                        replicated_store.answers().await;
                        context.pulse.beat();
                        tokio::time::sleep(STORE_PULSE).await;
                    }
                };
                tokio::select! {
                    () = compared => Ok(()),
                    () = alive => Ok(()),
                    () = context.shutdown.cancelled() => Ok(()),
                    fatal = replicated_store.fatal() => Err(fatal.reason),
                }
            }
        });
    }

    fn spawn_usage_history(&self) {
        let sampler = crate::usage_history::Sampler {
            history: Arc::clone(&self.history),
            vitals: self.vitals.clone(),
            node: self.replicated_store.node_id(),
            store: Arc::new(self.replicated_store.clone()),
            clock: Arc::clone(&self.clock),
            runtime: Arc::clone(&self.runtime),
            ingress: Arc::clone(&self.ingress),
            engine: self.config.engine(),
            data_dir: self.config.data_dir.clone(),
        };
        sampler.spawn(&self.supervisor);
    }

    fn spawn_alerts(&self) {
        let Some(alerts) = self.alerts.clone() else { return };
        self.supervisor.spawn_service(ALERTS, OnExit::Restart(Backoff::default()), move |context| {
            let alerts = alerts.clone();
            async move {
                context.shutdown.run_until_cancelled(Box::pin(alerts.run())).await;
                Ok::<(), String>(())
            }
        });
    }

    fn spawn_scheduler(&self) {
        self.scheduling.spawn(&self.supervisor, LoopSpec::new(SCHEDULER, SCHEDULER_TICK));
    }

    /// Starts the runtime, even without a leader. Containers that ran before are started again, and none is
    /// removed before the store has caught up.
    fn spawn_runtime(&self) {
        let runtime = Arc::clone(&self.runtime);
        self.supervisor.spawn_service(RUNTIME, OnExit::Restart(Backoff::default()), move |context| {
            let runtime = Arc::clone(&runtime);
            async move { runtime.run(context.shutdown, context.pulse).await.map_err(|error| error.to_string()) }
        });
    }

    /// Starts the updates of the ingress's routes. Until the store has caught up, the ingress uses the cached routes.
    fn spawn_routes(&self) {
        let (ingress, replicated_store) = (Arc::clone(&self.ingress), self.replicated_store.clone());
        self.supervisor.spawn_service(ROUTES, OnExit::Restart(Backoff::default()), move |context| {
            let (ingress, replicated_store) = (Arc::clone(&ingress), replicated_store.clone());
            async move {
                tokio::select! {
                    () = context.shutdown.cancelled() => return Ok(()),
                    caught_up = replicated_store.ready() => caught_up.map_err(|error| error.to_string())?,
                };
                let node = replicated_store.node_id();
                let store: Arc<dyn Store> = Arc::new(replicated_store);
                ingress
                    .route_loop(store, node, context.shutdown, |report| {
                        if let Some(error) = report.cache_error {
                            tracing::warn!(%error, "the last known routes could not be kept for the next start");
                        }
                    })
                    .await;
                Ok::<(), String>(())
            }
        });
    }

    fn spawn_unavailable_ports(&self) {
        let (replicated_store, conditions) = (self.replicated_store.clone(), self.ingress.unavailable_ports());
        let changes = conditions.clone();
        let pass = move |_context| {
            let replicated_store = replicated_store.clone();
            let transaction =
                unavailable_ports_report(&replicated_store.view(), replicated_store.node_id(), &conditions.borrow());
            async move {
                let Some(transaction) = transaction else { return Ok(()) };
                commit(&replicated_store, transaction).await.map(drop)
            }
        };
        self.supervisor.spawn_woken_loop(LoopSpec::new(PORTS, PORTS_TICK), pass, move |wake| {
            let mut changes = changes.clone();
            async move {
                while changes.changed().await.is_ok() {
                    wake.notify();
                }
            }
        });
    }

    fn spawn_metrics(&self) {
        let metrics = Arc::clone(&self.metrics);
        let listener = self.listeners.metrics.try_clone();
        self.supervisor.spawn_service(METRICS, OnExit::Restart(Backoff::default()), move |context| {
            let metrics = Arc::clone(&metrics);
            let listener = duplicate(&listener, std::net::TcpListener::try_clone, TcpListener::from_std);
            async move { metrics.serve(listener?, context).await.map_err(|error| error.to_string()) }
        });
    }

    fn spawn_revocation_times(&self) {
        let (revocations, replicated_store) = (self.revocations.clone(), self.replicated_store.clone());
        let clock = Arc::clone(&self.clock);
        self.supervisor.spawn_service(REVOCATIONS, OnExit::Restart(Backoff::default()), move |context| {
            let (revocations, replicated_store) = (revocations.clone(), replicated_store.clone());
            let clock = Arc::clone(&clock);
            async move {
                revocations.follow(Arc::new(replicated_store), clock, context).await;
                Ok::<(), String>(())
            }
        });
    }

    fn spawn_demand_meter(&self) -> Arc<DemandMeter> {
        let meter = Arc::new(DemandMeter {
            store: Arc::new(self.replicated_store.clone()),
            node: self.replicated_store.node_id(),
            ingress: Arc::clone(&self.ingress),
            runtime: Arc::clone(&self.runtime),
            measured: Default::default(),
        });
        let measuring = Arc::clone(&meter);
        self.supervisor.spawn_loop(
            LoopSpec::new(DEMAND, DEMAND_TICK),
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

    /// Keeps this node's session with the leader.
    fn spawn_session(&self, cluster: &ClusterParts) {
        let client = Arc::new(SessionClient::new(
            Arc::new(self.replicated_store.clone()),
            cluster.sessions.clone(),
            Arc::new(BootClock),
            Arc::new(cluster.dialer.clone()),
            Arc::new(NodeFacts::new(
                self.replicated_store.clone(),
                self.spawn_demand_meter(),
                self.config.clone(),
                &cluster.trust,
            )),
            Arc::new(SessionReceiver {
                lease: cluster.lease.clone(),
                replicated_store: self.replicated_store.clone(),
                removed: cluster.removed.clone(),
            }),
        ));
        let checks = self.replicated_store.self_check();
        self.supervisor.spawn_service(SESSION, OnExit::Restart(Backoff::default()), move |context| {
            let (client, mut checks) = (Arc::clone(&client), checks.clone());
            async move {
                context.shutdown.run_until_cancelled(self_check::until(&mut checks, SelfCheck::may_announce)).await;
                client.run(context).await
            }
        });
    }

    fn spawn_upgrades(&self) {
        let (store, socket) = (Arc::new(self.replicated_store.clone()), self.config.upgrade_socket());
        // The connection says nothing: the helper asks the daemon what was requested.
        spawn_upgrade_loop(&self.supervisor, store, self.replicated_store.node_id(), move || {
            if let Err(error) = std::os::unix::net::UnixStream::connect(&socket) {
                tracing::warn!(%error, socket = %socket.display(), "the upgrade helper cannot be started");
            }
        });
    }

    fn spawn_renewal(&self, cluster: &ClusterParts) {
        let renewal = Renewal {
            node: self.replicated_store.node_id(),
            data_dir: self.config.data_dir.clone(),
            credential: Arc::clone(&cluster.trust.credential),
            authorities: Arc::clone(&cluster.trust.authorities),
            enrolment: cluster.enrolment.clone(),
            signers: Arc::new(cluster.dialer.clone()),
            store: Arc::new(self.replicated_store.clone()),
            clock: Arc::clone(&self.clock),
        };
        renewal.spawn(&self.supervisor);
    }

    /// Gets and renews the certificates of domains, while this node leads.
    fn spawn_issuer(&self, cluster: &ClusterParts) {
        let store: Arc<dyn Store> = Arc::new(self.replicated_store.clone());
        let surroundings = ClusterSurroundings {
            ingress: Arc::clone(&self.ingress),
            store: Arc::clone(&store),
            node: self.replicated_store.node_id(),
            client: cluster.dialer.clone(),
        };
        let issuer = Issuer {
            store,
            sealing: cluster.enrolment.sealing().clone(),
            clock: Arc::clone(&self.clock),
            surroundings: Arc::new(surroundings),
            first_settings: self.config.acme.clone(),
            dns_hook: self.config.acme_dns_hook.clone().map(DnsHook),
            staging: Staging::default(),
        };
        issuer.spawn(&self.supervisor, ISSUER_TICK);
    }

    /// Carries on a replacement of the cluster's certificate authority, while this node leads. It has its own loop, so
    /// that it continues when the data key cannot be replaced.
    fn spawn_authority(&self, cluster: &ClusterParts) {
        let (enrolment, sessions) = (cluster.enrolment.clone(), cluster.sessions.clone());
        self.supervisor.spawn_loop(LoopSpec::new(AUTHORITY, AUTHORITY_TICK), Wake::new(), move |_context| {
            let (enrolment, sessions) = (enrolment.clone(), sessions.clone());
            async move { enrolment.keep_authority(&sessions).await }
        });
    }

    /// Serves the API over TLS, for operators and joining nodes.
    pub(super) fn spawn_api_tls(&self, cluster: &ClusterParts) {
        let api = self.api.clone();
        let acceptor = cluster.trust.api_acceptor().map_err(|error| error.to_string());
        let listener = self.listeners.api.try_clone();
        self.supervisor.spawn_service(API_TLS, OnExit::StopNode, move |context| {
            let (api, acceptor) = (api.clone(), acceptor.clone());
            let listener = duplicate(&listener, std::net::TcpListener::try_clone, TcpListener::from_std);
            async move {
                Box::pin(serve_tls(api, listener?, acceptor?, PortLimits::default(), context.shutdown))
                    .await
                    .map_err(|error| error.to_string())
            }
        });
    }

    pub(super) fn spawn_api(&self) {
        let api = self.api.clone();
        let listener = self.control.try_clone();
        self.supervisor.spawn_service(API, OnExit::StopNode, move |context| {
            let api = api.clone();
            let listener = duplicate(&listener, std::os::unix::net::UnixListener::try_clone, UnixListener::from_std);
            async move { serve_unix(api, listener?, context.shutdown).await.map_err(|error| error.to_string()) }
        });
    }
}

/// Duplicates a listener for one run of a task. Connections wait in the queue of the kept one between two runs.
fn duplicate<S, T>(
    kept: &std::io::Result<S>,
    clone: impl FnOnce(&S) -> std::io::Result<S>,
    register: impl FnOnce(S) -> std::io::Result<T>,
) -> Result<T, String> {
    kept.as_ref()
        .map_err(ToString::to_string)
        .and_then(|listener| clone(listener).and_then(register).map_err(|error| error.to_string()))
}
