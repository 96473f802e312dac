//! Shows a changing state on a terminal: redraws it in place, and reacts to keys.

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::failure::Failure;
use crate::full_screen::FullScreen;
use crate::invocation::Invocation;
use crate::pager::{After, Pager};
use crate::terminal::{Screen, stdout_screen};
use crate::text::duration;

/// The screen is redrawn this often without a change or a key: ages grow, and pulls make progress without an event.
pub const TICK: Duration = Duration::from_secs(1);

/// A process that was ended by a signal has this exit code plus the signal's number.
const SIGNALLED: u8 = 128;

/// Shows each state until the user quits or a signal ends the program. `text` formats a state; its second
/// argument is the filter that the user has typed.
pub async fn show<T>(
    mut states: watch::Receiver<T>,
    mut connected: watch::Receiver<bool>,
    invocation: &Invocation<'_>,
    text: impl Fn(&T, &str, &Screen) -> String,
) -> Result<(), Failure> {
    let mut resized = listen(SignalKind::window_change())?;
    let mut end_signals = EndSignals::new()?;
    let terminal = FullScreen::take()?;
    let mut pager = Pager::default();
    loop {
        let Some(screen) = stdout_screen() else { return Ok(()) };
        let mut text = text(&states.borrow_and_update(), pager.filter(), &screen);
        if text.is_empty() {
            text = "Nothing has this text\n".to_owned();
        }
        let notice = notice(*connected.borrow_and_update(), invocation.stale_for());
        terminal.draw(&pager.draw(&text, notice.as_deref(), &screen))?;
        tokio::select! {
            keys = terminal.keys() => {
                // The terminal was closed.
                let Ok(keys) = keys else { return Ok(()) };
                if keys.into_iter().any(|key| pager.press(key, screen.rows) == After::Quit) {
                    return Ok(());
                }
            }
            signal = end_signals.next() => return Err(Failure::Code(SIGNALLED + signal)),
            _ = resized.recv() => {}
            _ = states.changed() => {}
            _ = connected.changed() => {}
            () = tokio::time::sleep(TICK) => {}
        }
    }
}

/// The message in the last line of the screen when the daemon does not answer or has no majority.
fn notice(connected: bool, stale: Option<Duration>) -> Option<String> {
    if !connected {
        return Some("The daemon does not answer; trying to reach it again. q quits".to_owned());
    }
    let text =
        |stale| format!("This may be old: the node has been without a majority for {}. q quits", duration(stale));
    stale.map(text)
}

fn listen(kind: SignalKind) -> Result<Signal, Failure> {
    signal(kind).map_err(|error| UserError::internal("signals cannot be waited for", error).into())
}

/// The signals that end the program. They are handled here so that the terminal is restored first; `main` handles SIGINT.
struct EndSignals {
    terminated: Signal,
    hung_up: Signal,
}

impl EndSignals {
    fn new() -> Result<Self, Failure> {
        Ok(EndSignals { terminated: listen(SignalKind::terminate())?, hung_up: listen(SignalKind::hangup())? })
    }

    /// Waits for a signal and returns its number.
    async fn next(&mut self) -> u8 {
        tokio::select! {
            _ = self.terminated.recv() => 15,
            _ = self.hung_up.recv() => 1,
        }
    }
}

/// The error for a watch that `--timeout` has ended.
pub fn timed_out(after: Duration, connected: bool) -> UserError {
    if connected {
        return UserError::new(
            ErrorCode::WaitTimeout,
            format!("the watch ended after {} (--timeout)", duration(after)),
        );
    }
    UserError::new(
        ErrorCode::Unreachable,
        format!("the daemon was lost and did not come back within {} (--timeout)", duration(after)),
    )
}
