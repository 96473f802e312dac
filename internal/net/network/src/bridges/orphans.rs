//! Finds and deletes orphaned Docker bridges.
//!
//! If Docker loses its state, its bridges remain until the next boot. Docker reuses an existing bridge with the
//! requested name, but never deletes an orphaned one. An orphan's route captures the packets for the next network that
//! uses its range, on this node or another.

use std::collections::BTreeSet;
use std::io;

use crate::interfaces::BRIDGE_PREFIX;
use crate::netlink::Socket;
use crate::netlink::routes::NextHop;

/// Returns the names of JACO's bridges that have a route.
pub(super) fn routed_bridges() -> io::Result<BTreeSet<String>> {
    let socket = Socket::routing()?;
    let mut names = BTreeSet::new();
    for route in socket.routes()?.foreign {
        if let NextHop::Link { index, .. } = route.next {
            names.insert(socket.link_name(index));
        }
    }
    names.retain(|name| is_jaco_bridge(name));
    Ok(names)
}

/// Whether [`jaco_types::NetworkScope::bridge_name`] could have generated this name.
fn is_jaco_bridge(name: &str) -> bool {
    let hash = name.strip_prefix(BRIDGE_PREFIX);
    hash.is_some_and(|hash| hash.len() == 10 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Deletes these bridges, except those with containers attached: they may belong to another Docker daemon on this host.
pub(super) fn delete(names: &BTreeSet<String>) -> io::Result<()> {
    let socket = Socket::routing()?;
    for name in names {
        if let Some(link) = socket.link(name)?
            && link.kind == "bridge"
            && !socket.has_ports(&link)?
        {
            tracing::warn!(bridge = name, "removing an orphaned Docker bridge");
            socket.delete_link(name)?;
        }
    }
    Ok(())
}
