//! Takes over the whole terminal for a watch, and restores it afterward.
//!
//! The watch uses the alternate screen and receives keys without waiting for Enter. The terminal's screen and settings
//! are restored however the process exits.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::OpenOptionsExt;
use std::panic;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::fs::OFlags;
use rustix::termios::{LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr, ttyname};
use tokio::net::unix::pipe::Receiver;

use crate::pager::{Key, keys};

/// Switches to the alternate screen, hides the cursor, and disables line wrapping.
const ENTER_SEQUENCE: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
/// Undoes `ENTER_SEQUENCE`.
const LEAVE_SEQUENCE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The terminal in full-screen mode. Dropping this restores it.
pub struct FullScreen {
    /// The key input and the terminal's original settings, or `None` if standard input is not a terminal.
    keyboard: Option<(Receiver, Termios)>,
    /// Cleared when the terminal is restored. Restoring the terminal twice would move the cursor into text that was
    /// written in the meantime.
    is_active: Arc<AtomicBool>,
}

impl FullScreen {
    /// Takes over the terminal of standard output.
    pub fn enter() -> io::Result<FullScreen> {
        let keyboard = match io::stdin().is_terminal() {
            true => Some((Receiver::from_file_unchecked(open_keyboard()?)?, tcgetattr(io::stdin())?)),
            false => None,
        };
        let full_screen = FullScreen { keyboard, is_active: Arc::new(AtomicBool::new(true)) };
        let original_settings = full_screen.original_settings().cloned();
        let is_active = Arc::clone(&full_screen.is_active);
        // Restore the terminal before a panic prints its message, which would otherwise vanish with the alternate
        // screen.
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            restore(original_settings.as_ref(), &is_active);
            previous_hook(info);
        }));
        if let Some(original_settings) = full_screen.original_settings() {
            tcsetattr(io::stdin(), OptionalActions::Now, &cbreak_mode(original_settings.clone()))?;
        }
        full_screen.draw(ENTER_SEQUENCE)?;
        Ok(full_screen)
    }

    fn original_settings(&self) -> Option<&Termios> {
        self.keyboard.as_ref().map(|(_, original_settings)| original_settings)
    }

    /// Writes a complete frame.
    pub fn draw(&self, frame: &str) -> io::Result<()> {
        let mut out = io::stdout().lock();
        out.write_all(frame.as_bytes())?;
        out.flush()
    }

    /// Waits for the next keys, forever if there is no keyboard. Fails if the terminal was closed.
    pub async fn keys(&self) -> io::Result<Vec<Key>> {
        let Some((input, _)) = &self.keyboard else { return std::future::pending().await };
        loop {
            input.readable().await?;
            let mut bytes = [0; 256];
            match input.try_read(&mut bytes) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => return Ok(keys(bytes.get(..count).unwrap_or_default())),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        restore(self.original_settings(), &self.is_active);
    }
}

/// Reopens the standard input terminal for non-blocking reads. The existing descriptor is shared with the shell, whose
/// reads must block. After switching users, for example with `su`, only `/dev/tty` can be opened.
fn open_keyboard() -> io::Result<File> {
    let open = |path: &Path| {
        let flags = OFlags::NONBLOCK | OFlags::NOCTTY;
        File::options().read(true).custom_flags(flags.bits().cast_signed()).open(path)
    };
    let name = ttyname(io::stdin(), Vec::new()).map(|name| OsString::from_vec(name.into_bytes()));
    name.map_err(io::Error::from).and_then(|name| open(Path::new(&name))).or_else(|_| open(Path::new("/dev/tty")))
}

/// Returns settings that deliver each key immediately, without echo. Ctrl-C still interrupts the process. Ctrl-Z is
/// disabled, because it would leave the terminal in this state.
fn cbreak_mode(mut settings: Termios) -> Termios {
    settings.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
    for (code, value) in [(SpecialCodeIndex::VMIN, 1), (SpecialCodeIndex::VTIME, 0), (SpecialCodeIndex::VSUSP, 0)] {
        settings.special_codes[code] = value;
    }
    settings
}

/// Restores the terminal. Errors are ignored, because they mean that the terminal was closed. Does not lock standard
/// output, because a panicking thread may hold the lock.
fn restore(original_settings: Option<&Termios>, is_active: &AtomicBool) {
    if !is_active.swap(false, Ordering::Relaxed) {
        return;
    }
    if let Some(original_settings) = original_settings {
        tcsetattr(io::stdin(), OptionalActions::Now, original_settings).ok();
    }
    rustix::io::write(io::stdout(), LEAVE_SEQUENCE.as_bytes()).ok();
}
