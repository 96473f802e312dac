//! Plans the updates that make a node's records match what it reports to the leader in its session (heartbeat stream).
//! Performs no I/O.
//!
//! The report contains the node's addresses, names, allowed bind mounts and version, and shows whether its clock is
//! skewed, its disk is full, stalled or hung, or it is under memory pressure.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use jaco_proto::v1;
use jaco_scheduler::Sessions;
use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Amounts, CPUS, ClusterMeta, DISK_HUNG_DETAIL, DISK_STALLED_DETAIL, MAX_ALLOWED_BINDS, MEMORY,
    MEMORY_PRESSURE_DETAIL, Node, NodeStatus, PublicName,
};

use super::MAX_CLOCK_SKEW;
use super::table::NodeReport;
use crate::feature_level::{ALLOWED_BINDS_LEVEL, PUBLIC_NAMES_LEVEL};

/// Keys of the conditions in [`NodeStatus::details`].
pub(crate) const CLOCK_SKEW_CONDITION: &str = jaco_types::CLOCK_SKEW_DETAIL;
pub(crate) const DISK_FULL_CONDITION: &str = jaco_types::DISK_FULL_DETAIL;

/// Message of the disk-full condition.
const DISK_FULL_MESSAGE: &str = "the data directory's disk has no space left for the Raft log; free up disk space";
const DISK_STALLED_MESSAGE: &str = "a write to the data directory's disk is hanging; check `dmesg` for disk failures";
const DISK_HUNG_MESSAGE: &str =
    "the disk of a replicated volume has stopped responding; check `dmesg` for disk failures";
const MEMORY_PRESSURE_MESSAGE: &str =
    "the node is almost out of memory and its processes stall; `jaco top` shows what uses the memory";
/// A disk counts as stalled once a write takes this long, and until several consecutive heartbeats report fast writes.
const STALL_THRESHOLD: Duration = Duration::from_secs(5);
const RECOVERY_THRESHOLD: Duration = Duration::from_secs(1);

/// Returns the transaction that updates a node's records from its latest report, or `None` if they are up to date.
pub(crate) fn publish(view: &View, term: u64, node: &Node, report: &NodeReport) -> Option<Transaction> {
    let key = node.id.to_string();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term);
    let reported_or_stored =
        |reported: &String, known: &String| if reported.is_empty() { known.clone() } else { reported.clone() };
    let hello = &report.hello;
    let stores_addresses =
        view.cluster().is_some_and(|cluster| cluster.feature_level >= ClusterMeta::PUBLIC_ADDRESSES_LEVEL);
    // A service that binds an address is scheduled on the node that has it, so a worker must not claim another's.
    let is_foreign = |address: IpAddr| {
        !node.is_manager() && view.list::<Node>().any(|other| other.id != node.id && other.has_address(address))
    };
    let claims_foreign = hello.address != node.address && hello.address.parse().is_ok_and(is_foreign);
    let mut public_addresses = if stores_addresses { report.public_addresses.clone() } else { BTreeSet::new() };
    public_addresses.retain(|address| node.public_addresses.contains(address) || !is_foreign((*address).into()));
    let updated = Node {
        address: if claims_foreign { node.address.clone() } else { reported_or_stored(&hello.address, &node.address) },
        grpc_address: reported_or_stored(&hello.grpc_address, &node.grpc_address),
        cluster_address: reported_or_stored(&hello.cluster_address, &node.cluster_address),
        version: reported_or_stored(&hello.version, &node.version),
        public_names: public_names(view, node, hello),
        public_addresses,
        allowed_binds: allowed_binds(view, node, hello),
        resources: resources(view, hello),
        architecture: architecture(view, hello),
        ..node.clone()
    };
    if updated != *node {
        transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key)).put(updated);
    }
    if let Some(known) = view.get::<NodeStatus>(&key) {
        let mut status = known.clone();
        let limit = if known.details.contains_key(DISK_STALLED_DETAIL) { RECOVERY_THRESHOLD } else { STALL_THRESHOLD };
        let has_conditions = view.cluster().is_some_and(|cluster| cluster.has_conditions());
        let is_stalled = has_conditions && report.syncs.iter().any(|sync| *sync >= limit);
        let has_memory_pressure = has_conditions && report.memory_pressure;
        let changes = [
            (CLOCK_SKEW_CONDITION, clock_skew_change(known, report.clock_offset_ms)),
            (DISK_FULL_CONDITION, ConditionChange::set_if(report.disk_full, DISK_FULL_MESSAGE)),
            (DISK_STALLED_DETAIL, ConditionChange::set_if(is_stalled, DISK_STALLED_MESSAGE)),
            (DISK_HUNG_DETAIL, ConditionChange::set_if(report.disk_hung, DISK_HUNG_MESSAGE)),
            (MEMORY_PRESSURE_DETAIL, ConditionChange::set_if(has_memory_pressure, MEMORY_PRESSURE_MESSAGE)),
        ];
        for (condition, change) in changes {
            match change {
                ConditionChange::Set(text) => drop(status.details.insert(condition.to_owned(), text)),
                ConditionChange::Clear => drop(status.details.remove(condition)),
                ConditionChange::Keep => {}
            }
        }
        if status != *known {
            transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
        }
    }
    (!transaction.writes.is_empty()).then_some(transaction)
}

/// Returns the `public_names` (extra names in the node certificate) for a node's record. They are updated only at a
/// feature level where no node would drop them when writing the record.
fn public_names(view: &View, node: &Node, hello: &v1::SessionHello) -> Vec<PublicName> {
    if view.cluster().is_none_or(|cluster| cluster.feature_level < PUBLIC_NAMES_LEVEL) {
        return node.public_names.clone();
    }
    let names = hello.public_names.iter().filter_map(|name| PublicName::new(name.as_str()).ok());
    names.take(Node::MAX_PUBLIC_NAMES).collect()
}

/// Returns the host paths that any deployment may bind mount on the node. They are updated only at a feature level that
/// stores them.
fn allowed_binds(view: &View, node: &Node, hello: &v1::SessionHello) -> BTreeSet<String> {
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ALLOWED_BINDS_LEVEL) {
        return node.allowed_binds.clone();
    }
    hello.allowed_binds.iter().take(MAX_ALLOWED_BINDS).cloned().collect()
}

/// Returns the node's architecture, or an empty string below the feature level that stores it.
fn architecture(view: &View, hello: &v1::SessionHello) -> String {
    let is_stored = view.cluster().is_some_and(|cluster| cluster.pins_images());
    if is_stored { hello.architecture.clone() } else { String::new() }
}

/// Returns the resources that replicas can reserve on the node. They are stored so that a new leader and `jaco explain`
/// can use them.
fn resources(view: &View, hello: &v1::SessionHello) -> Amounts {
    let generic = hello
        .generic_resources
        .clone()
        .into_iter()
        .filter(|(name, _)| Node::is_resource_name(name))
        .take(Node::MAX_GENERIC_RESOURCES);
    let all = generic.chain([(CPUS.to_owned(), hello.nano_cpus), (MEMORY.to_owned(), hello.memory_bytes)]);
    all.filter(|(_, amount)| *amount > 0 && view.cluster().is_some_and(|cluster| cluster.has_rollouts())).collect()
}

/// How a condition, an entry in [`NodeStatus::details`], changes.
enum ConditionChange {
    Keep,
    Set(String),
    Clear,
}

impl ConditionChange {
    fn set_if(is_present: bool, text: &str) -> ConditionChange {
        if is_present { ConditionChange::Set(text.to_owned()) } else { ConditionChange::Clear }
    }
}

/// Returns the change to the clock skew condition. It clears only when the clock is well within the limit, so that a
/// clock near the limit does not cause constant writes.
fn clock_skew_change(status: &NodeStatus, offset_ms: i64) -> ConditionChange {
    let skew_ms = offset_ms.unsigned_abs();
    let limit = super::millis(MAX_CLOCK_SKEW);
    let known = status.details.contains_key(CLOCK_SKEW_CONDITION);
    if skew_ms > limit && !known {
        let direction = if offset_ms > 0 { "ahead of" } else { "behind" };
        // Use whole seconds: the text is not updated while the condition lasts, so it is only approximate.
        return ConditionChange::Set(format!(
            "its clock is about {} s {direction} the leader's",
            skew_ms.div_ceil(1000)
        ));
    }
    if known && skew_ms < limit / 2 { ConditionChange::Clear } else { ConditionChange::Keep }
}

/// Returns whether the leader has heard from a node in this term, less than `limit` ago.
pub(crate) fn is_responsive(sessions: &Sessions, node: jaco_types::NodeId, limit: Duration) -> bool {
    sessions.unresponsive_for.get(&node).is_some_and(|unresponsive_for| *unresponsive_for < limit)
}
