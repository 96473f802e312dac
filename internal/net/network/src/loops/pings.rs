//! Pings the other nodes over the WireGuard mesh to detect unresponsive ones within seconds, as long as the cluster has
//! replicas.
//!
//! A node probes three peers per second, so the cost does not grow with the cluster. After a missed probe, it probes
//! all peers. A partitioned node thus detects and reports its state immediately, and the other nodes avoid it before
//! they are due to probe it.
//!
//! Hardened hosts ignore ICMP echo requests, so a probe counts as missed only if the peer also ignores a TCP connection
//! attempt.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_runtime::NetworkProblem;
use jaco_state::View;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{NodeId, NodeState, NodeStatus, PingResults, ReplicaDesired};
use tokio::time::{Instant, timeout};

use crate::error::LoopError;
use crate::host::Host;
use crate::mesh::config::Peer;
use crate::packet_loss::{self, LinkQuality};
use crate::probe::{self, responds_to_connect};
use crate::replace::replace;
use crate::shared::Shared;

pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// With a single ping per pass, 20 % packet loss would go unnoticed for about 3 s.
const PEERS_PER_PASS: usize = 3;
/// The interval while there is nothing to probe.
const IDLE_INTERVAL: Duration = Duration::from_secs(3);
/// A node that is down and has not responded for this long is probed only at this interval, because each miss delays
/// the other probes by a second.
const DOWN_INTERVAL: Duration = Duration::from_secs(25);
/// The timeout for a new peer's first response. The peer must learn this node's key first.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node may miss probes if its status already shows a fault (missed heartbeats, or a Docker or mesh
/// failure). Counting it as unresponsive can reset the connections to its containers, which a single lost packet must
/// not cause.
const SUSPECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
/// How long a node must be unresponsive to count toward the `MeshIsolated` problem. The delay excludes nodes that are
/// completely down, which the leader has detected by then.
const REPORT_DELAY: Duration = Duration::from_secs(5);
const ISOLATED: &str = "most nodes are not responding over the mesh; open the mesh UDP port in both directions";
const LOSSY: &str =
    "high packet loss to most nodes; check the interface for errors with `ip -s link`, and check the network";

struct ProbeState {
    at: Instant,
    has_ever_responded: bool,
    /// The time of the first miss since its last response.
    missed_since: Option<Instant>,
}

/// The last probe of each peer. Pure except for the clock.
#[derive(Default)]
struct Probes {
    peers: BTreeMap<NodeId, ProbeState>,
    has_new_miss: bool,
}

fn status(view: &View, node: NodeId) -> Option<&NodeStatus> {
    view.get(&node.to_string())
}

impl Probes {
    /// Drops all nodes except `peers`, and returns those that are due for a probe.
    fn due(&mut self, view: &View, peers: &[NodeId]) -> Vec<NodeId> {
        self.peers.retain(|node, _| peers.contains(node));
        let at = Instant::now();
        for node in peers {
            self.peers.entry(*node).or_insert(ProbeState { at, has_ever_responded: false, missed_since: Some(at) });
        }
        let mut next = Vec::from_iter(self.peers.iter().filter(|(_, state)| state.missed_since.is_none()));
        next.sort_by_key(|(_, state)| state.at);
        next.truncate(PEERS_PER_PASS);
        let is_due = |node: &NodeId| {
            let (Some(state), Some(status)) = (self.peers.get(node), status(view, *node)) else { return true };
            match state.missed_since {
                Some(since) if status.state == NodeState::Down && since.elapsed() >= DOWN_INTERVAL => {
                    state.at.elapsed() >= DOWN_INTERVAL
                }
                Some(_) => true,
                None => self.has_new_miss || status.is_unresponsive() || next.iter().any(|(next, _)| *next == node),
            }
        };
        peers.iter().copied().filter(is_due).collect()
    }

    fn record(&mut self, results: impl IntoIterator<Item = (NodeId, bool)>) {
        let at = Instant::now();
        self.has_new_miss = false;
        for (node, has_responded) in results {
            let Some(state) = self.peers.get_mut(&node) else { continue };
            self.has_new_miss |= !has_responded && state.missed_since.is_none();
            state.at = at;
            state.has_ever_responded |= has_responded;
            state.missed_since = if has_responded { None } else { state.missed_since.or(Some(at)) };
        }
    }

    /// A new peer counts as responding.
    fn is_responding(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|state| state.missed_since.is_none() || !state.has_ever_responded)
    }

    fn pings(&self, view: &View) -> PingResults {
        let responds = |node: NodeId, state: &ProbeState| {
            let is_suspect =
                status(view, node).is_some_and(|status| status.is_unresponsive() || !status.conditions().can_serve());
            let timeout = match (state.has_ever_responded, is_suspect) {
                (false, _) => FIRST_RESPONSE_TIMEOUT,
                (true, true) => SUSPECT_TIMEOUT,
                (true, false) => Duration::ZERO,
            };
            state.missed_since.is_none_or(|since| since.elapsed() < timeout)
        };
        self.peers.iter().map(|(node, state)| (*node, responds(*node, state))).collect()
    }

    /// Whether most of the nodes that are in contact with the leader do not respond to this node.
    fn is_isolated(&self, view: &View) -> bool {
        let pings = self.pings(view);
        let in_contact =
            self.peers.iter().filter(|(node, _)| status(view, **node).is_some_and(|status| !status.is_unresponsive()));
        let is_overdue = |(node, state): &(&NodeId, &ProbeState)| {
            pings.get(node) == Some(&false) && state.missed_since.is_some_and(|since| since.elapsed() >= REPORT_DELAY)
        };
        2 * in_contact.clone().filter(is_overdue).count() > in_contact.count()
    }
}

/// Decides whether to report [`Probes::is_isolated`]. Without a quorum, nodes that have failed are still listed as being
/// in contact with the leader. A survivor would then report its isolation as soon as the first of them returns.
#[derive(Default)]
struct Isolation {
    is_reported: bool,
    last_without_quorum: Option<Instant>,
}

impl Isolation {
    async fn update(&mut self, is_isolated: bool, has_quorum: impl Future<Output = bool>) -> bool {
        if is_isolated && !self.is_reported && !has_quorum.await {
            self.last_without_quorum = Some(Instant::now());
        }
        self.is_reported = is_isolated && self.last_without_quorum.is_none_or(|at| at.elapsed() >= REPORT_DELAY);
        self.is_reported
    }
}

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    probes: Probes,
    link: LinkQuality,
    isolation: Isolation,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, probes: Probes::default(), link: LinkQuality::default(), isolation: Isolation::default() }
    }

    /// Probes these peers. Returns whether any peer responded after a lost ping or a missed probe.
    async fn probe(&mut self, peers: Vec<Peer>) -> std::io::Result<bool> {
        if peers.is_empty() {
            return Ok(false);
        }
        let all = peers.clone();
        let responding = &tokio::task::spawn_blocking(move || probe::responding(&all)).await??;
        let results = peers.iter().map(|peer| async move {
            (
                peer.node,
                responding.contains_key(&peer.address) || responds_to_connect(peer.address, CONNECT_TIMEOUT).await,
            )
        });
        let results = join_all(results).await;
        // On hosts that ignore ICMP, a response after a missed probe is the only sign of packet loss.
        let has_recovered =
            results.iter().any(|(node, has_responded)| *has_responded && !self.probes.is_responding(*node));
        self.probes.record(results);
        self.publish();
        Ok(has_recovered || responding.values().any(|has_lost_first| *has_lost_first))
    }

    fn publish(&self) {
        let pings = self.probes.pings(&self.shared.options.store.view());
        self.shared.options.pings.send_if_modified(|current| replace(current, pings.clone()));
        self.shared.set_local(|local| &mut local.pings, pings);
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    fn period(&self) -> Option<Duration> {
        self.probes.peers.is_empty().then_some(IDLE_INTERVAL)
    }

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let store = Arc::clone(&self.shared.options.store);
        let mut peers = self.host.peers.borrow().clone();
        // A worker does not see the other replicas. If it stopped probing after an eviction, it would look healthy.
        if store.view().count::<ReplicaDesired>() == 0 && store.view().worker(self.shared.options.node).is_none() {
            peers.clear();
        }
        let due = self.probes.due(&store.view(), &Vec::from_iter(peers.iter().map(|peer| peer.node)));
        let due = Vec::from_iter(peers.iter().filter(|peer| due.contains(&peer.node)).cloned());
        // Publish the ping results before probing. Without a result for a node that is down, its containers would
        // receive no traffic.
        self.publish();
        let probing = async {
            if self.probe(due).await? || self.link.is_lossy {
                peers.retain(|peer| self.probes.is_responding(peer.node));
                loop {
                    self.link.record(&packet_loss::measure(peers.iter().map(|peer| peer.address).collect()).await);
                    if !self.link.needs_confirmation() {
                        break;
                    }
                }
            }
            Ok(())
        };
        let Some(result) = context.shutdown.run_until_cancelled(probing).await else { return Ok(()) };
        result.map_err(LoopError::Probe)?;
        self.shared.report(NetworkProblem::PacketLoss, self.link.is_lossy.then_some(LOSSY));
        let has_quorum = async { matches!(timeout(INTERVAL, store.linearizable_view()).await, Ok(Ok(_))) };
        let is_isolated = self.isolation.update(self.probes.is_isolated(&store.view()), has_quorum).await;
        self.shared.report(NetworkProblem::MeshIsolated, is_isolated.then_some(ISOLATED));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Namespace, TestCluster};

    #[tokio::test]
    async fn only_a_worker_probes_without_replicas() {
        let node = crate::loops::testing::TestNode::isolated();
        let (address, key) = (std::net::Ipv4Addr::new(10, 245, 0, 2), [2; 32]);
        let peer = Peer { node: NodeId(2), key, endpoint: (address, 1).into(), address, ranges: [].into(), mtu: 1280 };
        node.host.peers.send_replace(vec![peer]);
        let mut pass = Pass::new(Arc::clone(&node.shared), Arc::clone(&node.host));
        for (role, expected) in [(jaco_types::NodeRole::Manager, 0), (jaco_types::NodeRole::Worker, 1)] {
            let own = node.cluster.view().get::<jaco_types::Node>(&NodeId(1).to_string()).unwrap().clone();
            node.cluster.put(jaco_types::Node { role, ..own });
            // A pass during shutdown selects its peers, but sends nothing.
            pass.run(&crate::loops::testing::stopping()).await.unwrap();
            assert_eq!(pass.probes.peers.len(), expected);
        }
    }

    /// Node 1 of a cluster.
    struct Prober {
        cluster: TestCluster,
        peers: Vec<NodeId>,
        probes: Probes,
    }

    impl Prober {
        fn new(nodes: u64) -> Prober {
            let cluster = TestCluster::new(nodes, "10.244.0.0/16");
            (2..=nodes).for_each(|node| cluster.set_state(node, NodeState::Ready));
            Prober { cluster, peers: (2..=nodes).map(NodeId).collect(), probes: Probes::default() }
        }

        /// Runs one pass per second for `seconds`, and returns the nodes that the last pass probed.
        async fn passes(&mut self, seconds: u64, unresponsive: &[u64]) -> Vec<u64> {
            let mut due = Vec::new();
            for _ in 0..seconds {
                tokio::time::advance(INTERVAL).await;
                due = self.probes.due(&self.cluster.view(), &self.peers);
                self.probes.record(due.iter().map(|node| (*node, !unresponsive.contains(&node.0))));
            }
            due.iter().map(|node| node.0).collect()
        }

        fn pings(&self) -> PingResults {
            self.probes.pings(&self.cluster.view())
        }

        fn is_isolated(&self) -> bool {
            self.probes.is_isolated(&self.cluster.view())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn peers_are_probed_round_robin_until_one_misses_a_ping() {
        let (mut prober, all) = (Prober::new(7), &[2, 3, 4, 5, 6, 7][..]);
        for (unresponsive, probed) in [
            (&[][..], all),
            (&[], &[2, 3, 4]),
            (&[], &[5, 6, 7]),
            (&[3], &[2, 3, 4]),
            (&[3], all),
            (&[3], &[2, 3, 4, 5]),
        ] {
            assert_eq!(prober.passes(1, unresponsive).await, probed);
        }
        assert_eq!(prober.pings(), PingResults::from_iter(all.iter().map(|node| (NodeId(*node), *node != 3))));
        prober.cluster.set_state(3, NodeState::Down);
        prober.cluster.set_state(5, NodeState::Unreachable);
        assert_eq!(prober.passes(1, &[3]).await, [2, 3, 5, 6, 7]);
        assert!(!prober.passes(30, &[3]).await.contains(&3), "a node that stays down is probed rarely");
    }

    #[tokio::test(start_paused = true)]
    async fn one_lost_probe_does_not_reset_connections_to_a_node_with_an_unresponsive_daemon() {
        let mut prober = Prober::new(4);
        prober.cluster.set_state(2, NodeState::Down);
        for (seconds, unresponsive, responds) in [(1, &[][..], true), (3, &[2], true), (1, &[2], false), (1, &[], true)]
        {
            prober.passes(seconds, unresponsive).await;
            assert_eq!(prober.pings()[&NodeId(2)], responds);
        }
    }

    #[test]
    fn host_that_ignores_icmp_responds_to_a_connection_attempt() {
        let Some(namespace) = Namespace::new("host_that_ignores_icmp_responds_to_a_connection_attempt") else { return };
        let responds = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(responds_to_connect(std::net::Ipv4Addr::LOCALHOST, CONNECT_TIMEOUT))
        };
        namespace.shell("ip link set lo up; echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all");
        assert!(namespace.inside(responds));
        namespace.shell("nft 'table inet other { chain input { type filter hook input priority 0; policy drop; }; }'");
        assert!(!namespace.inside(responds));
    }

    #[tokio::test(start_paused = true)]
    async fn node_is_isolated_when_most_live_nodes_keep_missing_pings() {
        let mut prober = Prober::new(4);
        prober.passes(1, &[]).await;
        prober.passes(60, &[2]).await;
        assert!(!prober.is_isolated(), "one of three");
        prober.passes(3, &[2, 3]).await;
        assert!(!prober.is_isolated());
        prober.passes(5, &[2, 3]).await;
        assert!(prober.is_isolated());
        prober.cluster.set_state(2, NodeState::Down);
        assert!(!prober.is_isolated(), "one of two");
    }

    #[tokio::test(start_paused = true)]
    async fn isolation_is_reported_only_once_the_quorum_has_been_back_for_a_while() {
        let mut isolation = Isolation::default();
        for (seconds, has_quorum, is_reported) in
            [(0, false, false), (4, true, false), (1, true, true), (1, false, true)]
        {
            tokio::time::advance(Duration::from_secs(seconds)).await;
            assert_eq!(isolation.update(true, async { has_quorum }).await, is_reported);
        }
        assert!(!isolation.update(false, std::future::pending()).await);
    }

    #[tokio::test(start_paused = true)]
    async fn new_peer_has_a_grace_period_for_its_first_response() {
        let mut prober = Prober::new(4);
        prober.passes(9, &[2, 3, 4]).await;
        assert!(prober.pings().values().all(|responds| *responds) && !prober.is_isolated());
        prober.passes(2, &[2, 3, 4]).await;
        assert!(prober.is_isolated());
    }
}
