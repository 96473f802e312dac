//! (q) Counts the requests that fail during 20 rollouts, and measures how soon a service has all its replicas again
//! after a power failure.

use std::time::Instant;

use anyhow::ensure;
use jaco_lab::{JacodOptions, Lab, change_under_load};

use crate::Settings;
use crate::clock::{LONG, LOOK, timed, until};
use crate::hosts::{form, start_lab};
use crate::replicas::{leader, wait_for_state, wait_for_three_voters};
use crate::report::{Bar, Figure, Measure, Report};
use crate::stats::{median, quantile};
use crate::swarm::site::{Side, apply_jaco};
use crate::swarm::{Order, Service, running_without};

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = start_lab("(q) rollouts under load", 3, report)? else { return Ok(()) };
    form(&lab)?;
    let figure = |name: &str, unit, ours, bar| Figure {
        part: 'q',
        name: name.to_owned(),
        unit,
        ours,
        floor: None,
        ratio: None,
        bar,
        note: String::new(),
    };
    let [calm, busy] = change_under_load(&lab, &JacodOptions::default(), settings.rounds(20, 6))?;
    busy.failures.iter().take(10).for_each(|failure| crate::say(failure));
    let failed = Measure::of(busy.failures.len() as f64).detail(format!("of {}", busy.sent));
    report.add(figure("failed during rollouts", "requests", failed, Some(Bar::AtMost(0.0))));
    let [calm, busy] = [calm, busy].map(|requests| quantile(&requests.latencies, 0.99));
    let floor = Some(("without rollouts".to_owned(), Measure::of(calm)));
    report.add(Figure {
        floor,
        ratio: Some(busy / calm),
        ..figure("p99 during rollouts", "ms", Measure::of(busy), None)
    });
    let cuts = (0..settings.rounds(5, 1)).map(|_| power_cut(&lab)).collect::<Result<Vec<_>, _>>()?;
    let took = Measure::of(median(&cuts)).detail(format!("longest {:.2} s", quantile(&cuts, 1.0)));
    report.add(figure("power failure until all replicas run", "s", took, Some(Bar::AtMost(5.0))));
    Ok(())
}

fn power_cut(lab: &Lab) -> anyhow::Result<f64> {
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
        until("the containers are gone", LONG, LOOK, || {
            let running = host.docker(&["ps", "--quiet"])?;
            ensure!(running.is_empty(), "{running}");
            Ok(())
        })
    })?;
    Ok(took)
}
