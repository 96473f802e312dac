//! Finds and runs other local executables, such as `jacod` and `systemctl`.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::text::one_line;

/// Returns the path of `jacod`: next to this binary if it is installed there, or else a name to look up in `PATH`.
pub fn daemon_path() -> PathBuf {
    let name = "jacod";
    match std::env::current_exe().map(|executable| executable.with_file_name(name)) {
        Ok(sibling) if sibling.is_file() => sibling,
        Ok(_) | Err(_) => name.into(),
    }
}

/// Runs a command and returns its standard output if it succeeds within `limit`. Otherwise, the error contains the last
/// lines of its standard error.
pub async fn output(command: &mut Command, limit: Duration) -> io::Result<String> {
    // `jaco` handles Ctrl-C itself, so run the child in its own process group.
    let running = command.stdin(Stdio::null()).process_group(0).kill_on_drop(true).output();
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {} s", limit.as_secs()));
    let output = tokio::time::timeout(limit, running).await.map_err(timed_out)??;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = errors.lines().collect();
    let last = one_line(&lines[lines.len().saturating_sub(8)..].join(" "));
    Err(io::Error::other(if last.is_empty() { output.status.to_string() } else { last }))
}
