//! Runs child processes with bounded output, and kills them with their descendants when they are abandoned.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::{Arc, Mutex, PoisonError};

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

const MAX_LOG_BYTES: usize = 32 << 10;
const MAX_LINE_CHARACTERS: usize = 300;
/// A child shares the daemon's memory limit, so the OOM killer must prefer it. With the daemon's umask, containers that
/// do not run as root could not read the checkout.
const PRELUDE: &str = r#"echo 1000 2>/dev/null >/proc/self/oom_score_adj; umask 022; exec "$0" "$@""#;

/// The end of a process's output. Clones share it.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    /// Adds output, and drops the oldest lines beyond the size limit.
    pub fn append(&self, bytes: &[u8]) {
        let mut log = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        log.extend(bytes);
        if let Some(excess) = log.len().checked_sub(MAX_LOG_BYTES) {
            let rest_of_line = log.iter().skip(excess).take(1000).position(|byte| *byte == b'\n');
            log.drain(..excess + rest_of_line.map_or(0, |bytes| bytes + 1));
        }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap_or_else(PoisonError::into_inner)).into_owned()
    }

    pub(crate) async fn read_from(&self, mut output: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut buffer = vec![0; 8192];
        loop {
            let count = output.read(&mut buffer).await?;
            match buffer.get(..count) {
                None | Some([]) => return Ok(()),
                Some(bytes) => self.append(bytes),
            }
        }
    }
}

/// Turns untrusted text into one short line that is safe to print.
pub(crate) fn one_line(text: &str) -> String {
    let is_bidi_control = |c: char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || is_bidi_control(c));
    format!("{:.MAX_LINE_CHARACTERS$}", Vec::from_iter(words.filter(|word| !word.is_empty())).join(" "))
}

/// Returns a command with none of the daemon's environment except `PATH`.
pub(crate) fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", PRELUDE]).arg(program);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()));
    command
}

/// Kills a process group when dropped. `git` leaves its work to `ssh` and other children.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(leader) = self.0 {
            kill_process_group(leader, Signal::KILL).ok();
        }
    }
}

/// Runs a command to its end. Standard error goes to the log, and `read` consumes standard output.
pub(crate) async fn run<T>(
    command: &mut Command,
    input: &[u8],
    log: &Log,
    read: impl AsyncFnOnce(tokio::process::ChildStdout) -> io::Result<T>,
) -> io::Result<(ExitStatus, T)> {
    command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.kill_on_drop(true).spawn()?;
    let mut group = Group(child.id().and_then(|id| Pid::from_raw(id.cast_signed())));
    let (Some(mut stdin), Some(stdout), Some(stderr)) = (child.stdin.take(), child.stdout.take(), child.stderr.take())
    else {
        return Err(io::Error::other("the process has no pipes"));
    };
    // A process that does not read its input has failed, and says why.
    stdin.write_all(input).await.ok();
    drop(stdin);
    let (output, ()) = tokio::try_join!(read(stdout), log.read_from(stderr))?;
    let status = child.wait().await?;
    // The ID may now be reused.
    group.0 = None;
    Ok((status, output))
}
