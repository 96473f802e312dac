//! Measures the path MTU to each node, and reports nodes that are in contact with the leader but unreachable over the
//! mesh.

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

/// How long a node must be unresponsive before it is reported. By then, the leader has detected a node that is
/// completely down.
const PATIENCE: Duration = Duration::from_secs(6);
/// Maximum number of nodes listed in the report.
const NAMED: usize = 5;
/// How long a measurement stays valid.
const MEASURED_FOR: Duration = Duration::from_secs(25);
/// Paths whose measurements expire within this window are measured in the same pass.
const TOGETHER: Duration = Duration::from_secs(5);

/// The peer properties that identify the path to it. Its ranges are excluded: they change far more often, and on all
/// nodes at once.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Way {
    key: PublicKey,
    endpoint: SocketAddr,
    address: Ipv4Addr,
}

impl Way {
    fn to(peer: &Peer) -> Self {
        Way { key: peer.key, endpoint: peer.endpoint, address: peer.address }
    }
}

/// The paths that responded recently.
#[derive(Default)]
struct Measured(BTreeMap<Way, (Path, Instant)>);

impl Measured {
    /// Drops expired measurements and those for other peers. Returns the peers that must be measured.
    fn due(&mut self, peers: &[Peer]) -> Vec<Peer> {
        let mut known = std::mem::take(&mut self.0);
        known.retain(|_, (_, at)| at.elapsed() < MEASURED_FOR);
        self.0.extend(peers.iter().filter_map(|peer| known.remove_entry(&Way::to(peer))));
        peers.iter().filter(|peer| !self.0.contains_key(&Way::to(peer))).cloned().collect()
    }

    fn add(&mut self, peers: &[Peer], answers: &BTreeMap<Ipv4Addr, Path>) {
        for peer in peers {
            self.0.extend(answers.get(&peer.address).map(|path| (Way::to(peer), (*path, Instant::now()))));
        }
    }

    fn paths(&self) -> BTreeMap<Ipv4Addr, Path> {
        self.0.iter().map(|(way, (path, _))| (way.address, *path)).collect()
    }

    fn next_expiry(&self) -> Option<Instant> {
        self.0.values().map(|(_, at)| *at + MEASURED_FOR).min()
    }
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    measured: Measured,
    silent_since: BTreeMap<NodeId, Instant>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, measured: Measured::default(), silent_since: BTreeMap::new() }
    }

    /// Records the measured paths. Fails while a node is unresponsive, so that it is measured again soon.
    fn conclude(&mut self, peers: &[Peer], paths: &BTreeMap<Ipv4Addr, Path>) -> Result<(), LoopError> {
        let mtus = peers.iter().map(|peer| (peer.node, paths.get(&peer.address).map_or(peer.mtu, |path| path.mtu)));
        self.shared.set_local(|local| &mut local.mtus, mtus.collect());
        self.report(&peers.iter().filter(|peer| !paths.contains_key(&peer.address)).collect::<Vec<_>>());
        if self.silent_since.is_empty() { Ok(()) } else { Err(LoopError::SilentPeer) }
    }

    fn report(&mut self, unanswered: &[&Peer]) {
        let view = self.shared.options.store.view();
        let is_heard =
            |peer: &&&Peer| !view.get::<NodeStatus>(&peer.node.to_string()).is_none_or(NodeStatus::is_silent);
        let since = |node| self.silent_since.get(&node).copied().unwrap_or_else(Instant::now);
        self.silent_since = unanswered.iter().filter(is_heard).map(|peer| (peer.node, since(peer.node))).collect();
        let overdue = unanswered
            .iter()
            .filter(|peer| self.silent_since.get(&peer.node).is_some_and(|since| since.elapsed() >= PATIENCE));
        let name = |peer: &&Peer| {
            Some(format!("{} (UDP {})", view.get::<Node>(&peer.node.to_string())?.hostname, peer.endpoint))
        };
        let names = overdue.filter_map(name).take(NAMED).collect::<Vec<_>>().join(", ");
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
        let echoes = self.shared.options.echoes.borrow().clone();
        for peer in peers.iter().filter(|peer| echoes.get(&peer.node) == Some(&false)) {
            self.measured.0.remove(&Way::to(peer));
        }
        let due = self.measured.due(&peers);
        let measuring = tokio::task::spawn_blocking(move || probe::measure(&due));
        let Some(paths) = context.shutdown.run_until_cancelled(measuring).await else { return Ok(()) };
        let paths = paths.unwrap_or_else(|error| Err(error.into())).map_err(LoopError::Probe)?;
        self.measured.add(&peers, &paths);
        if let Some(expiry) = self.measured.next_expiry() {
            context.run_again_at(expiry + TOGETHER);
        }
        self.conclude(&peers, &self.measured.paths())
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

    const SILENT: &str = "a node does not answer through the mesh";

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

    fn answer_of(number: u8) -> BTreeMap<Ipv4Addr, Path> {
        BTreeMap::from([(peer(number).address, Path { mtu: 1280, round_trip: Duration::ZERO })])
    }

    fn report_about(names: &str) -> String {
        format!(
            "no answer through the mesh from {names}; open that port between the nodes, and run `jaco doctor` there"
        )
    }

    #[test]
    fn a_peer_gets_the_measured_mtu_and_keeps_its_own_without_an_answer() {
        let node = TestNode::isolated();
        assert_eq!(failure(pass(&node).conclude(&[peer(2), peer(3)], &answer_of(2))), None);
        let mtus = node.shared.local.borrow().mtus.clone();
        assert_eq!(mtus, BTreeMap::from([(NodeId(2), 1280), (NodeId(3), 1400)]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_measured_again_at_once_and_reported_after_a_while() {
        let node = TestNode::isolated();
        node.cluster.set_state(2, NodeState::Ready);
        let mut pass = pass(&node);
        // The second iteration shows that a response resets the delay.
        for _ in 0..2 {
            for wait in [Duration::ZERO, PATIENCE - Duration::from_millis(1)] {
                tokio::time::advance(wait).await;
                assert_eq!(failure(pass.conclude(&[peer(2)], &BTreeMap::new())).as_deref(), Some(SILENT));
                assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
            }
            tokio::time::advance(Duration::from_millis(1)).await;
            assert_eq!(failure(pass.conclude(&[peer(2)], &BTreeMap::new())).as_deref(), Some(SILENT));
            assert_eq!(node.reported(NetworkProblem::MeshPeers), Some(report_about("n2 (UDP 192.0.2.2:51820)")));

            assert_eq!(failure(pass.conclude(&[peer(2)], &answer_of(2))), None);
            assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_the_leader_does_not_hear_either_is_no_problem_of_the_mesh() {
        for state in [NodeState::Unreachable, NodeState::Down] {
            let node = TestNode::isolated();
            let mut pass = pass(&node);
            node.cluster.set_state(2, NodeState::Ready);
            assert_eq!(failure(pass.conclude(&[peer(2)], &BTreeMap::new())).as_deref(), Some(SILENT));
            node.cluster.set_state(2, state);
            tokio::time::advance(PATIENCE).await;
            assert_eq!(failure(pass.conclude(&[peer(2)], &BTreeMap::new())), None);
            assert_eq!(node.reported(NetworkProblem::MeshPeers), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_report_names_five_peers_at_most() {
        let node = TestNode::isolated();
        let peers = [2, 3, 4, 5, 6, 7].map(peer);
        for silent in &peers {
            node.cluster.set_state(silent.node.0, NodeState::Ready);
        }
        let mut pass = pass(&node);
        for wait in [Duration::ZERO, PATIENCE] {
            tokio::time::advance(wait).await;
            assert_eq!(failure(pass.conclude(&peers, &BTreeMap::new())).as_deref(), Some(SILENT));
        }
        let names = [2, 3, 4, 5, 6].map(|number| format!("n{number} (UDP 192.0.2.{number}:51820)"));
        assert_eq!(node.reported(NetworkProblem::MeshPeers), Some(report_about(&names.join(", "))));
    }

    #[tokio::test(start_paused = true)]
    async fn a_way_is_measured_again_when_it_has_changed_or_aged_and_not_for_a_new_range() {
        let is_due = async |later: Peer, wait: Duration| {
            let mut measured = Measured::default();
            measured.add(&[peer(2), peer(3)], &answer_of(2));
            tokio::time::advance(wait).await;
            let due = measured.due(&[later, peer(3)]);
            assert_eq!(due.last(), Some(&peer(3)), "it has not answered");
            assert_eq!(measured.paths().len() + due.len(), 2);
            due.len() == 2
        };
        let ranges = ["10.244.7.0/24".parse().unwrap()].into();
        assert!(!is_due(Peer { ranges, mtu: 1280, ..peer(2) }, MEASURED_FOR / 2).await);
        assert!(is_due(peer(2), MEASURED_FOR).await);
        assert!(is_due(Peer { key: [9; 32], ..peer(2) }, Duration::ZERO).await);
        assert!(is_due(Peer { endpoint: peer(9).endpoint, ..peer(2) }, Duration::ZERO).await);
    }
}
