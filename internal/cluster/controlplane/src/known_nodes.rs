//! Decides whether a node that is missing from this node's cluster state belongs to the cluster.
//!
//! A node that was offline misses the joins of other nodes, one of which may now be the leader. A certificate alone
//! does not prove membership, because an attacker with a copy of any node's disk can sign certificates. This node
//! therefore asks the peers in its member list for confirmation. If the list has only one peer, and that peer is
//! unreachable, for example because it was replaced, [`trusts_certificates`] decides.

mod queries;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use jaco_client::{NodeCallError, NodeClient};
use jaco_identity::JoinedNode;
use jaco_proto::v1;
use jaco_state::{Leadership, Store, View};
use jaco_types::{Node, NodeId, Tombstone};

use queries::Queries;

/// The membership status of a node certificate's subject, according to the cluster state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembershipStatus {
    /// A cluster member with this key.
    Known,
    /// A node that was removed.
    Removed,
    /// An unknown node, or a known node with a different key, with the reason. It may have just joined.
    Unknown(&'static str),
    /// A node whose certificate belongs to another incarnation of the cluster. Each restore or recovery starts a new
    /// one.
    OtherIncarnation,
}

/// Looks up the membership status of a node certificate's subject.
///
/// The certificate alone proves nothing, because an attacker with a copy of any node's disk can sign certificates.
pub fn membership_status(view: &View, node: NodeId, public_key: &str, incarnation: u64) -> MembershipStatus {
    let key = node.to_string();
    let Some(cluster) = view.cluster() else {
        return MembershipStatus::Unknown("the responding node has not received the cluster state yet");
    };
    if incarnation != cluster.incarnation {
        return MembershipStatus::OtherIncarnation;
    }
    if view.get::<Tombstone>(&key).is_some() {
        return MembershipStatus::Removed;
    }
    match view.get::<Node>(&key) {
        Some(known) if known.public_keys.iter().any(|known| known == public_key) => MembershipStatus::Known,
        Some(_) => MembershipStatus::Unknown("the responding node has a different key on record for the calling node"),
        None => MembershipStatus::Unknown("the responding node has no record of the calling node yet"),
    }
}

/// Timeout for a confirmation query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Determines whether an unknown node belongs to the cluster.
pub struct KnownNodes {
    local_node: NodeId,
    store: Arc<dyn Store>,
    client: NodeClient,
    /// The nodes listed in this node's join response. Empty on the first node, and after a join with an earlier
    /// version.
    joined: Vec<JoinedNode>,
    is_replaying: Box<dyn Fn() -> bool + Send + Sync>,
    queries: Queries,
}

impl KnownNodes {
    /// Creates the checker for `local_node`. `joined` contains the nodes listed in its join response.
    pub fn new(local_node: NodeId, store: Arc<dyn Store>, client: NodeClient, joined: Vec<JoinedNode>) -> Self {
        KnownNodes { local_node, store, client, joined, is_replaying: Box::new(|| false), queries: Queries::default() }
    }

    /// Accepts the nodes in `joined` for as long as `is_replaying` holds. A promoted node replays the log from the
    /// start, so its state has its own record long before that of the leader.
    #[must_use]
    pub fn while_replaying(self, is_replaying: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        KnownNodes { is_replaying: Box::new(is_replaying), ..self }
    }

    /// Returns whether the node with this key belongs to the cluster: either this node's join response listed it, or a
    /// known node confirms it.
    ///
    /// `address` is the caller's source address. Concurrent queries are limited per address.
    pub async fn confirm(&self, node: NodeId, public_key: &str, address: IpAddr) -> bool {
        let view = self.store.view();
        if is_listed_at_join(&view, self.local_node, &self.joined, node, public_key)
            || (is_listed(&self.joined, node, public_key) && (self.is_replaying)())
        {
            return true;
        }
        // The leader's member list is up to date, so querying other nodes would not help.
        if matches!(self.store.leadership(), Leadership::Leader { .. }) {
            return false;
        }
        self.queries
            .confirm((node, public_key.to_owned()), address, self.query_known_nodes(&view, node, public_key))
            .await
    }

    /// Queries every known node. One confirmation is enough.
    async fn query_known_nodes(&self, view: &View, node: NodeId, public_key: &str) -> bool {
        let mut queries: FuturesUnordered<_> = nodes_to_query(view, &self.joined)
            .into_iter()
            .filter(|(known, _)| *known != self.local_node && *known != node)
            .map(|(known, address)| {
                let request = v1::ConfirmNodeRequest { node_id: node.0, public_key: public_key.to_owned() };
                async move { self.client.request(known, &address, request, QUERY_TIMEOUT).await }
            })
            .collect();
        let mut is_only_peer_unreachable = queries.len() == 1;
        while let Some(response) = queries.next().await {
            match response {
                Ok(response) if response.confirmed => return true,
                Ok(_) | Err(NodeCallError::Remote(_)) => is_only_peer_unreachable = false,
                Err(_) => {}
            }
        }
        let is_trusted = is_only_peer_unreachable && trusts_certificates(view, node);
        if is_trusted {
            tracing::warn!(%node, "accepted an unknown node based on its certificate alone, because the only known \
                                   node is not responding");
        }
        is_trusted
    }
}

/// Returns whether an unknown node's certificate is sufficient while the only known node is unreachable.
///
/// Confirmation queries protect against certificates forged with a removed node's disk, so this returns false if any
/// removal is recorded. The remaining risk is a node that joined and was removed while this one was offline. Without
/// this fallback, this node could never catch up.
pub fn trusts_certificates(view: &View, node: NodeId) -> bool {
    view.count::<Tombstone>() == 0 && view.version::<Node>(&node.to_string()).is_none()
}

/// Returns the nodes to list in a join response: the managers, except the joining node.
pub fn nodes_for_joiner(view: &View, joiner: NodeId) -> Vec<JoinedNode> {
    let peers = view.managers().filter(|node| node.id != joiner);
    let to_joined_node = |node: &Node| JoinedNode {
        node_id: node.id,
        public_keys: node.public_keys.clone(),
        address: node.cluster_address.clone(),
    };
    peers.map(to_joined_node).collect()
}

/// Returns whether `node` is accepted without a confirmation query because this node has just joined. Until this node's
/// state includes its own join, the leader's record may be missing too, so the nodes listed in the join response are
/// accepted. Earlier versions listed none; in that case every node is accepted until the first copy of the cluster
/// state arrives.
pub fn is_listed_at_join(
    view: &View,
    local_node: NodeId,
    joined: &[JoinedNode],
    node: NodeId,
    public_key: &str,
) -> bool {
    let local_node = local_node.to_string();
    if view.get::<Node>(&local_node).is_some() || view.get::<Tombstone>(&local_node).is_some() {
        return false;
    }
    is_listed(joined, node, public_key) || (joined.is_empty() && view.cluster().is_none())
}

fn is_listed(joined: &[JoinedNode], node: NodeId, public_key: &str) -> bool {
    joined.iter().any(|known| known.node_id == node && known.public_keys.iter().any(|key| key == public_key))
}

/// Returns the nodes that can confirm another node, with their cluster addresses. The state of a newly joined node may
/// contain only nodes that have since been removed, so the nodes from its join response are included.
pub fn nodes_to_query(view: &View, joined: &[JoinedNode]) -> BTreeMap<NodeId, String> {
    let joined = joined.iter().map(|node| (node.node_id, node.address.clone()));
    let joined = joined.filter(|(node, _)| view.get::<Tombstone>(&node.to_string()).is_none());
    let records = view.managers().filter(|node| !node.cluster_address.is_empty());
    joined.chain(records.map(|node| (node.id, node.cluster_address.clone()))).collect()
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{cluster_store, empty_store};

    use super::*;

    /// The newly joined node.
    const OWN: NodeId = NodeId(2);

    fn accepted(view: &View, joined: &[(u64, &str)], caller: (u64, &str)) -> bool {
        let to_joined_node = |(id, key): &(u64, &str)| JoinedNode {
            node_id: NodeId(*id),
            public_keys: vec![(*key).to_owned()],
            address: String::new(),
        };
        let joined: Vec<_> = joined.iter().map(to_joined_node).collect();
        is_listed_at_join(view, OWN, &joined, NodeId(caller.0), caller.1)
    }

    #[test]
    fn a_join_names_nodes_by_id_and_key() {
        let empty = empty_store().store.view();
        assert!(accepted(&empty, &[(1, "aa")], (1, "aa")));
        assert!(!accepted(&empty, &[(1, "aa")], (1, "bb")), "another key");
        assert!(!accepted(&empty, &[(1, "aa")], (2, "aa")), "another node");
        assert!(accepted(&empty, &[], (2, "aa")), "a join with an earlier version");
    }

    #[test]
    fn a_new_node_accepts_the_nodes_named_at_its_join_until_its_store_has_that_join() {
        // The start of the log contains the cluster's first node, which has since been removed, but not yet the leader.
        let beginning = cluster_store(&["founder"]).store.view();
        let leader = (3, "cc");
        assert!(accepted(&beginning, &[leader], leader), "the rest of the log would never come");
        assert!(!accepted(&beginning, &[leader], (4, "dd")));
        assert!(!accepted(&beginning, &[], leader), "a first copy is there");
        let joined = cluster_store(&["founder", "own"]).store.view();
        assert!(!accepted(&joined, &[leader], leader), "the leader was removed since");
    }
}
