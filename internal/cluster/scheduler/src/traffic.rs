//! Decides which nodes receive client traffic: the holder of each floating IP, and the addresses for managed DNS records.
//!
//! A floating IP moves as soon as its holder is unreachable, because a needless move costs only open connections. It
//! never moves back by itself.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, DATA_PLANE_DETAIL, FloatingIp, Node, NodeId, NodeOperation, NodeState, NodeStatus, PublicName, Stored,
    is_public_address,
};

use crate::liveness::{Sessions, UNREACHABLE_TIMEOUT};

/// A node whose last heartbeat is older than this may have failed together with the holder.
const MAX_HEARTBEAT_AGE: Duration = Duration::from_secs(2);
/// How long the previous leader has to respond to a new one before it loses its floating IPs.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns whether clients should be sent to this node: it is ready, is not being drained, and can forward requests to
/// all replicas.
pub fn accepts_traffic(view: &View, node: NodeId) -> bool {
    status(view, node).is_some_and(|status| status.state == NodeState::Ready && !should_release(view, status))
}

fn status(view: &View, node: NodeId) -> Option<&NodeStatus> {
    view.get(&node.to_string())
}

/// Unlike in [`accepts_traffic`], the state does not count: a node that is `joining` after a restart serves as before.
fn should_release(view: &View, status: &NodeStatus) -> bool {
    view.get::<NodeOperation>(&status.id.to_string()).is_some()
        || view.worker(status.id).is_some_and(|worker| !worker.has_ingress)
        || !status.conditions().is_reachable
        || status.has_memory_pressure()
        || status.details.contains_key(DATA_PLANE_DETAIL)
}

/// Returns the transactions that move floating IPs away from failed or draining nodes. `leader` is this node.
pub fn assign_floating_ips(view: &View, term: u64, leader: NodeId, sessions: &Sessions) -> Vec<Transaction> {
    let is_alive =
        |node| node == leader || sessions.unresponsive_for.get(&node).is_some_and(|age| *age < MAX_HEARTBEAT_AGE);
    let assign = |ip: &FloatingIp| {
        let holder = ip.holder.filter(|node| ip.candidates.contains(node) && !has_failed(*node, leader, sessions));
        let (moved, reason) = match holder.and_then(|node| status(view, node)).filter(|found| !found.is_unresponsive())
        {
            None => (ip.failed_over_to(next_holder(view, ip, is_alive)?), "failover"),
            Some(holder) if should_release(view, holder) => {
                let next = next_holder(view, ip, |node| is_alive(node) && accepts_traffic(view, node))?;
                let is_drained = view.get::<NodeOperation>(&holder.id.to_string()).is_some();
                (ip.moved_to(next), if is_drained { "drain" } else { "unhealthy" })
            }
            Some(_) => return None,
        };
        let mut transaction = move_floating_ip(view, moved, Actor::System, reason);
        transaction.check_term(term);
        Some(transaction)
    };
    view.list::<FloatingIp>().filter_map(assign).collect()
}

/// The node's state is slower for the previous leader, which has three seconds from the election to connect. That would
/// add the election to the outage.
fn has_failed(node: NodeId, leader: NodeId, sessions: &Sessions) -> bool {
    let as_previous_leader = sessions.previous_leader.filter(|(previous, _)| *previous == node).map(|(_, gap)| gap);
    let as_previous_leader = as_previous_leader.filter(|_| sessions.leading_for >= FIRST_CONTACT_TIMEOUT);
    let gap = sessions.unresponsive_for.get(&node).copied().or(as_previous_leader);
    node != leader && gap.is_some_and(|gap| gap >= UNREACHABLE_TIMEOUT)
}

/// Returns the best responsive candidate other than the holder, among those that `is_allowed` accepts.
pub fn next_holder(view: &View, ip: &FloatingIp, is_allowed: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let others = ip.candidates.iter().filter(|node| Some(**node) != ip.holder && is_allowed(**node));
    let responsive = others.filter_map(|node| status(view, *node)).filter(|status| !status.is_unresponsive());
    let rank = |status: &&NodeStatus| {
        let is_unstable = status.short_silences.has_recent(view.now_ms());
        let held = view.list::<FloatingIp>().filter(|other| other.holder == Some(status.id)).count();
        (!accepts_traffic(view, status.id), is_unstable, held)
    };
    responsive.min_by_key(rank).map(|status| status.id)
}

/// Returns the transaction that stores a floating IP with its new holder. `reason` goes into the audit log.
pub fn move_floating_ip(view: &View, moved: FloatingIp, actor: impl Into<Actor>, reason: &str) -> Transaction {
    let key = moved.key();
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<FloatingIp>(key.as_str(), view.version::<FloatingIp>(&key));
    if view.get::<FloatingIp>(&key).is_some_and(|before| before.holder.is_some()) {
        let hostname = moved.holder.and_then(|node| view.hostname(node)).map(ToString::to_string).unwrap_or_default();
        transaction.audit("floating_ip_move", [("address", key), ("hostname", hostname), ("reason", reason.into())]);
    }
    transaction.put(moved);
    transaction
}

/// Returns the addresses that DNS records may point to, each with its node.
///
/// Private node addresses are used only if no node has a public one, because clients could not reach them otherwise.
pub fn dns_addresses(view: &View) -> BTreeMap<IpAddr, NodeId> {
    let collect = |addresses_of: &dyn Fn(&Node) -> Vec<IpAddr>| {
        let nodes = view.list::<Node>().filter(|node| node.serves_ingress());
        BTreeMap::from_iter(nodes.flat_map(|node| addresses_of(node).into_iter().map(|address| (address, node.id))))
    };
    let public = collect(&|node| public_addresses(view, node));
    if public.is_empty() { collect(&|node| Vec::from_iter(node.address.parse().ok())) } else { public }
}

/// The addresses in `public_names` take precedence, because a node behind NAT has its public address on no interface.
fn public_addresses(view: &View, node: &Node) -> Vec<IpAddr> {
    let is_own = |address: &IpAddr| view.get::<FloatingIp>(&address.to_string()).is_none();
    // The list may also contain the address of a tunnel, or of a load balancer in front of several nodes.
    let others = || view.list::<Node>().filter(|other| other.id != node.id && other.serves_ingress());
    let is_shared = |name: &PublicName| others().any(|other| other.public_names.contains(name));
    let named = node.public_names.iter().filter(|name| !is_shared(name)).filter_map(|name| name.as_str().parse().ok());
    let named = Vec::from_iter(named.filter(|address| is_public_address(*address) && is_own(address)));
    if !named.is_empty() {
        return named;
    }
    let found = node.public_addresses.iter().copied().map(IpAddr::V4).filter(is_own);
    Vec::from_iter(found.min_by_key(|address| address.to_string() != node.address))
}
