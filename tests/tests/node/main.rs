//! Runs the suites that test the real programs as a single node, in the network of this machine.

mod bad_input;
mod crash;
mod one_node;
mod restart;

use std::process::ExitCode;

use jaco_e2e::Run;

fn main() -> ExitCode {
    Run::main(|run| {
        run.suite("one_node", one_node::CASES);
        run.suite("restart", restart::CASES);
        run.suite("crash", crash::CASES);
        run.suite("bad_input", bad_input::CASES);
    })
}
