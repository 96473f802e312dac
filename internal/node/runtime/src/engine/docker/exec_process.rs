//! Finds the process and resizes the terminal of a command that may still be starting.
//!
//! Docker confirms the start of a command before it has created either. On a busy host they appear seconds later, which
//! only polling detects.

use std::time::Duration;

use bollard::exec::ResizeExecOptions;
use tokio::time::Instant;

use super::{DockerEngine, SHORT_TIMEOUT};
use crate::engine::{EngineError, TerminalSize};

/// The initial delay between polls for the process.
const MIN_POLL_DELAY: Duration = Duration::from_millis(10);
/// The delay grows to the elapsed time divided by this. Frequent polls would take the CPU that a slow start needs, and
/// a steeper backoff would hold back the command's output.
const BACKOFF_DIVISOR: u32 = 5;

impl DockerEngine {
    /// Waits until the command has a process or has exited, with the same timeout as the start request.
    pub(super) async fn process_of(&self, exec: &str) -> Result<Option<i32>, EngineError> {
        let docker = self.client().await?;
        let started = Instant::now();
        loop {
            let found = self.with_timeout("inspect exec", SHORT_TIMEOUT, docker.inspect_exec(exec)).await?;
            if found.running == Some(false) && found.exit_code.is_some() {
                return Ok(None);
            }
            // The PID is 0 while the command is starting. An engine that reports no PIDs omits the field.
            if found.running == Some(true) && found.pid != Some(0) {
                return Ok(found.pid.and_then(|process| i32::try_from(process).ok()));
            }
            if started.elapsed() >= SHORT_TIMEOUT {
                return Err(EngineError::Timeout {
                    operation: "start exec".to_owned(),
                    seconds: SHORT_TIMEOUT.as_secs(),
                });
            }
            tokio::time::sleep(MIN_POLL_DELAY.max(started.elapsed() / BACKOFF_DIVISOR)).await;
        }
    }

    pub(super) async fn resize(&self, exec: &str, size: TerminalSize) -> Result<(), EngineError> {
        let docker = self.client().await?;
        let resize = || {
            let options = ResizeExecOptions { height: size.rows, width: size.columns };
            self.with_timeout("resize", SHORT_TIMEOUT, docker.resize_exec(exec, options))
        };
        // Try before the process is known, because Docker holds the request for a while until the terminal exists. The
        // size then arrives as early as possible, for commands that read it immediately.
        let first_error = match resize().await {
            Err(error) if !error.is_unreachable() => error,
            result => return result,
        };
        match self.process_of(exec).await? {
            Some(_process) => resize().await,
            None => Err(first_error),
        }
    }
}

#[cfg(test)]
mod tests;
