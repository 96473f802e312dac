//! Prints plans and results.

use jaco_runner::outcome::{Outcome, without_passed_binaries};
use jaco_runner::plan::{Plan, Step};

use crate::executor::{Executor, format_duration};

const MAX_LOG_LINES: usize = 300;

pub(crate) fn print_plan(title: &str, plan: &Plan<'_>) {
    println!(
        "{title}: {}, or {} with its fixtures",
        format_duration(plan.cost()),
        format_duration(plan.cost_with_fixtures())
    );
    for step in plan.steps() {
        println!("  {} ({})\n    {}", step.name, format_duration(step.cost), step.cases.join("\n    "));
    }
}

/// Prints the logs of failed steps, the skipped tests and the summary table. Returns whether all steps passed.
pub(crate) fn print_results(executor: &Executor, steps: &[Step]) -> bool {
    let outcomes = Vec::from_iter(steps.iter().map(|step| (step, executor.outcome(step))));
    let mut total = Outcome { seconds: executor.started.elapsed().as_secs(), ..Outcome::default() };
    for (step, outcome) in &outcomes {
        total.passed += outcome.passed;
        total.failed += outcome.failed;
        total.skips.extend_from_slice(&outcome.skips);
        total.errors.extend(outcome.errors.iter().map(|error| format!("{}: {error}", step.name)));
        if !outcome.errors.is_empty() {
            println!("\n== The end of {}:", executor.log_path(step).display());
            let log = executor.log(step);
            let lines = without_passed_binaries(&log);
            lines.iter().skip(lines.len().saturating_sub(MAX_LOG_LINES)).for_each(|line| println!("{line:.600}"));
        }
    }
    println!();
    total.skips.iter().for_each(|skip| println!("SKIPPED {skip}"));
    total.errors.iter().for_each(|error| println!("FAILED {error}"));
    println!("\nJACO_SEED={}, logs in {}", executor.seed, executor.logs.display());
    println!("STEP                      PLANNED    TIME  PASSED  FAILED SKIPPED  RESULT");
    for (step, outcome) in &outcomes {
        print_row(&step.name, &if step.cases.is_empty() { String::new() } else { format_duration(step.cost) }, outcome);
    }
    print_row("all", "", &total);
    println!("{} passed, {} failed, {} skipped", total.passed, total.failed, total.skips.len());
    total.errors.is_empty()
}

fn print_row(name: &str, planned: &str, outcome: &Outcome) {
    let Outcome { passed, failed, skips, seconds, errors, .. } = outcome;
    let result = if errors.is_empty() { "ok" } else { "FAILED" };
    println!(
        "{name:<25.25} {planned:>7} {:>7} {passed:>7} {failed:>7} {:>7}  {result}",
        format_duration(*seconds),
        skips.len()
    );
}
