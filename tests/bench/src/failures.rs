//! (k) Measures the impact on the client of a real application when one of three hosts has a fault, compared with
//! Docker Swarm.
//!
//! Every trial gets a new cluster, because a cluster remembers past failures. A trial mostly waits, so the four trials
//! of a fault run concurrently, each in its own lab. `k:jaco`, `k:replicated`, `k:workers` and `k:swarm` select one side, and
//! names such as `k:power-cut` select faults. `k:follower` or `k:leader` halves the load, for a machine on which four recoveries
//! starve each other.

mod outage;
mod trial;

use std::time::Duration;

use anyhow::anyhow;
use jaco_lab::{Capability, Fault, need};
use serde_json::json;

use self::trial::{Outcome, Target, Trial};
use crate::report::{FailedRound, Measure, Report, Row, Threshold};
use crate::swarm::test_cluster::Side;
use crate::{Settings, progress};

const TITLE: &str = "(k) client impact of failures";
const SIDES: [(Side, &str); 4] =
    [(Side::Jaco, "jaco"), (Side::Swarm, "swarm"), (Side::Jaco, REPLICATED), (Side::Jaco, WORKERS)];
/// JACO on three managers and two workers.
const WORKERS: &str = "workers";
/// JACO with the database on a replicated volume.
const REPLICATED: &str = "replicated";
/// The stand-in for DRBD uses neither the host's disk nor the mesh, so other faults would not affect it as they should.
const REPLICATED_FAULTS: [Fault; 7] = [
    Fault::PowerFailure,
    Fault::Reboot,
    Fault::DaemonKilled,
    Fault::DaemonFrozen,
    Fault::EngineStopped,
    Fault::EngineUpgraded,
    Fault::Flapping,
];
/// Whether the faulty host is the leader.
const ROLES: [(bool, &str); 2] = [(false, "follower"), (true, "leader")];
/// Delay between the faults of concurrent trials, so that their recoveries compete less for the CPU.
const STAGGER_DELAY: Duration = Duration::from_secs(4);
const HEADER: [&str; 10] = [
    "fault",
    "on",
    "side",
    "orders served after, s",
    "pings served after, s",
    "failed",
    "of",
    "lost rows",
    "status, s",
    "alert, s",
];

/// The names of the orchestrators, roles and faults.
pub(crate) const MEASUREMENTS: &[&str] = &{
    let mut names = [SIDES[0].1; Fault::ALL.len() + 6];
    names[5] = WORKERS;
    (names[1], names[2], names[3], names[4]) = (SIDES[1].1, SIDES[2].1, ROLES[0].1, ROLES[1].1);
    let mut position = 0;
    while position < Fault::ALL.len() {
        names[position + 6] = Fault::ALL[position].1;
        position += 1;
    }
    names
};

struct Finished {
    fault: &'static str,
    side: &'static str,
    target: Target,
    outcome: Outcome,
}

/// Returns the entries that the arguments name, or all entries if the arguments name none.
fn selected<T: Copy>(settings: &Settings, all: &[(T, &'static str)]) -> Vec<(T, &'static str)> {
    let named = Vec::from_iter(all.iter().copied().filter(|(_, name)| settings.wants(name)));
    if named.is_empty() { all.to_vec() } else { named }
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if let Err(error) = need(&[Capability::Docker, Capability::Ext4]) {
        report.skip(TITLE, format!("{error:#}"));
        return Ok(());
    }
    let disk = trial::disk_with_images()?;
    let roles = selected(settings, &ROLES);
    let targets = Target::ALL.into_iter().filter(|target| roles.iter().any(|(leads, _)| *leads == target.is_leader));
    let targets = Vec::from_iter(targets.take(settings.rounds(Target::ALL.len(), 1)));
    let mut finished = Vec::new();
    for (fault, fault_name) in selected(settings, &Fault::ALL) {
        for (side, side_name) in selected(settings, &SIDES) {
            // Swarm runs inside the Docker daemon, which has its own faults.
            if side == Side::Swarm && matches!(fault, Fault::DaemonKilled | Fault::DaemonFrozen) {
                continue;
            }
            let (is_replicated, has_workers) = (side_name == REPLICATED, side_name == WORKERS);
            let applies =
                |target: &&Target| !is_replicated || (target.has_database && REPLICATED_FAULTS.contains(&fault));
            let targets = Vec::from_iter(targets.iter().filter(applies).map(|target| Target {
                is_replicated,
                has_workers,
                ..*target
            }));
            let trials = Vec::from_iter(targets.iter().map(|target| Trial::prepare(side, *target, disk.path())));
            for (target, result) in targets.iter().zip(run_concurrently(trials, fault)) {
                match result {
                    Ok(outcome) => {
                        let trial = Finished { fault: fault_name, side: side_name, target: *target, outcome };
                        progress(&format!("  {}", trial.line().join(" | ")));
                        finished.push(trial);
                    }
                    Err(error) => report.fail_round(FailedRound {
                        what: format!("(k) {fault_name} on the {target}"),
                        round: 1,
                        candidate: side_name,
                        is_ours: side == Side::Jaco,
                        reason: format!("{error:#}"),
                    }),
                }
            }
        }
    }
    add_results(report, &finished);
    Ok(())
}

fn run_concurrently(trials: Vec<anyhow::Result<Trial>>, fault: Fault) -> Vec<anyhow::Result<Outcome>> {
    std::thread::scope(|scope| {
        let start = |(trial, number): (anyhow::Result<Trial>, u32)| {
            scope.spawn(move || trial?.run(fault, STAGGER_DELAY * number))
        };
        let running = Vec::from_iter(trials.into_iter().zip(0..).map(start));
        running.into_iter().map(|trial| trial.join().unwrap_or_else(|_| Err(anyhow!("trial panicked")))).collect()
    })
}

impl Finished {
    fn line(&self) -> [String; 10] {
        let Outcome { orders, pings, failed, sent, lost_rows, status_s, alert_s, .. } = &self.outcome;
        let seconds = |time: &Option<f64>| time.map_or_else(|| "-".to_owned(), |time| format!("{time:.0}"));
        [
            self.fault.to_owned(),
            self.target.to_string(),
            self.side.to_owned(),
            orders.to_string(),
            pings.to_string(),
            failed.to_string(),
            sent.to_string(),
            lost_rows.to_string(),
            seconds(status_s),
            seconds(alert_s),
        ]
    }
}

fn add_results(report: &mut Report, finished: &[Finished]) {
    let lines = Vec::from_iter([HEADER.map(str::to_owned)].into_iter().chain(finished.iter().map(Finished::line)));
    let json = |trial: &Finished| json!({ "fault": trial.fault, "side": trial.side, "target": trial.target, "outcome": trial.outcome });
    report.add_table("failures", &lines, finished.iter().map(json).collect());
    let mut add_worst = |name: &str, unit, max: f64, value: &dyn Fn(&Finished) -> Option<f64>| {
        let [ours, theirs] = [false, true].map(|is_swarm| {
            let values = finished.iter().filter(|trial| (trial.side == SIDES[1].1) == is_swarm).filter_map(value);
            Measure::of(values.fold(f64::NAN, f64::max))
        });
        report.add(Row::new('k', name, unit, ours).versus("Swarm", theirs).threshold(Threshold::AtMost(max)));
    };
    add_worst("longest outage of single replicas", "s", 30.0, &|trial| {
        (!trial.target.has_database).then(|| trial.outcome.orders.seconds())
    });
    add_worst("longest outage of replicated services", "s", 5.0, &|trial| Some(trial.outcome.pings.seconds()));
    add_worst("max lost rows", "rows", 0.0, &|trial| Some(trial.outcome.lost_rows as f64));
}
