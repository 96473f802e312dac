//! Detects node problems. Does no I/O.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    BackupSettings, DISK_FULL_DETAIL, DISK_HUNG_DETAIL, DISK_PRESSURE_DETAIL, Deployment, EVICTED_DETAIL, Hostname,
    ISOLATION_DETAIL, MESH_ISOLATED_DETAIL, MESH_PEERS_DETAIL, Node, NodeMark, NodeOperation, NodeState, NodeStatus,
    PORTS_DETAIL, ReplicaDesired, VolumeCopy, parse_unavailable_ports, size_text,
};

use crate::DetectionInputs;
use crate::node_health::is_nearly_full;
use crate::problem::{Kind, Problem};

/// The keys in a node's status that are reported as a disk problem, separately from the other keys.
const DISK_DETAILS: [&str; 2] = [DISK_FULL_DETAIL, DISK_PRESSURE_DETAIL];
const HOUR_MS: u64 = 3_600_000;

/// Returns the problem for a node that has had no quorum since this time. The node's view of all other problems may be
/// stale.
pub(crate) fn no_quorum(hostname: &Hostname, since_ms: u64) -> Problem {
    let what = format!("{hostname} has no quorum, so it cannot make changes or fail over");
    let advice =
        "restore the other nodes or the network; if the nodes are permanently lost, see `jaco cluster recover --help`";
    Problem {
        is_critical: true,
        since_ms: Some(since_ms),
        ..Problem::new(Kind::NoQuorum, hostname.as_str(), &what, advice)
    }
}

fn nodes_with_status(view: &View) -> impl Iterator<Item = (&Node, &NodeStatus)> {
    view.list::<Node>().filter_map(|node| Some((node, view.get::<NodeStatus>(&node.id.to_string())?)))
}

/// Returns the problems for unresponsive nodes. A node that is not down yet may just be restarting its daemon.
pub(crate) fn down(view: &View) -> Vec<Problem> {
    let problem = |(node, status): (&Node, &NodeStatus)| {
        let host = node.hostname.as_str();
        let removal = format!("`jaco node remove {host} --force`");
        let has_data = view
            .on_node::<VolumeCopy>(node.id)
            .any(|copy| copy.is_written && !copy.is_superseded() && !copy.is_external());
        let if_lost = if has_data && view.count::<BackupSettings>() > 0 {
            format!(
                "if it is permanently lost, run `jaco backup restore --node {host}` to restore its volumes, then \
                 {removal}"
            )
        } else {
            format!("if it is permanently lost, run {removal}, which abandons the data on it")
        };
        let advice = format!("start the server, or check `journalctl -u jaco` on it; {if_lost}");
        // Mention earlier disk trouble as a likely cause, because a daemon exits when its data directory becomes
        // read-only, and a node with a hung disk counts as down.
        let cause = [DISK_HUNG_DETAIL, DISK_PRESSURE_DETAIL].into_iter().find_map(|key| status.details.get(key));
        let cause = cause.map(|cause| format!("; before that, {cause}"));
        let what = format!("{host} is down{}", cause.unwrap_or_default());
        Problem {
            is_critical: true,
            since_ms: view.last_down_ms(host),
            is_expected: status.state != NodeState::Down || is_drained(view, node),
            ..Problem::new(Kind::NodeDown, host, &what, &advice)
        }
    };
    nodes_with_status(view).filter(|(_, status)| status.is_unresponsive()).map(problem).collect()
}

/// Returns the problems for flapping nodes. No single outage may last long enough to fire an alert, so this problem
/// spans them.
pub(crate) fn flapping(view: &View, now_ms: u64) -> Vec<Problem> {
    let flapping = view.flapping_hosts(now_ms);
    let problem = |node: &Node| {
        let host = node.hostname.as_str();
        let since_ms = Some(*flapping.get(host)?);
        let what = format!("{host} is flapping: it fails repeatedly");
        let advice = format!(
            "check its network link, Docker daemon and load; meanwhile, `jaco node drain {host}` keeps replicas off \
             it"
        );
        Some(Problem { since_ms, ..Problem::new(Kind::NodeFlapping, host, &what, &advice) })
    };
    view.list::<Node>().filter_map(problem).collect()
}

/// Whether an operator has drained the node, so that it is expected to go down. False if the node still has a replica
/// that would count as missing, such as a stateful one.
fn is_drained(view: &View, node: &Node) -> bool {
    let would_be_missing = |replica: &ReplicaDesired| replica.index.number().is_some() && !replica.is_run();
    view.get::<NodeOperation>(&node.id.to_string()).is_some()
        && !view.on_node::<ReplicaDesired>(node.id).any(would_be_missing)
}

/// Returns the problems of responsive nodes.
pub(crate) fn impaired(view: &View, inputs: &DetectionInputs) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (node, status) in nodes_with_status(view).filter(|(_, status)| !status.is_unresponsive()) {
        let vitals = inputs.vitals.get(&node.id);
        let found = [
            details(view, node, status, vitals),
            disks(node, status, vitals),
            waiting_data(view, node),
            vitals.and_then(|vitals| log_export(node, vitals)),
        ];
        let reporter = Some(node.hostname.clone());
        problems.extend(found.into_iter().flatten().map(|problem| Problem { reporter: reporter.clone(), ..problem }));
    }
    problems
}

/// Describes the resource limits that Docker ignores on the node, if a replica there or a sandbox template sets one.
fn ignored_limits(view: &View, node: &Node, vitals: &v1::Vitals) -> Option<String> {
    let is_ignored = |kind: &&str| vitals.ignored_limits.iter().any(|ignored| ignored == kind);
    vitals.ignored_limits.first()?;
    let service_of = |replica: &ReplicaDesired| view.active_spec(&replica.deployment)?.services.get(&replica.service);
    let services = view.on_node::<ReplicaDesired>(node.id).filter_map(service_of);
    let mut kinds =
        BTreeSet::from_iter(services.flat_map(|service| service.container.resources.limits()).filter(is_ignored));
    let mut specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    if specs.any(|spec| spec.sandbox_templates().next().is_some()) {
        kinds.extend(vitals.ignored_limits.iter().map(String::as_str));
    }
    let listed = Vec::from_iter(kinds).join(" and ");
    (!listed.is_empty()).then(|| format!("its kernel lacks a cgroup controller, so {listed} limits are not enforced"))
}

/// Describes one entry of a node's status. Ports are stored as `tcp/8080`, and shown in Docker's notation.
fn detail_text(key: &str, text: &str) -> String {
    let ports = parse_unavailable_ports(text);
    if key != PORTS_DETAIL || ports.is_empty() {
        return format!("{key}: {text}");
    }
    let reasons = ports
        .iter()
        .map(|((protocol, port), reason)| format!("cannot open port {port}/{}: {reason}", protocol.as_str()));
    Vec::from_iter(reasons).join("; ")
}

fn details(view: &View, node: &Node, status: &NodeStatus, vitals: Option<&v1::Vitals>) -> Option<Problem> {
    let host = node.hostname.as_str();
    let is_isolated =
        |status: &NodeStatus| status.details.contains_key(MESH_ISOLATED_DETAIL) && !status.is_unresponsive();
    let is_caused_elsewhere =
        |key: &str| key == MESH_PEERS_DETAIL && !is_isolated(status) && view.list::<NodeStatus>().any(is_isolated);
    let is_reason = |key: &str| !DISK_DETAILS.contains(&key) && key != EVICTED_DETAIL && !is_caused_elsewhere(key);
    let details = status.details.iter().filter(|(key, _)| is_reason(key));
    let mut reasons = Vec::from_iter(details.map(|(key, text)| detail_text(key, text)));
    if status.is_evicted() && !reasons.is_empty() {
        reasons.push("it is evicted".to_owned());
    }
    if status.state == NodeState::DrainTimeout {
        reasons.push("its drain timed out".to_owned());
    }
    if view.get::<NodeMark>(&node.id.to_string()).is_some_and(|mark| mark.is_ahead) {
        reasons.push(NodeMark::excluded_message(host));
    }
    reasons.extend(vitals.and_then(|vitals| ignored_limits(view, node, vitals)));
    if reasons.is_empty() {
        return None;
    }
    let what = format!("{host} is impaired ({})", reasons.join("; "));
    let advice = format!("run `jaco doctor` on {host}, and `jaco node status {host}`");
    let is_critical = !status.conditions().can_serve()
        || [ISOLATION_DETAIL, jaco_types::DATA_PLANE_DETAIL].iter().any(|key| status.details.contains_key(*key));
    Some(Problem { is_critical, ..Problem::new(Kind::NodeImpaired, host, &what, &advice) })
}

fn disks(node: &Node, status: &NodeStatus, vitals: Option<&v1::Vitals>) -> Option<Problem> {
    let host = node.hostname.as_str();
    let at_risk = vitals.into_iter().flat_map(|vitals| &vitals.disks).filter(|disk| disk.endangered_since_ms.is_some());
    let worst = at_risk.min_by_key(|disk| (!is_nearly_full(disk), disk.full_in_ms));
    let (what, is_critical) = match worst {
        _ if status.details.contains_key(DISK_FULL_DETAIL) => {
            (format!("the data directory's disk on {host} is full, so the node cannot store changes"), true)
        }
        _ if let Some(pressure) = status.details.get(DISK_PRESSURE_DETAIL) => (format!("on {host}, {pressure}"), true),
        Some(disk) if is_nearly_full(disk) => {
            let directory = &disk.folder;
            let size = size_text(disk.size_bytes);
            (format!("the disk that holds {directory} on {host} ({size}) is nearly full"), true)
        }
        Some(disk) => {
            let hours = disk.full_in_ms?.div_ceil(HOUR_MS);
            (
                format!(
                    "the disk that holds {} on {host} will be full within {hours} h at the current rate",
                    disk.folder
                ),
                false,
            )
        }
        None => return None,
    };
    let advice = "`jaco top --since 24h` shows which volumes are growing, and `jaco image prune` frees disk space";
    let since_ms = worst.and_then(|disk| disk.endangered_since_ms);
    Some(Problem { is_critical, since_ms, ..Problem::new(Kind::DiskFull, host, &what, advice) })
}

fn waiting_data(view: &View, node: &Node) -> Option<Problem> {
    let host = node.hostname.as_str();
    let what = format!("{host} was restored from a snapshot, and its stateful replicas are waiting");
    let advice = format!("to use the older data, run `jaco node accept-data {host}`; otherwise, restore a backup");
    view.awaits_data_acceptance(node.id)
        .then(|| Problem { is_critical: true, ..Problem::new(Kind::DataWaits, host, &what, &advice) })
}

fn log_export(node: &Node, vitals: &v1::Vitals) -> Option<Problem> {
    let host = node.hostname.as_str();
    let failure = vitals.log_export.as_ref()?;
    let what = format!("cannot export the logs of {host} to the log server: {}", failure.reason);
    let advice = format!("check the log server, and `log_export` in jacod.yaml on {host}");
    Some(Problem { since_ms: Some(failure.since_ms), ..Problem::new(Kind::LogExport, host, &what, &advice) })
}
