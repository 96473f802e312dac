//! Runs `jaco-lab`, which provides the commands for managing a lab by hand and the lab's internal processes.

mod cli;

use std::io::Write;
use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    match cli::run(cli::Arguments::parse()) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "jaco-lab: {error:#}");
            ExitCode::FAILURE
        }
    }
}
