//! Checks that `tests/catalogue` is complete, and that the runs planned from it stay within their budgets. Times are in
//! seconds.

use std::collections::BTreeSet;
use std::path::Path;

use jaco_runner::catalogue::Catalogue;
use jaco_runner::plan::{Change, Plan, Tier};

use crate::workspace::{git_grep, workspace_root};

/// Including a clean build, this keeps `make test` under 48 minutes on two 2 GHz cores. Never raise it.
const MAX_TEST: u64 = 20 * 60;
/// The rest of `MAX_TEST` is for the cases selected by recent changes and by rotation.
const MAX_SMOKE: u64 = 13 * 60;
const MAX_SHARD: u64 = 40 * 60;
const MAX_ENDURANCE_SHARD: u64 = 75 * 60;
const MAX_FULL_SHARDS: usize = 4;

fn read(file: &str) -> String {
    std::fs::read_to_string(workspace_root().join(file)).unwrap()
}

fn catalogue() -> Catalogue {
    Catalogue::parse(&read("tests/catalogue")).unwrap()
}

#[test]
fn the_catalogue_has_the_cases_of_each_suite_in_their_order() {
    let catalogue = catalogue();
    let files = git_grep(&["--untracked", "-lF", "= cases![", "--", "tests/lab/tests"]);
    assert!(!files.is_empty());
    for file in files.lines() {
        let prefix = format!("{}::", Path::new(file).file_stem().unwrap().display());
        let text = read(file);
        let list = text.split("= cases![").nth(1).unwrap().split("];").next().unwrap();
        let defined = Vec::from_iter(list.split(',').filter_map(|entry| Some(entry.rsplit_once("::")?.1)));
        let listed = Vec::from_iter(catalogue.cases.iter().filter_map(|case| case.name.strip_prefix(&prefix)));
        assert_eq!(defined, listed, "{file} (left) and tests/catalogue (right) differ");
    }
}

#[test]
fn every_function_of_a_shell_suite_is_a_case_or_is_called() {
    let text = git_grep(&["--untracked", "-hI", "", "--", "tests/systemd", "tests/kernel", "tests/catalogue"]);
    for definition in git_grep(&["--untracked", "-hoE", r"^\w+\(", "--", "tests/systemd/cases", "tests/kernel"]).lines()
    {
        let name = definition.trim_end_matches('(');
        assert!(text.matches(name).count() > 1, "{name} has no row in tests/catalogue");
    }
}

#[test]
fn the_catalogue_has_every_fuzz_target() {
    let found = git_grep(&["--untracked", "-hoE", "fn fuzz_[a-z0-9_]+", "--", "*.rs"]).replace("fn fuzz_", "fuzz::");
    let listed = catalogue().cases.into_iter().map(|case| case.name).filter(|name| name.starts_with("fuzz::"));
    assert_eq!(BTreeSet::from_iter(found.lines().map(str::to_owned)), BTreeSet::from_iter(listed));
}

#[test]
fn every_covered_path_exists() {
    let files = git_grep(&["--untracked", "-l", ""]);
    for prefix in BTreeSet::from_iter(catalogue().cases.into_iter().flat_map(|case| case.covers)) {
        assert!(files.lines().any(|file| file.starts_with(&prefix)), "tests/catalogue: no path begins with {prefix}");
    }
}

#[test]
fn the_smoke_set_is_capped() {
    let cost = Plan::smoke(&catalogue()).cost_with_fixtures();
    assert!(cost <= MAX_SMOKE, "the smoke set costs {cost} s. Make a case cheaper, or remove its `smoke`");
}

#[test]
fn every_plan_keeps_the_budget_and_the_rotation_reaches_every_case() {
    let catalogue = catalogue();
    let everything = [Change { path: "tests/all".to_owned(), text: git_grep(&["-h", "fn ", "--", "tests/lab/tests"]) }];
    let check = |changes: &[Change], seed: usize| {
        let plan = Plan::within_budget(&catalogue, changes, seed as u64);
        assert!(plan.cost_with_fixtures() <= MAX_TEST, "seed {seed} costs {} s", plan.cost_with_fixtures());
        assert_eq!(plan.steps().last().unwrap().name, "application-serial");
        BTreeSet::from_iter(plan.cases().map(|case| &case.name))
    };
    let mut reached = check(&everything, 0);
    for (seed, case) in catalogue.cases.iter().filter(|case| case.cost.is_some()).enumerate() {
        // Building a release takes longer than the budget left after the smoke tests, so only `make test-full` runs
        // those cases.
        if !reached.contains(&case.name) && case.needs.iter().all(|need| need != "last-release") {
            reached.extend(check(&[], seed));
            assert!(reached.contains(&case.name), "{} is over budget. Split it, or move it to the soak", case.name);
        }
    }
}

#[test]
fn the_shards_have_every_case_and_keep_their_limits() {
    let catalogue = catalogue();
    let [full, soak] = [Tier::Full, Tier::Soak].map(|tier| {
        let shards = Plan::shards(&catalogue, tier);
        for case in catalogue.cases.iter().filter(|case| tier.cost(case).is_some()) {
            assert!(shards.iter().flat_map(Plan::cases).any(|planned| planned.name == case.name), "{}", case.name);
        }
        shards
    });
    assert!(full.len() <= MAX_FULL_SHARDS, "`make test-full` has {} shards", full.len());
    assert!(full.iter().all(|shard| shard.cost() <= MAX_SHARD), "see `tests/run plan full`");
    match Vec::from_iter(soak.iter().filter(|shard| shard.cost() > MAX_SHARD))[..] {
        [] => {}
        [endurance] if endurance.cases().count() == 1 && endurance.cost() <= MAX_ENDURANCE_SHARD => {}
        _ => panic!("only one endurance case may exceed a shard; see `tests/run plan soak`"),
    }
}
