//! Exposes the node's routing and its connectivity checks to the API.

pub(crate) mod commands;

use std::sync::Arc;
use std::time::Duration;

use jaco_api::NodeNetwork;
use jaco_data_plane::DataPlane;
use jaco_network::{DeviceKind, Discovery, Outcome, PeerCheck};
use jaco_proto::v1::{self, check_mesh_response::Device};
use jaco_runtime::{NetworkProblem, Networks};
use jaco_state::{BoxFuture, Store, View};
use jaco_types::{DISK_PRESSURE_DETAIL, ErrorCode, MeshPeer, Node, NodeId, NodeStatus, UserError};

use crate::certificates::ROUTES_TIMEOUT;

pub(crate) struct LocalNetwork {
    pub(crate) discovery: Arc<Discovery>,
    pub(crate) data_plane: Arc<DataPlane>,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
}

/// Sends a worker's address requests to the leader.
pub(crate) struct LeaderAllocator(pub(crate) jaco_workers::WorkerStore);

impl jaco_network::AddressAllocator for LeaderAllocator {
    fn change(&self, request: v1::AddressRequest) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(async move { self.0.call_leader(request).await.map(drop) })
    }
}

impl NodeNetwork for LocalNetwork {
    fn change_addresses(&self, worker: NodeId, request: v1::AddressRequest) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(jaco_network::change_addresses(&*self.store, worker, request))
    }

    fn check_mesh(&self, quick: bool) -> BoxFuture<'_, Result<v1::CheckMeshResponse, UserError>> {
        Box::pin(async move {
            let check = self.discovery.check_mesh(quick).await?;
            let view = self.store.view();
            // A worker has no tunnel to some of the nodes that it knows.
            let is_peer =
                |node: &Node| view.worker(self.node).is_none() || view.on_node::<MeshPeer>(node.id).next().is_some();
            let peers = view.list::<Node>().filter(|node| node.id != self.node && is_peer(node));
            let mut paths: Vec<_> = peers.map(|node| path(&view, node, check.responded.get(&node.id))).collect();
            paths.sort_by(|a, b| a.hostname.cmp(&b.hostname));
            let device = match check.device {
                Some(DeviceKind::Kernel) => Device::Kernel,
                Some(DeviceKind::Userspace) => Device::Userspace,
                None => Device::Unspecified,
            };
            let mut problems = self.discovery.status().borrow().clone().unwrap_or_default().problems;
            // Omit these two problems: the measured paths carry the same information, and are more recent.
            problems.remove(&NetworkProblem::MeshPeers);
            problems.remove(&NetworkProblem::MeshIsolated);
            let problems = NetworkProblem::KEYS
                .iter()
                .filter_map(|(problem, key)| Some(((*key).to_owned(), problems.remove(problem)?)));
            // Add the disk pressure from the node status, because `jaco doctor` cannot inspect Docker's disk by itself.
            let details = view.get::<NodeStatus>(&self.node.to_string()).map(|status| &status.details);
            let pressure = details.and_then(|details| details.get_key_value(DISK_PRESSURE_DETAIL));
            let problems = problems.chain(pressure.map(|(key, reason)| (key.clone(), reason.clone()))).collect();
            Ok(v1::CheckMeshResponse { device: device.into(), paths, problems })
        })
    }

    fn try_connection(
        &self,
        request: v1::TryConnectionRequest,
    ) -> BoxFuture<'_, Result<v1::TryConnectionResponse, UserError>> {
        Box::pin(async move {
            let (Ok(address), Ok(port)) = (request.address.parse(), request.port.map(u16::try_from).transpose()) else {
                return Err(UserError::new(
                    ErrorCode::ValidationFailed,
                    "an IPv4 address and a port below 65536 are required",
                ));
            };
            let result = match self.discovery.try_connection(request.container_id, address, port).await? {
                Outcome::Done => v1::ConnectionResult::Answered,
                Outcome::Refused => v1::ConnectionResult::Refused,
                Outcome::NoAnswer => v1::ConnectionResult::NoAnswer,
            };
            Ok(v1::TryConnectionResponse { result: result.into() })
        })
    }

    fn routes_applied(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::time::timeout(ROUTES_TIMEOUT, self.data_plane.until_applied(index)).await.unwrap_or_default()
        })
    }

    fn withdraw(&self, container_id: String, timeout: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            tokio::join!(
                self.data_plane.withdraw_remote(&container_id, timeout),
                self.discovery.withdraw(&container_id)
            );
        })
    }
}

fn path(view: &View, node: &Node, check: Option<&PeerCheck>) -> v1::MeshPath {
    v1::MeshPath {
        hostname: node.hostname.to_string(),
        endpoint: view
            .on_node::<MeshPeer>(node.id)
            .next()
            .map(|peer| format!("{}:{}", node.address, peer.port))
            .unwrap_or_default(),
        mtu: check.map(|check| check.path.mtu.into()),
        round_trip_micros: check.map_or(0, |check| check.path.round_trip.as_micros() as u64),
        bits_per_second: check.and_then(|check| check.bits_per_second),
    }
}
