//! Spreads a leaderless node's self-check queries over its peers and over time. Does no I/O.
//!
//! All nodes lose their leader at the same moment. If each then kept querying all others, the load would prevent a
//! large cluster from electing the next leader. Every node replicates the whole cluster state, so one response usually
//! contains the same information as all of them.

use jaco_types::NodeId;

/// The number of nodes that are queried in one round.
const PEERS_PER_ROUND: usize = 4;

/// The peers to query in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerSelection {
    All,
    /// A few peers, starting at this position in the full list.
    From(usize),
}

impl PeerSelection {
    pub(super) fn choose<T>(self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut all = Vec::from_iter(all);
        if let PeerSelection::From(position) = self
            && all.len() > PEERS_PER_ROUND
        {
            let first = position % all.len();
            all.rotate_left(first);
            all.truncate(PEERS_PER_ROUND);
        }
        all
    }
}

/// Decides in which passes a node sends queries, and to which peers.
#[derive(Debug)]
pub(crate) struct Rotation {
    position: usize,
    passes_to_skip: usize,
}

impl Rotation {
    /// Creates a node's rotation. Nodes with different IDs start with different peers.
    pub(crate) fn for_node(node: NodeId) -> Self {
        Rotation { position: node.0 as usize, passes_to_skip: 0 }
    }

    /// Counts a pass of the loop, with or without a leader.
    pub(crate) fn count_pass(&mut self) {
        self.passes_to_skip = self.passes_to_skip.saturating_sub(1);
    }

    /// Returns whether the next round is due.
    pub(crate) fn is_due(&self) -> bool {
        self.passes_to_skip == 0
    }

    /// Returns the peers for the next round, if it is due. At any cluster size, the total query rate equals that of a
    /// five-node cluster.
    pub(crate) fn next_round(&mut self, nodes: usize) -> Option<PeerSelection> {
        if !self.is_due() {
            return None;
        }
        self.passes_to_skip = nodes.div_ceil(PEERS_PER_ROUND + 1);
        self.position = self.position.wrapping_add(PEERS_PER_ROUND);
        Some(PeerSelection::From(self.position))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the nodes that one node queries in each of this many passes.
    fn queried(nodes: usize, passes: usize) -> Vec<Vec<usize>> {
        let mut rotation = Rotation::for_node(NodeId(7));
        let pass = |_| {
            let round = rotation.next_round(nodes);
            rotation.count_pass();
            round.map(|selection| selection.choose(1..nodes)).unwrap_or_default()
        };
        (0..passes).map(pass).collect()
    }

    #[test]
    fn a_node_in_a_small_cluster_queries_all_others_in_every_pass() {
        assert_eq!(queried(5, 3), [[1, 2, 3, 4]; 3]);
        assert_eq!(queried(1, 2), [[0; 0]; 2]);
    }

    #[test]
    fn a_large_cluster_keeps_the_query_rate_and_skips_no_peer() {
        let of_one = queried(50, 130);
        assert_eq!(of_one[0].len(), PEERS_PER_ROUND, "the first round does not wait");
        assert_eq!(50 * of_one.concat().len(), 5 * queried(5, 130).concat().len());
        assert_eq!(BTreeSet::from_iter(of_one.concat()).len(), 49);
        assert_eq!(PeerSelection::All.choose(1..50).len(), 49);
    }
}
