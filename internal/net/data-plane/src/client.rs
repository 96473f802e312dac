//! Provides the daemon's handle to the data plane: withdraws containers from routing, and reads the statistics.

mod feed;
mod process;
mod startup;
mod status;
mod totals;

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_ingress::{FailedRequest, Stats, VersionedTable};
use jaco_network::ResolverLink;
use jaco_state::{Transaction, View};
use jaco_types::{NodeId, UnavailablePorts};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use self::process::Process;
pub use self::startup::{Launcher, Session, Startup};
use self::totals::Totals;
use crate::dashboard::DashboardConnection;
use crate::frame::NO_DESCRIPTORS;
use crate::log::LogRecord;
use crate::protocol::Request;
use crate::sockets::Sockets;

/// How long a caller waits for a response that the data plane can send immediately.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for a table that no longer lists a stopping container on another node.
const REMOTE_TABLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Like `REMOTE_TABLE_TIMEOUT`, for a local container. Without a leader, that table never arrives, and the container
/// must still stop.
const LOCAL_TABLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The data plane is unresponsive after two periods of this length without a heartbeat response. A single timeout would
/// also expire when it was this daemon that was suspended.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);

/// The daemon's sources of the tables, and its receivers of the data plane's events.
pub struct Channels {
    /// The listening sockets.
    pub sockets: Arc<Sockets>,
    /// The latest routing table, if there is one.
    pub routes: watch::Receiver<Option<VersionedTable>>,
    /// The DNS names.
    pub resolver: ResolverLink,
    /// Receives the requests that got a 5xx response. They are dropped while the channel is full.
    pub failed_requests: mpsc::Sender<FailedRequest>,
    /// Receives the dashboard requests. They are rejected while the channel is full.
    pub dashboard: mpsc::Sender<DashboardConnection>,
    /// Returns the daemon's log level, which the data plane adopts.
    pub log_level: Box<dyn Fn() -> String + Send + Sync>,
    /// Writes one of the data plane's log records to the daemon's log.
    pub log: Box<dyn Fn(LogRecord) + Send + Sync>,
}

/// Stops all processes that have their socket in `directory`, and waits until they have finished their in-flight
/// requests.
pub async fn stop_all(directory: &Path) -> io::Result<()> {
    join_all(Process::list(directory)?.iter().map(Process::stop)).await;
    Ok(())
}

/// Like [`stop_all`], but skips the processes that a daemon is attached to.
pub async fn stop_orphans(directory: &Path) -> io::Result<()> {
    for process in Process::list(directory)? {
        if process.attach(&Request::Describe).await.is_ok_and(|(found, _)| !found.status.has_daemon) {
            process.stop().await;
        }
    }
    Ok(())
}

/// The data plane processes of this node. Dropping this value leaves them running.
pub struct DataPlane {
    directory: PathBuf,
    channels: Channels,
    /// The current process, followed by the replaced ones.
    processes: Mutex<Vec<Process>>,
    /// The latest table that the current process has activated.
    applied: watch::Sender<VersionedTable>,
    unavailable_ports: watch::Sender<UnavailablePorts>,
    /// Whether the current process hangs, or cannot be started again.
    is_unresponsive: AtomicBool,
    /// Notified when the current process responds to a heartbeat.
    has_responded: Notify,
    totals: Mutex<Totals>,
}

impl DataPlane {
    /// Creates the handle. The processes have their sockets in `directory`. Nothing runs until [`DataPlane::connect`].
    pub fn new(directory: PathBuf, channels: Channels) -> Self {
        let applied = watch::Sender::new(channels.routes.borrow().clone().unwrap_or_default());
        let (processes, unavailable_ports, is_unresponsive, has_responded, totals) = Default::default();
        DataPlane { directory, channels, processes, applied, unavailable_ports, is_unresponsive, has_responded, totals }
    }

    /// Withdraws a local container that this node has reported as stopping. Returns the number of requests and
    /// connections that are still in flight to it after `drain_timeout`.
    ///
    /// First waits for a table without the container, because only that table is sure to list its successor.
    /// Connections to published ports would otherwise fail, because they do not wait for a replica.
    pub async fn withdraw_local(&self, container: &str, drain_timeout: Duration) -> usize {
        let _still_listed = timeout(LOCAL_TABLE_TIMEOUT, self.until_unlisted(container)).await;
        self.withdraw(container, drain_timeout).await
    }

    /// Withdraws a container that another node has reported as stopping. The table is authoritative: a container that
    /// it still lists after three seconds stays in routing, because this node may never learn when it is back.
    pub async fn withdraw_remote(&self, container: &str, drain_timeout: Duration) {
        if timeout(REMOTE_TABLE_TIMEOUT, self.until_unlisted(container)).await.is_ok() {
            self.withdraw(container, drain_timeout).await;
        }
    }

    async fn withdraw(&self, container: &str, drain_timeout: Duration) -> usize {
        let withdraw = |process: Process| async move {
            let request = Request::Withdraw { container: container.to_owned(), timeout: drain_timeout };
            timeout(drain_timeout + CALL_TIMEOUT, process.call::<usize>(request, NO_DESCRIPTORS)).await.ok()?.ok()
        };
        join_all(self.processes().into_iter().map(withdraw)).await.into_iter().flatten().sum()
    }

    async fn until_unlisted(&self, container: &str) {
        drop(self.applied.subscribe().wait_for(|applied| !applied.table.lists(container)).await);
    }

    /// Makes the ingress close each HTTP connection after its current request, until the future is dropped.
    pub async fn suspend_keep_alive(&self) -> Infallible {
        // A replaced process is closing its connections anyway.
        if let Some(current) = self.processes().first() {
            let _exited = current.call::<()>(Request::SuspendKeepAlive, NO_DESCRIPTORS).await;
        }
        std::future::pending().await
    }

    /// Waits until the routing change with this log index is active. The caller sets the timeout.
    pub async fn until_applied(&self, index: u64) {
        drop(self.applied.subscribe().wait_for(|applied| applied.index.unwrap_or_default() >= index).await);
    }

    /// Returns the published ports that cannot be opened on this node, with the reason.
    pub fn unavailable_ports(&self) -> watch::Receiver<UnavailablePorts> {
        self.unavailable_ports.subscribe()
    }

    /// Returns a transaction that records the data plane's faults in the node status, or `None` if that is up to date.
    /// [`DataPlane::monitor`] must be running.
    pub fn status_report(&self, view: &View, node: NodeId) -> Option<Transaction> {
        status::report(view, node, &self.unavailable_ports.borrow(), self.is_unresponsive.load(Relaxed))
    }

    /// Tracks whether the current process responds, and calls `on_change` when a fault begins or ends.
    pub async fn monitor(&self, on_change: impl Fn()) {
        let mut ports = self.unavailable_ports();
        let responds = async || timeout(HEARTBEAT_TIMEOUT, self.has_responded.notified()).await.is_ok();
        loop {
            tokio::select! {
                _ = ports.changed() => on_change(),
                is_unresponsive = async { !responds().await && !responds().await } => {
                    if self.is_unresponsive.swap(is_unresponsive, Relaxed) != is_unresponsive {
                        on_change();
                    }
                }
            }
        }
    }

    /// Returns the number of replaced processes that still have connections.
    pub fn draining_processes(&self) -> usize {
        lock(&self.processes).len().saturating_sub(1)
    }

    /// Returns the ingress statistics of all processes. They are up to a second old, except after
    /// [`DataPlane::refresh_stats`].
    pub fn stats(&self) -> Stats {
        lock(&self.totals).sum()
    }

    /// Fetches the current statistics. A process that does not respond within a second is skipped.
    pub async fn refresh_stats(&self) {
        let refresh =
            |process: Process| async move { timeout(CALL_TIMEOUT, self.sample(&process, Request::Stats)).await };
        join_all(self.processes().into_iter().map(refresh)).await;
    }

    /// Sends a request whose response is the statistics, and records them.
    async fn sample(&self, process: &Process, request: Request) -> io::Result<()> {
        let _in_order = process.sample_lock.lock().await;
        let sample = process.call(request, NO_DESCRIPTORS).await?;
        let processes = lock(&self.processes);
        if processes.iter().any(|known| known.generation == process.generation) {
            lock(&self.totals).record(process.generation, sample);
        }
        Ok(())
    }

    fn processes(&self) -> Vec<Process> {
        lock(&self.processes).clone()
    }

    fn set_processes(&self, running: Vec<Process>) {
        let mut processes = lock(&self.processes);
        lock(&self.totals).retain(|generation| running.iter().any(|process| process.generation == generation));
        *processes = running;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
