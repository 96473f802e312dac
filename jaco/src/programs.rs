//! Finds and runs other programs of this machine, such as `jacod` and `systemctl`.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;

use crate::text::one_line;

/// The path of `jacod`: beside this program if it is installed there, or else the one in the search path.
pub fn daemon() -> PathBuf {
    let name = "jacod";
    match std::env::current_exe().map(|own| own.with_file_name(name)) {
        Ok(beside) if beside.is_file() => beside,
        Ok(_) | Err(_) => name.into(),
    }
}

/// The standard output of a program that succeeds within `limit`. Otherwise the error has the last lines of its standard error.
pub async fn output(command: &mut Command, limit: Duration) -> io::Result<String> {
    // Ctrl-C is for this program to handle, so the child gets a process group of its own.
    let running = command.stdin(Stdio::null()).process_group(0).kill_on_drop(true).output();
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, format!("it did not end within {} s", limit.as_secs()));
    let output = tokio::time::timeout(limit, running).await.map_err(late)??;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    let lines: Vec<&str> = errors.lines().collect();
    let last = one_line(&lines[lines.len().saturating_sub(8)..].join(" "));
    Err(io::Error::other(if last.is_empty() { output.status.to_string() } else { last }))
}
