//! Forms a cluster of real daemons on the hosts of a lab, and reads its status.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, Lab, Output, eventually};
use serde_json::Value;

/// The `node_down_after` of every cluster in these tests, which is the minimum allowed.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(5);

/// How long to wait for all nodes to converge after a change.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(40);

/// How long to wait for daemons that are started concurrently.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns the daemon options for these tests.
pub(crate) fn options() -> JacodOptions {
    JacodOptions::default().set("node_down_after", "5s").set("log_level", "debug").set("default_monitor", "1s")
}

/// A cluster on some hosts of a lab.
pub(crate) struct Cluster<'a> {
    pub(crate) lab: &'a Lab,
    /// The JSON output of `cluster init`.
    pub(crate) init_output: Value,
}

impl<'a> Cluster<'a> {
    /// Forms a cluster of hosts 1 to `nodes`. Returns when all nodes are ready and the expected number of them are
    /// voters.
    pub(crate) fn form(lab: &'a Lab, nodes: usize) -> anyhow::Result<Cluster<'a>> {
        Cluster::form_with(lab, nodes, &options())
    }

    /// Like [`Cluster::form`], but with custom daemon options.
    pub(crate) fn form_with(lab: &'a Lab, nodes: usize, options: &JacodOptions) -> anyhow::Result<Cluster<'a>> {
        for number in 1..=nodes {
            lab.host(number).spawn_jacod(options)?;
        }
        for number in 1..=nodes {
            lab.host(number).jacod().wait_until_up(START_TIMEOUT)?;
        }
        let cluster = Cluster::init(lab, &[])?;
        for number in 2..=nodes {
            cluster.add(number, 1)?;
        }
        cluster.wait_ready(&(1..=nodes).collect::<Vec<_>>())?;
        Ok(cluster)
    }

    /// Initializes a single-node cluster on host 1, with extra arguments for `cluster init`.
    pub(crate) fn init(lab: &'a Lab, arguments: &[&str]) -> anyhow::Result<Cluster<'a>> {
        let first = lab.host(1);
        if !first.jacod().is_running() {
            first.start_jacod(&options())?;
        }
        let mut all = vec!["cluster", "init", "--no-systemd-enable"];
        all.extend(arguments);
        let init_output = first.jaco_json(&all)?;
        Ok(Cluster { lab, init_output })
    }

    /// Starts a daemon on a host and joins it to the cluster through the node `peer`.
    pub(crate) fn add(&self, number: usize, peer: usize) -> anyhow::Result<()> {
        let host = self.host(number);
        if !host.jacod().is_running() {
            host.start_jacod(&options())?;
        }
        let token = self.token(peer, &[])?;
        join(host, self.host(peer), &token)?.ok().with_context(|| format!("host{number} joins"))?;
        Ok(())
    }

    /// Issues a new join token on this host.
    pub(crate) fn token(&self, number: usize, arguments: &[&str]) -> anyhow::Result<String> {
        let mut all = vec!["node", "issue-join-token"];
        all.extend(arguments);
        let response = self.host(number).jaco_json(&all)?;
        response["token"].as_str().map(str::to_owned).with_context(|| format!("no token: {response}"))
    }

    pub(crate) fn host(&self, number: usize) -> &'a Host {
        self.lab.host(number)
    }

    pub(crate) fn hosts(&self, numbers: &[usize]) -> Vec<&'a Host> {
        numbers.iter().map(|number| self.lab.host(*number)).collect()
    }

    /// Waits until each of these hosts reports exactly these nodes, all ready, with a leader and the expected number of voters.
    pub(crate) fn wait_ready(&self, numbers: &[usize]) -> anyhow::Result<()> {
        for number in numbers {
            self.wait_ready_on(*number, numbers)?;
        }
        Ok(())
    }

    fn wait_ready_on(&self, number: usize, members: &[usize]) -> anyhow::Result<()> {
        let what = format!("host{number} sees the members {members:?}, ready, with {} voters", voters(members.len()));
        eventually(CONVERGE_TIMEOUT, &what, || {
            let status = cluster_status(self.host(number)).map_err(|error| format!("{error:#}"))?;
            let mut names: Vec<&str> = nodes(&status).iter().filter_map(|node| node["hostname"].as_str()).collect();
            names.sort_unstable();
            let wanted: Vec<String> = members.iter().map(|member| format!("host{member}")).collect();
            let ready = nodes(&status).iter().all(|node| node["status"] == "ready");
            let has_leader = status["leader"].as_str().is_some_and(|leader| !leader.is_empty());
            if names == wanted && ready && has_leader && count_voters(&status) == voters(members.len()) {
                Ok(())
            } else {
                Err(status.to_string())
            }
        })
    }

    /// Waits until these hosts agree on one of them as the leader, and returns its number.
    pub(crate) fn leader(&self, hosts: &[usize]) -> anyhow::Result<usize> {
        eventually(Duration::from_secs(20), &format!("hosts {hosts:?} name one leader among them"), || {
            let mut leaders = Vec::new();
            for number in hosts {
                let status = cluster_status(self.host(*number)).map_err(|error| format!("{error:#}"))?;
                leaders.push(status["leader"].as_str().unwrap_or_default().to_owned());
            }
            leaders.dedup();
            let [leader] = leaders.as_slice() else { return Err(format!("{leaders:?}")) };
            let number = leader.strip_prefix("host").and_then(|number| number.parse().ok());
            number.filter(|number| hosts.contains(number)).ok_or_else(|| format!("{leaders:?}"))
        })
    }

    /// Waits until a host reports a node in one of these states, and returns the elapsed time.
    pub(crate) fn wait_for_node(
        &self,
        observer: usize,
        node: usize,
        states: &[&str],
        timeout: Duration,
    ) -> anyhow::Result<Duration> {
        let begin = std::time::Instant::now();
        let name = format!("host{node}");
        eventually(timeout, &format!("host{observer} says that {name} is {states:?}"), || {
            let status = cluster_status(self.host(observer)).map_err(|error| format!("{error:#}"))?;
            let entry = nodes(&status).iter().find(|node| node["hostname"] == name.as_str());
            let state = entry.and_then(|node| node["status"].as_str()).unwrap_or("no member").to_owned();
            if states.contains(&state.as_str()) { Ok(()) } else { Err(format!("{name} is {state}; {status}")) }
        })?;
        Ok(begin.elapsed())
    }
}

/// Returns a node's condition from the cluster status.
pub(crate) fn condition(status: &Value, node: usize, condition: &str) -> Option<String> {
    let name = format!("host{node}");
    let node = nodes(status).iter().find(|node| node["hostname"] == name.as_str())?;
    node["status_details"][condition].as_str().map(str::to_owned)
}

/// Waits until a host reports that a node has this condition, or no longer has it. Returns the elapsed time.
pub(crate) fn wait_for_condition(
    observer: &Host,
    node: usize,
    name: &str,
    is_present: bool,
) -> anyhow::Result<Duration> {
    let begin = std::time::Instant::now();
    let what = format!("{} says that host{node} has the condition {name}: {is_present}", observer.name());
    eventually(Duration::from_secs(20), &what, || {
        let status = cluster_status(observer).map_err(|error| format!("{error:#}"))?;
        if condition(&status, node, name).is_some() == is_present { Ok(()) } else { Err(status.to_string()) }
    })?;
    Ok(begin.elapsed())
}

/// Returns the expected number of voters in a cluster of this size.
pub(crate) fn voters(members: usize) -> usize {
    match members {
        0..=2 => members.min(1),
        3..=6 => members - (members + 1) % 2,
        _ => 7,
    }
}

/// Runs `cluster status` on a host. The timeout is short, because a host must respond even without a leader.
pub(crate) fn cluster_status(host: &Host) -> anyhow::Result<Value> {
    let text = host.jaco_within(Duration::from_secs(15), &["-o", "json", "cluster", "status"])?.ok()?;
    serde_json::from_str(&text).with_context(|| text.clone())
}

/// Returns the nodes in a cluster status.
pub(crate) fn nodes(status: &Value) -> &[Value] {
    status["nodes"].as_array().map(Vec::as_slice).unwrap_or_default()
}

fn count_voters(status: &Value) -> usize {
    nodes(status).iter().filter(|node| node["suffrage"] == "voter").count()
}

/// Joins a host to the cluster through `peer`, and returns the output, even if the join is rejected.
pub(crate) fn join(host: &Host, peer: &Host, token: &str) -> anyhow::Result<Output> {
    let peer = format!("{}:7000", peer.address());
    host.jaco(&["-o", "json", "node", "join", "--no-systemd-enable", "--peer", &peer, "--token", token])
}

/// Checks that a command failed with this exit code and one of these error codes. Returns the error object.
pub(crate) fn check_error(output: &Output, exit: i32, codes: &[&str]) -> anyhow::Result<Value> {
    let text = format!("it ended with {}\nstdout: {}\nstderr: {}", output.status, output.stdout, output.stderr);
    let line = output.stderr.lines().find(|line| line.starts_with("{\"error\""));
    let value: Value = serde_json::from_str(line.with_context(|| format!("no error object; {text}"))?)?;
    let code = value["error"]["code"].as_str().unwrap_or_default();
    ensure!(codes.contains(&code) && output.status == exit, "{codes:?} with exit code {exit} expected; {text}");
    Ok(value["error"].clone())
}

/// Runs `jaco -o json` on a host, and checks its error with [`check_error`].
pub(crate) fn expect_error(host: &Host, arguments: &[&str], exit: i32, codes: &[&str]) -> anyhow::Result<Value> {
    let mut all = vec!["-o", "json"];
    all.extend(arguments);
    check_error(&host.jaco(&all)?, exit, codes)
        .with_context(|| format!("jaco {} on {}", arguments.join(" "), host.name()))
}

/// Checks that the service user owns everything in the data directory. A root-owned file left by a command would
/// prevent the daemon from starting.
pub(crate) fn check_ownership(host: &Host) -> anyhow::Result<()> {
    let foreign = host.run(&["find", "/var/lib/jaco", "!", "-user", "jaco", "-o", "!", "-group", "jaco"])?.ok()?;
    ensure!(foreign.is_empty(), "not the service's own on {}: {foreign}", host.name());
    Ok(())
}

/// Kills the daemon of a running host, and removes everything that a cluster left there.
pub(crate) fn erase(host: &Host) -> anyhow::Result<()> {
    if host.jacod().is_running() {
        host.jacod().kill9()?;
    }
    host.wait_for_docker(Duration::from_secs(60))?;
    // Docker may still be creating a container or a network for the daemon, which only the second pass finds. Docker
    // keeps the daemon's connection open until it has finished, but keeps some other connections open indefinitely. It
    // may also still be removing a container, and rejects a second removal until that is done.
    let script = "for pass in 1 2; do\n\
                  for attempt in $(seq 100); do containers=$(docker ps --all --quiet)\n\
                  if [ -z \"$containers\" ] || docker rm --force --volumes $containers; then break; fi\n\
                  [ $attempt -lt 100 ]; sleep 0.1; done\n\
                  networks=$(docker network ls --quiet --filter type=custom)\n\
                  [ -z \"$networks\" ] || docker network rm $networks\n\
                  is_busy='grep -q \" 03 .*/docker.sock$\" /proc/net/unix'\n\
                  [ $pass = 2 ] || timeout 5 sh -c \"while $is_busy; do sleep 0.05; done\" || true\n\
                  done\njacod --config /dev/null clean-network\nip address flush dev eth0 secondary\n\
                  find /var/lib/jaco -mindepth 1 -delete";
    host.run(&["sh", "-ec", script])?.ok().map(|_| ()).context("clearing a host")
}
