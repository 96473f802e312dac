//! Finds the running data plane processes, and sends requests to one of them.
//!
//! Each process accepts requests on `<generation>-<pid>.sock` in one directory. The daemon creates that socket and
//! passes it to the process, which therefore needs no access to the directory.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};
use serde::de::DeserializeOwned;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::frame::{self, NO_DESCRIPTORS};
use crate::protocol::{Event, Request, Status};
use crate::sockets::SocketMap;

/// A process that does not respond for this many seconds is hung.
const HANG_SECONDS: u32 = 20;
/// How long a killed process may take to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub(super) struct Process {
    pub(super) generation: u64,
    pub(super) pid: u32,
    pub(super) socket: PathBuf,
    /// Held while statistics are fetched, so that they are recorded in the order in which they were sampled.
    pub(super) sample_lock: Arc<Mutex<()>>,
}

/// A process whose events this daemon receives.
pub(super) struct Attached {
    pub(super) process: Process,
    pub(super) status: Status,
    pub(super) events: UnixStream,
}

impl Process {
    pub(super) fn new(directory: &Path, generation: u64, pid: u32) -> Process {
        let socket = directory.join(format!("{generation}-{pid}.sock"));
        Process { generation, pid, socket, sample_lock: Arc::default() }
    }

    /// Returns the processes that have a socket, oldest first. Some of them may have exited.
    pub(super) fn list(directory: &Path) -> io::Result<Vec<Process>> {
        let parse = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let (generation, pid) = name.strip_suffix(".sock")?.split_once('-')?;
            Some(Process::new(directory, generation.parse().ok()?, pid.parse().ok()?))
        };
        let entries = jaco_fs::if_present(fs::read_dir(directory))?;
        let mut all = Vec::from_iter(entries.into_iter().flatten().flatten().filter_map(parse));
        all.sort_by_key(|process| process.generation);
        Ok(all)
    }

    /// Connects to the process. If it has exited, removes its socket.
    async fn connect(&self) -> io::Result<UnixStream> {
        let connected = UnixStream::connect(&self.socket).await;
        if connected.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
            jaco_fs::if_present(fs::remove_file(&self.socket))?;
        }
        connected
    }

    pub(super) async fn call<T: DeserializeOwned>(&self, request: Request, descriptors: &[impl AsFd]) -> io::Result<T> {
        let stream = self.connect().await?;
        frame::send(&stream, &request, descriptors).await?;
        frame::receive(&stream).await?.parse::<Result<T, String>>()?.map_err(io::Error::other)
    }

    /// Sends [`Request::Attach`] or [`Request::Describe`], and also returns the sockets that the process holds.
    pub(super) async fn attach(&self, request: &Request) -> io::Result<(Attached, SocketMap)> {
        let events = self.connect().await?;
        frame::send(&events, request, NO_DESCRIPTORS).await?;
        let mut sockets = SocketMap::new();
        loop {
            let frame = self.kill_if_hung(frame::receive(&events)).await?;
            if let Ok(Event::Attached(status)) = frame.parse() {
                return Ok((Attached { process: self.clone(), status, events }, sockets));
            }
            if let Ok(Event::Sockets(name)) = frame.parse() {
                sockets.insert(name, frame.descriptors.into());
            }
        }
    }

    /// Returns whether the process has exited, or does so within [`EXIT_TIMEOUT`].
    pub(super) async fn has_exited(&self) -> bool {
        match self.connect().await {
            // Only the exit closes a connection on which no request was sent.
            Ok(stream) => timeout(EXIT_TIMEOUT, frame::receive(&stream)).await.is_ok(),
            Err(error) => matches!(error.kind(), io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound),
        }
    }

    /// Stops the process, and waits until it has exited.
    pub(super) async fn stop(&self) {
        let _closed = self.kill_if_hung(self.call::<()>(Request::Stop, NO_DESCRIPTORS)).await;
        // The request may have failed while the process is still running, in which case its socket must stay.
        let _removed_if_exited = self.connect().await;
    }

    /// Waits for a response from the process, and kills the process if none arrives.
    pub(super) async fn kill_if_hung<T>(&self, response: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let mut response = pin!(response);
        // One long timeout would also expire when it was this daemon, or the whole host, that was suspended.
        for _ in 0..HANG_SECONDS {
            if let Ok(result) = timeout(Duration::from_secs(1), &mut response).await {
                return result;
            }
        }
        // The connection is still open, so the process exists and its PID has not been reused.
        let pid = Pid::from_raw(self.pid.cast_signed()).ok_or(io::ErrorKind::InvalidData)?;
        tracing::error!(pid = self.pid, "the data plane has not responded for {HANG_SECONDS} s; killing it");
        kill_process(pid, Signal::KILL)?;
        let _closed = timeout(EXIT_TIMEOUT, response).await;
        Err(io::Error::other("the process was hung and has been killed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_stop_removes_the_socket_only_once_the_process_has_exited() {
        let dir = tempfile::tempdir().unwrap();
        let process = Process::new(dir.path(), 1, 0);
        let listener = tokio::net::UnixListener::bind(&process.socket).unwrap();
        tokio::join!(process.stop(), async { drop(listener.accept().await) });
        assert!(process.socket.exists(), "no daemon could find the process again");
        drop(listener);
        process.stop().await;
        assert!(!process.socket.exists());
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_is_killed_only_if_it_does_not_respond_in_time() {
        let mut child = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        let process = Process::new(Path::new("/"), 1, child.id());
        let after = |seconds: u32| async move {
            tokio::time::sleep(Duration::from_secs(seconds.into())).await;
            Ok(())
        };
        process.kill_if_hung(after(HANG_SECONDS - 1)).await.unwrap();
        assert_eq!(child.try_wait().unwrap(), None);
        process.kill_if_hung(after(HANG_SECONDS + 1)).await.unwrap_err();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&child.wait().unwrap()), Some(9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_process_has_exited_only_if_its_socket_is_closed() {
        let dir = tempfile::tempdir().unwrap();
        let process = Process::new(dir.path(), 1, 0);
        let listener = std::os::unix::net::UnixListener::bind(&process.socket).unwrap();
        assert!(!process.has_exited().await);
        drop(listener);
        assert!(process.has_exited().await && process.has_exited().await, "with and without the socket file");
    }
}
