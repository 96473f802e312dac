//! Plans a rolling reboot, which takes one node at a time through the steps of [`RebootStep`].
//!
//! The leader makes every transition except two, which only the current node can: it reports its boot ID in `checking`,
//! and it moves on to `recovering` once that ID has changed.

mod request;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, CLUSTER_KEY, DnsName, FloatingIp, Node, NodeId, NodeOperation, NodeOperationKind, NodeState, NodeStatus,
    Reboot, RebootStep, ReplicaDesired, ReplicaObserved, ReplicaState, service_key,
};

pub use request::{RebootRequest, cancel, interruptions};

use crate::error::RebootError;
use crate::intent::{find_node, request_reboot_drain};
use crate::node_operations::{end_drain, remaining};
use crate::replication::not_in_sync;
use crate::traffic::{accepts_traffic, dns_addresses, next_holder};
use crate::unmovable_replicas;

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for each later step. A physical server can take a quarter of an hour to boot.
const STEP_TIMEOUT: Duration = Duration::from_mins(20);
/// How long all services must stay healthy after a reboot. At first, the node's reports are still those from before it.
const RECOVERY_PERIOD: Duration = Duration::from_secs(10);

/// Drives a reboot on the leader. Its timers restart under a new leader.
#[derive(Debug, Default)]
pub struct RebootPlanner {
    timers: Option<Timers>,
}

#[derive(Debug)]
struct Timers {
    /// The leader's term, the reboot's ID, the number of completed nodes, and the step.
    position: (u64, u64, usize, RebootStep),
    started_at: Duration,
    /// Since when the step has had nothing to wait for.
    ready_since: Option<Duration>,
}

impl RebootPlanner {
    /// Returns the transition that is due at `now`, which is on the leader's monotonic clock.
    pub fn pass(&mut self, view: &View, term: u64, voters: &[NodeId], now: Duration) -> Option<Transaction> {
        let reboot = view.get::<Reboot>(CLUSTER_KEY).filter(|reboot| reboot.is_open())?;
        let position = (term, reboot.id, reboot.completed, reboot.step);
        self.timers.take_if(|timers| timers.position != position);
        let timers = self.timers.get_or_insert(Timers { position, started_at: now, ready_since: None });
        let mut transaction = match advance(view, reboot, voters, timers, now) {
            Ok(transaction) => transaction?,
            Err(reason) => finish(view, reboot, RebootStep::Failed, &reason, Actor::System),
        };
        transaction.check_term(term);
        Some(transaction)
    }
}

/// Returns the next transition, `None` to wait, or the reason why the reboot fails.
fn advance(
    view: &View,
    reboot: &Reboot,
    voters: &[NodeId],
    timers: &mut Timers,
    now: Duration,
) -> Result<Option<Transaction>, String> {
    let node = current_node(view, reboot).ok_or("the node has left the cluster")?;
    let operation = view.get::<NodeOperation>(&node.id.to_string());
    let (timeout, hold) = match (reboot.step, operation) {
        (_, Some(operation)) if operation.kind == NodeOperationKind::Remove => {
            return Err("the node is being removed".into());
        }
        (RebootStep::Draining, None) => return Err("the node was uncordoned during its drain".into()),
        // A job may run for longer than a drain waits.
        (RebootStep::Draining, Some(operation))
            if operation.timed_out && remaining(view, operation) > runs(view, node.id).count() =>
        {
            return Err("its replicas did not start on other nodes in time; see `jaco status`".into());
        }
        // The new boot ID may arrive before the first heartbeat. Until then, only the drain keeps data on the node.
        (RebootStep::Recovering, _) if reboot.owns_drain && is_responsive(view, node.id) => {
            let mut transaction = store(view, Reboot { owns_drain: false, ..reboot.clone() }, Actor::System);
            if operation.is_some_and(|drain| drain.is_reboot) {
                end_drain(&mut transaction, view, node.id);
            }
            return Ok(Some(transaction));
        }
        (RebootStep::Checking, _) => (CHECK_TIMEOUT, Duration::ZERO),
        // Resolvers keep sending clients to the node until its record expires.
        (RebootStep::Draining, Some(_)) => {
            let leaves_dns = !replaceable_addresses(view, node.id).is_empty();
            let ttl = managed_names(view).map(|name| name.ttl).max().filter(|_| leaves_dns);
            (STEP_TIMEOUT, Duration::from_secs(ttl.unwrap_or_default().into()))
        }
        (RebootStep::Rebooting | RebootStep::Recovering, _) => (STEP_TIMEOUT, RECOVERY_PERIOD),
        (RebootStep::Succeeded | RebootStep::Failed | RebootStep::Canceled, _) => return Ok(None),
    };
    let awaited = awaited(view, reboot);
    // A TTL keeps running out while a replica starts.
    let is_ready =
        if reboot.step == RebootStep::Draining { awaited_traffic(view, node.id).is_none() } else { awaited.is_none() };
    timers.ready_since = timers.ready_since.or(Some(now)).filter(|_| is_ready);
    if let Some(awaited) = awaited {
        let has_timed_out = now.saturating_sub(timers.started_at) >= timeout + hold;
        return if has_timed_out { Err(format!("timed out waiting for {awaited}")) } else { Ok(None) };
    }
    if timers.ready_since.is_none_or(|since| now.saturating_sub(since) < hold) {
        return Ok(None);
    }
    if reboot.step == RebootStep::Recovering {
        let next = Reboot {
            completed: reboot.completed + 1,
            step: RebootStep::Checking,
            boot_id: String::new(),
            ..reboot.clone()
        };
        return Ok(Some(match next.current() {
            Some(_) => store(view, next, Actor::System),
            None => finish(view, &next, RebootStep::Succeeded, "", Actor::System),
        }));
    }
    // Another node may have failed since the request, or during the drain.
    check_node(view, node, voters, reboot.allow_quorum_loss).map_err(|error| error.to_string())?;
    if reboot.step == RebootStep::Draining {
        let mut transaction = store(view, Reboot { step: RebootStep::Rebooting, ..reboot.clone() }, Actor::System);
        transaction.audit("reboot_started", [("hostname", node.hostname.as_str())]);
        return Ok(Some(transaction));
    }
    let mut transaction = request_reboot_drain(view, node, &reboot.requested_by).map_err(|error| error.message)?;
    transaction.check_unchanged::<Reboot>(CLUSTER_KEY, view.version::<Reboot>(CLUSTER_KEY));
    transaction.put(Reboot {
        step: RebootStep::Draining,
        owns_drain: operation.is_none_or(|operation| operation.is_reboot),
        ..reboot.clone()
    });
    Ok(Some(transaction))
}

/// Returns what the current step is waiting for, such as `shop/db to become healthy`.
pub fn awaited(view: &View, reboot: &Reboot) -> Option<String> {
    let node = current_node(view, reboot)?;
    let services = || {
        let unhealthy = Vec::from_iter(&unhealthy_services(view) - &reboot.ignored_services);
        (!unhealthy.is_empty()).then(|| format!("{} to become healthy", unhealthy.join(", ")))
    };
    let volumes = || not_in_sync(view, node.id).map(|record| format!("volume {} to be in sync", record.name()));
    match reboot.step {
        RebootStep::Checking => reboot.boot_id.is_empty().then(|| "the node to respond".to_owned()),
        RebootStep::Draining => awaited_traffic(view, node.id)
            .or_else(|| awaited_replicas(view, node.id))
            .or_else(volumes)
            .or_else(services),
        RebootStep::Rebooting => Some("the node to shut down and boot".to_owned()),
        RebootStep::Recovering => {
            let is_ready = |status: &NodeStatus| {
                matches!(status.state, NodeState::Ready | NodeState::Draining) && status.conditions().can_run
            };
            let is_ready = view.get(&node.id.to_string()).is_some_and(is_ready);
            if is_ready { volumes().or_else(services) } else { Some("the node to become ready".to_owned()) }
        }
        RebootStep::Succeeded | RebootStep::Failed | RebootStep::Canceled => None,
    }
}

/// Returns the job runs on a node. They cannot move.
fn runs(view: &View, node: NodeId) -> impl Iterator<Item = &ReplicaDesired> {
    view.on_node::<ReplicaDesired>(node).filter(|replica| replica.is_run())
}

fn awaited_replicas(view: &View, node: NodeId) -> Option<String> {
    if let Some(run) = runs(view, node).next() {
        return Some(format!("job {} to finish", service_key(&run.deployment, &run.service)));
    }
    let unmovable = unmovable_replicas(view, node);
    let is_moving = view.get(&node.to_string()).is_some_and(|operation| remaining(view, operation) > 0);
    let is_stopping = view.on_node::<ReplicaObserved>(node).any(|replica| !unmovable.contains_key(&replica.id));
    (is_moving || is_stopping).then(|| "its replicas to move to other nodes".to_owned())
}

/// Traffic that no other node could take is not waited for.
fn awaited_traffic(view: &View, node: NodeId) -> Option<String> {
    let is_moving = |ip: &&FloatingIp| match ip.holder {
        Some(holder) if holder == node => next_holder(view, ip, |other| accepts_traffic(view, other)).is_some(),
        Some(_) => !ip.is_active,
        None => false,
    };
    if let Some(ip) = view.list::<FloatingIp>().find(is_moving) {
        return Some(format!("floating IP {} to move", ip.address));
    }
    let leaving = replaceable_addresses(view, node);
    let name = managed_names(view).find(|name| !name.addresses.is_disjoint(&leaving))?;
    Some(format!("its address to be removed from {}", name.name))
}

fn managed_names(view: &View) -> impl Iterator<Item = &DnsName> {
    view.list::<DnsName>().filter(|name| !name.is_paused)
}

/// Returns the node's addresses for DNS that another node can replace with one of the same family.
fn replaceable_addresses(view: &View, node: NodeId) -> BTreeSet<IpAddr> {
    let owners = dns_addresses(view);
    let has_peer = |is_ipv4| {
        owners
            .iter()
            .any(|(address, other)| address.is_ipv4() == is_ipv4 && *other != node && accepts_traffic(view, *other))
    };
    let own = owners.iter().filter(|(_, owner)| **owner == node).map(|(address, _)| *address);
    own.filter(|address| has_peer(address.is_ipv4())).collect()
}

/// Returns the services that have a replica that is neither running nor completed. Job runs do not count.
fn unhealthy_services(view: &View) -> BTreeSet<String> {
    let is_healthy = |desired: &ReplicaDesired| {
        let observed =
            view.get::<ReplicaObserved>(desired.id.as_str()).filter(|observed| observed.node == desired.node);
        observed.filter(|observed| observed.generation == desired.generation).is_some_and(|observed| {
            observed.state == ReplicaState::Completed
                || (observed.state == ReplicaState::Running && is_responsive(view, desired.node))
        })
    };
    let unhealthy = view.list::<ReplicaDesired>().filter(|replica| !replica.is_run() && !is_healthy(replica));
    unhealthy.map(|replica| service_key(&replica.deployment, &replica.service)).collect()
}

fn is_responsive(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive())
}

/// Checks that the node may go down now. The only node of a cluster has no quorum to preserve for others.
fn check_node(view: &View, node: &Node, voters: &[NodeId], allow_quorum_loss: bool) -> Result<(), RebootError> {
    let hostname = node.hostname.clone();
    let operation = view.get::<NodeOperation>(&node.id.to_string());
    if operation.is_some_and(|operation| operation.kind == NodeOperationKind::Remove) {
        return Err(RebootError::BeingRemoved(hostname));
    }
    if !is_responsive(view, node.id) {
        return Err(RebootError::Unresponsive(hostname));
    }
    // After a canceled reboot, a node still responds while it shuts down.
    let is_rebooting =
        |voter: NodeId| view.get::<NodeOperation>(&voter.to_string()).is_some_and(|drain| drain.is_reboot);
    let stays_up = |voter: &&NodeId| **voter != node.id && is_responsive(view, **voter) && !is_rebooting(**voter);
    let remaining = voters.iter().filter(stays_up).count();
    if node.is_manager() && remaining <= voters.len() / 2 && !allow_quorum_loss && view.count::<Node>() > 1 {
        return Err(RebootError::QuorumAtRisk { hostname, remaining, voters: voters.len() });
    }
    Ok(())
}

/// Whether the current node may go down now. It may learn of its turn long after the leader has checked that.
pub fn may_go_down(view: &View, reboot: &Reboot, voters: &[NodeId]) -> bool {
    current_node(view, reboot).is_some_and(|node| check_node(view, node, voters, reboot.allow_quorum_loss).is_ok())
}

/// Returns the node that is being rebooted.
pub fn current_node<'a>(view: &'a View, reboot: &Reboot) -> Option<&'a Node> {
    find_node(view, reboot.current()?).ok()
}

/// Returns the transaction that replaces the reboot record, unless it changes after `view`.
pub fn store(view: &View, reboot: Reboot, actor: impl Into<Actor>) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<Reboot>(CLUSTER_KEY, view.version::<Reboot>(CLUSTER_KEY)).put(reboot);
    transaction
}

/// Returns the transaction that ends a reboot with this step. It also ends the reboot's drain, unless the node may be down
/// or about to go down.
pub fn finish(view: &View, reboot: &Reboot, step: RebootStep, reason: &str, actor: impl Into<Actor>) -> Transaction {
    let hostname = reboot.current().map(ToString::to_string).unwrap_or_default();
    let drain = current_node(view, reboot).and_then(|node| view.get::<NodeOperation>(&node.id.to_string()));
    let drained = drain.filter(|drain| reboot.owns_drain && drain.is_reboot);
    let stays_drained = drained.is_some() && matches!(reboot.step, RebootStep::Rebooting | RebootStep::Recovering);
    let message = match stays_drained {
        true => format!(
            "{reason}; once the node is back, run `jaco node uncordon {hostname}`; if it is lost, `jaco node drain \
             {hostname}` lets `reschedule: always` apply"
        ),
        false => reason.to_owned(),
    };
    let details = [("result", step.to_string()), ("hostname", hostname), ("reason", message.clone())];
    let mut transaction = store(view, Reboot { step, message, owns_drain: false, ..reboot.clone() }, actor);
    transaction.audit("reboot_finished", details.into_iter().filter(|(_, value)| !value.is_empty()));
    match drained {
        Some(drain) if !stays_drained => end_drain(&mut transaction, view, drain.node),
        // The node may never return, so `reschedule: always` applies again.
        Some(drain) if step == RebootStep::Failed && !is_responsive(view, drain.node) => {
            let key = drain.node.to_string();
            transaction.check_unchanged::<NodeOperation>(key.as_str(), view.version::<NodeOperation>(&key));
            transaction.put(NodeOperation { is_reboot: false, ..drain.clone() });
        }
        Some(_) | None => {}
    }
    transaction
}
