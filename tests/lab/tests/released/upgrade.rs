//! Upgrades a running cluster of each release to the current binaries, while clients write to it and send requests to
//! its shop.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Host, Lab, announce};

use super::stage::{Hosts, NODES, Stage};
use crate::support::hosts::{shell, within};
use crate::support::releases::Release;
use crate::support::workload::{answers, ask};
use crate::support::writers::{time_passes, while_writing_with};

/// The maximum time for which the restart of one node may block writes.
const WRITES_BAR: Duration = Duration::from_secs(5);
/// The feature level that introduces the mesh. Reaching it replaces the bridges, which breaks open connections.
const MESH_LEVEL: u64 = 3;
/// The length of the single window in which requests may fail for that reason.
const NEW_BRIDGES: Duration = Duration::from_secs(5);

pub(super) fn a_cluster_of_the_last_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    upgrade(&hosts.stage(Release::last()?)?)
}

pub(super) fn a_cluster_of_each_earlier_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| if stage.release.name == Release::last()?.name { Ok(()) } else { upgrade(stage) })
}

/// The writers use the release's own `jaco`, both before and after the upgrade.
fn upgrade(stage: &Stage<'_>) -> anyhow::Result<()> {
    let client = stage.use_the_release()?.join("jaco");
    let nodes = stage.cluster().hosts(&NODES);
    let before = containers(&nodes)?;
    let resting = AtomicUsize::new(0);
    let ((last_started, visits), writes) = while_writing_with(&client, &nodes, || {
        while_visiting(stage.lab, &nodes, &resting, || replace_daemons(stage, &resting))
    })?;
    announce(&format!("{}; {} visits, {} failed", writes.summary(), visits.sent, visits.failures.len()));
    writes.check(&nodes)?;
    ensure!(writes.longest_gap() <= WRITES_BAR, "no write was accepted for {:.2?}", writes.longest_gap());
    let gets_the_mesh = stage.release.level < MESH_LEVEL;
    let first = visits.failures.first().map_or(last_started, |(at, _)| *at);
    let is_expected = |at: Instant| gets_the_mesh && at >= last_started && at <= first + NEW_BRIDGES;
    let unexpected = Vec::from_iter(visits.failures.iter().filter(|(at, _)| !is_expected(*at)));
    ensure!(visits.sent > 100 && unexpected.is_empty(), "of {} visits these failed: {unexpected:#?}", visits.sent);
    ensure!(
        containers(&nodes)? == before,
        "containers were replaced or restarted: {before:#?} {:#?}",
        containers(&nodes)
    );

    stage.run(1, "shows_the_same; serves; admits_operators; has_its_orders")?;
    stage.run(1, "has_what_level_7_stores")?;
    if gets_the_mesh {
        stage.run(1, "jaco restart shop --wait")?;
    }
    stage.run(1, "every_web_reaches_the_database; has_a_way_back; has_its_orders")
}

/// Replaces each node's daemon, the leader's last, and waits for the effects of the new feature level. Returns the time
/// at which the last daemon was started.
fn replace_daemons(stage: &Stage<'_>, resting: &AtomicUsize) -> anyhow::Result<Instant> {
    let cluster = stage.cluster();
    let leader = cluster.leader(&NODES)?;
    let mut last_started = Instant::now();
    for number in [leader % 3 + 1, (leader + 1) % 3 + 1, leader] {
        // The lab has no systemd to keep port 80 open, so pause the requests to this node.
        resting.store(number, SeqCst);
        time_passes(Duration::from_secs(1));
        cluster.host(number).jacod().stop()?;
        last_started = Instant::now();
        cluster.host(number).start_jacod(&stage.options(number).set("default_monitor", "1s"))?;
        resting.store(0, SeqCst);
        cluster.settled(&NODES)?;
        // Let each mix of versions run for a while.
        time_passes(Duration::from_secs(3));
    }
    stage.run(1, "has_todays_level")?;
    within(60, "each node has its block of the mesh", || {
        let list = cluster.host(1).jaco_json(&["network", "list"])?;
        ensure!(list["used_blocks"] == NODES.len(), "{list}");
        Ok(())
    })?;
    time_passes(Duration::from_secs(5));
    for host in cluster.hosts(&NODES) {
        answers(stage.lab, host, "shop", Duration::from_secs(20))?;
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
struct Visits {
    sent: usize,
    /// The completion time and the error of each failed request.
    failures: Vec<(Instant, String)>,
}

/// Runs `work` while a client sends requests to each host's ingress in turn, skipping the host whose number is in
/// `paused_host`.
fn while_visiting<T>(
    lab: &Lab,
    hosts: &[&Host],
    resting: &AtomicUsize,
    work: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Visits)> {
    let is_over = AtomicBool::new(false);
    let visit = || {
        let mut visits = Visits::default();
        while !is_over.load(SeqCst) {
            for host in hosts.iter().filter(|host| host.number() != resting.load(SeqCst)) {
                visits.sent += 1;
                match ask(lab, host, "shop") {
                    Ok(reply) if reply.status == 200 => {}
                    other => visits.failures.push((Instant::now(), format!("{}: {other:?}", host.name()))),
                }
            }
            jaco_lab::pause();
        }
        visits
    };
    std::thread::scope(|scope| {
        let visitor = scope.spawn(visit);
        let done = work();
        is_over.store(true, SeqCst);
        let visits = visitor.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((done?, visits))
    })
}
