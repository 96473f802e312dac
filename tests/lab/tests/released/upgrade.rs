//! Upgrades a running cluster of each release to today's programs, while clients write to it and visit its shop.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Host, Lab, announce};

use super::stage::{Hosts, NODES, Stage};
use crate::support::hosts::{shell, within};
use crate::support::releases::Release;
use crate::support::workload::{answers, ask};
use crate::support::writers::{time_passes, while_writing_with};

/// The longest time that the restart of one node may delay writes.
const WRITES_BAR: Duration = Duration::from_secs(5);
/// The feature level that brings the mesh. With it the bridges are replaced, which ends open connections.
const MESH_LEVEL: u64 = 3;
/// The one stretch of time in which requests may fail for that reason.
const NEW_BRIDGES: Duration = Duration::from_secs(5);

pub(super) fn a_cluster_of_the_last_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    upgrade(&hosts.stage(Release::last()?)?)
}

pub(super) fn a_cluster_of_each_earlier_release_is_upgraded_under_load(hosts: &mut Hosts) -> anyhow::Result<()> {
    hosts.for_each_release(|stage| if stage.release.name == Release::last()?.name { Ok(()) } else { upgrade(stage) })
}

/// The writers are the release's own `jaco`, before and after.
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

/// Swaps the daemon of each node, the leader last, and waits for what follows from the new feature level. Returns when the last one began.
fn replace_daemons(stage: &Stage<'_>, resting: &AtomicUsize) -> anyhow::Result<Instant> {
    let cluster = stage.cluster();
    let leader = cluster.leader(&NODES)?;
    let mut last_started = Instant::now();
    for number in [leader % 3 + 1, (leader + 1) % 3 + 1, leader] {
        // The lab has no systemd that keeps port 80 open, so the visitors of this one node rest.
        resting.store(number, SeqCst);
        time_passes(Duration::from_secs(1));
        cluster.host(number).jacod().stop()?;
        last_started = Instant::now();
        cluster.host(number).start_jacod(&stage.options(number).set("default_monitor", "1s"))?;
        resting.store(0, SeqCst);
        cluster.settled(&NODES)?;
        // Each mixture of versions works for a while.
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

/// The containers of the shop on these hosts, with the times of their starts.
fn containers(hosts: &[&Host]) -> anyhow::Result<Vec<String>> {
    let script = "docker ps -q --filter name=shop-web --filter name=shop-db | xargs docker inspect -f '{{.Name}} {{.State.StartedAt}}' \
                  | sort";
    hosts.iter().map(|host| shell(host, script)).collect()
}

#[derive(Default)]
struct Visits {
    sent: usize,
    /// The end and the reason of each that failed.
    failures: Vec<(Instant, String)>,
}

/// Runs `work` while a client asks the ingress of each host in turn, except the one whose number is in `resting`.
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
