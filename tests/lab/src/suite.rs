//! Runs suites, whose cases share an environment such as an engine.
//!
//! The environment takes seconds to start and must be removed at the end, so the usual harness does not fit. Suites and their cases run one
//! after the other in the given order. A case passes, fails or is skipped, and each is counted as that.
//!
//! Only the cases that `JACO_CASES` names are run. `tests/run` sets it, so a plain `cargo test` starts no host.

#[cfg(test)]
mod tests;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::Instant;

use crate::announce;
use crate::settings::variables;

/// The environment that the cases of a suite share.
pub trait Shared: Sized {
    /// Starts the environment. Called once, before the first case. With an error of [`skip`] all cases are skipped.
    fn start() -> anyhow::Result<Self>;

    /// Text that helps to understand a failure, such as the end of the daemon's log.
    fn evidence(&self) -> String;

    /// Removes everything that a case has left behind. Called after failed cases, too.
    fn clear(&mut self) -> anyhow::Result<()>;
}

/// One test of a suite. [`cases!`](crate::cases) makes a list of them.
pub struct Case<S> {
    /// Its name in the suite.
    pub name: &'static str,
    /// The test.
    pub body: fn(&mut S) -> anyhow::Result<()>,
}

/// Lists functions as cases with the same names: `cases![module::function,]`. Each also needs a row in `tests/catalogue`.
#[macro_export]
macro_rules! cases {
    ($($module:ident::$name:ident,)*) => {
        &[$($crate::Case { name: stringify!($name), body: $module::$name },)*]
    };
}

/// The reason why a case cannot run here.
#[derive(Debug)]
struct Skip(String);

impl std::fmt::Display for Skip {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Skip {}

/// The error with which a case ends as skipped.
pub fn skip(reason: impl Into<String>) -> anyhow::Error {
    Skip(reason.into()).into()
}

/// How a case has ended.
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

/// One run of a test program.
pub struct Run {
    /// Full names, separated by spaces.
    selection: String,
    /// Prints a line. `tests/run` counts by these lines, so the tests of this module must not print any.
    report: fn(&str),
    passed: usize,
    skipped: usize,
    failed: Vec<String>,
}

impl Run {
    /// Calls `suites`, which passes each suite to [`Run::suite`], and prints the counts. Fails when a case has failed.
    pub fn main(suites: impl FnOnce(&mut Run)) -> ExitCode {
        let Ok(selection) = std::env::var("JACO_CASES") else {
            announce("No host case was run. Use `make case CASE=name`.");
            return ExitCode::SUCCESS;
        };
        let mut run = Run::new(selection, announce);
        suites(&mut run);
        for name in &run.failed {
            announce(&format!("FAILED {name}; to repeat it: make case CASE={name} {}", variables()));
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
                let outcome = Outcome::of_error(&error.context("its suite could not begin"));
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

/// Runs a case, and clears the environment for the next one.
fn run_case<S: Shared>(case: &Case<S>, shared: &mut S) -> Outcome {
    let mut outcome = match catch_unwind(AssertUnwindSafe(|| (case.body)(shared))) {
        Ok(Ok(())) => Outcome::Passed,
        Ok(Err(error)) => Outcome::of_error(&error),
        Err(_) => Outcome::Failed("it panicked, see above".to_owned()),
    };
    if let Outcome::Failed(failure) = &mut outcome {
        *failure += &format!("\n{}", shared.evidence());
    }
    let Err(error) = shared.clear() else { return outcome };
    let left = format!("it left something behind: {error:#}");
    match outcome {
        Outcome::Failed(failure) => Outcome::Failed(format!("{failure}\n{left}")),
        Outcome::Passed | Outcome::Skipped(_) => Outcome::Failed(left),
    }
}
