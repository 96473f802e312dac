//! Measures the product's figures for `make bench`, and compares each with a floor or a peer measured in the same run.
//!
//! Usage: `jaco-bench [PART | PART:MEASUREMENT]...`. The parts are `a` to `z`, and without arguments all of them run. [`MEASUREMENTS`]
//! has the parts whose measurements can run alone, such as `l:resolver`. `BENCH_ROUNDS` sets the number of paired rounds. `BENCH_QUICK=1`
//! takes fewer and shorter rounds. That shows whether a part runs, but gives no useful figures. The programs under test come from
//! `JACO_BIN_DIR`. The table goes to standard output, and the same as JSON to the file that `BENCH_JSON` names.
//!
//! A part that fails or cannot run is named in the table, and the others still run. So is a failed round: one of a peer is only left out,
//! and one of JACO also fails the run. A missed bar is no failure of the run. Everything that a part starts ends with it. Apart from the
//! result file, only the temporary directory is written to.

mod about;
mod alerts;
mod apply;
mod backups;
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
mod floor;
mod hosts;
mod https;
mod idle;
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
mod quiet;
mod replicas;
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

/// The allocator of the daemon, as its commits are also measured in this process.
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
    ('h', "the leader is killed", failover::run),
    ('i', "an idle cluster", quiet::run),
    ('j', "a snapshot for a fresh member", install::run),
    ('k', "what a client sees of failures", failures::run),
    ('l', "the network", network::run),
    ('m', "HTTPS", https::run),
    ('n', "projects", projects::run),
    ('o', "the planner", planner::run),
    ('p', "beside Docker Swarm", swarm::run),
    ('q', "changes under load", rollouts::run),
    ('r', "beside another build", builds::run),
    ('s', "images and builds", images::run),
    ('t', "calls between containers, and uploads from afar", network::calls::run),
    ('u', "backups", backups::run),
    ('v', "stored logs", logs::run),
    ('w', "alerts", alerts::run),
    ('x', "the dashboard", dashboard::run),
    ('y', "sandboxes", sandboxes::run),
    ('z', "the size of a cluster", size::run),
];

/// The parts whose measurements can run alone, with the names of those.
const MEASUREMENTS: &[(char, &[&str])] = &[
    ('g', writes::MEASUREMENTS),
    ('i', quiet::MEASUREMENTS),
    ('r', builds::MEASUREMENTS),
    ('k', failures::MEASUREMENTS),
    ('l', network::MEASUREMENTS),
    ('m', https::MEASUREMENTS),
    ('p', swarm::MEASUREMENTS),
];

fn main() -> ExitCode {
    let wanted: Vec<String> = std::env::args().skip(1).collect();
    if let [member, folder] = wanted.as_slice()
        && member == "member"
    {
        return run_member(Path::new(folder));
    }
    let parts: Vec<char> = PARTS.iter().map(|(part, ..)| *part).collect();
    let checked = wanted.iter().try_for_each(|argument| check_argument(argument, &parts, MEASUREMENTS));
    let settings = match checked.and_then(|()| Settings::from_environment()) {
        Ok(settings) => settings,
        Err(error) => {
            say(&format!("{error:#}"));
            return ExitCode::from(2);
        }
    };
    let about = about::begin(settings.quick);
    let mut report = Report::default();
    for (part, title, run) in PARTS {
        let Some(settings) = settings.of_part(*part, &wanted) else { continue };
        say(&format!("== ({part}) {title}"));
        if let Err(error) = run(&settings, &mut report) {
            report.fail(format!("({part}) {title}"), format!("{error:#}"));
        }
    }
    show(&report.table());
    let path = std::env::var_os("BENCH_JSON").map_or_else(|| PathBuf::from("target/bench.json"), PathBuf::from);
    if let Err(error) = report.write(&path, about::end(about)) {
        say(&format!("{} cannot be written: {error}", path.display()));
        return ExitCode::FAILURE;
    }
    say(&format!("written to {}", path.display()));
    if report.has_failures() { ExitCode::FAILURE } else { ExitCode::SUCCESS }
}

/// Runs this program as one member of a cluster that another instance of it measures.
fn run_member(folder: &Path) -> ExitCode {
    match cluster::run_member(folder) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            say(&format!("the member ends: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

/// Prints the progress of the run.
#[allow(clippy::print_stderr)] // Progress is printed for the user who waits.
pub(crate) fn say(text: &str) {
    eprintln!("{text}");
}

#[allow(clippy::print_stdout)] // The table is what this program is for.
fn show(text: &str) {
    println!("\n{text}");
}
