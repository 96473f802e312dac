//! Runs the suites that test the real binaries on one or more hosts. Each suite starts its own lab.

mod application;
mod backups;
mod bad_input;
mod cluster;
mod commands;
mod crash;
mod failures;
mod guides;
mod harness;
mod https;
mod limits;
mod network;
mod one_node;
mod programs;
mod projects;
mod released;
mod restart;
mod rollouts;
mod sandboxes;
mod soak;
mod support;

use std::process::ExitCode;

use jaco_lab::Run;

fn main() -> ExitCode {
    if std::env::args().any(|argument| argument == harness::OWNER_FLAG) {
        return harness::run_owner();
    }
    if let Some(commit) = std::env::args().skip_while(|argument| argument != released::MAKE_FIXTURE).nth(1) {
        return released::make_fixture(&commit);
    }
    Run::main(|run| {
        run.suite("one_node", one_node::CASES);
        run.suite("restart", restart::CASES);
        run.suite("crash", crash::CASES);
        run.suite("bad_input", bad_input::CASES);
        run.suite("cluster", cluster::CASES);
        run.suite("projects", projects::CASES);
        run.suite("programs", programs::CASES);
        run.suite("guides", guides::CASES);
        run.suite("backups", backups::CASES);
        run.suite("network", network::CASES);
        run.suite("released", released::CASES);
        run.suite("https", https::CASES);
        run.suite("sandboxes", sandboxes::CASES);
        run.suite("rollouts", rollouts::CASES);
        run.suite("commands", commands::CASES);
        run.suite("harness", harness::CASES);
        run.suite("limits", limits::CASES);
        run.suite("soak", soak::CASES);
        run.suite("failures", failures::CASES);
        run.suite("application", application::CASES);
    })
}
