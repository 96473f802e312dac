//! Promotes and demotes nodes, and enables the ingress on workers.
//!
//! A demotion has two steps, because a voter whose messages are rejected could cost the cluster its quorum. The node
//! first leaves the Raft group as a manager, and the leader then changes its role.

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, BackupSettings, CLUSTER_KEY, ClusterMeta, DataKey, Hostname, Node, NodeMark, NodeRole, ReplicatedVolume,
    Stored, UserError,
};

use super::membership::{check_node_remains, find_node};
use crate::error::{MissingFeature, NodeError};
use crate::replication::MIN_VOTERS;

/// An admin's change to what a node is trusted with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeUpdate {
    /// Promotes or demotes the node.
    Role(NodeRole),
    /// Sets whether the node serves the ingress while it is a worker.
    Ingress(bool),
}

impl NodeUpdate {
    /// Returns the transaction for this change, or `None` if it changes nothing. `add_copies` returns the data keys with
    /// copies for a node.
    ///
    /// Errors: `node_not_found`, `version_incompatible`, `conflict`.
    pub fn plan(
        self,
        view: &View,
        hostname: &Hostname,
        actor: &str,
        add_copies: impl FnOnce(&Node) -> Result<Vec<DataKey>, UserError>,
    ) -> Result<Option<Transaction>, UserError> {
        let node = find_node(view, hostname)?;
        if !view.cluster().is_some_and(ClusterMeta::has_workers) {
            return Err(MissingFeature::Workers.into());
        }
        let mut transaction = Transaction::new(actor);
        let (event, updated) = match self {
            NodeUpdate::Role(NodeRole::Manager) => {
                for key in add_copies(node)? {
                    transaction.check_unchanged::<DataKey>(key.key(), view.version::<DataKey>(&key.key())).put(key);
                }
                ("node_promoted", Node { role: NodeRole::Manager, is_demoting: false, ..node.clone() })
            }
            NodeUpdate::Role(NodeRole::Worker) if !node.is_manager() => return Ok(None),
            NodeUpdate::Role(NodeRole::Worker) => {
                check_demotion(view, node, &mut transaction)?;
                ("node_demoted", Node { is_demoting: true, ..node.clone() })
            }
            NodeUpdate::Ingress(false) if node.is_manager() && !node.has_ingress => {
                return Err(NodeError::ManagerServesIngress(hostname.clone()).into());
            }
            NodeUpdate::Ingress(has_ingress) => {
                let event = if has_ingress { "node_ingress_enabled" } else { "node_ingress_disabled" };
                (event, Node { has_ingress, ..node.clone() })
            }
        };
        if updated == *node {
            return Ok(None);
        }
        transaction.audit(event, [("hostname", hostname.as_str())]);
        replace(&mut transaction, view, node, updated);
        Ok(Some(transaction))
    }
}

fn check_demotion(view: &View, node: &Node, transaction: &mut Transaction) -> Result<(), NodeError> {
    let hostname = node.hostname.clone();
    check_node_remains(view, node, transaction).map_err(|_| NodeError::LastManager(hostname.clone()))?;
    let remaining = view.managers().filter(|other| other.id != node.id && !other.is_demoting).count();
    if remaining + 1 == MIN_VOTERS && view.list().any(ReplicatedVolume::holds_data) {
        return Err(NodeError::TooFewManagers(hostname));
    }
    if view.get::<BackupSettings>(CLUSTER_KEY).is_some_and(|settings| settings.node.as_ref() == Some(&hostname)) {
        return Err(NodeError::HostsRepository(hostname));
    }
    Ok(())
}

/// Makes a node a worker, once it is being demoted and has left the Raft group.
pub fn finish_demotion(view: &View, term: u64, node: &Node) -> Transaction {
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term);
    replace(&mut transaction, view, node, Node { role: NodeRole::Worker, is_demoting: false, ..node.clone() });
    transaction
}

fn replace(transaction: &mut Transaction, view: &View, before: &Node, after: Node) {
    let key = before.key();
    // The node starts its new role with an empty log, so what it has acknowledged until now no longer counts.
    if before.role != after.role {
        let (mark, data_waits) = view.get::<NodeMark>(&key).map(|own| (own.mark, own.data_waits)).unwrap_or_default();
        transaction.check_unchanged::<NodeMark>(&key, view.version::<NodeMark>(&key));
        transaction.put(NodeMark { mark, data_waits, ..NodeMark::initial(before.id) });
    }
    transaction.check_unchanged::<Node>(&key, view.version::<Node>(&key)).put(after);
}
