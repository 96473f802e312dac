//! Reconnects the nodes of a cluster after all their addresses have changed.
//!
//! A node whose address has changed notifies its peers, but only at their last known addresses. If those have changed
//! too, an operator supplies the new ones. Once the nodes can reach each other, they elect a leader and record their
//! addresses as usual.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_types::{ErrorCode, Node, NodeId, UserError};

use crate::Api;
use crate::daemon::OtherNodes;
use crate::node_requests::{NodeHandler, call_node};

/// The maximum number of addresses per request.
const MAX_ADDRESSES: usize = 256;

/// An IP address with an optional port, as the operator entered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct NewAddress(IpAddr, Option<u16>);

impl NewAddress {
    fn parse(text: &str) -> Result<NewAddress, UserError> {
        let with_port = text.parse().map(|address: SocketAddr| NewAddress(address.ip(), Some(address.port())));
        with_port.or_else(|_| text.parse().map(|address| NewAddress(address, None))).map_err(|_| {
            let message = format!("invalid address {text:?}; expected an IP address such as 10.0.0.2 or 10.0.0.2:7001");
            UserError::new(ErrorCode::ValidationFailed, message)
        })
    }

    /// Returns the socket address of `node` at this IP address. Without an explicit port, the node's previous port is
    /// used.
    fn for_node(self, node: &Node) -> Option<String> {
        let port = self.1.or_else(|| node.cluster_address.rsplit_once(':')?.1.parse().ok())?;
        Some(SocketAddr::new(self.0, port).to_string())
    }
}

/// Returns the node that responds at this address, and its socket address.
async fn node_at<'a>(peers: &dyn OtherNodes, nodes: &'a [Node], candidate: NewAddress) -> Option<(&'a Node, String)> {
    let mut unresponsive = Vec::new();
    for node in nodes {
        let Some(address) = candidate.for_node(node).filter(|address| !unresponsive.contains(address)) else {
            continue;
        };
        match peers.is_at(node.id, &address).await {
            Some(true) => return Some((node, address)),
            Some(false) => {}
            None => unresponsive.push(address),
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
        let candidates = request.addresses.iter().map(|text| NewAddress::parse(text)).collect::<Result<Vec<_>, _>>()?;
        let parts = self.parts();
        let peers = &*parts.other_nodes;
        let nodes: Vec<Node> =
            parts.store.view().list::<Node>().filter(|node| node.id != parts.node).cloned().collect();
        let found = join_all(candidates.into_iter().map(|candidate| node_at(peers, &nodes, candidate))).await;
        let found: Vec<(&Node, String)> = found.into_iter().flatten().collect();
        let mut addresses: BTreeMap<u64, String> =
            found.iter().map(|(node, address)| (node.id.0, address.clone())).collect();
        self.override_addresses(&addresses);
        addresses.insert(parts.node.0, parts.consensus.local_address());
        let relocate_request = v1::RelocateRequest { addresses: addresses.into_iter().collect() };
        let notifications = found
            .iter()
            .map(|(node, _)| call_node(peers, node, relocate_request.clone(), v1::RelocateRequest::TIMEOUT));
        join_all(notifications).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        let missing = nodes.iter().filter(|node| found.iter().all(|(found_node, _)| found_node.id != node.id));
        Ok(v1::ReaddressResponse {
            missing: missing.map(|node| node.hostname.to_string()).collect(),
            found: found.iter().map(|(node, address)| (node.hostname.to_string(), address.clone())).collect(),
        })
    }

    fn override_addresses<'a>(&self, addresses: impl IntoIterator<Item = (&'a u64, &'a String)>) {
        let parts = self.parts();
        let view = self.parts().store.view();
        for (&node, address) in addresses {
            // A node probes its own old address to find out whether it is a clone, so that address must not be
            // overridden.
            let is_peer = NodeId(node) != parts.node && view.get::<Node>(&NodeId(node).to_string()).is_some();
            if is_peer && address.parse::<SocketAddr>().is_ok() {
                parts.other_nodes.override_address(NodeId(node), address.clone());
            }
        }
    }
}

impl NodeHandler for v1::RelocateRequest {
    /// A connection to the node's old address may have to fail first.
    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn reply(self, api: &Api) -> Result<v1::RelocateResponse, UserError> {
        api.override_addresses(&self.addresses);
        Ok(v1::RelocateResponse {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_port_but_must_be_an_ip_address() {
        let ports = ["10.0.0.2", "10.0.0.2:9", "fd00::2", "[fd00::2]:9"].map(|text| NewAddress::parse(text).unwrap().1);
        assert_eq!(ports, [None, Some(9), None, Some(9)]);
        assert_eq!(NewAddress::parse("h2=10.0.0.2").unwrap_err().code, ErrorCode::ValidationFailed);
    }
}
