//! Builds the components that every node has: networking, data, containers and the control plane.

use std::sync::Arc;

use jaco_controlplane::{
    BootClock, Deployments, Encryption, PeerRouting, Scheduling, SessionTable, SessionTableOptions,
};
use jaco_data_plane::Sockets;
use jaco_network::Discovery;
use jaco_project_store::{BlobDisk, Blobs};
use jaco_runtime::LeaseHandle;
use jaco_scheduler::LeaseTerms;
use jaco_usage::History;
use jaco_volumes::Volumes;

use super::base::Membership;
use crate::daemon::parts::{Base, ControlPlane, Data, Frontend, Workload};
use crate::network::LeaderAllocator;
use crate::other_nodes::VolumePeers;
use crate::stored_logs::LocalLogs;
use crate::traffic::ClusterTraffic;
use crate::volumes::LocalDisk;
use crate::{builds, files, images, runtime, stored_logs};

/// Per-node components, which monitoring and the cluster layer depend on.
pub(super) struct NodeParts {
    pub(super) base: Base,
    pub(super) frontend: Frontend,
    pub(super) data: Data,
    pub(super) workload: Workload,
    pub(super) control_plane: ControlPlane,
}

pub(super) fn build(
    base: Base,
    frontend: Frontend,
    membership: Option<&Membership>,
    sockets: &Arc<Sockets>,
) -> std::io::Result<NodeParts> {
    let encryption = membership.map(|membership| &membership.encryption);
    let config = &base.config;
    let (sockets, dns_port) = (Arc::clone(sockets), config.dns_port);
    let discovery = Discovery::new(jaco_network::Options {
        engine: config.engine(),
        store: Arc::clone(&base.store),
        node: base.node,
        data_dir: config.data_dir.clone(),
        helper_socket: config.helper_socket(),
        mesh_port: config.wg_port,
        mesh_offload: config.mesh_offload,
        serves_ipv6: config.ipv6,
        dns_port,
        bind_dns: Box::new(move || sockets.bind_dns(dns_port)),
        resolver: frontend.resolver.clone(),
        unavailable_ports: frontend.data_plane.unavailable_ports(),
        pings: frontend.routes.pings(),
        allocator: base.node_store.worker().map(|store| Arc::new(LeaderAllocator(store.clone())) as _),
    });
    let traffic = ClusterTraffic {
        data_plane: Arc::clone(&frontend.data_plane),
        discovery: Arc::new(discovery),
        peers: PeerRouting {
            store: Arc::clone(&base.store),
            node: base.node,
            client: membership.map(|membership| membership.node_client.clone()),
        },
    };
    let data = data(&base, encryption);
    let workload = workload(&base, encryption, &data, traffic)?;
    let control_plane = control_plane(&base, encryption);
    Ok(NodeParts { base, frontend, data, workload, control_plane })
}

fn data(base: &Base, encryption: Option<&Encryption>) -> Data {
    let Base { config, node, clock, node_store, store, peers, proxies, .. } = base;
    let blobs = Arc::new(Blobs::new(
        BlobDisk::new(&config.data_dir),
        config.blob_quota,
        *node,
        Arc::clone(store),
        Arc::clone(clock),
        Arc::new(peers.clone()),
    ));
    let builder = Arc::new(builds::builder(config));
    let outbound = images::Outbound { peers: peers.clone(), proxies: proxies.clone() };
    let images = images::build(config, (*node, node_store), clock, outbound, encryption.cloned());
    let logs = stored_logs::build(config, *node, store, clock, peers.clone());
    let history = Arc::new(History::new(config.data_dir.join("history")));
    let local_logs = LocalLogs::new(logs.clone());
    Data { blobs, builder, images, logs, local_logs, history }
}

fn workload(
    base: &Base,
    encryption: Option<&Encryption>,
    data: &Data,
    traffic: ClusterTraffic,
) -> std::io::Result<Workload> {
    let Base { config, node, node_store, store, peers, .. } = base;
    let discovery = Arc::clone(&traffic.discovery);
    let lease = LeaseHandle::default();
    let on_disk = runtime::OnDisk {
        files: files::options(config, Arc::clone(&data.blobs))?,
        images: images::options(config, &data.images),
        logs: Arc::clone(&data.local_logs),
    };
    let runtime = Arc::new(runtime::build(
        config,
        (*node, Arc::clone(store)),
        traffic,
        lease.clone(),
        encryption.cloned(),
        on_disk,
    ));
    let disk = Arc::new(LocalDisk(Arc::clone(&runtime)));
    let peers = VolumePeers { peers: peers.clone(), worker: node_store.worker().cloned() };
    let volumes = Volumes::new(*node, Arc::clone(store), disk, Arc::new(peers));
    Ok(Workload { runtime, discovery, volumes, lease })
}

fn control_plane(base: &Base, encryption: Option<&Encryption>) -> ControlPlane {
    let Base { node, clock, node_store, store, .. } = base;
    let sessions = SessionTable::new(SessionTableOptions {
        store: Arc::clone(store),
        predecessor: Arc::new(node_store.clone()),
        local_node: *node,
        clock: Arc::new(BootClock),
        lease_terms: LeaseTerms::default(),
    });
    let scheduling = Scheduling::new(Arc::clone(store)).with_sessions(sessions.clone());
    let deployments = Deployments::new(Arc::clone(store), Arc::clone(clock)).with_encryption(encryption.cloned());
    ControlPlane { deployments, scheduling, sessions }
}
