//! Narrows what a node may write on its own behalf (see `own_records`) for a worker, which may be hostile. Performs no
//! I/O.
//!
//! A manager's reports are taken on trust, because it could sign itself any identity. A worker's must not redirect
//! traffic, choose the image of another node, or put other services' secrets into its assignment.

use jaco_state::{Command, MAX_TRANSACTION_BYTES, MAX_TRANSACTION_WRITES, View};
use jaco_types::{
    Endpoint, Kind, Node, PairRequest, ReplicaDesired, ReplicaObserved, ReplicatedVolume, Subnet, VolumeCopy,
};

use super::Change;
use crate::error::WriteRejection;

/// Together, these limit how much of the cluster state one worker can fill.
const MAX_RECORD_BYTES: usize = 256 * 1024;
const MAX_VOLUME_RECORD_BYTES: usize = 8 * 1024;
const MAX_VOLUME_RECORDS: usize = 2_000;
const MAX_EVENT_BYTES: usize = 4 * 1024;
const MAX_EVENTS: usize = 256;

/// The audit events that a worker may record, each with the field that must name the worker.
const EVENTS: [(&str, &str); 7] = [
    ("cert_rotated", "hostname"),
    ("isolation_ruleset_reconciled", "node"),
    ("isolation_unavailable", "node"),
    ("node_put_back", "hostname"),
    ("oom_killed", "node"),
    ("reboot_finished", "hostname"),
    ("sandbox_stop", "node"),
];

/// Checks everything about a command except the content of its records.
pub(super) fn check_command(worker: &Node, command: &Command) -> Result<(), WriteRejection> {
    let reject = |action| Err(WriteRejection::NotForWorkers { worker: worker.hostname.clone(), action });
    if !command.actor().is_node() || command.request_id().is_some() || command.is_leader_only() {
        return reject("act as an operator or as the leader");
    }
    // Only the sender has checked the size, and an entry that does not fit into a log segment stops the leader.
    if command.encoded_len() > MAX_TRANSACTION_BYTES
        || command.writes().max(command.checks().count()) > MAX_TRANSACTION_WRITES
        || command.audit_events().count() > MAX_EVENTS
    {
        return reject("send a transaction of this size");
    }
    for (kind, key, body) in command.written() {
        let limit = if kind == Kind::VolumeCopy as u32 { MAX_VOLUME_RECORD_BYTES } else { MAX_RECORD_BYTES };
        if key.len() + body.map_or(0, |body| body.len()) > limit {
            return reject("write a record of this size");
        }
    }
    for (event, payload) in command.audit_events() {
        let subject = EVENTS.iter().find(|(name, _)| *name == event).and_then(|(_, field)| payload.get(*field));
        let bytes: usize = payload.iter().map(|(key, value)| key.len() + value.len()).sum();
        if subject.is_none_or(|subject| subject != worker.hostname.as_str()) || bytes > MAX_EVENT_BYTES {
            return reject("record this audit event");
        }
    }
    Ok(())
}

/// Returns whether a worker may make a change that a manager could make on its own behalf.
pub(super) fn is_permitted(view: &View, worker: &Node, change: &Change<'_>, all_changes: &[Change<'_>]) -> bool {
    // These are complete as `own_records` checks them. Any other kind is denied, such as the address records, which
    // the leader writes for a worker.
    const UNRESTRICTED: [Kind; 8] = [
        Kind::NodeStatus,
        Kind::NodeSchedulability,
        Kind::HostPaths,
        Kind::NodeMark,
        Kind::ExclusiveSlot,
        Kind::Sandbox,
        Kind::Preview,
        Kind::Reboot,
    ];
    if let Some(report) = change.put::<ReplicaObserved>() {
        return is_truthful(view, report);
    }
    if let Some(copy) = change.put::<VolumeCopy>() {
        return view.on_node::<VolumeCopy>(worker.id).count() + all_changes.len() <= MAX_VOLUME_RECORDS
            && is_plausible(view, worker, copy);
    }
    if let Some(volume) = change.put::<ReplicatedVolume>() {
        return keeps_members(view.get(change.key), volume);
    }
    [Kind::ReplicaObserved, Kind::VolumeCopy, Kind::LatePin].into_iter().any(|kind| change.deletes(kind))
        || change
            .kind
            .is_some_and(|kind| UNRESTRICTED.contains(&kind) || (kind == Kind::FloatingIp && worker.has_ingress))
}

/// Whether a report names the replica's real service, and only addresses of its own node. The ingress and DNS would
/// otherwise send traffic into another network.
fn is_truthful(view: &View, report: &ReplicaObserved) -> bool {
    let before = view.get::<ReplicaObserved>(report.id.as_str()).filter(|before| before.node == report.node);
    let desired = view.get::<ReplicaDesired>(report.id.as_str());
    let mut names = desired
        .map(|own| (&own.deployment, &own.service))
        .into_iter()
        .chain(before.map(|own| (&own.deployment, &own.service)));
    // A container keeps its old address for a moment when its subnet is replaced.
    let is_known = |endpoint: &Endpoint| before.is_some_and(|before| endpoints(before).any(|known| known == endpoint));
    let is_local = |endpoint: &Endpoint| {
        let mut subnets = view.on_node::<Subnet>(report.node);
        subnets.any(|subnet| ipnet::IpNet::V4(subnet.cidr).contains(&endpoint.address))
    };
    names.any(|names| names == (&report.deployment, &report.service))
        && endpoints(report).all(|endpoint| is_local(endpoint) || is_known(endpoint))
}

fn endpoints(report: &ReplicaObserved) -> impl Iterator<Item = &Endpoint> {
    let outgoing = report.outgoing.iter().flat_map(|outgoing| &outgoing.endpoints);
    report.endpoints.iter().chain(&report.starting_endpoints).chain(outgoing)
}

/// Whether a worker may claim to have this data. The owner of an anonymous volume gets its secrets on the node, and any
/// copy attracts the services that mount it.
fn is_plausible(view: &View, worker: &Node, copy: &VolumeCopy) -> bool {
    let before = view.copy_on(&copy.volume, worker.id);
    if let Some(owner) = copy.owner() {
        let is_owner = |deployment, service| (deployment, service) == (&copy.deployment, &owner.service);
        let keeps_owner = before.is_some_and(|before| {
            before.owner().is_some_and(|own| is_owner(&before.deployment, &own.service))
                && copy.writers.is_subset(&before.writers)
        });
        let mut observed = view.on_node::<ReplicaObserved>(worker.id);
        return keeps_owner
            || view.services_on(worker).any(|found| is_owner(&found.revision.deployment, found.name))
            || (copy.writers.is_empty() && observed.any(|replica| is_owner(&replica.deployment, &replica.service)));
    }
    before.is_some() || view.may_have_copy(worker, copy)
}

/// Whether a replicated volume stays on the nodes that it has, or that the leader has chosen.
fn keeps_members(before: Option<&ReplicatedVolume>, after: &ReplicatedVolume) -> bool {
    let Some(before) = before else { return false };
    let requested = before.request.map(|(PairRequest::SwitchOver(node) | PairRequest::ReplaceStandby(node))| node);
    let allowed = [before.pair.primary.node, before.pair.standby.node, ReplicatedVolume::NO_NODE];
    [after.pair.primary.node, after.pair.standby.node]
        .iter()
        .all(|node| allowed.contains(node) || requested == Some(*node))
}
