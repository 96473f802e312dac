//! Records the faults of the data plane in the node status. Does no I/O.

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, ClusterMeta, DATA_PLANE_DETAIL, NodeId, NodeStatus, PORTS_DETAIL, UnavailablePorts, format_unavailable_ports,
};

const UNRESPONSIVE: &str = "it is not responding, so the ingress, published ports and container DNS are down";

/// Returns a transaction that records these faults in the node status and preserves its other details. Returns `None` if
/// the status is already up to date, or if the node has no status yet.
pub(super) fn report(
    view: &View,
    node: NodeId,
    ports: &UnavailablePorts,
    is_unresponsive: bool,
) -> Option<Transaction> {
    let key = node.to_string();
    let before = view.get::<NodeStatus>(&key)?;
    let mut status = before.clone();
    // After a rollback, an older release would never clear the detail (docs/adr/0039).
    let is_unresponsive = is_unresponsive && view.cluster().is_some_and(ClusterMeta::has_conditions);
    let details = [
        (PORTS_DETAIL, format_unavailable_ports(ports)),
        (DATA_PLANE_DETAIL, is_unresponsive.then(|| UNRESPONSIVE.to_owned())),
    ];
    for (name, text) in details {
        match text {
            Some(text) => status.details.insert(name.to_owned(), text),
            None => status.details.remove(name),
        };
    }
    if status == *before {
        return None;
    }
    let mut transaction = Transaction::new(Actor::Ingress);
    transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
    Some(transaction)
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_meta, cluster_store};
    use jaco_types::Protocol;

    use super::*;

    const NODE: NodeId = NodeId(1);

    #[test]
    fn faults_are_written_once_and_removed_when_they_end() {
        let store = cluster_store(&["node-a"]);
        assert!(report(&store.view(), NODE, &[].into(), true).is_none(), "the feature level is too low");
        let cluster = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..cluster_meta() };
        store.write(|transaction| _ = transaction.put(cluster)).unwrap();
        let taken = [((Protocol::Tcp, 8080), "address in use".to_owned())].into();
        store.commit(report(&store.view(), NODE, &taken, true).unwrap()).unwrap();
        let details = || store.view().get::<NodeStatus>(&NODE.to_string()).unwrap().details.clone();
        assert_eq!(details()[PORTS_DETAIL], "tcp/8080: address in use");
        assert_eq!(details()[DATA_PLANE_DETAIL], UNRESPONSIVE);
        assert!(report(&store.view(), NODE, &taken, true).is_none());
        store.commit(report(&store.view(), NODE, &[].into(), false).unwrap()).unwrap();
        assert!(details().is_empty());
    }

    #[test]
    fn a_node_without_a_status_gets_no_transaction() {
        assert!(report(&View::empty(), NODE, &[].into(), true).is_none());
    }
}
