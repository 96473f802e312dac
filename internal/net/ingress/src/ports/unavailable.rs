//! Records the published ports that this node cannot open in the node status. Does no I/O.

use jaco_state::{Transaction, View};
use jaco_types::{Actor, NodeId, NodeStatus, PORTS_DETAIL, UnavailablePorts, format_unavailable_ports};

/// Returns a transaction that records these ports in the node status and preserves its other details. Returns `None` if
/// the status is already up to date, or if the node has no status yet. Other nodes may still serve the ports.
pub fn unavailable_ports_report(view: &View, node: NodeId, ports: &UnavailablePorts) -> Option<Transaction> {
    let key = node.to_string();
    let before = view.get::<NodeStatus>(&key)?;
    let text = format_unavailable_ports(ports);
    if before.details.get(PORTS_DETAIL) == text.as_ref() {
        return None;
    }
    let mut status = before.clone();
    match text {
        Some(text) => status.details.insert(PORTS_DETAIL.to_owned(), text),
        None => status.details.remove(PORTS_DETAIL),
    };
    let mut transaction = Transaction::new(Actor::Ingress);
    transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
    Some(transaction)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jaco_state::Store;
    use jaco_testkit::cluster_store;
    use jaco_types::Protocol;

    use super::*;

    const NODE: NodeId = NodeId(1);

    #[test]
    fn a_taken_port_is_written_once_and_removed_when_it_is_free() {
        let store = cluster_store(&["node-a"]);
        let taken = BTreeMap::from([((Protocol::Tcp, 8080), "address in use".to_owned())]);
        let transaction = unavailable_ports_report(&store.view(), NODE, &taken).unwrap();
        store.commit(transaction).unwrap();
        let details = || store.view().get::<NodeStatus>(&NODE.to_string()).unwrap().details.clone();
        assert_eq!(details()[PORTS_DETAIL], "tcp/8080: address in use");
        assert!(unavailable_ports_report(&store.view(), NODE, &taken).is_none(), "nothing new is nothing to write");
        store.commit(unavailable_ports_report(&store.view(), NODE, &BTreeMap::new()).unwrap()).unwrap();
        assert!(details().is_empty());
    }

    #[test]
    fn a_node_without_a_status_gets_no_transaction() {
        let taken = BTreeMap::from([((Protocol::Udp, 53), "address in use".to_owned())]);
        assert!(unavailable_ports_report(&View::empty(), NODE, &taken).is_none());
    }
}
