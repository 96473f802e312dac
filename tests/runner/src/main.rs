//! Runs the tests listed in `tests/catalogue`. `tests/run` builds this binary, and starts it in the repository root.

#![allow(clippy::print_stderr)] // The runner reports to the terminal.

/// Replaces the standard macro, which panics on a closed pipe, as in `tests/run status | head`.
macro_rules! println {
    ($($argument:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($argument)*);
    }};
}

mod executor;
mod git;
mod report;

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context, bail, ensure};
use jaco_runner::catalogue::{Catalogue, Phase};
use jaco_runner::plan::{Plan, Step, Tier};

use executor::{Executor, format_duration};

const USAGE: &str = "usage: tests/run [test | full [SHARD] | soak [SHARD] | case WORD… | plan [full|soak] | status]";
const LOGS: &str = "target/test-logs";
const DIRTY_TREE: &str = "The working tree has uncommitted changes, so the results are not valid for any commit.";
const BUILD: &str = "$CARGO build --locked --workspace --bin jacod --bin jaco --bin jaco-lab --bin jaco-drbd-lab";

/// Prefixes of the environment variables that shorten a case. A shard that ran with them would not be a complete pass.
const SHORTCUTS: [&str; 4] = ["JACO_SOAK_", "JACO_CRASH_ROUNDS", "JACO_SIM_SEEDS", "JACO_RELEASE"];

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match run(&Vec::from_iter(arguments.iter().map(String::as_str))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether everything passed.
fn run(arguments: &[&str]) -> anyhow::Result<bool> {
    let catalogue = &Catalogue::parse(&std::fs::read_to_string("tests/catalogue").context("tests/catalogue")?)?;
    let tier = |name| if name == "soak" { Tier::Soak } else { Tier::Full };
    match *arguments {
        [] | ["test"] => run_within_budget(catalogue),
        [name @ ("full" | "soak")] => run_shards(shards(catalogue, tier(name))?, None),
        [name @ ("full" | "soak"), number] => run_shards(shards(catalogue, tier(name))?, Some(number)),
        ["case", ref words @ ..] => run_named(catalogue, words),
        ["status"] => Ok(print_status(&shards(catalogue, Tier::Full)?) & print_status(&shards(catalogue, Tier::Soak)?)),
        ["plan"] => {
            report::print_plan("make test", &Plan::within_budget(catalogue, &git::changes()?, git::seed()?));
            Ok(true)
        }
        ["plan", name @ ("full" | "soak")] => {
            shards(catalogue, tier(name))?.iter().for_each(|shard| report::print_plan(&shard.command, &shard.plan));
            Ok(true)
        }
        _ => bail!(USAGE),
    }
}

/// Fails with the reason if this machine cannot run the cases that need lab hosts.
fn require_hosts() -> anyhow::Result<()> {
    let output = Command::new(".ci/install").arg("--check").output().context(".ci/install")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout).trim());
    Ok(())
}

fn preparation(name: &str, command: &str) -> Step {
    // The cost only sets the timeout, which must allow for an uncached build.
    Step { name: name.to_owned(), command: command.to_owned(), phase: Phase::Serial, cases: Vec::new(), cost: 20 * 60 }
}

fn install(plan: &Plan<'_>, options: &str) -> Step {
    preparation("install", &format!(".ci/install {options} {}", Vec::from_iter(plan.fixtures()).join(" ")))
}

/// Returns the steps that run before the tests, concurrently with the installation.
fn build_steps() -> [Step; 2] {
    [preparation("lints", "tests/check-rust"), preparation("build", &format!("{BUILD} --tests"))]
}

/// Installs and builds, and then runs the plan. Nothing is compiled while a test runs.
fn run_plan(executor: &Executor, plan: &Plan<'_>, install: &Step) -> bool {
    println!("The logs are in {}", executor.logs.display());
    let mut steps = vec![install.clone()];
    let is_prepared = std::thread::scope(|scope| {
        // Downloads mostly wait for I/O, so they run concurrently with the compiler.
        let installed = scope.spawn(|| executor.run(install));
        let is_built = build_steps().iter().inspect(|&step| steps.push(step.clone())).all(|step| executor.run(step));
        installed.join().unwrap_or(false) && is_built
    });
    if is_prepared {
        executor.run_all(&plan.steps());
        steps.extend(plan.steps());
    }
    report::print_results(executor, &steps)
}

fn run_within_budget(catalogue: &Catalogue) -> anyhow::Result<bool> {
    let executor = Executor::new(Path::new(LOGS).join("test"), Tier::Full)?;
    if executor.logs.exists() {
        std::fs::remove_dir_all(&executor.logs).with_context(|| executor.logs.display().to_string())?;
    }
    let (plan, install) = match require_hosts() {
        Ok(()) => {
            let plan = Plan::within_budget(catalogue, &git::changes()?, executor.seed);
            executor.run_on_terminal(&install(&plan, "--list"))?;
            (plan.clone(), install(&plan, ""))
        }
        Err(reason) => {
            println!("Installing nothing, and running only lints and in-process tests: {reason}.");
            let plan = Plan::matching(catalogue, Tier::Full, |case| case.is_smoke && case.phase == Phase::InProcess);
            (plan, preparation("hosts", "echo \"SKIPPED hosts: $(.ci/install --check)\""))
        }
    };
    let has_passed = run_plan(&executor, &plan, &install);

    let deferred = catalogue.cases.iter().filter(|case| plan.cases().all(|planned| planned.name != case.name));
    let deferred = Vec::from_iter(deferred.map(|case| format!("{}\n", case.name)));
    let list = executor.logs.join("deferred");
    std::fs::write(&list, deferred.concat())?;
    println!("{} deferred to `make test-full` and `make soak`, listed in {}", deferred.len(), list.display());
    Ok(has_passed)
}

struct Shard<'a> {
    /// The command that runs this shard.
    command: String,
    plan: Plan<'a>,
    executor: Executor,
}

impl Shard<'_> {
    fn incomplete_steps(&self) -> Vec<String> {
        let steps = [install(&self.plan, "")].into_iter().chain(build_steps()).chain(self.plan.steps());
        steps.filter(|step| !self.executor.is_complete(step)).map(|step| step.name).collect()
    }
}

fn shards(catalogue: &Catalogue, tier: Tier) -> anyhow::Result<Vec<Shard<'_>>> {
    let target = match tier {
        Tier::Full => "test-full",
        Tier::Soak => "soak",
    };
    let logs = Path::new(LOGS).join(git::revision()?);
    let shard = |(plan, number)| {
        let mut executor = Executor::new(logs.join(format!("{target}-{number}")), tier)?;
        executor.is_strict = true;
        Ok(Shard { command: format!("make {target} SHARD={number}"), plan, executor })
    };
    Plan::shards(catalogue, tier).into_iter().zip(1..).map(shard).collect()
}

fn run_shards(mut shards: Vec<Shard<'_>>, only: Option<&str>) -> anyhow::Result<bool> {
    let range = match only.map(str::parse::<usize>) {
        None => 0..shards.len(),
        Some(Ok(number)) if (1..=shards.len()).contains(&number) => number - 1..number,
        Some(_) => bail!("SHARD must be a number from 1 to {}", shards.len()),
    };
    for name in std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned()) {
        let is_shortcut = SHORTCUTS.iter().any(|prefix| name.starts_with(prefix));
        ensure!(!is_shortcut, "{name} shortens a case. Unset it, or use `make case`");
    }
    require_hosts()?;
    let is_dirty = || anyhow::Ok(git::revision()?.ends_with(git::DIRTY));
    if is_dirty()? {
        println!("{DIRTY_TREE}");
    }
    let mut has_passed = true;
    for shard in shards[range].iter_mut().filter(|shard| !shard.incomplete_steps().is_empty()) {
        println!("== {}: about {} after the build", shard.command, format_duration(shard.plan.cost()));
        println!("After an interruption, the same command resumes it.");
        shard.executor.started = std::time::Instant::now();
        shard.executor.run_on_terminal(&install(&shard.plan, "--list"))?;
        has_passed &= run_plan(&shard.executor, &shard.plan, &install(&shard.plan, ""));
    }
    if is_dirty()? {
        println!("{DIRTY_TREE}");
    } else {
        print_status(&shards);
    }
    Ok(has_passed)
}

/// Prints the status of each shard. Returns whether every shard has passed on this commit.
fn print_status(shards: &[Shard<'_>]) -> bool {
    for shard in shards {
        match shard.incomplete_steps().join(", ").as_str() {
            "" => println!("{}: passed", shard.command),
            _ if !shard.executor.logs.exists() => println!("{}: not run", shard.command),
            steps => println!("{}: incomplete: {steps}", shard.command),
        }
    }
    shards.iter().all(|shard| shard.incomplete_steps().is_empty())
}

fn run_named(catalogue: &Catalogue, words: &[&str]) -> anyhow::Result<bool> {
    let tier = if std::env::var("JACO_SOAK").is_ok_and(|value| !value.is_empty()) { Tier::Soak } else { Tier::Full };
    let is_in_tier = |case: &_| tier == Tier::Soak || tier.cost(case).is_some();
    if words.is_empty() {
        catalogue.cases.iter().for_each(|case| println!("{}", case.name));
        eprintln!("Set CASE to one of these names, or to a part of it.");
        return Ok(true);
    }
    for word in words {
        let matches = Vec::from_iter(catalogue.cases.iter().filter(|case| case.name.contains(word)));
        ensure!(!matches.is_empty(), "no case of tests/catalogue matches {word}. `make case` lists them");
        ensure!(matches.into_iter().any(is_in_tier), "{word} matches only cases of `make soak`. Add JACO_SOAK=1");
    }
    let is_named = |name: &str| words.iter().any(|word| name.contains(word));
    let plan = Plan::matching(catalogue, tier, |case| is_in_tier(case) && is_named(&case.name));
    let executor = Executor::new(LOGS.into(), tier)?;
    if plan.cases().any(|case| case.phase != Phase::InProcess) {
        require_hosts()?;
        for step in [install(&plan, ""), preparation("build", &format!("{BUILD} --test lab"))] {
            ensure!(executor.run_on_terminal(&step)?, "the {} failed", step.name);
        }
    }
    plan.steps().iter().try_fold(true, |has_passed, step| Ok(executor.run_on_terminal(step)? && has_passed))
}
