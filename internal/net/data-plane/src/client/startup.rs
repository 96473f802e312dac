//! Attaches to the running data plane processes, and starts a new generation if none of them can be reused.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::time::Duration;

use futures_util::future::join_all;
use jaco_ingress::AccessLogTarget;
use tokio::net::UnixStream;

use super::process::{Attached, Process};
use super::{DataPlane, lock};
use crate::frame;
use crate::protocol::{Request, Routes, Settings, Setup};
use crate::sockets::{SocketMap, SocketName};

/// How long a new process may take until it serves.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// Starts a process that calls [`serve`](crate::serve) with the other end of the returned connection.
pub type Launcher = Box<dyn Fn() -> io::Result<std::os::unix::net::UnixStream> + Send + Sync>;

/// What a data plane process is started with.
pub struct Startup {
    /// Identifies the daemon's binary and its node. A process that was started with another value is replaced.
    pub build: String,
    /// The settings. A process that was started with different ones is replaced.
    pub settings: Settings,
    /// Where the access log is written, or `None` to disable it.
    pub access_log: Option<AccessLogTarget>,
    /// Starts a process.
    pub launcher: Launcher,
}

/// The processes that the daemon has attached to.
pub struct Session {
    pub(super) current: Attached,
    /// Newest first.
    pub(super) replaced: Vec<Attached>,
}

impl DataPlane {
    /// Takes duplicates of the sockets that a running data plane serves, so that they are not bound again.
    pub async fn adopt_sockets(&self) -> io::Result<()> {
        let (_, sockets) = self.attach_all(&Request::Describe).await?;
        sockets.into_iter().flatten().for_each(|(name, sockets)| self.channels.sockets.set(name, sockets));
        Ok(())
    }

    /// Attaches to the running processes. Returns once one with this build and these settings is serving.
    pub async fn connect(&self, startup: &Startup) -> io::Result<Session> {
        let (mut replaced, sockets) = self.attach_all(&Request::Attach).await?;
        if let Some(sockets) = sockets {
            self.channels.sockets.mirror_ports(&sockets);
        }
        let identity = self.identity(startup)?;
        let is_reusable = |found: &Attached| !found.status.is_draining && found.status.identity == identity;
        let current = match replaced.iter().position(is_reusable) {
            Some(position) => replaced.remove(position),
            None => self.start_generation(startup, &identity).await?,
        };
        self.set_processes(std::iter::once(&current).chain(&replaced).map(|found| found.process.clone()).collect());
        self.refresh_stats().await;
        Ok(Session { current, replaced })
    }

    /// Returns the running processes, newest first, and the sockets of the newest one that is not draining.
    async fn attach_all(&self, request: &Request) -> io::Result<(Vec<Attached>, Option<SocketMap>)> {
        let (mut all, mut serving) = (Vec::new(), None);
        let processes = Process::list(&self.directory)?;
        let results = join_all(processes.iter().map(|process| process.attach(request))).await;
        for (process, attached) in processes.iter().zip(results).rev() {
            match attached {
                Ok((attached, sockets)) => {
                    if !attached.status.is_draining {
                        serving.get_or_insert(sockets);
                    }
                    all.push(attached);
                }
                Err(error) if process.has_exited().await => tracing::debug!(%error, "a data plane process has exited"),
                // If it were ignored, it would keep accepting connections without receiving tables.
                Err(error) => return Err(error),
            }
        }
        Ok((all, serving))
    }

    fn identity(&self, startup: &Startup) -> io::Result<String> {
        let listeners = [SocketName::Http, SocketName::Https, SocketName::Gateway];
        let listeners = listeners.map(|name| self.channels.sockets.inodes(name));
        Ok(serde_json::to_string(&(&startup.build, &startup.settings, startup.access_log.is_some(), listeners))?)
    }

    async fn start_generation(&self, startup: &Startup, identity: &str) -> io::Result<Attached> {
        let process = tokio::time::timeout(START_TIMEOUT, self.start_process(startup, identity)).await??;
        tracing::info!(pid = process.pid, generation = process.generation, "started the data plane");
        let (attached, sockets) = process.attach(&Request::Attach).await?;
        self.channels.sockets.mirror_ports(&sockets);
        lock(&self.totals).count_from_zero(process.generation);
        Ok(attached)
    }

    async fn start_process(&self, startup: &Startup, identity: &str) -> io::Result<Process> {
        let stream = (startup.launcher)()?;
        stream.set_nonblocking(true)?;
        let stream = UnixStream::from_std(stream)?;
        let pid = frame::receive(&stream).await?.parse()?;
        let process = Process::new(&self.directory, self.next_generation()?, pid);
        jaco_fs::create_private_directory(&self.directory)?;
        let listener = UnixListener::bind(&process.socket)?;
        listener.set_nonblocking(true)?;
        let mut descriptors = vec![OwnedFd::from(listener)];
        descriptors.extend(startup.access_log.as_ref().map(AccessLogTarget::open).transpose()?.map(OwnedFd::from));
        // The process receives the DNS sockets with its first names.
        let sockets = self.channels.sockets.snapshot();
        for (name, sockets) in &sockets {
            if !matches!(name, SocketName::Dns(_)) {
                frame::send(&stream, &Setup::Sockets(*name), &sockets[..]).await?;
            }
        }
        let routes = self.channels.routes.borrow().as_ref().map(|routes| Routes::of(&routes.table));
        let start = Setup::Start { identity: identity.to_owned(), settings: startup.settings.clone(), routes };
        frame::send(&stream, &start, &descriptors).await?;
        frame::receive(&stream).await?.parse::<Result<(), String>>()?.map_err(io::Error::other)?;
        Ok(process)
    }

    /// Also counts the processes that have just exited, so that their statistics are not mistaken for the new one's.
    fn next_generation(&self) -> io::Result<u64> {
        let all = Process::list(&self.directory)?.into_iter().chain(self.processes());
        Ok(all.map(|process| process.generation).max().unwrap_or_default() + 1)
    }
}
