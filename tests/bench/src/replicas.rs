//! Queries a lab node for the replicas of the `bench` deployment, and for the cluster's nodes.

use anyhow::{Context, ensure};
use jaco_lab::{Host, Lab};
use serde_json::Value;

use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, parse_time, until};

/// The state of a replica that is serving.
pub(crate) const RUNNING: &str = "running";

/// A replica, as `jaco get replicas` shows it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Replica {
    pub(crate) id: String,
    pub(crate) service: String,
    pub(crate) host: String,
    /// When the replica's container started.
    pub(crate) started_at: Option<f64>,
    /// State changes, oldest first.
    pub(crate) history: Vec<StateChange>,
    pub(crate) is_running: bool,
}

/// A replica state, and when the replica's node observed it. It reaches the cluster state slightly later.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct StateChange {
    pub(crate) state: String,
    pub(crate) at: f64,
}

impl Replica {
    fn of(shown: &Value) -> Replica {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let change =
            |change: &Value| Some(StateChange { state: text(&change["state"]), at: parse_time(&change["at"])? });
        Replica {
            id: text(&shown["id"]),
            service: text(&shown["service"]),
            host: text(&shown["host"]),
            started_at: parse_time(&shown["started_at"]),
            history: shown["state_history"].as_array().into_iter().flatten().filter_map(change).collect(),
            is_running: shown["state"] == RUNNING,
        }
    }

    /// Returns when the replica started running, or `None` if it is not running.
    pub(crate) fn running_since(&self) -> Option<f64> {
        self.history.last().filter(|_| self.is_running).map(|change| change.at)
    }
}

/// Returns the replicas of the deployment.
pub(crate) fn replicas(observer: &Host) -> anyhow::Result<Vec<Replica>> {
    let shown = observer.jaco_json(&["get", "replicas", "--deployment", "bench"])?;
    Ok(shown.as_array().with_context(|| format!("no list of replicas: {shown}"))?.iter().map(Replica::of).collect())
}

/// Returns the leader's host.
pub(crate) fn leader(lab: &Lab) -> anyhow::Result<&Host> {
    let status = lab.host(1).jaco_json(&["cluster", "status"])?;
    lab.host_named(status["leader"].as_str().context("no leader")?)
}

fn nodes(observer: &Host) -> anyhow::Result<Vec<Value>> {
    let status = observer.jaco_json(&["cluster", "status"])?;
    status["nodes"].as_array().cloned().with_context(|| format!("no nodes: {status}"))
}

/// Waits until `observer` reports a host's node in this state.
pub(crate) fn wait_for_state(observer: &Host, host: &Host, state: &str) -> anyhow::Result<()> {
    until(&format!("{} is {state}", host.name()), LONG_TIMEOUT, POLL_INTERVAL, || {
        let nodes = nodes(observer)?;
        let has_state = nodes.iter().any(|node| node["hostname"] == host.name() && node["status"] == state);
        ensure!(has_state, "{}", Value::from(nodes));
        Ok(())
    })
}

/// Waits until three nodes are ready and are voters. Until then, the cluster cannot tolerate the loss of an arbitrary
/// node.
pub(crate) fn wait_for_three_voters(observer: &Host) -> anyhow::Result<()> {
    until("three voters are ready", LONG_TIMEOUT, POLL_INTERVAL, || {
        let nodes = nodes(observer)?;
        let voters = nodes.iter().filter(|node| node["status"] == "ready" && node["suffrage"] == "voter").count();
        ensure!(voters == 3, "{}", Value::from(nodes));
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_replica_runs_since_its_last_change() {
        let pending = json!({ "state": "pending", "at": "1970-01-01T00:00:10Z" });
        let running = json!({ "state": "running", "at": "1970-01-01T00:00:11.500Z" });
        let since = |state: &str| {
            Replica::of(&json!({ "state": state, "state_history": [&pending, &running] })).running_since()
        };
        assert_eq!(since("running"), Some(11.5));
        // This replica's node is down, so its history is stale.
        assert_eq!(since("pending"), None);
    }
}
