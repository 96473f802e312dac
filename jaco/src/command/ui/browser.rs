//! Opens a link in the user's browser.

use std::io::Write;
use std::process::{Command, Stdio};

use tempfile::NamedTempFile;

use crate::global::Environment;

/// Opens the link through a private redirect file, because any local user can read a process's arguments. Keep the
/// returned file until the browser has read it. Returns `None` without a desktop or a browser; the link is printed
/// anyway.
pub fn open(link: &str, environment: Environment<'_>) -> Option<NamedTempFile> {
    environment("DISPLAY").or_else(|| environment("WAYLAND_DISPLAY"))?;
    let mut file = tempfile::Builder::new().prefix("jaco-ui-").suffix(".html").tempfile().ok()?;
    file.write_all(super::gate::redirect_page(link).as_bytes()).ok()?;
    let mut opener = Command::new("xdg-open");
    // Use a separate process group, so that Ctrl-C does not close the browser.
    std::os::unix::process::CommandExt::process_group(&mut opener, 0);
    opener.arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().ok()?;
    Some(file)
}
