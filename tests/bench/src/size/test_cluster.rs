//! Forms a cluster of real daemons with fake Docker daemons, waits for its states, and prints diagnostics on failure.
//!
//! The lab hosts do not run Docker. Each fake listens on the default socket in the host's own `/run`, so a daemon
//! cannot reach any other Docker daemon.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, Lab, LabOptions};
use serde_json::Value;

use super::engine::NAMESPACES;
use super::fake_docker::FakeDockers;
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, until};
use crate::replicas::{RUNNING, leader};
use crate::{engine_api, progress};

/// Number of daemons that start or join concurrently.
const CONCURRENCY: usize = 4;
/// How long a failing command is retried. The cluster may be electing a leader.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between status commands. Each one takes CPU time from the daemons.
const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for a diagnostic command.
const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of replicas and hosts shown in the diagnostics.
const MAX_SHOWN: usize = 3;

/// The hosts of one cluster size, with their fake Docker daemons. Dropping this value stops everything.
pub(super) struct TestCluster {
    lab: Lab,
    fakes: FakeDockers,
}

impl TestCluster {
    /// Boots the hosts, and starts their fake Docker daemons.
    pub(super) fn boot(nodes: usize) -> anyhow::Result<TestCluster> {
        let lab = Lab::start(LabOptions { hosts: nodes, docker: false, ..LabOptions::default() })?;
        let sockets = lab.hosts().iter().map(engine_api::socket).collect::<anyhow::Result<Vec<_>>>()?;
        Ok(TestCluster { fakes: FakeDockers::start(&sockets)?, lab })
    }

    /// Returns all hosts.
    pub(super) fn hosts(&self) -> &[Host] {
        self.lab.hosts()
    }

    /// Returns the lab.
    pub(super) fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Returns the fake Docker daemons.
    pub(super) fn fakes(&self) -> &FakeDockers {
        &self.fakes
    }

    /// Forms a cluster from all hosts, of which the first ones are managers. Returns the seconds until all nodes were
    /// ready and the voters were chosen.
    pub(super) fn form(&self, managers: usize) -> anyhow::Result<f64> {
        let (first, others) = self.hosts().split_first().context("no host")?;
        let begun = Instant::now();
        first.jaco_json(&["cluster", "init", "--no-systemd-enable"])?;
        let role = |host: &Host| if host.number() <= managers { "manager" } else { "worker" };
        for_each(others, |host| join(first, host, role(host)).inspect_err(|_| progress(&logs(host))))?;
        // The largest odd number, up to seven.
        let voters = ((managers - 1) | 1).min(7);
        until("all nodes are ready", LONG_TIMEOUT, STATUS_INTERVAL, || {
            let status = first.jaco_json(&["cluster", "status"])?;
            let count = |key: &str, value: &str| list(&status, "nodes").filter(|node| node[key] == value).count();
            let (ready, voting) = (count("status", "ready"), count("suffrage", "voter"));
            ensure!(ready == self.hosts().len() && voting == voters, "{ready} are ready, {voting} of {voters} vote");
            Ok(())
        })?;
        Ok(begun.elapsed().as_secs_f64())
    }

    /// Returns the leader's host.
    pub(super) fn leader(&self) -> anyhow::Result<&Host> {
        until("the cluster has a leader", RETRY_TIMEOUT, STATUS_INTERVAL, || leader(&self.lab))
    }

    /// Returns the last host that is not the leader.
    pub(super) fn follower(&self) -> anyhow::Result<&Host> {
        let leader = self.leader()?.number();
        self.hosts().iter().rfind(|host| host.number() != leader).context("no follower")
    }

    /// Waits until `observer` reports this many running replicas, not counting standby replicas.
    pub(super) fn wait_for_replicas(&self, observer: &Host, wanted: usize) -> anyhow::Result<()> {
        // Poll the fake Docker daemons first, which puts no load on `jacod`.
        until(&format!("{wanted} containers run"), LONG_TIMEOUT, POLL_INTERVAL, || {
            let running = self.fakes.running();
            ensure!(running.iter().sum::<usize>() >= wanted, "the hosts run {running:?}");
            Ok(())
        })?;
        let status =
            until(&format!("`jaco status` has {wanted} running replicas"), LONG_TIMEOUT, STATUS_INTERVAL, || {
                let status = observer.jaco_json(&["status"])?;
                let is_standby = |replica: &Value| replica["id"].as_str().is_some_and(|id| id.ends_with(".spare"));
                let counts = |replica: &&Value| replica["state"] == RUNNING && !is_standby(replica);
                let running = list(&status, "replicas").filter(counts).count();
                ensure!(running >= wanted, "it has {running}");
                Ok(status)
            })?;
        progress(&format!("  containers by host: {:?}", self.fakes.running()));
        print_problems(&status);
        Ok(())
    }

    /// Prints the nodes, the replicas that are not running, and the logs of the leader and of faulty hosts.
    pub(super) fn print_diagnostics(&self) {
        let first = self.lab.host(1);
        let query = |command: &[&str]| -> Value {
            let response = first.jaco_within(DIAGNOSTICS_TIMEOUT, command).and_then(|output| output.ok());
            let text = response.inspect_err(|error| progress(&format!("jaco {}: {error:#}", command.join(" "))));
            serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default()
        };
        let (cluster, status) = (query(&["-o", "json", "cluster", "status"]), query(&["-o", "json", "status"]));
        let ended = self.hosts().iter().filter(|host| !host.jacod().is_running());
        let mut suspects: Vec<&str> = ended.map(Host::name).collect();
        progress(&format!("leader: {}; hosts without a daemon: {suspects:?}", cluster["leader"]));
        progress(&format!("containers by host: {:?}", self.fakes.running()));
        for node in list(&cluster, "nodes") {
            progress(&format!(
                "{} {} {} {}",
                node["hostname"], node["status"], node["suffrage"], node["status_details"]
            ));
            if node["status"] != "ready" || node["status_details"].is_object() {
                suspects.extend(node["hostname"].as_str());
            }
        }
        list(&status, "deployments").for_each(|deployment| progress(&format!("deployment: {deployment}")));
        for replica in list(&status, "replicas").filter(|replica| replica["state"] != RUNNING).take(MAX_SHOWN) {
            progress(&format!("replica: {replica}"));
            suspects.extend(replica["host"].as_str());
        }
        print_problems(&status);
        suspects.truncate(MAX_SHOWN);
        suspects.push(cluster["leader"].as_str().unwrap_or(first.name()));
        // The small deployment runs on the last host, unless that host is the leader.
        suspects.extend(self.hosts().last().map(Host::name));
        self.hosts().iter().filter(|host| suspects.contains(&host.name())).for_each(|host| progress(&logs(host)));
    }
}

/// Starts the daemons, and creates the containers' network namespaces. Only the network helper enters them.
pub(super) fn start_daemons(hosts: &[Host], options: &JacodOptions) -> anyhow::Result<()> {
    let script = format!("seq -f 'netns add %g' 0 {} | ip -batch -", NAMESPACES - 1);
    for_each(hosts, |host| {
        host.start_jacod(options).with_context(|| host.name().to_owned())?;
        host.run(&["sh", "-ec", &script])?.ok().context("creating container namespaces")?;
        Ok(())
    })
}

/// Retries a `jaco` command until it succeeds, and prints each failure.
pub(super) fn retry_jaco(host: &Host, arguments: &[&str]) -> anyhow::Result<Value> {
    until("a command succeeds", RETRY_TIMEOUT, STATUS_INTERVAL * 4, || {
        host.jaco_json(arguments).inspect_err(|error| progress(&format!("  failed: {error:#}")))
    })
}

/// Issues a join token for a role.
pub(super) fn join_token(manager: &Host, role: &str) -> anyhow::Result<String> {
    let issued = retry_jaco(manager, &["node", "issue-join-token", "--role", role])?;
    Ok(issued["token"].as_str().context("no token was issued")?.to_owned())
}

fn join(first: &Host, host: &Host, role: &str) -> anyhow::Result<()> {
    let token = &join_token(first, role)?;
    let peer = format!("{}:7000", first.address());
    until("it joins", RETRY_TIMEOUT, STATUS_INTERVAL * 4, || {
        let joined = host.jaco_json(&["node", "join", "--no-systemd-enable", "--peer", &peer, "--token", token]);
        let Err(error) = joined else { return Ok(()) };
        progress(&format!("  failed: {error:#}"));
        // The command may have timed out on a join that succeeded.
        let is_node = host.jaco_json(&["cluster", "status"])?["initialized"] == true;
        if is_node { Ok(()) } else { Err(error) }
    })
}

/// Runs `work` for each item, [`CONCURRENCY`] at a time. After a failure, no further item is started.
pub(super) fn for_each<T: Sync>(items: &[T], work: impl Fn(&T) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    let next = AtomicUsize::new(0);
    let run_worker = || -> anyhow::Result<()> {
        while let Some(item) = items.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = work(item) {
                next.store(items.len(), Ordering::Relaxed);
                return Err(error);
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..CONCURRENCY).map(|_| scope.spawn(run_worker)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

pub(super) fn list<'a>(document: &'a Value, key: &str) -> std::slice::Iter<'a, Value> {
    document[key].as_array().map(Vec::as_slice).unwrap_or_default().iter()
}

fn print_problems(status: &Value) {
    let count = list(status, "problems").len();
    list(status, "problems")
        .take(MAX_SHOWN)
        .for_each(|problem| progress(&format!("  one of {count} problems: {problem}")));
}

fn logs(host: &Host) -> String {
    let helper = std::fs::read_to_string(host.log_dir().join("network-helper.log")).unwrap_or_default();
    format!("{}\nits network helper's last line: {}", host.jacod().log_tail(20), helper.lines().last().unwrap_or(""))
}
