//! Runs `jaco-sim`: simulates clusters from many seeds on several threads, and stops at the first seed that fails.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use clap::Parser;
use clap::ValueEnum;
use jaco_sim::{Sabotage, Scenario};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

/// Runs simulated clusters and breaks them.
#[derive(Parser)]
struct Arguments {
    /// How many seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first of them.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Threads; by default one for each processor.
    #[arg(long)]
    threads: Option<usize>,
    /// What happens to the clusters.
    #[arg(long, value_enum, default_value_t = Scenario::RandomFaults)]
    scenario: Scenario,
    /// Break this, to see that it is noticed.
    #[arg(long, value_enum)]
    sabotage: Option<Sabotage>,
    /// Run the one seed in this process: each has one of its own, since tokio counts the runtimes of a process and its choices follow from
    /// the count.
    #[arg(long, hide = true)]
    here: bool,
    /// Print the random faults, each with its weight, and run nothing.
    #[arg(long)]
    faults: bool,
    /// Print what each seed did.
    #[arg(long)]
    verbose: bool,
    /// With `--here`: have the nodes say on standard error what they do, in simulated time, e.g. `openraft=debug,jaco_controlplane=info`.
    #[arg(long)]
    log: Option<Targets>,
}

#[derive(Default)]
struct Totals {
    passed: u64,
    entries: u64,
    operations: u64,
    undecided: u64,
    watched: u64,
    exclusive_starts: u64,
    migrations: u64,
    aborts: u64,
    spares: u64,
    moves: u64,
    volume_moves: u64,
    put_back: u64,
    copied: u64,
    /// The report of each seed that failed, by its position in the order of the seeds.
    failed: BTreeMap<u64, String>,
}

impl Totals {
    /// Adds what a seed printed: numbers with their names.
    fn add(&mut self, printed: &str) {
        let number = |name: &str| {
            let found = printed.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
            found.and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
        };
        self.passed += 1;
        self.entries += number("entries");
        self.operations += number("operations");
        self.undecided += number("undecided");
        self.watched += number("watched");
        self.exclusive_starts += number("exclusive_starts");
        self.migrations += number("migrations");
        self.aborts += number("aborts");
        self.spares += number("spares");
        self.moves += number("moves");
        self.volume_moves += number("volume_moves");
        self.put_back += number("put_back");
        self.copied += number("copied");
    }
}

/// The time of a run, as its trace has it.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        jaco_sim::elapsed().map_or(Ok(()), |elapsed| write!(writer, "{:>10.3}", elapsed.as_secs_f64()))
    }
}

/// Sends the log of everything in this process to standard error.
fn log_to_standard_error(targets: Targets) {
    let lines =
        tracing_subscriber::fmt::layer().with_timer(SimulatedTime).with_ansi(false).with_writer(std::io::stderr);
    tracing_subscriber::registry().with(targets).with(lines).init();
}

/// Runs one seed in this process, and prints the result.
fn here(seed: u64, scenario: Scenario, sabotage: Option<Sabotage>) -> ExitCode {
    let (text, code) = match jaco_sim::run(seed, scenario, sabotage) {
        Ok(passed) => (passed.to_string(), ExitCode::SUCCESS),
        Err(failed) => (failed.to_string(), ExitCode::FAILURE),
    };
    // A closed output is no failure of the simulation.
    let _ = writeln!(std::io::stdout().lock(), "{text}");
    code
}

/// The arguments that choose this scenario and sabotage. A default needs none.
fn options(scenario: Scenario, sabotage: Option<Sabotage>) -> Vec<String> {
    let mut options = Vec::new();
    if let Some(value) = scenario.to_possible_value().filter(|_| scenario != Scenario::RandomFaults) {
        options.extend(["--scenario".to_owned(), value.get_name().to_owned()]);
    }
    if let Some(value) = sabotage.and_then(|sabotage| sabotage.to_possible_value()) {
        options.extend(["--sabotage".to_owned(), value.get_name().to_owned()]);
    }
    options
}

/// Runs one seed in a process of its own. Returns its output, or how it failed.
fn apart(seed: u64, scenario: Scenario, sabotage: Option<Sabotage>) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("seed {seed} cannot be run: {error}");
    let program = std::env::current_exe().map_err(failed)?;
    let options = options(scenario, sabotage);
    let again = if options.is_empty() {
        format!("make sim SEEDS=1 SEED={seed}")
    } else {
        format!("{} --seeds 1 --seed {seed} {}", program.display(), options.join(" "))
    };
    let mut command = std::process::Command::new(&program);
    let output = command.args(["--here", "--seed", &seed.to_string()]).args(&options).output().map_err(failed)?;
    let text = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    // tokio catches the panic of a task, and the run goes on. Only the message on standard error shows it.
    if !errors.is_empty() {
        return Err(format!("{text}\n{errors}seed {seed} crashed; again: {again}"));
    }
    if !output.status.success() {
        return Err(format!("{text}\nseed {seed} ended with {}; again: {again}", output.status));
    }
    Ok(text)
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.faults {
        // A closed output is no failure of the simulation.
        let _ = write!(std::io::stdout().lock(), "{}", jaco_sim::faults());
        return ExitCode::SUCCESS;
    }
    if arguments.here {
        if let Some(targets) = arguments.log {
            log_to_standard_error(targets);
        }
        return here(arguments.seed, arguments.scenario, arguments.sabotage);
    }
    let begun = Instant::now();
    let threads = arguments.threads.or_else(|| std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
    let (next, stop, totals) = (AtomicU64::new(0), AtomicBool::new(false), Mutex::new(Totals::default()));
    let is_terminal = std::io::stderr().is_terminal();
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let count = next.fetch_add(1, Ordering::Relaxed);
                    if count >= arguments.seeds {
                        return;
                    }
                    let seed = arguments.seed.wrapping_add(count);
                    let ended = apart(seed, arguments.scenario, arguments.sabotage);
                    let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                    match ended {
                        Ok(passed) => {
                            totals.add(&passed);
                            if arguments.verbose {
                                say(&format!("seed {seed}: {passed}\n"));
                            }
                        }
                        Err(failed) => {
                            stop.store(true, Ordering::Relaxed);
                            totals.failed.insert(count, failed);
                        }
                    }
                    if is_terminal {
                        say(&format!("\r{} of {} seeds passed", totals.passed, arguments.seeds));
                    }
                }
            });
        }
    });
    if is_terminal {
        say("\n");
    }
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    // Every earlier seed has run to its end, so the first failure does not depend on which thread was faster.
    if let Some(failed) = totals.failed.values().next() {
        say(&format!("{failed}\n"));
        return ExitCode::FAILURE;
    }
    let Totals {
        passed,
        entries,
        operations,
        undecided,
        watched,
        exclusive_starts,
        migrations,
        aborts,
        spares,
        moves,
        volume_moves,
        put_back,
        copied,
        failed: _,
    } = totals;
    let mut out = std::io::stdout().lock();
    // A closed output is no failure of the simulation.
    let _ = writeln!(
        out,
        "{passed} seeds passed in {:.0} s: {entries} entries, {operations} operations on registers ({undecided} histories undecided), \
         {watched} watched changes, {exclusive_starts} starts of exclusive containers, {migrations} migrations, \
         {aborts} aborted changeovers, {spares} spares, {moves} moves of replicas, {volume_moves} of volumes, \
         {put_back} servers put back, {copied} copied",
        begun.elapsed().as_secs_f64()
    );
    ExitCode::SUCCESS
}

fn say(text: &str) {
    // A closed output is no failure of the simulation.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
