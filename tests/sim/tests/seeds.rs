//! Runs some simulation seeds, and tests that a seed reproduces its run and that every sabotage is detected.
//!
//! `JACO_SIM_SEEDS` sets the number of seeds (15 by default, and 300 in `make soak`). The first seed is
//! `JACO_SIM_SEED`, or else `JACO_SEED`, or else 1. CI derives `JACO_SEED` from the commit hash, so that every commit
//! is tested with different seeds.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout)] // Tests fail by panicking.

use std::process::{Command, Output};

use clap::ValueEnum;
use jaco_sim::{Invariant, Sabotage, Scenario};

/// Number of seeds within which every sabotage must be detected. Most are detected in the first few seeds. An exclusive
/// container without a lease is detected only if another node gets its slot in the meantime.
const MAX_DETECTION_SEEDS: u64 = 120;
/// The scenarios in which only the guard stops an exclusive container before another node starts the replica.
const LOST_NODE: [Scenario; 2] = [Scenario::LongPartition, Scenario::DeadDaemon];
/// Number of seeds to run for each of those scenarios.
const LOST_NODE_SEEDS: u64 = 4;

fn jaco_sim(arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_jaco-sim")).args(arguments).output().unwrap()
}

/// Runs the simulation, asserts that it passed, and returns its output.
fn passed(arguments: &[&str]) -> String {
    let output = jaco_sim(arguments);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the command-line name of a value.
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

/// Each of these seeds found a bug. A code change alters what happens in a seed, so every bug also has its own test.
#[test]
fn seeds_that_failed_before_pass() {
    for seed in ["8", "65", "90", "127", "20123", "320895904", "785834117", "94980218", "94980224", "94980383"] {
        passed(&["--seeds", "1", "--seed", seed]);
    }
}

#[test]
fn the_seed_determines_the_trace() {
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
fn failing_nodes_cause_no_harmful_eviction() {
    passed(&["--seeds", "2", "--scenario", &argument(&Scenario::FailingNodes)]);
}

/// Returns the invariant that a sabotage must violate.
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

/// Returns the seed to try first. This only saves time: if a code change alters what happens in that seed, the other
/// seeds are tried.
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
        // These sabotages break Raft's assumptions, so openraft's own assertions may stop a node first. Such a seed
        // says nothing about the simulation's checks.
        let breaks_raft = matches!(sabotage, Sabotage::EarlySync | Sabotage::UncastVotes | Sabotage::MinorityCommits);
        let is_in_raft = panics.iter().all(|line| line.contains("/openraft-"));
        assert!(breaks_raft && is_in_raft, "{name} causes a panic:\n{report}");
        return None;
    }
    let summary = report.lines().find(|line| line.starts_with(&format!("seed {seed} violates ")));
    assert!(summary.is_some(), "{name} fails without violating an invariant:\n{report}");
    summary.map(str::to_owned)
}

#[test]
fn every_sabotage_violates_its_invariant() {
    for &sabotage in Sabotage::value_variants() {
        let invariant = violated_by(sabotage);
        // With random faults, only about one seed in a hundred needs the guard.
        let scenario = if sabotage == Sabotage::NoGuard { Scenario::LongPartition } else { Scenario::RandomFaults };
        let first = likely_seed(sabotage);
        let seeds = std::iter::once(first).chain((1..=MAX_DETECTION_SEEDS).filter(|seed| *seed != first));
        // In some seeds, another check detects the damage first.
        let mut violations = seeds.filter_map(|seed| violation(seed, scenario, sabotage));
        let found = violations.find(|summary| summary.contains(&format!(" violates {invariant}: ")));
        let Some(summary) = found else {
            panic!("{sabotage:?} does not violate {invariant} in {MAX_DETECTION_SEEDS} seeds")
        };
        println!("{sabotage:?}: {summary}");
    }
}
