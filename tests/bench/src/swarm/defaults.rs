//! Measures the rollout that most users run: no `update_config`, and a health check.
//!
//! Both sides mostly wait for the health check, so they run at the same time. JACO also serves a client, and a failed
//! request fails the round.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{anyhow, ensure};

use super::test_cluster::TestCluster;
use super::{Contenders, MANY_REPLICAS, Order, ROLLED_REPLICAS, Service};
use crate::idle::wait;
use crate::report::{FailedRound, Measure, Report, Row, Threshold};
use crate::{Settings, progress};

const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const NOTE: &str = "a health check with an interval of 5 s; by default, JACO replaces start-first and Swarm stop-first; \
                    JACO until `apply --wait` exits, with no failed request; Swarm until the completion timestamp of \
                    the update, which includes its `monitor` of 5 s after the last task";

pub(super) fn measure(settings: &Settings, report: &mut Report, both: &mut Contenders) {
    for (measurement, replicas, order, label) in [
        ("defaults-6", ROLLED_REPLICAS, None, "default settings"),
        ("defaults-30", MANY_REPLICAS, None, "default settings"),
        ("healthy-start-first", ROLLED_REPLICAS, Some(Order::StartFirst), "start-first with a health check"),
    ] {
        if !settings.wants(measurement) {
            continue;
        }
        let service = Service { replicas, order, has_health_check: true, version: 1 };
        let name = format!("rollout of {replicas}, {label}");
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        // A round with many replicas takes five minutes.
        let rounds = if replicas == MANY_REPLICAS { 1 } else { settings.pairs(3, 1) };
        for round in 1..=rounds {
            let Contenders { jaco, swarm } = both;
            let started = [&mut *jaco, &mut *swarm].map(|side| side.sample(|site| site.ensure_running(service)));
            let [of_jaco, of_swarm] = started.map(|before| before.map(Service::changed));
            let (of_jaco, of_swarm) = std::thread::scope(|scope| {
                let of_swarm = scope.spawn(|| swarm.sample(|site| Ok(site.apply(of_swarm?)?.seconds())));
                let of_jaco = jaco.sample(|site| roll_out_under_load(site, of_jaco?));
                (of_jaco, of_swarm.join().unwrap_or_else(|_| Err(anyhow!("the thread panicked"))))
            });
            for (candidate, outcome, values) in [("jaco", of_jaco, &mut ours), ("Swarm", of_swarm, &mut theirs)] {
                progress(&format!("    {name}: {candidate}: {outcome:.2?}"));
                let (what, is_ours) = (format!("(p) {name}"), candidate == "jaco");
                let failed = |error| FailedRound { what, round, candidate, is_ours, reason: format!("{error:#}") };
                values.push(outcome.map_err(|error| report.fail_round(failed(error))).ok());
            }
        }
        let row = Row::new('p', &name, "s", Measure::over(ours)).versus("Swarm", Measure::over(theirs));
        report.add(row.threshold(order.is_none().then_some(Threshold::RatioAtMost(0.8))).note(NOTE));
    }
}

fn roll_out_under_load(site: &mut TestCluster, service: Service) -> anyhow::Result<f64> {
    let (lab, is_over) = (site.lab(), AtomicBool::new(false));
    let send_all = || {
        let hosts = lab.hosts().iter().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        Vec::from_iter(hosts.inspect(|_| wait(REQUEST_INTERVAL)).map(|host| get(host.address())))
    };
    let (took, responses) = std::thread::scope(|scope| {
        let client = scope.spawn(|| lab.network().inside(send_all));
        let took = super::test_cluster::apply_jaco(lab.host(1), service);
        is_over.store(true, Ordering::Relaxed);
        (took, client.join().unwrap_or_else(|_| Err(anyhow!("the client panicked"))))
    });
    site.record_deployed(service);
    let (took, responses) = (took?, responses?);
    let failures = Vec::from_iter(responses.iter().filter_map(|response| response.as_ref().err()));
    ensure!(
        failures.is_empty(),
        "{} of {} requests failed, first with: {}",
        failures.len(),
        responses.len(),
        failures[0]
    );
    progress(&format!("    none of {} requests failed", responses.len()));
    Ok(took.seconds())
}

fn get(host: Ipv4Addr) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect_timeout(&(host, 80).into(), REQUEST_TIMEOUT)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.write_all(b"GET / HTTP/1.1\r\nHost: bench.test\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.starts_with("HTTP/1.1 200"), "{}", response.lines().next().unwrap_or("no response"));
    Ok(())
}
