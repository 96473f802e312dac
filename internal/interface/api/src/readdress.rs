//! Reconnects the nodes of a cluster after all their addresses have changed.
//!
//! A node whose address has changed notifies the others, but only at the addresses that it knows. Here, an operator
//! supplies the new addresses. Once the nodes can reach each other, they elect a leader and record their addresses as
//! usual.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_types::{ErrorCode, Node, NodeId, UserError};

use crate::Api;
use crate::daemon::OtherNodes;
use crate::questions::{Answerable, ask};

/// The maximum number of addresses per request.
const MAX_ADDRESSES: usize = 256;

/// An IP address with an optional port, as the operator entered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Place(IpAddr, Option<u16>);

impl Place {
    fn parse(text: &str) -> Result<Place, UserError> {
        let with_port = text.parse().map(|address: SocketAddr| Place(address.ip(), Some(address.port())));
        with_port.or_else(|_| text.parse().map(|address| Place(address, None))).map_err(|_| {
            let message = format!("invalid address {text:?}; expected an IP address such as 10.0.0.2 or 10.0.0.2:7001");
            UserError::new(ErrorCode::ValidationFailed, message)
        })
    }

    /// Returns the socket address that this node would have here. Without an explicit port, the node's previous port is
    /// used.
    fn of(self, node: &Node) -> Option<String> {
        let port = self.1.or_else(|| node.cluster_address.rsplit_once(':')?.1.parse().ok())?;
        Some(SocketAddr::new(self.0, port).to_string())
    }
}

/// Returns the node that responds at this address, and its socket address.
async fn node_at<'a>(others: &dyn OtherNodes, nodes: &'a [Node], place: Place) -> Option<(&'a Node, String)> {
    let mut silent = Vec::new();
    for node in nodes {
        let Some(address) = place.of(node).filter(|address| !silent.contains(address)) else { continue };
        match others.is_at(node.id, &address).await {
            Some(true) => return Some((node, address)),
            Some(false) => {}
            None => silent.push(address),
        }
    }
    None
}

impl Api {
    pub(crate) async fn find_moved_nodes(
        &self,
        request: v1::ReaddressRequest,
    ) -> Result<v1::ReaddressResponse, UserError> {
        if request.addresses.len() > MAX_ADDRESSES {
            return Err(UserError::new(
                ErrorCode::RequestTooLarge,
                format!("too many addresses; the limit is {MAX_ADDRESSES}"),
            ));
        }
        let places = request.addresses.iter().map(|text| Place::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let parts = self.parts();
        let others = &*parts.other_nodes;
        let nodes: Vec<Node> =
            parts.store.view().list::<Node>().filter(|node| node.id != parts.node).cloned().collect();
        let found = join_all(places.into_iter().map(|place| node_at(others, &nodes, place))).await;
        let found: Vec<(&Node, String)> = found.into_iter().flatten().collect();
        let mut addresses: BTreeMap<u64, String> =
            found.iter().map(|(node, address)| (node.id.0, address.clone())).collect();
        self.note_moves(&addresses);
        addresses.insert(parts.node.0, parts.consensus.own_address());
        let question = v1::RelocateRequest { addresses: addresses.into_iter().collect() };
        let told = found.iter().map(|(node, _)| ask(others, node, question.clone(), v1::RelocateRequest::DEADLINE));
        join_all(told).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let missing = nodes.iter().filter(|node| found.iter().all(|(known, _)| known.id != node.id));
        Ok(v1::ReaddressResponse {
            missing: missing.map(|node| node.hostname.to_string()).collect(),
            found: found.iter().map(|(node, address)| (node.hostname.to_string(), address.clone())).collect(),
        })
    }

    fn note_moves<'a>(&self, addresses: impl IntoIterator<Item = (&'a u64, &'a String)>) {
        let parts = self.parts();
        let view = self.parts().store.view();
        for (&node, address) in addresses {
            // A node probes its own old address to find out whether it is a clone, so that address must not be
            // overridden.
            let is_other = NodeId(node) != parts.node && view.get::<Node>(&NodeId(node).to_string()).is_some();
            if is_other && address.parse::<SocketAddr>().is_ok() {
                parts.other_nodes.note_move(NodeId(node), address.clone());
            }
        }
    }
}

impl Answerable for v1::RelocateRequest {
    /// A connection to the node's old address may have to fail first.
    const DEADLINE: Duration = Duration::from_secs(10);

    async fn answer(self, api: &Api) -> Result<v1::RelocateResponse, UserError> {
        api.note_moves(&self.addresses);
        Ok(v1::RelocateResponse {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_port_and_is_no_name() {
        let ports = ["10.0.0.2", "10.0.0.2:9", "fd00::2", "[fd00::2]:9"].map(|text| Place::parse(text).unwrap().1);
        assert_eq!(ports, [None, Some(9), None, Some(9)]);
        assert_eq!(Place::parse("h2=10.0.0.2").unwrap_err().code, ErrorCode::ValidationFailed);
    }
}
