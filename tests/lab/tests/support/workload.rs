//! Deploys the web image, and determines where its replicas run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, Lab, Project, Reply, eventually, web_compose, web_jaco};
use serde_json::Value;

/// Applies a web deployment with this many replicas through a host, and waits until all are running.
pub(crate) fn deploy(host: &Host, name: &str, replicas: u32) -> anyhow::Result<Project> {
    let project = Project::new(&web_jaco(name, replicas), &web_compose(name))?;
    apply(host, &project)?;
    Ok(project)
}

/// Applies a project and waits until it is running.
pub(crate) fn apply(host: &Host, project: &Project) -> anyhow::Result<Value> {
    host.jaco_json(&["apply", &project.jaco(), "--wait", "--timeout", "60s"])
}

/// Returns a project without replicas. Applying it only writes to the cluster state, and queries no registry for its
/// image.
pub(crate) fn idle_project(name: &str) -> anyhow::Result<Project> {
    let jaco = format!("deployment: {name}\nservices:\n  - name: none\n    replicas: 0\n");
    Project::new(&jaco, "services:\n  none:\n    image: jaco.test/web:1\n    pull_policy: never\n")
}

/// Returns a deployment's running replicas grouped by host, as reported by `host`.
pub(crate) fn placement(host: &Host, deployment: &str) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let status = host.jaco_json(&["status", deployment])?;
    let mut placed: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for replica in status["replicas"].as_array().into_iter().flatten().filter(|replica| replica["state"] == "running") {
        let (Some(id), Some(host)) = (replica["id"].as_str(), replica["host"].as_str()) else { continue };
        placed.entry(host.to_owned()).or_default().push(id.to_owned());
    }
    Ok(placed)
}

/// Waits until this many replicas are running, spread evenly across these hosts so that their counts differ by at most
/// one. Returns the elapsed time.
pub(crate) fn wait_for_spread(
    observer: &Host,
    deployment: &str,
    replicas: usize,
    over: &[usize],
    timeout: Duration,
) -> anyhow::Result<Duration> {
    let begin = Instant::now();
    let what = format!("{replicas} replicas of {deployment} run spread over hosts {over:?}");
    eventually(timeout, &what, || {
        let placed = placement(observer, deployment).map_err(|error| format!("{error:#}"))?;
        let counts: Vec<usize> =
            over.iter().map(|number| placed.get(&format!("host{number}")).map_or(0, Vec::len)).collect();
        let total: usize = placed.values().map(Vec::len).sum();
        let even = counts.iter().max().unwrap_or(&0) - counts.iter().min().unwrap_or(&0) <= 1;
        if total == replicas && counts.iter().sum::<usize>() == replicas && even {
            Ok(())
        } else {
            Err(format!("{placed:?}"))
        }
    })?;
    Ok(begin.elapsed())
}

/// Returns the names of a deployment's running containers on a host, as reported by Docker.
pub(crate) fn containers(host: &Host, deployment: &str) -> anyhow::Result<Vec<String>> {
    let filter = format!("label=jaco.deployment={deployment}");
    let text = host.docker(&["ps", "--filter", &filter, "--format", "{{.Names}}"])?;
    let mut names: Vec<String> = text.lines().map(str::to_owned).collect();
    names.sort_unstable();
    Ok(names)
}

/// Waits until Docker on each host runs exactly the containers that the cluster reports, and no replaced ones.
pub(crate) fn wait_for_containers(
    observer: &Host,
    hosts: &[&Host],
    deployment: &str,
    timeout: Duration,
) -> anyhow::Result<()> {
    eventually(timeout, &format!("the engines run of {deployment} what the cluster says"), || {
        let placed = placement(observer, deployment).map_err(|error| format!("{error:#}"))?;
        for host in hosts {
            let mut wanted = placed.get(host.name()).cloned().unwrap_or_default();
            wanted.sort_unstable();
            let found = containers(host, deployment).map_err(|error| format!("{error:#}"))?;
            if found != wanted {
                return Err(format!("{} runs {found:?} and should run {wanted:?}", host.name()));
            }
        }
        Ok(())
    })
}

/// Sends a request to a host's ingress from outside the cluster.
pub(crate) fn send_request(lab: &Lab, host: &Host, deployment: &str) -> anyhow::Result<Reply> {
    let address = (host.address(), 80).into();
    let domain = format!("{deployment}.test");
    lab.network().inside(|| jaco_lab::get(address, &domain, "/cgi-bin/show"))?
}

/// Waits until a host's ingress serves a deployment.
pub(crate) fn wait_for_ingress(lab: &Lab, host: &Host, deployment: &str, timeout: Duration) -> anyhow::Result<()> {
    eventually(timeout, &format!("the ingress of {} answers for {deployment}", host.name()), || {
        let reply = send_request(lab, host, deployment).map_err(|error| format!("{error:#}"))?;
        if reply.status == 200 { Ok(()) } else { Err(format!("{reply:?}")) }
    })
}

/// Returns the host that runs a single-replica deployment.
pub(crate) fn only_host(observer: &Host, deployment: &str) -> anyhow::Result<usize> {
    let placed = placement(observer, deployment)?;
    ensure!(placed.len() == 1, "{deployment} runs on {placed:?}");
    let name = placed.keys().next().context("nowhere")?;
    name.strip_prefix("host").and_then(|number| number.parse().ok()).with_context(|| format!("a host called {name}"))
}
