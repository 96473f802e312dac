//! Runs the benchmarks for `make bench`, and compares each result with a baseline or a peer (a comparable tool)
//! measured in the same run.
//!
//! Usage: `jaco-bench [PART | PART:MEASUREMENT]...`. The parts are `a` to `z`; without arguments, all of them run.
//! [`MEASUREMENTS`] lists the parts whose measurements can run individually, such as `l:resolver`. `BENCH_ROUNDS` sets
//! the number of paired rounds. `BENCH_QUICK=1` runs fewer and shorter rounds, which shows whether a part works but
//! gives no useful results. The binaries under test come from `JACO_BIN_DIR`. The results are printed to stdout as a
//! table, and written as JSON to the file named by `BENCH_JSON`.
//!
//! A part that fails or cannot run is listed in the table, and the other parts still run. Failed rounds are listed too:
//! a peer's is only excluded from the results, while JACO's also fails the run. A missed threshold does not fail the
//! run. Every process that a part starts is stopped when the part ends. Apart from the result file, the benchmark
//! writes only to the temporary directory.

mod about;
mod alerts;
mod apply;
mod backups;
mod baseline;
mod builds;
mod clock;
mod cluster;
mod commits;
mod corpus;
mod dashboard;
mod engine;
mod engine_api;
mod failover;
mod failures;
mod hosts;
mod https;
mod idle;
mod idle_cluster;
mod image;
mod images;
mod inbox;
mod ingress;
mod install;
mod logs;
mod network;
mod node;
mod peers;
mod planner;
mod process;
mod projects;
mod replicas;
mod replication;
mod report;
mod rollouts;
mod rounds;
mod sandboxes;
mod settings;
mod size;
mod stats;
mod swarm;
mod watchers;
mod writes;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use report::Report;
use settings::{Settings, check_argument};

/// The same allocator as the daemon's, because commits are also measured in this process.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type Part = fn(&Settings, &mut Report) -> anyhow::Result<()>;

const PARTS: &[(char, &str, Part)] = &[
    ('a', "commits", commits::run),
    ('b', "apply --wait of 30 replicas", apply::run),
    ('c', "ingress", ingress::run),
    ('d', "an idle daemon", idle::run),
    ('e', "1,000 watchers", watchers::run),
    ('f', "validate over the corpus", corpus::run),
    ('g', "writes on three members", writes::run),
    ('h', "leader failover", failover::run),
    ('i', "an idle cluster", idle_cluster::run),
    ('j', "snapshot transfer to a new member", install::run),
    ('k', "client impact of failures", failures::run),
    ('l', "the network", network::run),
    ('m', "HTTPS", https::run),
    ('n', "projects", projects::run),
    ('n', "replicated volumes", replication::run),
    ('o', "the planner", planner::run),
    ('p', "comparison with Docker Swarm", swarm::run),
    ('q', "rollouts under load", rollouts::run),
    ('r', "comparison with another build", builds::run),
    ('s', "images and builds", images::run),
    ('t', "calls between containers, and high-latency uploads", network::calls::run),
    ('u', "backups", backups::run),
    ('v', "stored logs", logs::run),
    ('w', "alerts", alerts::run),
    ('x', "the dashboard", dashboard::run),
    ('y', "sandboxes", sandboxes::run),
    ('z', "cluster size", size::run),
];

/// The parts whose measurements can run individually, with the measurement names.
const MEASUREMENTS: &[(char, &[&str])] = &[
    ('g', writes::MEASUREMENTS),
    ('i', idle_cluster::MEASUREMENTS),
    ('r', builds::MEASUREMENTS),
    ('k', failures::MEASUREMENTS),
    ('l', network::MEASUREMENTS),
    ('m', https::MEASUREMENTS),
    ('n', &["projects", "pgbench"]),
    ('p', swarm::MEASUREMENTS),
    ('z', size::MEASUREMENTS),
];

fn main() -> ExitCode {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    if let [member, dir] = wanted.as_slice()
        && member == "member"
    {
        return run_member(Path::new(dir));
    }
    let parts: Vec<char> = PARTS.iter().map(|(part, ..)| *part).collect();
    let checked = wanted.iter().try_for_each(|argument| check_argument(argument, &parts, MEASUREMENTS));
    let settings = match checked.and_then(|()| Settings::from_environment()) {
        Ok(settings) => settings,
        Err(error) => {
            progress(&format!("{error:#}"));
            return ExitCode::from(2);
        }
    };
    let about = about::begin(settings.quick);
    let mut report = Report::default();
    for (part, title, run) in PARTS {
        let Some(settings) = settings.for_part(*part, &wanted) else { continue };
        progress(&format!("== ({part}) {title}"));
        if let Err(error) = run(&settings, &mut report) {
            report.fail(format!("({part}) {title}"), format!("{error:#}"));
        }
    }
    print_table(&report.table());
    let path = std::env::var_os("BENCH_JSON").map_or_else(|| PathBuf::from("target/bench.json"), PathBuf::from);
    if let Err(error) = report.write(&path, about::end(about)) {
        progress(&format!("cannot write {}: {error}", path.display()));
        return ExitCode::FAILURE;
    }
    progress(&format!("written to {}", path.display()));
    if report.has_failures() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs this binary as one member of a cluster that another `jaco-bench` process measures.
fn run_member(dir: &Path) -> ExitCode {
    match cluster::run_member(dir) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            progress(&format!("the member failed: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints a progress line to stderr.
#[allow(clippy::print_stderr)] // Progress output for the user.
pub(crate) fn progress(text: &str) {
    eprintln!("{text}");
}

#[allow(clippy::print_stdout)] // The table is this binary's main output.
fn print_table(text: &str) {
    println!("\n{text}");
}
