//! Pauses containers for a backup, and unpauses them when the daemon (`jacod`) requests it, goes away, or takes too
//! long.
//!
//! The freezer runs in its own container (docs/adr/0028) and uses a line-based protocol:
//!
//! | Sender | Line | Meaning |
//! |---|---|---|
//! | Daemon | `LIMIT_MS ID…` | Pause these containers for at most this long. |
//! | Freezer | `frozen` | None of the containers is running. |
//! | Daemon | Any line, or end of input | Unpause the containers. |
//! | Freezer | `thawed` | No container ran between `frozen` and the daemon's line. |
//! | | `late` | The timeout expired first. |
//! | | `failed: REASON` | A container could not be paused, or something else unpaused it. |
//!
//! Invariant: before the freezer writes its last line, whichever that is, it has asked Docker to unpause every
//! container that it may have paused.

mod starting_commands;
#[cfg(test)]
mod tests;

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use crate::engine;

/// With `live-restore`, containers stay paused while Docker restarts, so the freezer waits for Docker to return.
const ENGINE_RESTART_TIMEOUT: Duration = Duration::from_secs(600);
const ENGINE_POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    InTime,
    TimedOut,
}

/// Performs one freeze, using the Docker daemon at `socket`.
///
/// # Errors
/// The first line is not a freeze request, or the last line cannot be written.
pub fn freeze(socket: &Path, mut input: impl BufRead + Send + 'static, mut output: impl Write) -> io::Result<()> {
    let mut request = String::new();
    input.read_line(&mut request)?;
    let mut words = request.split_whitespace();
    let is_complete = request.ends_with('\n');
    let timeout_ms = if is_complete { words.next().and_then(|word| word.parse().ok()) } else { None };
    let deadline = Instant::now()
        + Duration::from_millis(timeout_ms.ok_or_else(|| io::Error::other("missing or invalid freeze request"))?);
    let (sender, receiver) = mpsc::channel();
    // If the daemon never sends a line, the thread ends with the process.
    std::thread::Builder::new().spawn(move || sender.send(input.read_line(&mut String::new())))?;

    let containers = Vec::from_iter(words);
    let mut paused = Vec::new();
    let mut was_interfered_with = false;
    let result = pause_all(socket, &containers, deadline, &mut paused).and_then(|outcome| {
        if outcome == Outcome::TimedOut {
            return Ok(outcome);
        }
        writeln!(output, "frozen").and_then(|()| output.flush())?;
        let waited = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()));
        if matches!(waited, Err(RecvTimeoutError::Timeout)) {
            return Ok(Outcome::TimedOut);
        }
        // Try again to pause the containers that had exited or were already paused. This succeeds only for a container
        // that ran in the meantime.
        let paused_before = paused.len();
        let skipped = Vec::from_iter(containers.iter().copied().filter(|container| !paused.contains(container)));
        let outcome = pause_all(socket, &skipped, deadline, &mut paused)?;
        was_interfered_with = paused.len() > paused_before;
        Ok(outcome)
    });
    for container in paused.into_iter().rev() {
        was_interfered_with |= !thaw(socket, container);
    }
    match result {
        Ok(Outcome::TimedOut) => writeln!(output, "late"),
        Ok(Outcome::InTime) if was_interfered_with => {
            writeln!(output, "failed: another process stopped or unpaused one of the containers")
        }
        Ok(Outcome::InTime) => writeln!(output, "thawed"),
        Err(error) => writeln!(output, "failed: {error}"),
    }?;
    output.flush()
}

/// Adds the containers that must be unpaused later to `paused`, even on failure.
fn pause_all<'a>(
    socket: &Path,
    containers: &[&'a str],
    deadline: Instant,
    paused: &mut Vec<&'a str>,
) -> io::Result<Outcome> {
    let paused_before = paused.len();
    let outcome = pause_each(socket, containers, deadline, paused);
    if paused.len() > paused_before {
        starting_commands::abort(paused);
    }
    outcome
}

fn pause_each<'a>(
    socket: &Path,
    containers: &[&'a str],
    deadline: Instant,
    paused: &mut Vec<&'a str>,
) -> io::Result<Outcome> {
    for container in containers {
        if Instant::now() >= deadline {
            return Ok(Outcome::TimedOut);
        }
        paused.push(container);
        if !engine::pause(socket, container)? {
            paused.pop();
        }
    }
    Ok(Outcome::InTime)
}

/// Returns whether the container was still paused.
#[expect(clippy::disallowed_methods, reason = "nothing notifies this process when Docker is back")]
fn thaw(socket: &Path, container: &str) -> bool {
    let deadline = Instant::now() + ENGINE_RESTART_TIMEOUT;
    loop {
        match engine::unpause(socket, container) {
            Ok(was_paused) => return was_paused,
            Err(_) if Instant::now() >= deadline => return false,
            Err(_) => std::thread::sleep(ENGINE_POLL_INTERVAL),
        }
    }
}
