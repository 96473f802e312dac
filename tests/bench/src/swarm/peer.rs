//! Drives Docker Swarm: runs commands through the CLI, and reads the state from the Docker API.
//!
//! An operation ends at the timestamp that Swarm recorded, so polling adds nothing to a result and can be infrequent.

use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use jaco_lab::{Host, Lab, Project};
use serde_json::{Value, json};

use super::service::{Running, Service};
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, Span, now, parse_time, timed, until};
use crate::engine_api::{get, list, post};

/// Polling interval while Swarm is being measured.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Swarm takes five minutes for 30 replicas with a health check.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(600);
/// Interval between writes while Swarm has no leader.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Forms a swarm in which all three hosts are managers.
pub(super) fn form(lab: &Lab) -> anyhow::Result<()> {
    let first = lab.host(1);
    let address = first.address().to_string();
    first.docker(&["swarm", "init", "--advertise-addr", &address])?;
    let token = first.docker(&["swarm", "join-token", "--quiet", "manager"])?;
    for host in lab.hosts().iter().skip(1) {
        host.docker(&["swarm", "join", "--token", &token, "--advertise-addr", &host.address().to_string(), &address])?;
    }
    until("three managers are ready", LONG_TIMEOUT, POLL_INTERVAL, || {
        let is_ready =
            |node: &Value| node["Status"]["State"] == "ready" && node["ManagerStatus"]["Reachability"] == "reachable";
        let ready = list(first, "/nodes")?.into_iter().filter(is_ready).count();
        ensure!(ready == lab.hosts().len(), "{ready} are ready");
        Ok(())
    })
}

/// Returns the leader's host.
pub(super) fn leader(lab: &Lab) -> anyhow::Result<&Host> {
    let nodes = list(lab.host(1), "/nodes")?;
    let leader = nodes.iter().find(|node| node["ManagerStatus"]["Leader"] == true).context("no leader")?;
    lab.host_named(leader["Description"]["Hostname"].as_str().unwrap_or_default())
}

/// Deploys the service. The span ends when a rollout completes, or otherwise when all tasks are running.
pub(super) fn deploy(host: &Host, service: Service, is_rollout: bool) -> anyhow::Result<Span> {
    let project = Project::new("", &service.stack())?;
    let file = project.path("compose.yml");
    let command = timed(host, &format!("docker stack deploy --resolve-image never -c {} bench", file.display()))?;
    let done = if is_rollout { completed(host, command.begun)? } else { all_running(host, service.replicas)? };
    Ok(Span { ended: done.max(command.ended), ..command })
}

fn all_running(host: &Host, replicas: u32) -> anyhow::Result<f64> {
    until("all tasks run", LONG_TIMEOUT, SLOW_POLL_INTERVAL, || {
        let running = running(host)?;
        ensure!(running.len() == replicas as usize, "{} of {replicas} run", running.len());
        Ok(running.iter().map(|task| task.since).fold(0.0, f64::max))
    })
}

fn completed(host: &Host, begun: f64) -> anyhow::Result<f64> {
    until("the update ends", UPDATE_TIMEOUT, SLOW_POLL_INTERVAL, || {
        let service = get(host, "/services/bench_web")?;
        let update = &service["UpdateStatus"];
        end_of_update(update, begun).with_context(|| update.to_string())
    })?
}

/// Returns the completion time of an update that started after `begun`, or the reason why it will never complete.
/// Returns `None` until either is known.
fn end_of_update(update: &Value, begun: f64) -> Option<anyhow::Result<f64>> {
    if parse_time(&update["StartedAt"])? < begun {
        return None;
    }
    match update["State"].as_str()? {
        "updating" => None,
        "completed" => parse_time(&update["CompletedAt"]).map(Ok),
        state => Some(Err(anyhow::anyhow!("the update is {state}: {}", update["Message"]))),
    }
}

/// Returns the tasks whose current and desired states are both running.
pub(super) fn running(observer: &Host) -> anyhow::Result<Vec<Running>> {
    Ok(running_of(&list(observer, "/tasks")?, &list(observer, "/nodes")?))
}

fn running_of(tasks: &[Value], nodes: &[Value]) -> Vec<Running> {
    let located = |task: &Value| {
        let node = nodes.iter().find(|node| node["ID"] == task["NodeID"])?;
        let host = node["Description"]["Hostname"].as_str()?.to_owned();
        Some(Running { host, since: parse_time(&task["Status"]["Timestamp"])? })
    };
    let running = tasks.iter().filter(|task| task["DesiredState"] == "running" && task["Status"]["State"] == "running");
    running.filter_map(located).collect()
}

/// Keeps sending writes, and returns when the first one was accepted. No write waits for an earlier one, which may hang
/// while it is forwarded to the dead leader.
pub(super) fn first_write(observer: &Host) -> anyhow::Result<f64> {
    let (sender, accepted) = mpsc::channel();
    std::thread::scope(|scope| {
        for number in 0..LONG_TIMEOUT.as_millis() / WRITE_INTERVAL.as_millis() {
            let sender = sender.clone();
            scope.spawn(move || {
                let config = json!({ "Name": format!("write-{number}"), "Data": "eA==" });
                if post(observer, "/configs/create", &config).is_ok() {
                    let _may_be_late = sender.send(now());
                }
            });
            if let Ok(at) = accepted.recv_timeout(WRITE_INTERVAL) {
                return Ok(at);
            }
        }
        bail!("no write was accepted within {LONG_TIMEOUT:?}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_completion_of_an_earlier_update_does_not_count() {
        let update = |state: &str| {
            let (started, completed) = ("1970-01-01T00:00:10Z", "1970-01-01T00:00:18.5Z");
            json!({ "State": state, "StartedAt": started, "CompletedAt": completed })
        };
        assert_eq!(end_of_update(&update("completed"), 9.0).unwrap().unwrap(), 18.5);
        assert!(end_of_update(&update("completed"), 20.0).is_none());
        assert!(end_of_update(&update("updating"), 9.0).is_none());
        assert!(end_of_update(&Value::Null, 9.0).is_none());
        assert!(end_of_update(&update("paused"), 9.0).unwrap().is_err());
    }

    #[test]
    fn a_task_counts_only_if_its_current_and_desired_states_are_running() {
        let task = |desired: &str, state: &str| {
            let status = json!({ "State": state, "Timestamp": "1970-01-01T00:00:10Z" });
            json!({ "NodeID": "n1", "DesiredState": desired, "Status": status })
        };
        let tasks = [task("running", "running"), task("shutdown", "running"), task("running", "starting")];
        let nodes = [json!({ "ID": "n1", "Description": { "Hostname": "host1" } })];
        assert_eq!(running_of(&tasks, &nodes), [Running { host: "host1".to_owned(), since: 10.0 }]);
    }
}
