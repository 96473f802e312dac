//! Runs as PID 1 in a sandbox. Usage: `jaco-agent ADDRESS GREETING [COMMAND…]`.
//!
//! The agent sends `GREETING`, a token that identifies its container, at the start of each connection.

use std::io::Write;
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [address, greeting, command @ ..] = arguments.as_slice() else { return ExitCode::FAILURE };
    let Err(error) = jaco_sandbox_agent::serve(address, greeting, command);
    drop(writeln!(std::io::stderr(), "jaco-agent: {error}"));
    ExitCode::FAILURE
}
