//! Measures how soon DNS converges after the network cable of a down node is plugged back in.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use jaco_lab::{Host, Lab};

use super::Container;
use super::queries::{RESOLVER_PORT, addresses};
use crate::clock::{LOOK, now, time_of, until};
use crate::idle::wait;
use crate::replicas::{Replica, leader, replicas, wait_for_state, wait_for_three_voters};
use crate::report::{Bar, Mark, Report, Row, Stages};
use crate::rounds::{Candidate, FEW, alternate};
use crate::{Settings, say};

/// The global service.
const SERVICE: &str = "web";
const DEADLINE: Duration = Duration::from_secs(60);
/// Interval between DNS queries.
const PAUSE: Duration = Duration::from_millis(10);
const NOTE: &str = "a follower is unplugged until the node is down and its replica of a global service is removed from \
                    DNS; from reconnecting until all three containers resolve the service to exactly these three";

/// One disconnection of a node.
struct Pull {
    /// Seconds that the cable was unplugged.
    out: f64,
    /// Seconds from reconnecting until DNS converged.
    until_right: f64,
    marks: Vec<Mark>,
}

pub(super) fn measure(settings: &Settings, report: &mut Report, lab: &Lab) -> anyhow::Result<()> {
    // The reconnect backoff grows while a node is unreachable, so the result depends on this duration.
    let least_out = std::env::var("BENCH_CABLE_OUT").map_or(Ok(0), |seconds| seconds.parse::<u64>());
    let least_out = Duration::from_secs(least_out.context("BENCH_CABLE_OUT must be a number of seconds")?);
    let mut pulls = 0;
    let [ours] =
        alternate(report, "(l) cable unplugged", settings.pairs(FEW, 1), &[Candidate::ours("jaco", ())], |_| {
            pulls += 1;
            let pulled = pull(lab, pulls, least_out);
            if pulled.is_err() {
                lab.network().heal()?;
            }
            pulled
        });
    let out = ours.measure(|pull| pull.out).value;
    let until_right = ours.measure(|pull| pull.until_right).detail(format!("unplugged for {out:.0} s"));
    let row = Row::new('l', "DNS convergence after reconnecting", "s", until_right);
    report.add(row.bar(Bar::AtMost(2.0)).note(NOTE));
    let marks = ours.values().flat_map(|pull| pull.marks.iter().copied()).collect();
    report.add_stages(Stages { title: "(l) cable unplugged, since reconnecting".to_owned(), marks });
    Ok(())
}

/// Disconnects and reconnects a follower. `number` alternates between the two followers.
fn pull(lab: &Lab, number: usize, least_out: Duration) -> anyhow::Result<Pull> {
    wait_for_three_voters(lab.host(1))?;
    let leader = leader(lab)?;
    let [victim, other] = [number, number + 1].map(|turn| lab.host((leader.number() + turn % 2) % 3 + 1));
    let staying = [Container::of_service(leader, SERVICE)?, Container::of_service(other, SERVICE)?];
    until("DNS is initially correct", DEADLINE, LOOK, || are_right_with(&staying, victim))?;

    let pulled = Instant::now();
    lab.network().isolate(victim)?;
    wait_for_state(leader, victim, "down")?;
    until("its replica is removed from DNS", DEADLINE, LOOK, || are_right(&staying))?;
    wait(least_out.saturating_sub(pulled.elapsed()));
    let out = pulled.elapsed().as_secs_f64();
    lab.network().plug_in(victim)?;
    let plugged = now();

    let (right, ready) = std::thread::scope(|scope| {
        let ready = scope.spawn(|| wait_for_state(leader, victim, "ready").map(|()| now()));
        let right = until("DNS converges", DEADLINE, PAUSE, || are_right_with(&staying, victim));
        (right.map(|()| now()), ready.join())
    });
    let (right, ready) = (right?, ready.map_err(|_| anyhow!("the node watcher panicked"))??);
    let mut marks =
        vec![Mark { stage: "node ready, to about 0.1 s", at: ready }, Mark { stage: "DNS converged", at: right }];
    match noted_marks(leader, victim) {
        Ok(noted) => marks.extend(noted),
        Err(error) => say(&format!("    cannot read the stages: {error:#}")),
    }
    marks.retain(|mark| mark.at >= plugged);
    marks.iter_mut().for_each(|mark| mark.at -= plugged);
    marks.iter().for_each(|mark| say(&format!("    {}: {} after {:.2} s", victim.name(), mark.stage, mark.at)));
    Ok(Pull { out, until_right: right - plugged, marks })
}

/// Fails unless each of these containers resolves the service to exactly these containers.
fn are_right(containers: &[Container<'_>]) -> anyhow::Result<()> {
    let wanted: BTreeSet<Ipv4Addr> = containers.iter().map(|container| container.address).collect();
    for container in containers {
        let found = addresses(container, RESOLVER_PORT, SERVICE)?;
        ensure!(found == wanted, "the container on {} gets {found:?}, not {wanted:?}", container.host.name());
    }
    Ok(())
}

/// Like [`are_right`], including the current container of a third host, which may have been replaced since the last
/// check.
fn are_right_with<'a>([one, other]: &[Container<'a>; 2], third: &'a Host) -> anyhow::Result<()> {
    // Query Docker only once DNS may have converged, because Docker is busy starting the container.
    let found = addresses(one, RESOLVER_PORT, SERVICE)?;
    ensure!(found.len() == 3, "the container on {} gets {found:?}", one.host.name());
    are_right(&[one.clone(), other.clone(), Container::of_service(third, SERVICE)?])
}

/// Returns the latest timestamps that the cluster recorded for the node's recovery.
fn noted_marks(leader: &Host, victim: &Host) -> anyhow::Result<Vec<Mark>> {
    let audit = leader.jaco_json(&["audit", "--type", "node_recovered"])?;
    let heard = audit.as_array().and_then(|events| events.last()).and_then(|event| time_of(&event["ts"]));
    let all = replicas(leader)?;
    let replica = all.iter().find(|replica| replica.service == SERVICE && replica.host == victim.name());
    let times = [
        ("heartbeat reached the leader", heard),
        ("its container started", replica.and_then(|replica| replica.started_at)),
        ("its replica running", replica.and_then(Replica::running_since)),
    ];
    Ok(times.into_iter().filter_map(|(stage, at)| Some(Mark { stage, at: at? })).collect())
}
