//! Attaches the user's terminal to a process in a container, forwarding every key, including Ctrl-C.

use std::io;

use jaco_proto::v1::TerminalSize;
use jaco_types::UserError;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};

/// The terminal in raw mode. Dropping this restores its original settings.
pub struct RawTerminal {
    original_settings: Termios,
}

impl RawTerminal {
    /// Switches standard input, which must be a terminal, to raw mode.
    pub fn begin() -> Result<RawTerminal, UserError> {
        let failed = |error| UserError::internal("cannot configure the terminal", error);
        let original_settings = tcgetattr(io::stdin()).map_err(failed)?;
        let mut raw = original_settings.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw).map_err(failed)?;
        Ok(RawTerminal { original_settings })
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // `Drain` waits until all output is written. Errors are ignored, because they mean that the terminal was
        // closed.
        tcsetattr(io::stdin(), OptionalActions::Drain, &self.original_settings).ok();
    }
}

/// Returns the terminal size, if standard output or standard input is a terminal.
pub fn size() -> Option<TerminalSize> {
    let size = tcgetwinsize(io::stdout()).or_else(|_| tcgetwinsize(io::stdin())).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then(|| TerminalSize { columns: size.ws_col.into(), rows: size.ws_row.into() })
}
