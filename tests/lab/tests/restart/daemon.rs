//! Tests daemon restarts while containers are running.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Project, WEB_IMAGE, eventually, get, try_get, web_compose, web_jaco};

use super::wait_until_ready;
use crate::support::node::{INGRESS, Node};

pub(crate) fn the_daemon_restarts_under_running_replicas(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("stays", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let names = ["stays-web-0", "stays-web-1"];
    let ids = node.container_ids(&names)?;
    let started = node.inspect("stays-web-0", "{{.State.StartedAt}}")?;
    let log_index = node.json(&["cluster", "status"])?["raft_index"].clone();
    for signal in ["SIGTERM", "SIGKILL"] {
        if signal == "SIGTERM" {
            let took = node.host().jacod().stop()?;
            ensure!(took < Duration::from_secs(5), "a clean stop took {took:?}");
        } else {
            node.host().jacod().kill9()?;
        }
        ensure!(node.container_ids(&names)? == ids, "{signal} touched containers");
        node.start_daemon()?;
        let up = Instant::now();
        let request = || try_get(INGRESS, "stays.test", "/cgi-bin/show", 200);
        let reply =
            node.host().inside(|| eventually(Duration::from_secs(2), "the ingress serves at once", request))??;
        ensure!(reply.body.ends_with("one\n"), "{reply:?} after {:?}", up.elapsed());
        wait_until_ready(node)?;
        node.apply(&project)?;
        ensure!(node.container_ids(&names)? == ids, "containers were replaced after {signal}");
        let replica = node.replica("stays-web-0")?;
        ensure!(replica["state"] == "running" && replica["restart_count"] == 0, "{replica}");
    }
    ensure!(node.inspect("stays-web-0", "{{.State.StartedAt}}")? == started, "a container was restarted");
    let after = node.json(&["cluster", "status"])?["raft_index"].clone();
    ensure!(after.as_u64() > log_index.as_u64(), "{log_index} {after}");
    Ok(())
}

pub(crate) fn routes_and_dns_are_served_while_the_daemon_is_hung_or_dead(node: &mut Node) -> anyhow::Result<()> {
    const HEALTH: &str = "/.well-known/jaco/health";
    node.apply(&Project::new(&web_jaco("hung", 2), &web_compose("one"))?)?;
    let fetch_by_name = || node.exec("hung-web-0", &["timeout", "3", "wget", "-qO-", "http://web:8080/"]);
    let traffic = node.traffic(2, "hung.test", "/cgi-bin/show")?;
    let daemon = node.host().jacod();
    daemon.pause()?;
    let while_hung = node.wait_for_status("hung.test", HEALTH, 503).and_then(|_| fetch_by_name());
    daemon.kill9()?;
    let while_dead = fetch_by_name();
    node.start_daemon()?;
    while_hung.and(while_dead)?;
    node.wait_for_status("hung.test", HEALTH, 200)?;
    fetch_by_name()?;
    let requests = traffic.stop_and_check()?;
    ensure!(requests > 20, "only {requests} requests were made meanwhile");

    // Without systemd, SIGTERM is a deliberate stop. It also stops a data plane that an earlier daemon started.
    daemon.stop()?;
    let is_open = node.host().inside(|| std::net::TcpStream::connect(INGRESS).is_ok())?;
    node.start_daemon()?;
    ensure!(!is_open, "the ingress port is still open");
    wait_until_ready(node)
}

pub(crate) fn containers_lost_while_the_daemon_was_stopped_are_restored(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("away", 3), &web_compose("one"))?;
    node.apply(&project)?;
    node.host().jacod().stop()?;
    node.host().docker(&["rm", "--force", "away-web-0"])?;
    node.host().docker(&["kill", "away-web-1"])?;
    let untouched = node.container_id("away-web-2")?;
    node.start_daemon()?;
    for id in ["away-web-0", "away-web-1"] {
        eventually(Duration::from_secs(30), &format!("{id} is back"), || {
            let state = node.inspect(id, "{{.State.Running}}").map_err(|error| error.to_string())?;
            if state == "true" { Ok(()) } else { Err(state) }
        })?;
        node.wait_for_replica(id, "runs", |replica| replica["state"] == "running")?;
    }
    ensure!(node.container_id("away-web-2")? == untouched);
    Ok(())
}

pub(crate) fn orphans_of_this_cluster_are_removed_and_foreign_containers_stay(node: &mut Node) -> anyhow::Result<()> {
    let own = node.cluster_id()?;
    let run = |node: &Node, name: &str, labels: &[String]| -> anyhow::Result<String> {
        let mut arguments = vec!["run", "--detach", "--network", "none", "--name", name];
        for label in labels {
            arguments.extend(["--label", label]);
        }
        arguments.extend([WEB_IMAGE, "/bin/start"]);
        node.host().docker(&arguments)
    };
    let labels = |cluster: &str, replica: &str| {
        vec![
            format!("jaco.cluster_id={cluster}"),
            "jaco.deployment=left".to_owned(),
            "jaco.service=web".to_owned(),
            format!("jaco.replica_id={replica}"),
            "jaco.replica_index=0".to_owned(),
            "jaco.spec_hash=0".to_owned(),
        ]
    };
    run(node, "nobodys", &[])?;
    run(node, "anothers", &labels("00000000-0000-4000-8000-000000000000", "left-web-0"))?;
    node.host().jacod().stop()?;
    run(node, "left-web-0", &labels(&own, "left-web-0"))?;
    node.start_daemon()?;
    eventually(Duration::from_secs(30), "the orphan is removed", || {
        let names =
            node.host().docker(&["ps", "--all", "--format", "{{.Names}}"]).map_err(|error| error.to_string())?;
        if names.lines().any(|name| name == "left-web-0") { Err(names) } else { Ok(()) }
    })?;
    // An orphan that appears while the daemon is running is removed too. A new deployment starts alongside the foreign
    // containers.
    if let Err(error) = run(node, "left-web-1", &labels(&own, "left-web-1")) {
        // The daemon may remove the container before it has started.
        let text = format!("{error:#}");
        ensure!(text.contains("marked for removal") || text.contains("No such container"), "{text}");
    }
    eventually(Duration::from_secs(40), "the second orphan is removed", || {
        let names =
            node.host().docker(&["ps", "--all", "--format", "{{.Names}}"]).map_err(|error| error.to_string())?;
        if names.lines().any(|name| name == "left-web-1") { Err(names) } else { Ok(()) }
    })?;
    let project = Project::new(&web_jaco("own", 1), &web_compose("one"))?;
    node.apply(&project)?;
    node.run(&["delete", "own", "--wait", "--timeout", "60s"])?;
    for name in ["nobodys", "anothers"] {
        ensure!(node.inspect(name, "{{.State.Running}}")? == "true", "{name} was touched");
    }
    Ok(())
}

pub(crate) fn a_foreign_container_with_a_needed_name_is_reported_and_kept(node: &mut Node) -> anyhow::Result<()> {
    node.host().docker(&["run", "--detach", "--network", "none", "--name", "taken-web-0", WEB_IMAGE])?;
    let foreign = node.container_id("taken-web-0")?;
    let project = Project::new(&web_jaco("taken", 1), &web_compose("one"))?;
    node.run(&["apply", &project.jaco()])?;
    let replica =
        node.wait_for_replica("taken-web-0", "tells of the name that is taken", |r| r["code"] == "docker_error")?;
    ensure!(replica["message"].as_str().is_some_and(|text| text.contains("taken-web-0")), "{replica}");
    ensure!(node.container_id("taken-web-0")? == foreign, "the foreign container was removed");
    node.host().docker(&["rm", "--force", "taken-web-0"])?;
    node.apply(&project)?;
    ensure!(node.wait_for_status("taken.test", "/", 200)?.status == 200);
    Ok(())
}

pub(crate) fn a_request_in_flight_completes_when_its_replica_is_replaced(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("slow", 1), &web_compose("one"))?;
    node.apply(&project)?;
    let old = node.container_id("slow-web-0")?;
    // Each client sends two-second requests back to back, so that some are in flight when the old container is stopped.
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let start_client = |_| {
        let stop = std::sync::Arc::clone(&stop);
        std::thread::spawn(move || {
            let mut responses = Vec::new();
            while !stop.load(std::sync::atomic::Ordering::Acquire) {
                responses.push(get(INGRESS, "slow.test", "/cgi-bin/slow").map_err(|error| format!("{error:#}")));
            }
            responses
        })
    };
    let clients = node.host().inside(|| Vec::from_iter((0..4).map(start_client)))?;
    project.write("compose.yml", &web_compose("two"))?;
    node.apply(&project)?;
    eventually(Duration::from_secs(20), "the old container is gone", || match node.inspect(&old, "{{.Id}}") {
        Err(_) => Ok(()),
        Ok(id) => Err(id),
    })?;
    stop.store(true, std::sync::atomic::Ordering::Release);
    let mut bodies = Vec::new();
    for client in clients {
        for response in client.join().map_err(|_| anyhow::anyhow!("a client panicked"))? {
            let reply = response.map_err(anyhow::Error::msg)?;
            ensure!(reply.status == 200, "{reply:?}");
            bodies.push(reply.body);
        }
    }
    ensure!(bodies.iter().any(|body| body == "slow one\n"), "no request was with the old replica: {bodies:?}");
    ensure!(bodies.iter().all(|body| body == "slow one\n" || body == "slow two\n"), "{bodies:?}");
    Ok(())
}
