//! Tests some seeds of the simulation, that a seed repeats its run, and that every sabotage is noticed.
//!
//! `JACO_SIM_SEEDS` sets how many seeds are run (15, and 300 in `make soak`). The first of them is `JACO_SIM_SEED`, or else `JACO_SEED`, or
//! else 1. CI derives `JACO_SEED` from the commit's hash, so that every commit meets other seeds.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // A test ends where it fails.

use std::process::{Command, Output};

use clap::ValueEnum;
use jaco_sim::{Invariant, Sabotage, Scenario};

/// Number of seeds within which every sabotage must be noticed. Most are noticed in the first seeds. An exclusive container without a lease
/// is noticed only when another node gets its slot meanwhile.
const NOTICED_WITHIN: u64 = 120;
/// The scenarios in which only the guard stops an exclusive container before another node starts the replica.
const LOST_NODE: [Scenario; 2] = [Scenario::LongPartition, Scenario::DeadDaemon];
/// Number of seeds that each of those is run with.
const LOST_NODE_SEEDS: u64 = 4;

fn jaco_sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_jaco-sim")).args(arguments).output().unwrap()
}

/// The output of a run, which must have succeeded.
fn passed(arguments: &[&str]) -> String {
    let output = jaco_sim(arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    String::from_utf8(output.stdout).unwrap()
}

/// The name of a value on the command line.
fn argument(value: &impl ValueEnum) -> String {
    value.to_possible_value().unwrap().get_name().to_owned()
}

fn setting(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

#[test]
fn the_faults_are_listed_with_their_conditions() {
    let faults = passed(&["--faults"]);
    assert!(faults.contains("a host loses power\n"), "{faults}");
    assert!(faults.contains("a host joins, while there are fewer than 5 hosts\n"), "{faults}");
}

#[test]
fn seeds_pass() {
    let default = if setting("JACO_SOAK").is_some() { "300" } else { "15" };
    let seeds = setting("JACO_SIM_SEEDS").unwrap_or_else(|| default.to_owned());
    let first = setting("JACO_SIM_SEED").or_else(|| setting("JACO_SEED")).unwrap_or_else(|| "1".to_owned());
    print!("from seed {first}: {}", passed(&["--seeds", &seeds, "--seed", &first]));
}

/// Each of these seeds has found a bug. A change of the code changes what happens in a seed, so every bug also has a test of its own.
#[test]
fn seeds_that_failed_before_pass() {
    for seed in ["8", "65", "90", "127", "20123", "320895904", "785834117"] {
        passed(&["--seeds", "1", "--seed", seed]);
    }
}

#[test]
fn the_same_seed_gives_the_same_trace_and_another_one_another() {
    let run = |seed| passed(&["--here", "--seed", seed]);
    let first = run("3");
    assert_eq!(first, run("3"), "the same seed, another trace");
    assert_ne!(first, run("4"), "the seed decides nothing");
}

#[test]
fn a_lost_node_hands_over_its_exclusive_replicas_without_an_overlap() {
    for scenario in LOST_NODE {
        passed(&["--seeds", &LOST_NODE_SEEDS.to_string(), "--scenario", &argument(&scenario)]);
    }
}

/// Shows that every seed of the test above depends on the guard.
#[test]
fn without_its_guard_a_lost_node_overlaps_in_every_seed() {
    let expected = format!(" violates {}: ", Invariant::ExclusiveRunsOnce);
    for scenario in LOST_NODE {
        for seed in 1..=LOST_NODE_SEEDS {
            let found = violation(seed, scenario, Sabotage::NoGuard);
            assert!(found.as_ref().is_some_and(|line| line.contains(&expected)), "{scenario:?}, {seed}: {found:?}");
        }
    }
}

#[test]
fn evictions_move_nothing_for_a_short_or_shared_fault_and_neither_data_nor_back_and_forth() {
    passed(&["--seeds", "2", "--scenario", &argument(&Scenario::FailingNodes)]);
}

/// The invariant that a sabotage must violate.
fn violated_by(sabotage: Sabotage) -> Invariant {
    match sabotage {
        Sabotage::EarlySync | Sabotage::MinorityCommits => Invariant::OneHistory,
        Sabotage::UncastVotes => Invariant::OneLeaderPerTerm,
        Sabotage::NoTerms => Invariant::DecidedInTerm,
        Sabotage::StaleReads | Sabotage::NewRequestIds => Invariant::Linearizable,
        Sabotage::LostChanges => Invariant::NoMissedChange,
        Sabotage::NoGuard | Sabotage::NoLease => Invariant::ExclusiveRunsOnce,
        Sabotage::EarlyResults => Invariant::MigratedOnceAndFirst,
        Sabotage::BlindTrials => Invariant::BaselineHasRun,
        Sabotage::NoHold => Invariant::NoRowLost,
        Sabotage::NewKeys => Invariant::Available,
        Sabotage::LostMarks => Invariant::NoFalseAlarm,
        Sabotage::KeptMarks => Invariant::OldDiskIsNoticed,
    }
}

/// The seed that is tried first. It only saves time: a change of the code changes what happens in a seed, and then the others are tried.
fn likely_seed(sabotage: Sabotage) -> u64 {
    match sabotage {
        Sabotage::KeptMarks => 12,
        Sabotage::UncastVotes => 16,
        Sabotage::EarlySync => 18,
        Sabotage::BlindTrials => 19,
        Sabotage::NoLease => 44,
        Sabotage::StaleReads
        | Sabotage::MinorityCommits
        | Sabotage::NoTerms
        | Sabotage::NewRequestIds
        | Sabotage::LostChanges
        | Sabotage::NoGuard
        | Sabotage::EarlyResults
        | Sabotage::NoHold
        | Sabotage::NewKeys
        | Sabotage::LostMarks => 1,
    }
}

/// Runs one seed with a sabotage. Returns the line that names the violated invariant, if the seed shows one.
fn violation(seed: u64, scenario: Scenario, sabotage: Sabotage) -> Option<String> {
    let (name, scenario) = (argument(&sabotage), argument(&scenario));
    let output = jaco_sim(&["--seeds", "1", "--seed", &seed.to_string(), "--scenario", &scenario, "--sabotage", &name]);
    if output.status.success() {
        return None;
    }
    let report = String::from_utf8_lossy(&output.stderr);
    let panics: Vec<&str> = report.lines().filter(|line| line.contains(" panicked at ")).collect();
    if !panics.is_empty() {
        // These sabotages break what raft assumes, so openraft's own assertions may stop a node first. Such a seed
        // says nothing about the checks of the simulation.
        let breaks_raft = matches!(sabotage, Sabotage::EarlySync | Sabotage::UncastVotes | Sabotage::MinorityCommits);
        let is_in_raft = panics.iter().all(|line| line.contains("/openraft-"));
        assert!(breaks_raft && is_in_raft, "{name} causes a panic:\n{report}");
        return None;
    }
    let verdict = report.lines().find(|line| line.starts_with(&format!("seed {seed} violates ")));
    assert!(verdict.is_some(), "{name} fails without violating an invariant:\n{report}");
    verdict.map(str::to_owned)
}

#[test]
fn every_sabotage_violates_its_invariant() {
    for &sabotage in Sabotage::value_variants() {
        let invariant = violated_by(sabotage);
        // Random faults need the guard in only about one seed of a hundred.
        let scenario = if sabotage == Sabotage::NoGuard { Scenario::LongPartition } else { Scenario::RandomFaults };
        let first = likely_seed(sabotage);
        let seeds = std::iter::once(first).chain((1..=NOTICED_WITHIN).filter(|seed| *seed != first));
        // In some seeds another check sees the damage first.
        let mut violations = seeds.filter_map(|seed| violation(seed, scenario, sabotage));
        let found = violations.find(|verdict| verdict.contains(&format!(" violates {invariant}: ")));
        let Some(verdict) = found else {
            panic!("{sabotage:?} does not violate {invariant} in {NOTICED_WITHIN} seeds")
        };
        println!("{sabotage:?}: {verdict}");
    }
}
