//! Sends requests to the Docker daemon for the guard (the watchdog that stops exclusive containers) and the freezer
//! (which pauses containers for a backup).

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// Docker counts as unavailable if it reads nothing for this long. The guard can kill processes without it.
const SEND_TIMEOUT: Duration = Duration::from_secs(2);
/// How long Docker may take to respond, in addition to the time that a container takes to stop.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks Docker to send a container its stop signal, and SIGKILL after the grace period. The grace period is rounded
/// down to whole seconds, so that the deadline is not exceeded. Returns when Docker reports that the container has
/// exited.
///
/// # Errors
/// Docker did not respond, or rejected the request.
pub(crate) fn stop(socket: &Path, container: &str, grace: Duration) -> io::Result<()> {
    let request = format!("/containers/{container}/stop?t={}", grace.as_secs());
    match call(socket, "POST", &request, grace)? {
        // Stopped, not running, or not found.
        204 | 304 | 404 => Ok(()),
        status => Err(io::Error::other(format!("Docker responded with status {status}"))),
    }
}

/// Returns whether a container is neither running nor starting. This requests the container's process list: Docker
/// rejects that request if the container is not running, and delays the response while the container is starting.
///
/// # Errors
/// Docker did not respond.
pub(crate) fn has_exited(socket: &Path, container: &str) -> io::Result<bool> {
    let status = call(socket, "GET", &format!("/containers/{container}/top"), Duration::ZERO)?;
    Ok(matches!(status, 404 | 409))
}

/// Pauses a container. Returns false if it is not running or is already paused.
///
/// # Errors
/// Docker did not respond, or rejected the request. The container may be paused anyway.
pub(crate) fn pause(socket: &Path, container: &str) -> io::Result<bool> {
    match call(socket, "POST", &format!("/containers/{container}/pause"), Duration::ZERO)? {
        204 => Ok(true),
        404 | 409 => Ok(false),
        status => Err(io::Error::other(format!("Docker responded with status {status}"))),
    }
}

/// Unpauses a container. Returns false if Docker rejects the request, as it does when the container is not paused.
///
/// # Errors
/// Docker did not respond.
pub(crate) fn unpause(socket: &Path, container: &str) -> io::Result<bool> {
    Ok(call(socket, "POST", &format!("/containers/{container}/unpause"), Duration::ZERO)? == 204)
}

/// Tries two API versions: Docker 29 supports none before 1.44, and Docker 20.10 none after 1.41. Docker rejects an
/// unsupported version before it acts on the request.
fn call(socket: &Path, method: &str, path: &str, extra_time: Duration) -> io::Result<u16> {
    match send_request(socket, &format!("{method} /v1.44{path}"), extra_time)? {
        400 => send_request(socket, &format!("{method} /v1.41{path}"), extra_time),
        status => Ok(status),
    }
}

/// Sends a request without a body and returns the response status. An HTTP library would take more code than these few
/// lines.
fn send_request(socket: &Path, request: &str, extra_time: Duration) -> io::Result<u16> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_write_timeout(Some(SEND_TIMEOUT))?;
    stream.set_read_timeout(Some(extra_time.saturating_add(RESPONSE_TIMEOUT)))?;
    write!(stream, "{request} HTTP/1.1\r\nHost: engine\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    let mut head = [0_u8; 12];
    stream.read_exact(&mut head)?;
    let status = head.get(9..).and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    status.ok_or_else(|| io::Error::other("the Docker daemon's response is not HTTP"))
}
