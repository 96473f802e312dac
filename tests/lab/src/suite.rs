//! Runs test suites whose cases share an environment, such as a Docker daemon.
//!
//! The environment takes seconds to start and must be torn down at the end, so the standard test harness does not fit.
//! Suites and their cases run sequentially in the given order. Passed, failed and skipped cases are counted separately.
//!
//! Only the cases listed in `JACO_CASES` run. `tests/run` sets that variable, so a plain `cargo test` starts no hosts.

#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Instant;

use crate::announce;
use crate::settings::reproduction_env;

/// The environment that the cases of a suite share.
pub trait Shared: Sized {
    /// Starts the environment. Called once, before the first case. A [`skip`] error skips all cases.
    fn start() -> anyhow::Result<Self>;

    /// Returns text that helps to diagnose a failure, such as the tail of the daemon log.
    fn diagnostics(&self) -> String;

    /// Removes everything that a case left behind. Also called after a failed case.
    fn clear(&mut self) -> anyhow::Result<()>;
}

/// One test case of a suite. [`cases!`](crate::cases) builds a list of them.
pub struct Case<S> {
    /// The case name, without the suite prefix.
    pub name: &'static str,
    /// The test function.
    pub body: fn(&mut S) -> anyhow::Result<()>,
}

/// Builds a list of cases, each named after its function: `cases![module::function,]`. Each case also needs a row in
/// `tests/catalogue`.
#[macro_export]
macro_rules! cases {
    ($($module:ident::$name:ident,)*) => {
        &[$($crate::Case { name: stringify!($name), body: $module::$name },)*]
    };
}

/// The reason why a case cannot run on this machine.
#[derive(Debug)]
struct Skip(String);

impl std::fmt::Display for Skip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Skip {}

/// Returns an error that marks a case as skipped.
pub fn skip(reason: impl Into<String>) -> anyhow::Error {
    Skip(reason.into()).into()
}

/// The result of a case.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed(String),
    Skipped(String),
}

impl Outcome {
    fn of_error(error: &anyhow::Error) -> Outcome {
        match error.downcast_ref::<Skip>() {
            Some(Skip(reason)) => Outcome::Skipped(reason.clone()),
            None => Outcome::Failed(format!("{error:#}")),
        }
    }
}

/// One run of the test binary.
pub struct Run {
    /// The full names of the selected cases, separated by spaces.
    selection: String,
    /// Prints a line. `tests/run` counts results from these lines, so this module's own tests must not print any.
    report: fn(&str),
    passed: usize,
    skipped: usize,
    failed: Vec<String>,
}

impl Run {
    /// Calls `suites`, which passes each suite to [`Run::suite`], and prints the totals. Returns a failure code if any
    /// case failed.
    pub fn main(suites: impl FnOnce(&mut Run)) -> ExitCode {
        let Ok(selection) = std::env::var("JACO_CASES") else {
            announce("No host case was run. Use `make case CASE=name`.");
            return ExitCode::SUCCESS;
        };
        let mut run = Run::new(selection, announce);
        suites(&mut run);
        for name in &run.failed {
            announce(&format!("FAILED {name}; to repeat it: make case CASE={name} {}", reproduction_env()));
        }
        announce(&format!("cases: {} passed, {} failed, {} skipped", run.passed, run.failed.len(), run.skipped));
        if run.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }

    fn new(selection: String, report: fn(&str)) -> Run {
        Run { selection, report, passed: 0, skipped: 0, failed: Vec::new() }
    }

    /// Runs the selected cases of a suite. Its environment is started only if a case needs it.
    pub fn suite<S: Shared>(&mut self, suite: &str, cases: &[Case<S>]) {
        let mut selected = Vec::from_iter(cases.iter().map(|case| (format!("{suite}::{}", case.name), case)));
        selected.retain(|(name, _)| self.selection.split(' ').any(|selected| selected == name));
        if selected.is_empty() {
            return;
        }
        let begin = Instant::now();
        let mut shared = match S::start() {
            Ok(shared) => shared,
            Err(error) => {
                let outcome = Outcome::of_error(&error.context("suite setup failed"));
                for (name, _) in selected {
                    self.record(name, outcome.clone(), begin);
                }
                return;
            }
        };
        (self.report)(&format!(
            "{suite}: {} cases, ready after {:.1} s",
            selected.len(),
            begin.elapsed().as_secs_f64()
        ));
        for (name, case) in selected {
            let begin = Instant::now();
            self.record(name, run_case(case, &mut shared), begin);
        }
    }

    fn record(&mut self, name: String, outcome: Outcome, begin: Instant) {
        let took = begin.elapsed().as_secs_f64();
        match outcome {
            Outcome::Passed => {
                (self.report)(&format!("test {name} ... ok ({took:.1} s)"));
                self.passed += 1;
            }
            Outcome::Skipped(reason) => {
                (self.report)(&format!("SKIPPED {name}: {reason}"));
                self.skipped += 1;
            }
            Outcome::Failed(failure) => {
                (self.report)(&format!("test {name} ... FAILED ({took:.1} s)\n{failure}"));
                self.failed.push(name);
            }
        }
    }
}

/// Runs a case, and then resets the environment for the next one.
fn run_case<S: Shared>(case: &Case<S>, shared: &mut S) -> Outcome {
    let mut outcome = match catch_unwind(AssertUnwindSafe(|| (case.body)(shared))) {
        Ok(Ok(())) => Outcome::Passed,
        Ok(Err(error)) => Outcome::of_error(&error),
        Err(_) => Outcome::Failed("the case panicked, see above".to_owned()),
    };
    if let Outcome::Failed(failure) = &mut outcome {
        *failure += &format!("\n{}", shared.diagnostics());
    }
    let Err(error) = shared.clear() else { return outcome };
    let left = format!("cleanup after the case failed: {error:#}");
    match outcome {
        Outcome::Failed(failure) => Outcome::Failed(format!("{failure}\n{left}")),
        Outcome::Passed | Outcome::Skipped(_) => Outcome::Failed(left),
    }
}
