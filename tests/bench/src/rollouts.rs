//! (q) Counts the requests that fail during 20 rollouts, and measures how soon a service has all its replicas again
//! after a power failure.

use std::time::Instant;

use anyhow::ensure;
use jaco_lab::{JacodOptions, Lab, change_under_load};

use crate::Settings;
use crate::clock::{LONG_TIMEOUT, POLL_INTERVAL, timed, until};
use crate::hosts::{form, start_lab};
use crate::replicas::{leader, wait_for_state, wait_for_three_voters};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{median, quantile};
use crate::swarm::test_cluster::{Side, apply_jaco};
use crate::swarm::{Order, Service, running_without};

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = start_lab("(q) rollouts under load", 3, report)? else { return Ok(()) };
    form(&lab)?;
    let figure = |name: &str, unit, ours, threshold| Figure {
        part: 'q',
        name: name.to_owned(),
        unit,
        ours,
        baseline: None,
        ratio: None,
        threshold,
        note: String::new(),
    };
    let [steady, busy] = change_under_load(&lab, &JacodOptions::default(), settings.rounds(20, 6))?;
    busy.failures.iter().take(10).for_each(|failure| crate::progress(failure));
    let failed = Measure::of(busy.failures.len() as f64).detail(format!("of {}", busy.sent));
    report.add(figure("failed during rollouts", "requests", failed, Some(Threshold::AtMost(0.0))));
    let [steady, busy] = [steady, busy].map(|requests| quantile(&requests.latencies, 0.99));
    let baseline = Some(("without rollouts".to_owned(), Measure::of(steady)));
    report.add(Figure {
        baseline,
        ratio: Some(busy / steady),
        ..figure("p99 during rollouts", "ms", Measure::of(busy), None)
    });
    let recoveries = (0..settings.rounds(5, 1)).map(|_| power_failure(&lab)).collect::<Result<Vec<_>, _>>()?;
    let took = Measure::of(median(&recoveries)).detail(format!("longest {:.2} s", quantile(&recoveries, 1.0)));
    report.add(figure("power failure until all replicas run", "s", took, Some(Threshold::AtMost(5.0))));
    Ok(())
}

fn power_failure(lab: &Lab) -> anyhow::Result<f64> {
    let leader = leader(lab)?;
    let victim = lab.host(leader.number() % 3 + 1);
    apply_jaco(leader, Service::first(3, Order::StartFirst))?;
    let begun = Instant::now();
    victim.kill()?;
    running_without(Side::Jaco, leader, victim, 3)?;
    let took = begun.elapsed().as_secs_f64();
    // A node that returns before it is marked down would soon count as unstable, and its standby replica would already
    // be running at the next power failure.
    wait_for_state(leader, victim, "down")?;
    victim.boot()?;
    victim.start_jacod(&JacodOptions::default())?;
    wait_for_three_voters(leader)?;
    timed(leader, "jaco delete bench --wait")?;
    lab.each(|host| {
        until("the containers are gone", LONG_TIMEOUT, POLL_INTERVAL, || {
            let running = host.docker(&["ps", "--quiet"])?;
            ensure!(running.is_empty(), "{running}");
            Ok(())
        })
    })?;
    Ok(took)
}
