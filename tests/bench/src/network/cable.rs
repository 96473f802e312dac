//! Measures how soon DNS converges after the network cable of a down node is plugged back in.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use jaco_lab::{Host, Lab};

use super::Container;
use super::queries::{RESOLVER_PORT, addresses};
use crate::clock::{POLL_INTERVAL, now, parse_time, until};
use crate::idle::wait;
use crate::replicas::{Replica, leader, replicas, wait_for_state, wait_for_three_voters};
use crate::report::{Milestone, Report, Row, Stages, Threshold};
use crate::rounds::{Candidate, FEW_ROUNDS, alternate};
use crate::{Settings, progress};

/// The global service.
const SERVICE: &str = "web";
const DNS_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between DNS queries.
const QUERY_INTERVAL: Duration = Duration::from_millis(10);
const NOTE: &str = "a follower is unplugged until the node is down and its replica of a global service is removed from \
                    DNS; from reconnecting until all three containers resolve the service to exactly these three";

/// One disconnection of a node.
struct Disconnection {
    /// Seconds that the cable was unplugged.
    unplugged_s: f64,
    /// Seconds from reconnecting until DNS converged.
    until_converged: f64,
    milestones: Vec<Milestone>,
}

pub(super) fn measure(settings: &Settings, report: &mut Report, lab: &Lab) -> anyhow::Result<()> {
    // The reconnect backoff grows while a node is unreachable, so the result depends on this duration.
    let min_unplugged = std::env::var("BENCH_CABLE_OUT").map_or(Ok(0), |seconds| seconds.parse::<u64>());
    let min_unplugged = Duration::from_secs(min_unplugged.context("BENCH_CABLE_OUT must be a number of seconds")?);
    let mut count = 0;
    let [ours] =
        alternate(report, "(l) cable unplugged", settings.pairs(FEW_ROUNDS, 1), &[Candidate::ours("jaco", ())], |_| {
            count += 1;
            let pulled = disconnection(lab, count, min_unplugged);
            if pulled.is_err() {
                lab.network().heal()?;
            }
            pulled
        });
    let unplugged_s = ours.measure(|disconnection| disconnection.unplugged_s).value;
    let until_converged =
        ours.measure(|disconnection| disconnection.until_converged).detail(format!("unplugged for {unplugged_s:.0} s"));
    let row = Row::new('l', "DNS convergence after reconnecting", "s", until_converged);
    report.add(row.threshold(Threshold::AtMost(2.0)).note(NOTE));
    let milestones = ours.values().flat_map(|disconnection| disconnection.milestones.iter().copied()).collect();
    report.add_stages(Stages { title: "(l) cable unplugged, since reconnecting".to_owned(), milestones });
    Ok(())
}

/// Disconnects and reconnects a follower. `number` alternates between the two followers.
fn disconnection(lab: &Lab, number: usize, min_unplugged: Duration) -> anyhow::Result<Disconnection> {
    wait_for_three_voters(lab.host(1))?;
    let leader = leader(lab)?;
    let [victim, other] = [number, number + 1].map(|turn| lab.host((leader.number() + turn % 2) % 3 + 1));
    let staying = [Container::of_service(leader, SERVICE)?, Container::of_service(other, SERVICE)?];
    until("DNS is initially correct", DNS_TIMEOUT, POLL_INTERVAL, || check_dns_with(&staying, victim))?;

    let pulled = Instant::now();
    lab.network().isolate(victim)?;
    wait_for_state(leader, victim, "down")?;
    until("its replica is removed from DNS", DNS_TIMEOUT, POLL_INTERVAL, || check_dns(&staying))?;
    wait(min_unplugged.saturating_sub(pulled.elapsed()));
    let unplugged_s = pulled.elapsed().as_secs_f64();
    lab.network().plug_in(victim)?;
    let plugged = now();

    let (converged, ready) = std::thread::scope(|scope| {
        let ready = scope.spawn(|| wait_for_state(leader, victim, "ready").map(|()| now()));
        let converged = until("DNS converges", DNS_TIMEOUT, QUERY_INTERVAL, || check_dns_with(&staying, victim));
        (converged.map(|()| now()), ready.join())
    });
    let (converged, ready) = (converged?, ready.map_err(|_| anyhow!("the node watcher panicked"))??);
    let mut milestones = vec![
        Milestone { stage: "node ready, to about 0.1 s", at: ready },
        Milestone { stage: "DNS converged", at: converged },
    ];
    match recorded_milestones(leader, victim) {
        Ok(recorded) => milestones.extend(recorded),
        Err(error) => progress(&format!("    cannot read the stages: {error:#}")),
    }
    milestones.retain(|milestone| milestone.at >= plugged);
    milestones.iter_mut().for_each(|milestone| milestone.at -= plugged);
    milestones.iter().for_each(|milestone| {
        progress(&format!("    {}: {} after {:.2} s", victim.name(), milestone.stage, milestone.at))
    });
    Ok(Disconnection { unplugged_s, until_converged: converged - plugged, milestones })
}

/// Fails unless each of these containers resolves the service to exactly these containers.
fn check_dns(containers: &[Container<'_>]) -> anyhow::Result<()> {
    let wanted: BTreeSet<Ipv4Addr> = containers.iter().map(|container| container.address).collect();
    for container in containers {
        let found = addresses(container, RESOLVER_PORT, SERVICE)?;
        ensure!(found == wanted, "the container on {} gets {found:?}, not {wanted:?}", container.host.name());
    }
    Ok(())
}

/// Like [`check_dns`], including the current container of a third host, which may have been replaced since the last
/// check.
fn check_dns_with<'a>([one, other]: &[Container<'a>; 2], third: &'a Host) -> anyhow::Result<()> {
    // Query Docker only once DNS may have converged, because Docker is busy starting the container.
    let found = addresses(one, RESOLVER_PORT, SERVICE)?;
    ensure!(found.len() == 3, "the container on {} gets {found:?}", one.host.name());
    check_dns(&[one.clone(), other.clone(), Container::of_service(third, SERVICE)?])
}

/// Returns the latest timestamps that the cluster recorded for the node's recovery.
fn recorded_milestones(leader: &Host, victim: &Host) -> anyhow::Result<Vec<Milestone>> {
    let audit = leader.jaco_json(&["audit", "--type", "node_recovered"])?;
    let heard = audit.as_array().and_then(|events| events.last()).and_then(|event| parse_time(&event["ts"]));
    let all = replicas(leader)?;
    let replica = all.iter().find(|replica| replica.service == SERVICE && replica.host == victim.name());
    let times = [
        ("heartbeat reached the leader", heard),
        ("its container started", replica.and_then(|replica| replica.started_at)),
        ("its replica running", replica.and_then(Replica::running_since)),
    ];
    Ok(times.into_iter().filter_map(|(stage, at)| Some(Milestone { stage, at: at? })).collect())
}
