//! Spreads a leaderless node's queries over the other nodes and over time. Does no I/O.
//!
//! All nodes lose their leader at the same moment. If each then kept querying all others, the load would prevent a
//! large cluster from electing the next leader. Every node has the whole store, so the first peer that responds usually
//! knows as much as all of them.

use jaco_types::NodeId;

/// The number of nodes that are queried in one round.
const ASKED: usize = 4;

/// The peers to query in one round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Circle {
    All,
    /// A few peers, starting at this position in the full list.
    From(usize),
}

impl Circle {
    pub(super) fn choose<T>(self, all: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut all = Vec::from_iter(all);
        if let Circle::From(position) = self
            && all.len() > ASKED
        {
            let first = position % all.len();
            all.rotate_left(first);
            all.truncate(ASKED);
        }
        all
    }
}

/// Decides in which passes a node sends queries, and to which peers.
#[derive(Debug)]
pub(crate) struct Rota {
    position: usize,
    passes_to_skip: usize,
}

impl Rota {
    /// Creates a node's rotation. Nodes with different IDs start with different peers.
    pub(crate) fn of(node: NodeId) -> Self {
        Rota { position: node.0 as usize, passes_to_skip: 0 }
    }

    /// Counts a pass of the loop, with or without a leader.
    pub(crate) fn pass_ends(&mut self) {
        self.passes_to_skip = self.passes_to_skip.saturating_sub(1);
    }

    /// Returns whether the next round is due.
    pub(crate) fn is_due(&self) -> bool {
        self.passes_to_skip == 0
    }

    /// Returns the peers for the next round, if it is due. At any cluster size, the total query rate equals that of a
    /// five-node cluster.
    pub(crate) fn next_round(&mut self, nodes: usize) -> Option<Circle> {
        if !self.is_due() {
            return None;
        }
        self.passes_to_skip = nodes.div_ceil(ASKED + 1);
        self.position = self.position.wrapping_add(ASKED);
        Some(Circle::From(self.position))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the nodes that one node queries in each of this many passes.
    fn asked(nodes: usize, passes: usize) -> Vec<Vec<usize>> {
        let mut rota = Rota::of(NodeId(7));
        let pass = |_| {
            let round = rota.next_round(nodes);
            rota.pass_ends();
            round.map(|circle| circle.choose(1..nodes)).unwrap_or_default()
        };
        (0..passes).map(pass).collect()
    }

    #[test]
    fn a_node_of_a_small_cluster_asks_all_others_in_every_pass() {
        assert_eq!(asked(5, 3), [[1, 2, 3, 4]; 3]);
        assert_eq!(asked(1, 2), [[0; 0]; 2]);
    }

    #[test]
    fn a_large_cluster_asks_no_more_than_a_small_one_and_leaves_no_witness_out() {
        let of_one = asked(50, 130);
        assert_eq!(of_one[0].len(), ASKED, "the first round does not wait");
        assert_eq!(50 * of_one.concat().len(), 5 * asked(5, 130).concat().len());
        assert_eq!(BTreeSet::from_iter(of_one.concat()).len(), 49);
        assert_eq!(Circle::All.choose(1..50).len(), 49);
    }
}
