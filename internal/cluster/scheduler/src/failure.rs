//! Describes why a rollout or a job run failed.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    ErrorCode, INTERRUPTED_DETAIL, NodeStatus, PORTS_DETAIL, PublishedPort, ReplicaObserved, parse_unavailable_ports,
};

/// Maximum number of characters copied from a node's message.
const MAX_MESSAGE_CHARS: usize = 400;

#[derive(Debug, Clone, Default)]
pub(crate) struct Failure {
    pub(crate) reason: String,
    pub(crate) details: BTreeMap<String, String>,
}

/// Returns the cause as one line, without the replica's name.
pub(crate) fn cause(observed: &ReplicaObserved) -> String {
    match (observed.details.get("exit_code"), &observed.message) {
        (Some(_), _) if observed.details.contains_key("oom_killed") => "it ran out of memory".to_owned(),
        (Some(_), _) if observed.details.contains_key(INTERRUPTED_DETAIL) => {
            "it was terminated by a signal, for example from `docker stop`".to_owned()
        }
        (Some(code), _) => format!("it exited with code {code}"),
        (None, Some(message)) if !observed.awaits_health() => message.chars().take(MAX_MESSAGE_CHARS).collect(),
        (None, _) => "it did not become healthy in time".to_owned(),
    }
}

pub(crate) fn of_replica(observed: &ReplicaObserved) -> Failure {
    let mut details = observed.details.clone();
    details.remove("next_attempt");
    details.remove(jaco_types::AWAITS_HEALTH_DETAIL);
    details.remove(jaco_types::OLD_CONTAINER_DETAIL);
    details.insert("replica".to_owned(), observed.id.to_string());
    details.extend(observed.code.map(|code| ("cause".to_owned(), code.to_string())));
    Failure { reason: format!("{} failed: {}", observed.id, cause(observed)), details }
}

pub(crate) fn of_error_rate(increase: &jaco_types::ErrorRateIncrease) -> Failure {
    let details = [("route".to_owned(), increase.route.clone())].into();
    Failure { reason: format!("{increase}, which exceeds its `max_5xx`"), details }
}

/// Returns a failure if no node can open a published port.
pub(crate) fn of_port(view: &View, port: &PublishedPort) -> Option<Failure> {
    let is_taken = |status: &NodeStatus| {
        status
            .details
            .get(PORTS_DETAIL)
            .is_some_and(|text| parse_unavailable_ports(text).contains_key(&(port.protocol, port.host_port)))
    };
    let mut responsive = view.list::<NodeStatus>().filter(|status| !status.is_unresponsive()).peekable();
    (responsive.peek().is_some() && responsive.all(is_taken)).then(|| Failure {
        reason: format!(
            "no node can open port {}/{}: it is in use by another process",
            port.host_port,
            port.protocol.as_str()
        ),
        details: [("cause".to_owned(), ErrorCode::PortConflict.to_string())].into(),
    })
}
