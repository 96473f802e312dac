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

/// Run simulated clusters and inject faults.
#[derive(Parser)]
struct Arguments {
    /// Number of seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of threads (default: one per CPU).
    #[arg(long)]
    threads: Option<usize>,
    /// Scenario to run.
    #[arg(long, value_enum, default_value_t = Scenario::RandomFaults)]
    scenario: Scenario,
    /// Break this mechanism to verify that the checks detect it.
    #[arg(long, value_enum)]
    sabotage: Option<Sabotage>,
    /// Run a single seed in this process.
    ///
    /// Each seed needs its own process, because tokio counts the runtimes in a process and derives its random choices
    /// from that count.
    #[arg(long, hide = true)]
    here: bool,
    /// List the random faults with their weights, and exit.
    #[arg(long)]
    faults: bool,
    /// Print the statistics of each seed.
    #[arg(long)]
    verbose: bool,
    /// With `--here`: print node logs to stderr, in simulated time.
    ///
    /// Example: `openraft=debug,jaco_controlplane=info`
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
    /// The report of each failed seed, keyed by its offset from the first seed.
    failed: BTreeMap<u64, String>,
}

impl Totals {
    /// Adds the `name=number` statistics that a seed printed.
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

/// Formats log timestamps as the simulated time, like the trace.
struct SimulatedTime;

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        jaco_sim::elapsed().map_or(Ok(()), |elapsed| write!(writer, "{:>10.3}", elapsed.as_secs_f64()))
    }
}

/// Sends all log output of this process to stderr.
fn log_to_stderr(targets: Targets) {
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
    // A closed pipe is not a simulation failure.
    let _ = writeln!(std::io::stdout().lock(), "{text}");
    code
}

/// Returns the arguments that select this scenario and sabotage. Defaults are omitted.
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

/// Runs one seed in a child process. Returns its output, or the failure report.
fn run_in_child(seed: u64, scenario: Scenario, sabotage: Option<Sabotage>) -> Result<String, String> {
    let failed = |error: std::io::Error| format!("cannot run seed {seed}: {error}");
    let binary = std::env::current_exe().map_err(failed)?;
    let options = options(scenario, sabotage);
    let again = if options.is_empty() {
        format!("make sim SEEDS=1 SEED={seed}")
    } else {
        format!("{} --seeds 1 --seed {seed} {}", binary.display(), options.join(" "))
    };
    let mut command = std::process::Command::new(&binary);
    let output = command.args(["--here", "--seed", &seed.to_string()]).args(&options).output().map_err(failed)?;
    let text = String::from_utf8_lossy(&output.stdout).trim_end().to_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    // tokio catches a task's panic and the run continues, so only the message on stderr reveals it.
    if !errors.is_empty() {
        return Err(format!("{text}\n{errors}seed {seed} crashed; reproduce with: {again}"));
    }
    if !output.status.success() {
        return Err(format!("{text}\nseed {seed} exited with {}; reproduce with: {again}", output.status));
    }
    Ok(text)
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.faults {
        // A closed pipe is not a simulation failure.
        let _ = write!(std::io::stdout().lock(), "{}", jaco_sim::faults());
        return ExitCode::SUCCESS;
    }
    if arguments.here {
        if let Some(targets) = arguments.log {
            log_to_stderr(targets);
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
                    let ended = run_in_child(seed, arguments.scenario, arguments.sabotage);
                    let mut totals = totals.lock().unwrap_or_else(PoisonError::into_inner);
                    match ended {
                        Ok(passed) => {
                            totals.add(&passed);
                            if arguments.verbose {
                                progress(&format!("seed {seed}: {passed}\n"));
                            }
                        }
                        Err(failed) => {
                            stop.store(true, Ordering::Relaxed);
                            totals.failed.insert(count, failed);
                        }
                    }
                    if is_terminal {
                        progress(&format!("\r{} of {} seeds passed", totals.passed, arguments.seeds));
                    }
                }
            });
        }
    });
    if is_terminal {
        progress("\n");
    }
    let totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
    // Every earlier seed has finished, so the first failure does not depend on which thread was faster.
    if let Some(failed) = totals.failed.values().next() {
        progress(&format!("{failed}\n"));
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
    // A closed pipe is not a simulation failure.
    let _ = writeln!(
        out,
        "{passed} seeds passed in {:.0} s: {entries} entries, {operations} operations on registers ({undecided} histories undecided), \
         {watched} watched changes, {exclusive_starts} starts of exclusive containers, {migrations} migrations, \
         {aborts} aborted updates, {spares} standbys, {moves} reschedules, {volume_moves} volume moves, \
         {put_back} servers restored from snapshots, {copied} cloned",
        begun.elapsed().as_secs_f64()
    );
    ExitCode::SUCCESS
}

fn progress(text: &str) {
    // A closed pipe is not a simulation failure.
    let _ = std::io::stderr().write_all(text.as_bytes());
}
