//! Tests volume replication on real DRBD, in two small emulated machines. `tests/drbd/run` starts it.
//!
//! The same binary runs inside each machine, where it is the product's agent and driver, and on the hosts of
//! `tests/replication`, where it stands in for DRBD.

#![allow(clippy::print_stdout)]

mod arbiter;
mod bed;
mod faults;
mod guest;
mod load;
mod machine;
mod pgbench;
mod pressure;
mod stand_in;
mod wire;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use jaco_lab::{seed, setting};
use jaco_types::NodeId;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

use crate::bed::Bed;
use crate::faults::Fault;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        ["agent", machine, database] => guest::run(NodeId(machine.parse()?), database).await,
        ["stand-in", shared] => stand_in::run(Path::new(shared)).await,
        ["run", directory, cases @ ..] => {
            for case in cases {
                let started = Instant::now();
                run_case(Path::new(directory), case).await.inspect_err(|_| println!("test {case} ... FAILED"))?;
                println!("test {case} ... ok ({} s)", started.elapsed().as_secs());
            }
            Ok(())
        }
        ["list"] => {
            cases()?.iter().for_each(|(name, ..)| println!("{name}"));
            Ok(())
        }
        _ => bail!("run: make case CASE=drbd::"),
    }
}

enum Plan {
    Faults(Vec<Fault>),
    MemoryPressure(Duration),
    Pgbench { rounds: usize },
}

/// Returns each case's name, database and plan.
fn cases() -> anyhow::Result<[(&'static str, &'static str, Plan); 6]> {
    let pressure = Plan::MemoryPressure(Duration::from_secs(60 * setting("JACO_SOAK_MINUTES", 30)?));
    Ok([
        ("drbd::postgres_fails_over_after_a_power_failure", "postgres", Plan::Faults(vec![Fault::PrimaryPower])),
        ("drbd::postgres_loses_no_row_in_25_faults", "postgres", series(25, 0)?),
        ("drbd::postgres_loses_no_row_in_25_more_faults", "postgres", series(25, 1)?),
        ("drbd::mariadb_loses_no_row_in_10_faults", "mariadb", series(10, 2)?),
        ("drbd::sqlite_loses_no_row_in_10_faults", "sqlite", series(10, 3)?),
        ("drbd::loop_devices_do_not_deadlock_in_direct_reclaim", "postgres", pressure),
    ])
}

async fn run_case(directory: &Path, case: &str) -> anyhow::Result<()> {
    let benchmark = ("pgbench", "postgres", Plan::Pgbench { rounds: setting("BENCH_ROUNDS", 1)? });
    let found = cases()?.into_iter().chain([benchmark]).find(|(name, ..)| *name == case);
    let (_, database, plan) = found.context("there is no such case")?;
    let mut bed = Bed::new(directory, database).await?;
    let result = follow(&mut bed, directory, plan).await;
    if result.is_err() {
        bed.print_diagnostics().await;
    }
    bed.stop().await?;
    result
}

async fn follow(bed: &mut Bed, directory: &Path, plan: Plan) -> anyhow::Result<()> {
    bed.start().await?;
    match plan {
        Plan::Faults(faults) => {
            for fault in faults {
                fault.run(bed).await.with_context(|| format!("{fault:?}, with JACO_SEED={}", seed()))?;
            }
        }
        Plan::MemoryPressure(duration) => pressure::run(bed, duration).await?,
        Plan::Pgbench { rounds } => return pgbench::measure(bed, directory, rounds).await,
    }
    bed.compare_copies().await
}

/// Returns random faults, none of which repeats before all have occurred. `JACO_FAULTS` names the faults instead.
fn series(count: usize, stream: u64) -> anyhow::Result<Plan> {
    if let Ok(names) = std::env::var("JACO_FAULTS") {
        let find = |name| Fault::ALL.into_iter().find(|fault| format!("{fault:?}") == name);
        let faults = names.split(',').map(|name| find(name).with_context(|| format!("there is no fault {name}")));
        return faults.collect::<Result<_, _>>().map(Plan::Faults);
    }
    let mut random = StdRng::seed_from_u64(seed().wrapping_add(stream));
    let rounds = std::iter::repeat_with(|| {
        let mut round = Fault::ALL;
        round.shuffle(&mut random);
        round
    });
    Ok(Plan::Faults(rounds.flatten().take(count).collect()))
}
