//! Runs steps, each with a timeout and a log. The logs are the only record of results.

use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::Context;
use jaco_runner::outcome::{Outcome, footer};
use jaco_runner::plan::{Step, Tier};

use crate::git;

/// Every command selects the whole workspace. A subset would resolve different features, and recompile the
/// dependencies.
const CARGO_TEST: &str = "test --locked --workspace --quiet";

/// The settings that all steps of a run share.
pub(crate) struct Executor {
    pub(crate) logs: PathBuf,
    tier: Tier,
    pub(crate) seed: u64,
    revision: String,
    /// Set once the working tree has differed from `revision`. From then on, the binaries may have been built from
    /// other code.
    was_edited: AtomicBool,
    allowed_skips: String,
    /// Whether a skip that is not in `tests/allowed-skips` fails its step.
    pub(crate) is_strict: bool,
    pub(crate) started: Instant,
}

impl Executor {
    pub(crate) fn new(logs: PathBuf, tier: Tier) -> anyhow::Result<Executor> {
        let allowed_skips = std::fs::read_to_string("tests/allowed-skips").context("tests/allowed-skips")?;
        Ok(Executor {
            logs,
            tier,
            seed: git::seed()?,
            revision: git::revision()?,
            was_edited: AtomicBool::new(false),
            allowed_skips,
            is_strict: std::env::var("CI").is_ok_and(|value| value == "true"),
            started: Instant::now(),
        })
    }

    pub(crate) fn log_path(&self, step: &Step) -> PathBuf {
        self.logs.join(format!("{}.log", step.name))
    }

    /// Returns the step's log, which is empty if the step has not started.
    pub(crate) fn log(&self, step: &Step) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log_path(step)).unwrap_or_default()).into_owned()
    }

    pub(crate) fn outcome(&self, step: &Step) -> Outcome {
        Outcome::of(&self.log(step), &step.cases, self.is_strict.then_some(&self.allowed_skips))
    }

    /// Whether the step has passed on exactly this commit.
    pub(crate) fn is_complete(&self, step: &Step) -> bool {
        let outcome = self.outcome(step);
        outcome.errors.is_empty() && outcome.revision == self.revision && !self.revision.ends_with(git::DIRTY)
    }

    /// Runs the steps that are not complete, phase by phase.
    pub(crate) fn run_all(&self, steps: &[Step]) {
        for phase in steps.chunk_by(|first, second| first.phase == second.phase) {
            let next = AtomicUsize::new(0);
            let worker = || {
                while let Some(step) = phase.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if self.is_complete(step) {
                        println!("{}: already passed on this commit", step.name);
                    } else {
                        self.run(step);
                    }
                }
            };
            std::thread::scope(|scope| (0..self.tier.workers(phase[0].phase)).for_each(|_| drop(scope.spawn(worker))));
        }
    }

    /// Runs a step, and returns whether it passed.
    pub(crate) fn run(&self, step: &Step) -> bool {
        println!("{} {}: started", format_duration(self.started.elapsed().as_secs()), step.name);
        if let Err(error) = self.run_to_log(step) {
            println!("{}: {error:#}", step.name);
        }
        let has_passed = self.outcome(step).errors.is_empty();
        let result = if has_passed { "ok" } else { "FAILED" };
        println!("{} {}: {result}", format_duration(self.started.elapsed().as_secs()), step.name);
        has_passed
    }

    fn run_to_log(&self, step: &Step) -> anyhow::Result<()> {
        let started = Instant::now();
        std::fs::create_dir_all(&self.logs)?;
        let mut log = File::create(self.log_path(step))?;
        // `timeout` runs its own process group, which Ctrl-C does not reach, so `setpriv` signals it when the runner
        // exits.
        let status = self
            .command("setpriv", step)
            .args(["--pdeathsig", "TERM", "timeout", "--verbose", "--kill-after=1m"])
            .arg((3 * step.cost + 600).to_string())
            // A shell starts background jobs with SIGINT ignored, and some tests send it.
            .args(["sh", "-c", &format!("exec env --default-signal=INT,QUIT {}", step.command)])
            .env("JACO_LAB", format!("test-{:.20}", step.name.replace('_', "-")))
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log.try_clone()?)
            .status()
            .context("cannot run setpriv, which is part of util-linux")?;
        self.was_edited.fetch_or(git::revision()? != self.revision, Ordering::Relaxed);
        let revision = if self.was_edited.load(Ordering::Relaxed) { "edited" } else { &self.revision };
        Ok(log.write_all(footer(status.success(), started.elapsed().as_secs(), revision).as_bytes())?)
    }

    /// Runs a step without a log or a timeout. Returns whether its command succeeded.
    pub(crate) fn run_on_terminal(&self, step: &Step) -> anyhow::Result<bool> {
        Ok(self.command("sh", step).args(["-c", &step.command]).status()?.success())
    }

    fn command(&self, program: &str, step: &Step) -> Command {
        let cargo = std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned());
        let mut command = Command::new(program);
        command
            .env("CARGO_TEST", format!("{cargo} {CARGO_TEST}"))
            .env("CARGO", cargo)
            .env("JACO_CASES", step.cases.join(" "))
            .env("JACO_SEED", self.seed.to_string())
            .env("PROPTEST_RNG_SEED", self.seed.to_string());
        match self.tier {
            Tier::Full => command.env_remove("JACO_SOAK"),
            Tier::Soak => command.env("JACO_SOAK", "1"),
        };
        command
    }
}

/// Formats seconds as `minutes:seconds`.
pub(crate) fn format_duration(seconds: u64) -> String {
    format!("{}:{:02}", seconds / 60, seconds % 60)
}
