//! Builds the parts of one round of the daemon, and connects them.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_alerts::{Alerts, NetworkCourier};
use jaco_api::{Api, Limits, Parts};
use jaco_blobs::{BlobDisk, Blobs};
use jaco_client::NodeClient;
use jaco_consensus::{OpenError, Options as StoreOptions, PeerTransport, ReplicatedStore};
use jaco_controlplane::{
    BootClock, ClusterWrites, Deployments, Enrolment, Scheduling, Sealing, SessionTable, SessionTableOptions,
};
use jaco_ingress::{HttpListener, Ingress, Options as IngressOptions, Scheme, StartError};
use jaco_problems::Lookout;
use jaco_repository::{Backups, Program};
use jaco_runtime::LeaseHandle;
use jaco_sandboxes::Sandboxes;
use jaco_scheduler::LeaseTerms;
use jaco_state::{Clock, Store, SystemClock};
use jaco_task::Supervisor;
use jaco_types::{Node, NodeId};
use jaco_volumes::Volumes;
use tokio_util::sync::CancellationToken;

use super::{Built, ClusterParts, Process};
use crate::backups::{HelperContainers, OwnFiles};
use crate::certificates::NodeKey;
use crate::config::Config;
use crate::consensus::ClusterConsensus;
use crate::containers::OwnContainers;
use crate::diagnostics::NodeDiagnostics;
use crate::metrics::{ApplyDuration, CommitLatency, Metrics, Revocations, Sources};
use crate::network::{self, OwnNetwork};
use crate::other_nodes::OtherDaemons;
use crate::own_node::own_record;
use crate::runtime::StoredSpecs;
use crate::sandboxes::machine::OwnMachine;
use crate::sockets;
use crate::stored_logs::OwnLogs;
use crate::traffic::ClusterTraffic;
use crate::trust::Trust;
use crate::vitals::NodeSources;
use crate::volumes::OwnDisk;

pub(super) async fn build(process: &mut Process) -> anyhow::Result<Built> {
    let config = process.config.clone();
    let node = jaco_identity::load_or_create_node_id(&config.data_dir, rand::random())?;
    let trust = Trust::load(&config.data_dir)?;
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let (failures, failed_requests) = crate::failed_requests::queue();
    let (dashboard, dashboard_requests) = crate::dashboard_site::queue();
    let gateway = Arc::new(crate::sandboxes::gateway_listener()?);
    let into_daemon = IntoDaemon { failures, dashboard, gateway: gateway.local_addr()? };
    let ingress = Arc::new(build_ingress(process, node, trust.as_ref(), into_daemon)?);
    let commits = CommitLatency::new();
    let applies = ApplyDuration::new();
    let revocations = Revocations::new();
    let options = store_options(&config, node, &clock, &commits);
    let node_client = trust.as_ref().map(|trust| trust.connector().map(NodeClient::new)).transpose()?;
    let replicated_store = open_store(options, trust.as_ref(), node_client.as_ref()).await?;
    let store: Arc<dyn Store> = Arc::new(replicated_store.clone());
    let (rebuild, removed) = (CancellationToken::new(), CancellationToken::new());
    let sealing = trust.as_ref().map(|trust| Sealing::new(node, trust.seal_key.clone()));
    let enrolment = sealing.clone().map(|sealing| {
        Enrolment::new(Arc::clone(&store), Arc::clone(&clock), sealing)
            .with_certificate_validity(config.certificate_validity)
    });
    if let Some(node_client) = &node_client {
        expect_keys(node_client, &store);
    }
    let lease = LeaseHandle::default();
    let discovery = Arc::new(network::build(&config, Arc::clone(&store), node, &ingress, Arc::clone(&process.dns)));
    let traffic = ClusterTraffic {
        ingress: Arc::clone(&ingress),
        discovery: Arc::clone(&discovery),
        store: Arc::clone(&store),
        node,
        client: node_client.clone(),
    };
    let others = OtherDaemons(node_client.clone());
    let blobs = Arc::new(Blobs::new(
        BlobDisk::new(&config.data_dir),
        config.blob_quota,
        node,
        Arc::clone(&store),
        Arc::clone(&clock),
        Arc::new(others.clone()),
    ));
    let builder = Arc::new(crate::builds::builder(&config));
    let images = crate::images::build(&config, &replicated_store, &clock, others.clone(), sealing.clone());
    let logs = crate::stored_logs::build(&config, node, &store, &clock, others.clone());
    let history = Arc::new(jaco_history::History::new(config.data_dir.join("history")));
    let (vitals, sampled) = tokio::sync::watch::channel(Default::default());
    let own_logs = OwnLogs::new(logs.clone());
    let disk = crate::runtime::OnDisk {
        files: crate::files::options(&config, Arc::clone(&blobs))?,
        images: crate::images::options(&config, &images),
        logs: Arc::clone(&own_logs),
    };
    let runtime =
        Arc::new(crate::runtime::build(&config, &replicated_store, traffic, lease.clone(), sealing.clone(), disk));
    let directory = std::path::absolute(config.data_dir.join("sandboxes"))?;
    let sandboxes = sealing.clone().zip(trust.as_ref()).map(|(sealing, trust)| {
        let machine = Arc::new(OwnMachine {
            runtime: Arc::clone(&runtime),
            discovery: Arc::clone(&discovery),
            specs: StoredSpecs { store: Arc::clone(&store), sealing: sealing.clone() },
            logs: own_logs,
            cluster_id: trust.record.cluster_id.clone(),
            directory,
        });
        let (store, clock, peers) = (Arc::clone(&store), Arc::clone(&clock), Arc::new(others.clone()));
        Sandboxes::new(jaco_sandboxes::Parts { node, store, clock, sealing, machine, peers })
    });
    let sources = NodeSources {
        sampled,
        logs: logs.clone(),
        sandboxes: sandboxes.clone(),
        replicated_store: replicated_store.clone(),
        others: others.clone(),
    };
    let lookout = Arc::new(Lookout::new(node, config.hostname.clone(), Arc::clone(&clock), Arc::new(sources)));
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
        lookout: Arc::clone(&lookout),
        free_bytes: Box::new({
            let images = Arc::clone(&images);
            move || images.free_bytes()
        }),
        supervisor: supervisor.clone(),
        commits,
        applies: applies.clone(),
        revocations: revocations.clone(),
        ready: Arc::clone(&ready),
        version: config.version.clone(),
    }));
    let deployments = Deployments::new(Arc::clone(&store), Arc::clone(&clock)).with_sealing(sealing.clone());
    let volumes =
        Volumes::new(node, Arc::clone(&store), Arc::new(OwnDisk(Arc::clone(&runtime))), Arc::new(others.clone()));
    let work_folder = std::path::absolute(config.data_dir.join("backup"))?;
    let alerts = sealing.clone().map(|sealing| {
        Alerts::new(jaco_alerts::Parts {
            hostname: config.hostname.clone(),
            store: Arc::clone(&store),
            sealing,
            clock: Arc::clone(&clock),
            lookout: Arc::clone(&lookout),
            courier: Arc::new(NetworkCourier),
        })
    });
    let backups = sealing.map(|sealing| {
        let launcher = Arc::new(HelperContainers(Arc::clone(&runtime)));
        let (blobs, images, hostname) = (Arc::clone(&blobs), Arc::clone(&images), config.hostname.to_string());
        Backups::new(jaco_repository::Parts {
            node,
            store: Arc::clone(&store),
            deployments: deployments.clone(),
            volumes: volumes.clone(),
            restic: Arc::new(Program { launcher: launcher.clone(), tunnels: Some(Arc::new(others.clone())) }),
            launcher,
            peers: Arc::new(others.clone()),
            files: Arc::new(OwnFiles { blobs, images, sealing: sealing.clone(), hostname }),
            sealing,
            work_folder,
        })
    });
    let api = Api::new(Parts {
        deployments,
        network: Arc::new(OwnNetwork {
            discovery: Arc::clone(&discovery),
            ingress: Arc::clone(&ingress),
            store: Arc::clone(&store),
            node,
        }),
        store,
        consensus: Arc::new(ClusterConsensus {
            replicated_store: replicated_store.clone(),
            config: config.clone(),
            clock: Arc::clone(&clock),
            sessions: sessions.clone(),
            rebuild: rebuild.clone(),
            removed: removed.clone(),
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
        other_nodes: Arc::new(others),
        containers: Arc::new(OwnContainers { runtime: Arc::clone(&runtime) }),
        volumes: volumes.clone(),
        backups: backups.clone(),
        alerts: alerts.clone(),
        sandboxes: sandboxes.clone(),
        logs: logs.clone(),
        history: Arc::clone(&history),
        lookout: Arc::clone(&lookout),
        builder: Arc::clone(&builder),
        blobs: trust.as_ref().map(|_| Arc::clone(&blobs)),
        images: trust.as_ref().map(|_| Arc::clone(&images)),
        limits: Limits::default(),
        reserved_ports: reserved_ports(&config),
        node,
        hostname: config.hostname.clone(),
        version: config.version.clone(),
    });
    let cluster = match (trust, enrolment, node_client) {
        (Some(trust), Some(enrolment), Some(dialer)) => {
            Some(ClusterParts { trust, enrolment, dialer, sessions, lease, removed })
        }
        _ => None,
    };
    Ok(Built {
        config,
        replicated_store,
        clock,
        scheduling,
        runtime,
        blobs,
        images,
        builder,
        logs,
        history,
        vitals,
        failed_requests,
        dashboard_requests,
        backups,
        alerts,
        sandboxes,
        gateway,
        volumes,
        discovery,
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

fn store_options(config: &Config, node: NodeId, clock: &Arc<dyn Clock>, commits: &CommitLatency) -> StoreOptions {
    let mut options = StoreOptions::new(&config.data_dir, node);
    options.clock = Arc::clone(clock);
    options.forwarded_writes = Arc::new(ClusterWrites);
    options.observer = Arc::new(commits.clone());
    options.feature_level = config.feature_level;
    options.limits.store_quota_bytes = config.store_quota;
    options.address = own_record(config, node, 0).cluster_address;
    options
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
        .chain([config.wg_port, config.dns_port])
        .collect()
}

/// Where the ingress hands things to the daemon.
struct IntoDaemon {
    failures: tokio::sync::mpsc::Sender<jaco_ingress::FailedRequest>,
    dashboard: tokio::sync::mpsc::Sender<jaco_ingress::DashboardRequest>,
    gateway: std::net::SocketAddr,
}

fn build_ingress(
    process: &mut Process,
    node: NodeId,
    trust: Option<&Trust>,
    IntoDaemon { failures, dashboard, gateway }: IntoDaemon,
) -> anyhow::Result<Ingress> {
    let config = &process.config;
    if trust.is_none() && process.http.is_empty() {
        crate::listeners::check_ingress_ports(config)?;
    }
    let serves_ipv6 = config.ipv6.unwrap_or_else(|| trust.is_some_and(|trust| trust.record.serves_ipv6));
    if trust.is_some() {
        for (scheme, kept, address) in [
            (Scheme::Http, &mut process.http, config.http_addr),
            (Scheme::Https, &mut process.https, config.https_addr),
        ] {
            let fitting = crate::ipv6::fitting(address, Some(serves_ipv6));
            *kept = crate::sockets::close_others(scheme, std::mem::take(kept), &fitting);
        }
    }
    let listeners = |kept: &mut Vec<_>, address| match kept.is_empty() {
        // Any command of `jaco` starts the daemon. Ports 80 and 443 must stay free until the node belongs to a cluster.
        true if trust.is_none() => Vec::new(),
        true => vec![HttpListener::Bind(crate::ipv6::listener_address(address, serves_ipv6))],
        false => kept.drain(..).map(HttpListener::Inherited).collect(),
    };
    let options = IngressOptions {
        https: listeners(&mut process.https, config.https_addr),
        trusted_proxies: config.trusted_proxies.clone(),
        access_log: config.access_log.clone(),
        failed_requests: Some(failures),
        dashboard: Some(dashboard),
        gateway: Some(gateway),
        unseal: trust.map(|trust| Arc::new(NodeKey(Sealing::new(node, trust.seal_key.clone()))) as _),
        cache_key: trust.map(|trust| trust.seal_key.clone()),
        cache_file: Some(config.data_dir.join("ingress/cache/routes.json")),
        ports: process.inherited.ports().into_iter().chain(process.ports.take()).collect(),
        port_address: crate::ipv6::port_address(serves_ipv6),
        port_keeper: process.ports.clone(),
        ..IngressOptions::new(listeners(&mut process.http, config.http_addr))
    };
    let ingress = Ingress::start(options).map_err(|error| {
        let setting = match &error {
            StartError::Listen(Scheme::Http, _) | StartError::Thread(_) => format!("http_addr {}", config.http_addr),
            StartError::Listen(Scheme::Https, _) => format!("https_addr {}", config.https_addr),
            StartError::AccessLog(_) => "access_log (jaco.service may write below /var/log/jaco)".to_owned(),
        };
        anyhow::Error::new(error).context(setting)
    })?;
    for (scheme, kept) in [(Scheme::Http, &mut process.http), (Scheme::Https, &mut process.https)] {
        *kept = ingress.listeners(scheme)?.into_iter().map(std::net::TcpListener::from).collect();
        sockets::keep_http(scheme, kept);
    }
    Ok(ingress)
}
