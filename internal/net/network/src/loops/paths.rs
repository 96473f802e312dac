//! Measures the path MTU to each node, and reports nodes that are in contact with the leader but unreachable over the
//! WireGuard mesh.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{Node, NodeId, NodeStatus};
use tokio::time::Instant;

use crate::error::LoopError;
use crate::host::Host;
use crate::mesh::config::{Peer, PublicKey};
use crate::probe::{self, Path};
use crate::shared::Shared;

/// How long a node must be unresponsive before it is reported. The delay excludes nodes that are completely down, which
/// the leader has detected by then.
const REPORT_DELAY: Duration = Duration::from_secs(6);
/// Maximum number of nodes listed in the report.
const MAX_LISTED_NODES: usize = 5;
/// How long a measurement stays valid.
const MEASUREMENT_TTL: Duration = Duration::from_secs(25);
/// Paths whose measurements expire within this window are measured in the same pass.
const BATCH_WINDOW: Duration = Duration::from_secs(5);

/// The peer properties that identify the path to it. Its allowed IPs are excluded: they change far more often, and on
/// all nodes at once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PathKey {
    key: PublicKey,
    endpoint: SocketAddr,
    address: Ipv4Addr,
}

impl PathKey {
    fn to(peer: &Peer) -> Self {
        PathKey { key: peer.key, endpoint: peer.endpoint, address: peer.address }
    }
}

/// The paths that responded recently.
#[derive(Default)]
struct Measurements(BTreeMap<PathKey, (Path, Instant)>);

impl Measurements {
    /// Drops expired measurements and those for other peers. Returns the peers that must be measured.
    fn due(&mut self, peers: &[Peer]) -> Vec<Peer> {
        let mut previous = std::mem::take(&mut self.0);
        previous.retain(|_, (_, at)| at.elapsed() < MEASUREMENT_TTL);
        self.0.extend(peers.iter().filter_map(|peer| previous.remove_entry(&PathKey::to(peer))));
        peers.iter().filter(|peer| !self.0.contains_key(&PathKey::to(peer))).cloned().collect()
    }

    fn add(&mut self, peers: &[Peer], responses: &BTreeMap<Ipv4Addr, Path>) {
        for peer in peers {
            self.0.extend(responses.get(&peer.address).map(|path| (PathKey::to(peer), (*path, Instant::now()))));
        }
    }

    fn paths(&self) -> BTreeMap<Ipv4Addr, Path> {
        self.0.iter().map(|(key, (path, _))| (key.address, *path)).collect()
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.0.values().map(|(_, at)| *at + MEASUREMENT_TTL).min()
    }
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    measurements: Measurements,
    unresponsive_since: BTreeMap<NodeId, Instant>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, measurements: Measurements::default(), unresponsive_since: BTreeMap::new() }
    }

    /// Records the measured paths. Fails while a node is unresponsive, so that it is measured again soon.
    fn finish_pass(&mut self, peers: &[Peer], paths: &BTreeMap<Ipv4Addr, Path>) -> Result<(), LoopError> {
        let mtus = peers.iter().map(|peer| (peer.node, paths.get(&peer.address).map_or(peer.mtu, |path| path.mtu)));
        self.shared.set_local(|local| &mut local.mtus, mtus.collect());
        self.report(&peers.iter().filter(|peer| !paths.contains_key(&peer.address)).collect::<Vec<_>>());
        if self.unresponsive_since.is_empty() { Ok(()) } else { Err(LoopError::UnresponsivePeer) }
    }

    fn report(&mut self, unresponsive: &[&Peer]) {
        let view = self.shared.options.store.view();
        let is_in_contact =
            |peer: &&&Peer| !view.get::<NodeStatus>(&peer.node.to_string()).is_none_or(NodeStatus::is_unresponsive);
        let since = |node| self.unresponsive_since.get(&node).copied().unwrap_or_else(Instant::now);
        self.unresponsive_since =
            unresponsive.iter().filter(is_in_contact).map(|peer| (peer.node, since(peer.node))).collect();
        let overdue = unresponsive.iter().filter(|peer| {
            self.unresponsive_since.get(&peer.node).is_some_and(|since| since.elapsed() >= REPORT_DELAY)
        });
        let name = |peer: &&Peer| {
            Some(format!("{} (UDP {})", view.get::<Node>(&peer.node.to_string())?.hostname, peer.endpoint))
        };
        let names = overdue.filter_map(name).take(MAX_LISTED_NODES).collect::<Vec<_>>().join(", ");
        let reason = format!(
            "no response over the mesh from {names}; open that port between the nodes, and run `jaco doctor` on them"
        );
        self.shared.report(NetworkProblem::MeshPeers, (!names.is_empty()).then_some(&reason));
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let peers = self.host.peers.borrow().clone();
        let pings = self.shared.options.pings.borrow().clone();
        for peer in peers.iter().filter(|peer| pings.get(&peer.node) == Some(&false)) {
            self.measurements.0.remove(&PathKey::to(peer));
        }
        let due = self.measurements.due(&peers);
        let measuring = tokio::task::spawn_blocking(move || probe::measure(&due));
        let Some(paths) = context.shutdown.run_until_cancelled(measuring).await else { return Ok(()) };
        let paths = paths.unwrap_or_else(|error| Err(error.into())).map_err(LoopError::Probe)?;
        self.measurements.add(&peers, &paths);
        if let Some(expiry) = self.measurements.next_expiry() {
            context.run_again_at(expiry + BATCH_WINDOW);
        }
        self.finish_pass(&peers, &self.measurements.paths())
    }
}

// These tests do not run a full pass, which would send pings.
#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::net::SocketAddr;

    use jaco_types::NodeState;

    use super::*;
    use crate::loops::testing::{TestNode, failure};

    const UNRESPONSIVE: &str = "a node is not responding over the mesh";

    fn pass(node: &TestNode) -> Pass {
        Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host))
    }

    fn peer(number: u8) -> Peer {
        Peer {
            node: NodeId(u64::from(number)),
            key: [number; 32],
            endpoint: SocketAddr::from((Ipv4Addr::new(192, 0, 2, number), 51820)),
            address: Ipv4Addr::new(10, 245, 0, number),
            ranges: BTreeSet::new(),
            mtu: 1400,
        }
    }

    fn response_from(number: u8) -> BTreeMap<Ipv4Addr, Path> {
        BTreeMap::from([(peer(number).address, Path { mtu: 1280, round_trip: Duration::ZERO })])
    }

    fn report_about(names: &str) -> String {
        format!(
            "no response over the mesh from {names}; open that port between the nodes, and run `jaco doctor` on them"
        )
    }

    #[test]
    fn peer_gets_the_measured_mtu_or_keeps_its_own_without_a_response() {
        let node = TestNode::isolated();
        assert_eq!(failure(pass(&node).finish_pass(&[peer(2), peer(3)], &response_from(2))), None);
        let mtus = node.shared.local.borrow().mtus.clone();
        assert_eq!(mtus, BTreeMap::from([(NodeId(2), 1280), (NodeId(3), 1400)]));
    }

    #[tokio::test(start_paused = true)]
    async fn unresponsive_peer_is_measured_again_immediately_and_reported_after_a_delay() {
        let node = TestNode::isolated();
        node.cluster.set_state(2, NodeState::Ready);
        let mut pass = pass(&node);
        // The second iteration shows that a response resets the delay.
        for _ in 0..2 {
            for wait in [Duration::ZERO, REPORT_DELAY - Duration::from_millis(1)] {
                tokio::time::advance(wait).await;
                assert_eq!(failure(pass.finish_pass(&[peer(2)], &BTreeMap::new())).as_deref(), Some(UNRESPONSIVE));
                assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
            }
            tokio::time::advance(Duration::from_millis(1)).await;
            assert_eq!(failure(pass.finish_pass(&[peer(2)], &BTreeMap::new())).as_deref(), Some(UNRESPONSIVE));
            assert_eq!(node.reported(NetworkProblem::MeshPeers), Some(report_about("n2 (UDP 192.0.2.2:51820)")));

            assert_eq!(failure(pass.finish_pass(&[peer(2)], &response_from(2))), None);
            assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn peer_that_is_also_unresponsive_to_the_leader_is_not_a_mesh_problem() {
        for state in [NodeState::Unreachable, NodeState::Down] {
            let node = TestNode::isolated();
            let mut pass = pass(&node);
            node.cluster.set_state(2, NodeState::Ready);
            assert_eq!(failure(pass.finish_pass(&[peer(2)], &BTreeMap::new())).as_deref(), Some(UNRESPONSIVE));
            node.cluster.set_state(2, state);
            tokio::time::advance(REPORT_DELAY).await;
            assert_eq!(failure(pass.finish_pass(&[peer(2)], &BTreeMap::new())), None);
            assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn report_lists_at_most_five_peers() {
        let node = TestNode::isolated();
        let peers = [2, 3, 4, 5, 6, 7].map(peer);
        for unresponsive in &peers {
            node.cluster.set_state(unresponsive.node.0, NodeState::Ready);
        }
        let mut pass = pass(&node);
        for wait in [Duration::ZERO, REPORT_DELAY] {
            tokio::time::advance(wait).await;
            assert_eq!(failure(pass.finish_pass(&peers, &BTreeMap::new())).as_deref(), Some(UNRESPONSIVE));
        }
        let names = [2, 3, 4, 5, 6].map(|number| format!("n{number} (UDP 192.0.2.{number}:51820)"));
        assert_eq!(node.reported(NetworkProblem::MeshPeers), Some(report_about(&names.join(", "))));
    }

    #[tokio::test(start_paused = true)]
    async fn path_is_measured_again_when_changed_or_expired_but_not_for_a_new_range() {
        let is_due = async |later: Peer, wait: Duration| {
            let mut measurements = Measurements::default();
            measurements.add(&[peer(2), peer(3)], &response_from(2));
            tokio::time::advance(wait).await;
            let due = measurements.due(&[later, peer(3)]);
            assert_eq!(due.last(), Some(&peer(3)), "it has not answered");
            assert_eq!(measurements.paths().len() + due.len(), 2);
            due.len() == 2
        };
        let ranges = ["10.244.7.0/24".parse().unwrap()].into();
        assert!(!is_due(Peer { ranges, mtu: 1280, ..peer(2) }, MEASUREMENT_TTL / 2).await);
        assert!(is_due(peer(2), MEASUREMENT_TTL).await);
        assert!(is_due(Peer { key: [9; 32], ..peer(2) }, Duration::ZERO).await);
        assert!(is_due(Peer { endpoint: peer(9).endpoint, ..peer(2) }, Duration::ZERO).await);
    }
}
