//! Removes bridges of ours that no network of the engine has.
//!
//! An engine that loses its state leaves its bridges until the next boot. It adopts one that has the name it wants, but never deletes
//! that. The route of such a bridge would take the packets of the next network with its range.

use std::collections::BTreeSet;
use std::io;

use jaco_runtime::engine::Network;
use jaco_types::{Subnet, ranges};

use super::request::has_bridge;
use crate::interfaces::BRIDGE_PREFIX;
use crate::netlink::Socket;
use crate::netlink::routes::NextHop;

/// Removes those with the name or in the range of `subnet`. Any other may be of a network that the engine is making just now.
pub(super) fn remove(subnet: &Subnet, networks: &[Network]) -> io::Result<()> {
    let socket = Socket::routing()?;
    let mut in_the_way = BTreeSet::from([subnet.scope.bridge_name()]);
    for route in socket.routes()?.foreign {
        if let NextHop::Link { index, .. } = route.next
            && ranges::overlap(route.to, subnet.cidr)
        {
            in_the_way.insert(socket.link_name(index));
        }
    }
    for name in in_the_way.iter().filter(|name| is_ours(name)) {
        let is_left = !networks.iter().any(|network| has_bridge(network, name));
        if is_left && socket.link(name)?.is_some_and(|link| link.kind == "bridge") {
            tracing::warn!(bridge = name, "a bridge that the engine has left behind is removed");
            socket.delete_link(name)?;
        }
    }
    Ok(())
}

/// Whether [`jaco_types::Scope::bridge_name`] could have made this name.
fn is_ours(name: &str) -> bool {
    name.strip_prefix(BRIDGE_PREFIX)
        .is_some_and(|hash| hash.len() == 10 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
