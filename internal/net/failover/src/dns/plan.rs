//! Decides which node addresses a name should have. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use jaco_controlplane::{accepts_traffic, dns_addresses};
use jaco_state::View;
use jaco_types::{Node, NodeId, NodeOperation};
use tokio::time::Instant;

/// Resolvers cache every change for a whole TTL, so a daemon restart must not cause one. The time counts from when the
/// node is marked unreachable.
const REMOVE_DELAY: Duration = Duration::from_secs(5);
/// A node must be healthy for this long before it is published, so that a flapping node stays out.
const ADD_DELAY: Duration = Duration::from_secs(30);

/// Whether each node accepts traffic, and since when this leader has seen it in that state.
#[derive(Default)]
pub(super) struct Health(BTreeMap<NodeId, (bool, Instant)>);

impl Health {
    /// Records the state of the nodes, and returns the addresses that should replace `published`. The result is empty
    /// only if `published` is.
    pub(super) fn plan(&mut self, view: &View, published: &BTreeSet<IpAddr>, now: Instant) -> BTreeSet<IpAddr> {
        let observe = |node: &Node| {
            let is_healthy = accepts_traffic(view, node.id);
            let unchanged = self.0.get(&node.id).filter(|(was_healthy, _)| *was_healthy == is_healthy);
            (node.id, unchanged.copied().unwrap_or((is_healthy, now)))
        };
        self.0 = view.list::<Node>().map(observe).collect();
        let addresses = dns_addresses(view);
        let mut wanted = BTreeSet::new();
        let mut without_replacement = BTreeSet::new();
        for is_ipv4 in [true, false] {
            let family = || addresses.iter().filter(move |(address, _)| address.is_ipv4() == is_ipv4);
            let select = |is_wanted: &dyn Fn(&IpAddr, NodeId) -> bool| {
                Vec::from_iter(
                    family().filter(|(address, node)| is_wanted(address, **node)).map(|(address, _)| *address),
                )
            };
            let mut selected = select(&|address, node| self.is_stable(view, node, published.contains(address), now));
            if selected.is_empty() {
                selected = select(&|_, node| accepts_traffic(view, node));
            }
            if selected.is_empty() && family().next().is_some() {
                without_replacement.extend(published.iter().filter(|address| address.is_ipv4() == is_ipv4));
            }
            wanted.extend(selected);
        }
        if wanted.is_empty() { published.clone() } else { &wanted | &without_replacement }
    }

    fn is_stable(&self, view: &View, node: NodeId, is_published: bool, now: Instant) -> bool {
        let Some(&(is_healthy, since)) = self.0.get(&node) else { return false };
        let is_draining = view.get::<NodeOperation>(&node.to_string()).is_some();
        match is_healthy {
            true => is_published || now - since >= ADD_DELAY,
            false => is_published && !is_draining && now - since < REMOVE_DELAY,
        }
    }
}
