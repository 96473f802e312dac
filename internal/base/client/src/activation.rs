//! Queries systemd to find out why the daemon does not respond on the control socket.
//!
//! With socket activation, systemd listens on the socket and starts the daemon on the first connection. Connecting
//! therefore succeeds even if the daemon cannot start, and without this check the client would wait until its deadline.

use std::path::Path;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::process::Command;

/// Prefix of the status that the daemon reports to systemd before it exits with an error. A one-line reason follows.
pub const FAILED_STATUS: &str = "failed: ";

const UNIT: &str = "jaco.service";
/// Interval between queries to systemd.
const POLL_INTERVAL: Duration = Duration::from_millis(150);
/// After this timeout the client makes its call anyway, which then waits for the daemon until its own deadline.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A daemon that restarts this many times without responding is considered failed.
const MAX_RESTARTS: u32 = 3;

/// The HTTP/2 connection preface, with an empty SETTINGS frame. The daemon responds with its own settings.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

/// Waits until the daemon behind this socket responds. Also returns `Ok` if systemd does not own the socket or reports
/// no failure.
///
/// # Errors
/// `unreachable`, with the reason, if systemd started the daemon and it failed.
pub(crate) async fn wait_for_daemon(socket: &Path) -> Result<(), UserError> {
    let Ok(mut stream) = UnixStream::connect(socket).await else { return Ok(()) };
    // The peer of a connection is the process that created the listening socket, which is PID 1 for systemd.
    if stream.peer_cred().ok().and_then(|process| process.pid()) != Some(1) {
        return Ok(());
    }
    if stream.write_all(HTTP2_PREFACE).await.is_err() {
        return Ok(());
    }
    let mut response = [0_u8; 1];
    tokio::select! {
        _ = stream.read(&mut response) => Ok(()),
        reason = failure() => Err(UserError::new(ErrorCode::Unreachable, reason).with("socket", socket.display())),
        () = tokio::time::sleep(STARTUP_TIMEOUT) => Ok(()),
    }
}

/// Waits until systemd reports that the daemon has failed, and returns the reason.
async fn failure() -> String {
    let mut initial_restarts = None;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(unit) = Unit::query().await else { continue };
        let baseline_restarts = *initial_restarts.get_or_insert(unit.restarts);
        if let Some(reason) = unit.failure(baseline_restarts) {
            return reason;
        }
    }
}

/// The state of the daemon's systemd unit.
#[derive(Debug, Default, PartialEq, Eq)]
struct Unit {
    active_state: String,
    status: String,
    /// Number of restarts after a failure.
    restarts: u32,
}

impl Unit {
    async fn query() -> Option<Unit> {
        let mut command = Command::new("systemctl");
        command.args(["show", UNIT, "--property=ActiveState,StatusText,NRestarts"]).kill_on_drop(true);
        let output = command.output().await.ok().filter(|output| output.status.success())?;
        Some(Unit::parse(&String::from_utf8_lossy(&output.stdout)))
    }

    fn parse(text: &str) -> Unit {
        let get =
            |key: &str| text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default();
        Unit {
            active_state: get("ActiveState").to_owned(),
            status: get("StatusText").to_owned(),
            restarts: get("NRestarts").parse().unwrap_or_default(),
        }
    }

    /// Returns the reason if the daemon has definitely failed. `baseline_restarts` is the restart count at the start of the wait.
    fn failure(&self, baseline_restarts: u32) -> Option<String> {
        let hint = "see `journalctl -u jaco` for details";
        if let Some(reason) = self.status.strip_prefix(FAILED_STATUS) {
            return Some(format!("jacod failed: {reason} ({hint})"));
        }
        let has_failed =
            self.active_state == "failed" || self.restarts.saturating_sub(baseline_restarts) >= MAX_RESTARTS;
        has_failed.then(|| format!("systemd started jacod, but it exited before responding; {hint}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unit(active_state: &str, status: &str, restarts: u32) -> Unit {
        Unit::parse(&format!("ActiveState={active_state}\nStatusText={status}\nNRestarts={restarts}\n"))
    }

    #[test]
    fn the_reason_that_the_daemon_gave_is_reported() {
        let failed = unit("activating", "failed: http_addr: port 80 = taken", 1).failure(1).unwrap();
        assert!(failed.contains("http_addr: port 80 = taken") && failed.contains("journalctl -u jaco"), "{failed}");
    }

    #[test]
    fn a_daemon_that_starts_is_waited_for() {
        assert_eq!(unit("activating", "", 0).failure(0), None);
        assert_eq!(unit("active", "serving", 7).failure(7), None, "it has failed some day");
        assert_eq!(Unit::parse("").failure(0), None, "no systemd");
    }

    #[test]
    fn a_crash_looping_daemon_is_reported_as_failed() {
        assert_eq!(unit("activating", "", 6).failure(4), None);
        assert!(unit("activating", "", 7).failure(4).unwrap().contains("journalctl -u jaco"));
        assert!(unit("failed", "", 0).failure(0).is_some());
    }

    #[tokio::test]
    async fn a_socket_not_owned_by_systemd_is_not_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jaco.sock");
        let _listener = tokio::net::UnixListener::bind(&path).unwrap();
        tokio::time::timeout(Duration::from_secs(5), wait_for_daemon(&path)).await.unwrap().unwrap();
    }
}
