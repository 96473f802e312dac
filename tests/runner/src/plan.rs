//! Selects the cases for a run, and groups them into steps and shards.
//!
//! A plan depends only on recorded costs, never on a clock, so a commit has the same plan on every machine. Times are
//! in seconds.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::catalogue::{Case, Catalogue, Phase};

/// The time budget of `make test` for fixtures and tests. It excludes lints and the build.
pub const BUDGET: u64 = 20 * 60;

/// Shards are filled up to this duration, so that a machine that takes 1.5 times the recorded costs stays within the
/// 40-minute limit.
const SHARD_TARGET: u64 = 26 * 60;

/// A case of at least this duration gets its own step, so that it can be in a different shard than the rest of its
/// suite.
const LONG_CASE: u64 = 10 * 60;

/// Selects the cost column of the catalogue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// `make test` and `make test-full`.
    Full,
    /// `make soak`.
    Soak,
}

impl Tier {
    /// Returns how many steps run concurrently. Suites mostly wait, so three saturate two cores; in the soak, a fuzzer
    /// needs a whole core.
    pub fn workers(self, phase: Phase) -> usize {
        match (self, phase) {
            (_, Phase::Serial) => 1,
            (Tier::Full, Phase::InProcess | Phase::Parallel) => 3,
            (Tier::Soak, Phase::InProcess | Phase::Parallel) => 2,
        }
    }

    /// Returns the cost of a case, if it belongs to this tier.
    pub fn cost(self, case: &Case) -> Option<u64> {
        match self {
            Tier::Full => case.cost,
            Tier::Soak => case.soak_cost,
        }
    }
}

/// A recently changed file.
#[derive(Debug)]
pub struct Change {
    /// The path relative to the repository root.
    pub path: String,
    /// The file's current content, which shows whether it defines a case.
    pub text: String,
}

/// One command with its own log.
#[derive(Debug, Clone)]
pub struct Step {
    /// The name, which is unique within a plan.
    pub name: String,
    /// A single, simple shell command.
    pub command: String,
    /// When the step runs.
    pub phase: Phase,
    /// The cases that must report a result.
    pub cases: Vec<String>,
    /// The expected duration.
    pub cost: u64,
}

/// A selection of cases, including the cases that they depend on.
#[derive(Debug, Clone)]
pub struct Plan<'a> {
    catalogue: &'a Catalogue,
    /// The tier whose costs apply.
    pub tier: Tier,
    selected: BTreeSet<usize>,
}

impl<'a> Plan<'a> {
    /// Selects the matching cases from both tiers.
    pub fn matching(catalogue: &'a Catalogue, tier: Tier, matches: impl Fn(&Case) -> bool) -> Self {
        let indexes = (0..catalogue.cases.len()).filter(|&index| matches(&catalogue.cases[index]));
        Plan { catalogue, tier, selected: BTreeSet::new() }.with(indexes)
    }

    /// Selects the smoke tests, which every `make test` runs.
    pub fn smoke(catalogue: &'a Catalogue) -> Self {
        Plan::matching(catalogue, Tier::Full, |case| case.is_smoke)
    }

    /// Selects the smoke tests, plus as many other cases as fit into [`BUDGET`]. `changes` must list the most recent
    /// change first.
    pub fn within_budget(catalogue: &'a Catalogue, changes: &[Change], seed: u64) -> Self {
        let cases = &catalogue.cases;
        // Adjacent cases in the catalogue share their setup, so a contiguous range fits more cases than a random
        // sample.
        let mut rotation = Vec::from_iter((0..cases.len()).filter(|&index| cases[index].cost.is_some()));
        let start = seed % rotation.len().max(1) as u64;
        rotation.rotate_left(start as usize);
        let mut affected = rotation.clone();
        affected.retain(|&index| priority(&cases[index], changes).is_some());
        affected.sort_by_cached_key(|&index| priority(&cases[index], changes));

        let smoke = Plan::smoke(catalogue);
        let reserved_for_rotation = BUDGET.saturating_sub(smoke.cost_with_fixtures()) / 3;
        smoke.fill(&affected, BUDGET - reserved_for_rotation).fill(&rotation, BUDGET)
    }

    /// Divides all cases of a tier into shards. A step is never split, because later cases also check what earlier ones
    /// deployed.
    pub fn shards(catalogue: &'a Catalogue, tier: Tier) -> Vec<Self> {
        let empty = Plan::matching(catalogue, tier, |_| false);
        let mut shards: Vec<Self> = Vec::new();
        for group in Plan::matching(catalogue, tier, |case| tier.cost(case).is_some()).groups() {
            let extended = |shard: &Self| shard.with(group.iter().copied());
            match shards.iter_mut().find(|shard| extended(shard).cost() <= SHARD_TARGET) {
                Some(shard) => *shard = extended(shard),
                None => shards.push(extended(&empty)),
            }
        }
        shards
    }

    /// Returns the selected cases in catalogue order.
    pub fn cases(&self) -> impl Iterator<Item = &'a Case> {
        self.selected.iter().map(|&index| &self.catalogue.cases[index])
    }

    /// Returns the arguments for `.ci/install`.
    pub fn fixtures(&self) -> BTreeSet<&'a str> {
        self.cases().flat_map(|case| &case.needs).map(String::as_str).collect()
    }

    /// Returns the steps in the order in which they start.
    pub fn steps(&self) -> Vec<Step> {
        let step = |group: Vec<usize>| {
            let first = &self.catalogue.cases[group[0]];
            let suite = &self.catalogue.suites[first.suite];
            let name = match first.phase {
                _ if self.is_separate(first) => first.name.replace("::", "-"),
                Phase::Serial => format!("{}-serial", suite.name),
                Phase::InProcess | Phase::Parallel => suite.name.clone(),
            };
            let cases = group.iter().map(|&index| self.catalogue.cases[index].name.clone()).collect();
            Step { name, command: suite.command.clone(), phase: first.phase, cases, cost: self.group_cost(&group) }
        };
        self.groups().into_iter().map(step).collect()
    }

    /// Returns the expected duration, given that each step runs on the first free worker of its phase.
    pub fn cost(&self) -> u64 {
        let mut phases: BTreeMap<Phase, Vec<u64>> = BTreeMap::new();
        for group in self.groups() {
            let phase = self.catalogue.cases[group[0]].phase;
            let workers = phases.entry(phase).or_insert_with(|| vec![0; self.tier.workers(phase)]);
            workers.sort_unstable();
            workers[0] += self.group_cost(&group);
        }
        phases.values().filter_map(|workers| workers.iter().max()).sum()
    }

    /// Returns the expected duration on a machine that has none of the fixtures installed.
    pub fn cost_with_fixtures(&self) -> u64 {
        self.cost() + self.fixtures().into_iter().map(|name| self.catalogue.fixtures[name]).sum::<u64>()
    }

    fn with(&self, indexes: impl IntoIterator<Item = usize>) -> Self {
        let mut plan = self.clone();
        for index in indexes {
            plan.selected.extend(std::iter::successors(Some(index), |&index| self.catalogue.cases[index].after));
        }
        plan
    }

    fn fill(self, candidates: &[usize], limit: u64) -> Self {
        candidates.iter().fold(self, |plan, &index| {
            let extended = plan.with([index]);
            if extended.cost_with_fixtures() <= limit { extended } else { plan }
        })
    }

    /// Returns the cases of each step. The longest parallel steps come first, so that the workers finish together.
    fn groups(&self) -> Vec<Vec<usize>> {
        let mut groups: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (&index, case) in self.selected.iter().zip(self.cases()) {
            groups.entry((case.phase, case.suite, self.is_separate(case).then_some(index))).or_default().push(index);
        }
        let mut groups = Vec::from_iter(groups.into_values());
        groups.sort_by_cached_key(|group| {
            let phase = self.catalogue.cases[group[0]].phase;
            (phase, (phase != Phase::Serial).then(|| Reverse(self.group_cost(group))))
        });
        groups
    }

    fn is_separate(&self, case: &Case) -> bool {
        self.case_cost(case) >= LONG_CASE && case.after.is_none()
    }

    fn group_cost(&self, group: &[usize]) -> u64 {
        let Catalogue { suites, cases, .. } = self.catalogue;
        suites[cases[group[0]].suite].setup + group.iter().map(|&index| self.case_cost(&cases[index])).sum::<u64>()
    }

    /// Falls back to the other tier's cost, because such a case runs when it is named or when another case depends on
    /// it.
    fn case_cost(&self, case: &Case) -> u64 {
        self.tier.cost(case).or(case.cost).or(case.soak_cost).unwrap_or_default()
    }
}

/// Returns a case's priority, where lower is more urgent. Cases whose own file changed come first, then those whose
/// suite or covered paths changed, each ordered by recency.
fn priority(case: &Case, changes: &[Change]) -> Option<usize> {
    let (suite, function) = case.name.split_once("::")?;
    let (definition, suite_files) = (format!("{function}("), format!("tests/lab/tests/{suite}"));
    let defines = |change: &Change| change.path.starts_with("tests/") && change.text.contains(&definition);
    let is_covered =
        |change: &Change| case.covers.iter().chain([&suite_files]).any(|prefix| change.path.starts_with(prefix));
    changes.iter().map(defines).chain(changes.iter().map(is_covered)).position(|matches| matches)
}
