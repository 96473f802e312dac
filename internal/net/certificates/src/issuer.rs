//! Defines the dependencies that the leader needs to obtain certificates. [`crate::issuer_loop`] uses them.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_failover::{Dns, Hook};
use jaco_state::{BoxFuture, Clock, Store, View};
use jaco_types::{AcmeSettings, Domain, Node, NodeId, NodeStatus};

use crate::plan::Staging;

/// The issuer's interface to the other nodes and to DNS.
pub trait IssuerNetwork: Send + Sync {
    /// Waits, with a timeout, until the ingress on every reachable node has applied this Raft log index.
    fn routes_applied(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Returns the addresses from which a CA would fetch an HTTP-01 challenge. `NotFound` means that the name does not
    /// exist.
    fn resolve<'a>(&'a self, domain: &'a Domain) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// Returns the other nodes that must serve a challenge before validation is requested. Unresponsive nodes are omitted,
/// because they would only delay every order.
pub fn nodes_to_confirm(view: &View, local_node: NodeId) -> Vec<&Node> {
    let is_responsive =
        |node: &Node| view.get::<NodeStatus>(&node.id.to_string()).is_some_and(|status| !status.is_unresponsive());
    view.list::<Node>().filter(|node| node.id != local_node && node.serves_ingress() && is_responsive(node)).collect()
}

/// The dependencies that the leader needs to obtain certificates.
pub struct Issuer {
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// This node's key for encrypted values.
    pub encryption: Encryption,
    /// Decides when certificates are due.
    pub clock: Arc<dyn Clock>,
    /// Access to the other nodes and to DNS.
    pub network: Arc<dyn IssuerNetwork>,
    /// The settings from this node's configuration file. They become the cluster settings if none are stored yet.
    pub initial_settings: AcmeSettings,
    /// `acme_dns_hook`, which creates and removes DNS-01 records when run with `present|cleanup <name> <value>`.
    pub dns_hook: Option<Hook>,
    /// Creates and removes DNS-01 records if there is no hook, in the zones that the cluster has credentials for.
    pub dns: Dns,
    /// The staging CA on which new domains are tested first.
    pub staging: Staging,
    /// The proxies for requests to the CA.
    pub proxies: jaco_http_client::Proxies,
}

#[cfg(test)]
mod tests {
    use jaco_types::NodeState;

    use super::*;

    #[test]
    fn challenge_waits_only_for_other_responsive_nodes() {
        let cluster = jaco_testkit::cluster_store(&["own", "ready", "unreachable", "down", "new"]);
        for (id, state) in [(3, NodeState::Unreachable), (4, NodeState::Down)] {
            let status = cluster.store.view().get::<NodeStatus>(&NodeId(id).to_string()).unwrap().clone();
            cluster.write(|transaction| _ = transaction.put(NodeStatus { state, ..status })).unwrap();
        }
        cluster.write(|transaction| _ = transaction.delete::<NodeStatus>(NodeId(5).to_string())).unwrap();
        let view = cluster.store.view();
        assert_eq!(Vec::from_iter(nodes_to_confirm(&view, NodeId(1)).iter().map(|node| node.id)), [NodeId(2)]);
    }
}
