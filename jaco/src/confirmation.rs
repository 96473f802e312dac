//! Prompts or warns the user before a step that replaces or deletes data.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use jaco_types::{ErrorCode, UserError};

use crate::blocking::in_thread;
use crate::invocation::Invocation;
use crate::terminal::{prompt, write_stderr_verbatim};

const COUNTDOWN_SECONDS: u32 = 5;

/// The flag for commands that count down instead of prompting. A prompt would hang existing scripts.
#[derive(Debug, Clone, Copy, Args)]
pub struct Countdown {
    /// Skip the 5-second countdown that follows a data loss warning on a terminal.
    #[arg(long)]
    yes: bool,
}

impl Countdown {
    /// Prints the data loss warnings. On a terminal, then counts down so that the user can press Ctrl-C.
    pub async fn warn_and_wait(self, warnings: &[String], invocation: &Invocation<'_>) {
        warnings.iter().for_each(|warning| invocation.warn(warning));
        if self.yes || warnings.is_empty() || !io::stderr().is_terminal() || !invocation.is_text_output() {
            return;
        }
        // A failed write to the terminal must not fail the command.
        prompt("Press Ctrl-C to cancel; --yes skips this wait:").ok();
        for seconds_left in (1..=COUNTDOWN_SECONDS).rev() {
            prompt(&seconds_left.to_string()).ok();
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        write_stderr_verbatim("");
    }
}

/// Prompts for confirmation. Fails with `usage` without a terminal, and with `conflict` for any answer but yes.
pub async fn confirm(question: &str) -> Result<(), UserError> {
    if !io::stdin().is_terminal() {
        return Err(UserError::new(
            ErrorCode::Usage,
            "cannot prompt for confirmation without a terminal, so nothing was changed; pass --yes",
        ));
    }
    let question = format!("{question} [y/N]");
    let ask = move || {
        let mut answer = String::new();
        prompt(&question)?;
        io::stdin().read_line(&mut answer).map(|_| answer)
    };
    match in_thread(ask).await?.unwrap_or_default().trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(UserError::new(ErrorCode::Conflict, "canceled; nothing was changed")),
    }
}
