//! Upgrades a running cluster of each release to the current binaries, while clients write to it and send requests to
//! its shop.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Host, Lab, announce};

use super::stage::{Hosts, NODES, Stage};
use crate::support::hosts::{shell, within};
use crate::support::releases::Release;
use crate::support::workload::{send_request, wait_for_ingress};
use crate::support::writers::{sleep_for, while_writing_with};

/// The maximum time for which the restart of one node may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);
/// The feature level that introduces the mesh. Reaching it replaces the bridges, which breaks open connections.
const MESH_LEVEL: u64 = 3;
/// The length of the single window in which requests may fail for that reason.
const BRIDGE_OUTAGE_WINDOW: Duration = Duration::from_secs(5);

pub(super) fn a_cluster_of_the_last_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    upgrade(&hosts.stage(Release::last()?)?)
}

pub(super) fn a_cluster_of_each_earlier_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| if stage.release.name == Release::last()?.name { Ok(()) } else { upgrade(stage) })
}

/// The writers use the release's own `jaco`, both before and after the upgrade.
fn upgrade(stage: &Stage<'_>) -> anyhow::Result<()> {
    let client = stage.exercise_release()?.join("jaco");
    let nodes = stage.cluster().hosts(&NODES);
    let before = containers(&nodes)?;
    let paused_host = AtomicUsize::new(0);
    let ((last_started, requests), writes) = while_writing_with(&client, &nodes, || {
        while_requesting(stage.lab, &nodes, &paused_host, || replace_daemons(stage, &paused_host))
    })?;
    announce(&format!("{}; {} visits, {} failed", writes.summary(), requests.sent, requests.failures.len()));
    writes.check(&nodes)?;
    ensure!(writes.longest_gap() <= MAX_WRITE_GAP, "no write was accepted for {:.2?}", writes.longest_gap());
    let gets_the_mesh = stage.release.level < MESH_LEVEL;
    let first = requests.failures.first().map_or(last_started, |(at, _)| *at);
    let is_expected = |at: Instant| gets_the_mesh && at >= last_started && at <= first + BRIDGE_OUTAGE_WINDOW;
    let unexpected = Vec::from_iter(requests.failures.iter().filter(|(at, _)| !is_expected(*at)));
    ensure!(requests.sent > 100 && unexpected.is_empty(), "of {} visits these failed: {unexpected:#?}", requests.sent);
    ensure!(
        containers(&nodes)? == before,
        "containers were replaced or restarted: {before:#?} {:#?}",
        containers(&nodes)
    );

    stage.run(1, "opts_in_to_compose_up")?;
    stage.run(1, "shows_the_same; serves; admits_operators; has_its_orders")?;
    stage.run(1, "has_what_level_7_stores")?;
    if gets_the_mesh {
        stage.run(1, "jaco restart shop --wait")?;
    }
    stage.run(1, "every_web_reaches_the_database; has_a_way_back; has_its_orders")
}

/// Replaces each node's daemon, the leader's last, and waits for the effects of the new feature level. Returns the time
/// at which the last daemon was started.
fn replace_daemons(stage: &Stage<'_>, paused_host: &AtomicUsize) -> anyhow::Result<Instant> {
    let cluster = stage.cluster();
    let leader = cluster.leader(&NODES)?;
    let mut last_started = Instant::now();
    for number in [leader % 3 + 1, (leader + 1) % 3 + 1, leader] {
        // The lab has no systemd to keep port 80 open, so pause the requests to this node.
        paused_host.store(number, SeqCst);
        sleep_for(Duration::from_secs(1));
        cluster.host(number).jacod().stop()?;
        last_started = Instant::now();
        cluster.host(number).start_jacod(&stage.options(number).set("default_monitor", "1s"))?;
        paused_host.store(0, SeqCst);
        cluster.wait_ready(&NODES)?;
        if number == leader % 3 + 1 {
            stage.run(number, "refuses_compose_up")?;
        }
        // Let each mix of versions run for a while.
        sleep_for(Duration::from_secs(3));
    }
    stage.run(1, "has_todays_level")?;
    within(60, "each node has its block of the mesh", || {
        let list = cluster.host(1).jaco_json(&["network", "list"])?;
        ensure!(list["used_blocks"] == NODES.len(), "{list}");
        Ok(())
    })?;
    sleep_for(Duration::from_secs(5));
    for host in cluster.hosts(&NODES) {
        wait_for_ingress(stage.lab, host, "shop", Duration::from_secs(20))?;
    }
    Ok(last_started)
}

/// Returns the shop's containers on these hosts, with their start times.
fn containers(hosts: &[&Host]) -> anyhow::Result<Vec<String>> {
    let script = "docker ps -q --filter name=shop-web --filter name=shop-db | xargs docker inspect -f '{{.Name}} {{.State.StartedAt}}' \
                  | sort";
    hosts.iter().map(|host| shell(host, script)).collect()
}

#[derive(Default)]
struct Requests {
    sent: usize,
    /// The completion time and the error of each failed request.
    failures: Vec<(Instant, String)>,
}

/// Runs `work` while a client sends requests to each host's ingress in turn, skipping the host whose number is in
/// `paused_host`.
fn while_requesting<T>(
    lab: &Lab,
    hosts: &[&Host],
    paused_host: &AtomicUsize,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Requests)> {
    let is_over = AtomicBool::new(false);
    let send_requests = || {
        let mut requests = Requests::default();
        while !is_over.load(SeqCst) {
            for host in hosts.iter().filter(|host| host.number() != paused_host.load(SeqCst)) {
                requests.sent += 1;
                match send_request(lab, host, "shop") {
                    Ok(reply) if reply.status == 200 => {}
                    other => requests.failures.push((Instant::now(), format!("{}: {other:?}", host.name()))),
                }
            }
            jaco_lab::pause();
        }
        requests
    };
    std::thread::scope(|scope| {
        let client_thread = scope.spawn(send_requests);
        let done = work();
        is_over.store(true, SeqCst);
        let requests = client_thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((done?, requests))
    })
}
