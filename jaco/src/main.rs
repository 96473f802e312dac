//! Runs `jaco`, the command-line client.
//!
//! Each command has its own file in `command/`. The types in `jaco_output` render daemon responses, without side
//! effects. `printer` writes results to standard output, and `failure` maps errors to a message and an exit code.

// No other crate can import a binary, so `pub` only marks the items that a module exposes to other modules.
#![allow(unreachable_pub)]

mod blocking;
mod bundle;
mod cli;
mod command;
mod confirmation;
mod contexts;
mod doctor;
mod failure;
mod files;
mod full_screen;
mod global;
mod invocation;
mod join_token;
mod linux;
mod live;
mod name_completion;
mod pager;
mod printer;
mod private_file;
mod progress;
mod raw_terminal;
#[cfg(test)]
mod released;
mod resumable_stream;
mod run_log;
mod secret;
mod setup;
mod status_stream;
mod subprocess;
mod systemd;
mod terminal;
mod timeouts;
mod transfer;
mod transport;
mod upgrade;
mod volume_archive;
mod wait;

use std::ffi::OsString;
use std::process::ExitCode;

use clap_complete::CompleteEnv;
use failure::{Failure, Reporting};
use jaco_output::{self as view, table, text};

fn main() -> ExitCode {
    // If a shell is requesting completions, print them and exit.
    let completion =
        CompleteEnv::with_factory(|| name_completion::for_shell(cli::definition())).var(name_completion::VARIABLE);
    match completion.try_complete(std::env::args_os(), std::env::current_dir().ok().as_deref()) {
        Ok(false) => {}
        // Errors are not reported, because the message would appear in the middle of the line that the user is typing.
        Ok(true) | Err(_) => return ExitCode::SUCCESS,
    }
    let arguments: Vec<OsString> = std::env::args_os().collect();
    let environment = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let compat = environment("JACO_EXIT_COMPAT").is_some_and(|value| value == "1");
    let reporting = |json| Reporting { json, compat };
    match cli::parse(&arguments) {
        Ok(cli) => {
            let json = cli.global.output == printer::Format::Json;
            reporting(json).exit(&run(&cli, &environment))
        }
        Err(cli::ParseExit::Print(text)) => reporting(false).exit(&printer::print_plain(&text)),
        Err(cli::ParseExit::Usage { error, help }) => {
            if let Some(help) = help {
                terminal::write_stderr(&help);
            }
            reporting(cli::requests_json(&arguments)).exit(&Err(Failure::from(error)))
        }
    }
}

fn run<'a>(cli: &'a cli::Cli, environment: global::Environment<'a>) -> Result<(), Failure> {
    let invocation = invocation::Invocation::new(&cli.global, environment)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| jaco_types::UserError::internal("cannot start the async runtime", error))?;
    runtime.block_on(async {
        tokio::select! {
            result = command::run(&cli.command, &invocation) => result,
            () = invocation.interrupted() => Err(Failure::Interrupted),
        }
    })
}
