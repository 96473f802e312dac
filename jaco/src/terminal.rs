//! Detects terminal size and capabilities, and writes all of `jaco`'s messages to standard error.
//!
//! On a terminal, text is wrapped between words. In piped output, each message is one line. `printer` writes results to
//! standard output with the same wrapping. Only the debug log and the output of other processes, such as that of
//! `exec`, bypass both.

use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use console::Term;
use jaco_output::screen::wrapped;
pub use jaco_output::screen::{Screen, Tone};

/// Returns the standard output terminal, or `None` for a pipe or file.
pub fn stdout_screen() -> Option<Screen> {
    io::stdout().is_terminal().then(|| screen_of(&Term::stdout()))
}

/// Returns the standard error terminal, or `None` for a pipe or file.
pub fn stderr_screen() -> Option<Screen> {
    io::stderr().is_terminal().then(|| screen_of(&Term::stderr()))
}

fn screen_of(terminal: &Term) -> Screen {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
    Screen::new(terminal.size(), |name| std::env::var(name).ok(), now_ms)
}

/// Writes human-readable lines to standard error, wrapped if it is a terminal.
pub fn write_stderr(text: &str) {
    write_stderr_verbatim(&wrapped(text, stderr_screen().as_ref()));
}

/// Writes lines to standard error without wrapping: JSON, the output of the user's processes, and text that a view has
/// already formatted for [`stderr_screen`]. Write errors are ignored, because there is nowhere to report them.
pub fn write_stderr_verbatim(text: &str) {
    io::stderr().write_all(format!("{}\n", text.trim_end()).as_bytes()).ok();
}

/// Writes a prompt to standard error and leaves the cursor after it.
pub fn prompt(question: &str) -> io::Result<()> {
    io::stderr().write_all(format!("{} ", wrapped(question, stderr_screen().as_ref())).as_bytes())
}

/// Signals to a [`RedrawRegion`] that other lines were written below its rows. Clones share one flag.
#[derive(Debug, Clone, Default)]
pub struct OtherLines(Arc<AtomicBool>);

impl OtherLines {
    /// Records that a line is being written, which the next redraw must not erase.
    pub fn mark(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    /// Returns whether any lines were written since the last call.
    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The last rows of standard error, which newer text overwrites. Requires a terminal that supports cursor movement.
#[derive(Debug)]
pub struct RedrawRegion {
    rows: usize,
    other_lines: OtherLines,
}

impl RedrawRegion {
    /// Creates an empty region. Rows that are followed by `other_lines` are kept, because moving the cursor up would
    /// overwrite those lines.
    pub fn new(other_lines: &OtherLines) -> Self {
        RedrawRegion { rows: 0, other_lines: other_lines.clone() }
    }

    /// Replaces the rows with text that is formatted for `screen`.
    pub fn draw(&mut self, text: &str, screen: &Screen) {
        self.replace_permanently(text);
        self.rows = screen.rows_of(text);
    }

    /// Replaces the rows with permanent, unwrapped text.
    pub fn replace_permanently(&mut self, text: &str) {
        if self.other_lines.take() {
            self.keep();
        }
        let erase = if self.rows > 0 { format!("\x1b[{}A\x1b[J", self.rows) } else { String::new() };
        write_stderr_verbatim(&(erase + text));
        self.keep();
    }

    /// Keeps the current rows, so that the next text goes below them.
    pub fn keep(&mut self) {
        self.rows = 0;
    }
}
