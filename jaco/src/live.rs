//! Shows a changing state on a terminal, redrawing it in place and handling keys.

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::failure::Failure;
use crate::full_screen::FullScreen;
use crate::invocation::Invocation;
use crate::pager::{KeyAction, Pager};
use crate::terminal::{Screen, stdout_screen};
use crate::text::duration;

/// The redraw interval when nothing else triggers one. It is needed because displayed ages and image pull progress
/// change without an event.
pub const REDRAW_INTERVAL: Duration = Duration::from_secs(1);

/// A process terminated by a signal exits with this code plus the signal number.
const SIGNAL_EXIT_BASE: u8 = 128;

/// Shows each state until the user quits or a signal terminates the process. `text` formats a state, and its second
/// argument is the filter that the user typed.
pub async fn show<T>(
    mut states: watch::Receiver<T>,
    mut connected: watch::Receiver<bool>,
    invocation: &Invocation<'_>,
    text: impl Fn(&T, &str, &Screen) -> String,
) -> Result<(), Failure> {
    let mut resized = listen(SignalKind::window_change())?;
    let mut termination_signals = TerminationSignals::new()?;
    let terminal = FullScreen::enter()?;
    let mut pager = Pager::default();
    loop {
        let Some(screen) = stdout_screen() else { return Ok(()) };
        let mut text = text(&states.borrow_and_update(), pager.filter(), &screen);
        if text.is_empty() {
            text = "No rows match the filter\n".to_owned();
        }
        let notice = notice(*connected.borrow_and_update(), invocation.stale_for());
        terminal.draw(&pager.draw(&text, notice.as_deref(), &screen))?;
        tokio::select! {
            keys = terminal.keys() => {
                // The terminal was closed.
                let Ok(keys) = keys else { return Ok(()) };
                if keys.into_iter().any(|key| pager.press(key, screen.rows) == KeyAction::Quit) {
                    return Ok(());
                }
            }
            signal = termination_signals.next() => return Err(Failure::Code(SIGNAL_EXIT_BASE + signal)),
            _ = resized.recv() => {}
            _ = states.changed() => {}
            _ = connected.changed() => {}
            () = tokio::time::sleep(REDRAW_INTERVAL) => {}
        }
    }
}

/// Returns the status line message for a daemon that is unreachable or has no quorum.
fn notice(connected: bool, stale: Option<Duration>) -> Option<String> {
    if !connected {
        return Some("The daemon is not responding; reconnecting. Press q to quit".to_owned());
    }
    let text =
        |stale| format!("Data may be stale: the node has had no quorum for {}. Press q to quit", duration(stale));
    stale.map(text)
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| UserError::internal("cannot install a signal handler", error).into())
}

/// The signals that terminate the process. They are handled here so that the terminal is restored first. `main` handles
/// SIGINT.
struct TerminationSignals {
    terminated: Signal,
    hung_up: Signal,
}

impl TerminationSignals {
    fn new() -> Result<Self, Failure> {
        Ok(TerminationSignals { terminated: listen(SignalKind::terminate())?, hung_up: listen(SignalKind::hangup())? })
    }

    /// Waits for a signal and returns its number.
    async fn next(&mut self) -> u8 {
        tokio::select! {
            _ = self.terminated.recv() => 15,
            _ = self.hung_up.recv() => 1,
        }
    }
}

/// Returns the error for a watch that reached `--timeout`.
pub fn timed_out(after: Duration, connected: bool) -> UserError {
    if connected {
        return UserError::new(
            ErrorCode::WaitTimeout,
            format!("the watch timed out after {} (--timeout)", duration(after)),
        );
    }
    UserError::new(
        ErrorCode::Unreachable,
        format!("lost the connection to the daemon and could not reconnect within {} (--timeout)", duration(after)),
    )
}
