//! Starts and stops the ingress, and withdraws containers: takes them out of routing before they stop.

mod route_loop;

use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use jaco_identity::EncryptionSecretKey;
use jaco_types::{PingResults, UnavailablePorts};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::client::accept;
use crate::listen::{self, Scheme};
use crate::options::Options;
use crate::ports;
use crate::routes::cache;
use crate::routes::secrets::Decryptor;
use crate::routes::table::Table;
use crate::shared::Shared;
use crate::stats::Stats;
use crate::worker::Worker;

/// How long to wait for a table that no longer lists a stopping container on another node.
const REMOTE_TABLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Like `REMOTE_TABLE_TIMEOUT`, for a local container. Without a leader, that table never arrives, and the container
/// must still stop.
const LOCAL_TABLE_TIMEOUT: Duration = Duration::from_secs(1);

/// Why the ingress failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An HTTP address is in use, or a socket is unusable.
    #[error("the ingress cannot listen for {} connections", .0.as_str().to_uppercase())]
    Listen(Scheme, #[source] io::Error),
    /// The access log file cannot be opened.
    #[error("cannot write to the access log")]
    AccessLog(#[source] io::Error),
    /// The system could not create a thread or an event queue.
    #[error("the ingress cannot start a worker thread")]
    Thread(#[source] io::Error),
}

/// How a withdrawal ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WithdrawalResult {
    /// Nothing is in flight to the container anymore.
    Idle,
    /// The timeout expired while this many requests, tunnels, connections and flows remained.
    InFlight(usize),
}

/// A running ingress. Dropping it stops its threads immediately, whereas [`Ingress::stop`] lets in-flight requests
/// finish.
pub struct Ingress {
    shared: Arc<Shared>,
    cache_file: Option<PathBuf>,
    cache_key: Option<EncryptionSecretKey>,
    decryptor: Option<Arc<dyn Decryptor>>,
    /// Raft log index of the cluster state that the active table was rendered from.
    applied_index: watch::Sender<u64>,
    sockets: Mutex<Vec<(Scheme, TcpListener)>>,
    threads: Mutex<Vec<ServingThread>>,
    addresses: Vec<SocketAddr>,
}

struct ServingThread {
    thread: JoinHandle<()>,
    /// Resolves when the thread has dropped its runtime. The result is an error, because nothing is ever sent.
    exited: oneshot::Receiver<()>,
}

impl Ingress {
    /// Opens the sockets, loads the cached table, and starts serving it. Blocks briefly, and needs no runtime.
    pub fn start(options: Options) -> Result<Self, StartError> {
        let workers = options.workers.max(1);
        let mut sockets = Vec::new();
        let mut by_worker = Vec::from_iter((0..workers).map(|_| Vec::new()));
        for (scheme, listeners) in [(Scheme::Http, options.http), (Scheme::Https, options.https)] {
            let listen_error = |error| StartError::Listen(scheme, error);
            let listeners_by_worker = listen::per_worker(listeners, workers).map_err(listen_error)?;
            sockets.extend(
                listen::clone_unique(&listeners_by_worker)
                    .map_err(listen_error)?
                    .into_iter()
                    .map(|socket| (scheme, socket)),
            );
            for (own, listeners) in by_worker.iter_mut().zip(listeners_by_worker) {
                own.extend(listeners.into_iter().map(|listener| (scheme, listener)));
            }
        }
        let mut shared = Shared::new(options.limits, workers);
        shared.trusted_proxies = options.trusted_proxies;
        shared.failed_requests = options.failed_requests;
        shared.dashboard = options.dashboard;
        shared.gateway = options.gateway;
        shared.access_log = options.access_log.map(AccessLog::start).transpose().map_err(StartError::AccessLog)?;
        if let Some((_, socket)) = sockets.iter().find(|(scheme, _)| *scheme == Scheme::Https) {
            shared.https_port = socket.local_addr().map_err(|error| StartError::Listen(Scheme::Https, error))?.port();
        }
        let shared = Arc::new(shared);
        let mut addresses: Vec<SocketAddr> =
            sockets.iter().filter_map(|(_, socket)| socket.local_addr().ok()).collect();
        addresses.dedup();
        let ingress = Ingress {
            shared: Arc::clone(&shared),
            cache_file: options.cache_file,
            cache_key: options.cache_key,
            decryptor: options.decryptor,
            applied_index: watch::Sender::new(0),
            sockets: Mutex::new(sockets),
            threads: Mutex::default(),
            addresses,
        };
        ingress.load_cache();
        for (index, listeners) in by_worker.into_iter().enumerate() {
            let worker = Arc::new(Worker::new(index, Arc::clone(&shared)));
            ingress.spawn(&format!("ingress-{index}"), move |runtime| {
                let _context = runtime.enter();
                let register = |(scheme, listener)| Ok((scheme, tokio::net::TcpListener::from_std(listener)?));
                Ok(accept::run(worker, listeners.into_iter().map(register).collect::<io::Result<_>>()?))
            })?;
        }
        let threads = Arc::new(ingress.spawn_relays(workers - 1)?);
        let setup = ports::Setup {
            address: options.port_address,
            inherited: options.ports,
            keeper: options.port_keeper,
            threads,
        };
        ingress.spawn("ingress-ports", move |_runtime| Ok(ports::run(shared, setup)))?;
        Ok(ingress)
    }

    /// Starts additional threads for the TCP connections of published ports.
    fn spawn_relays(&self, count: usize) -> Result<ports::RelayThreads, StartError> {
        let unused = CancellationToken::new();
        let in_use = unused.clone().drop_guard();
        let mut runtimes = Vec::new();
        for index in 0..count {
            self.spawn(&format!("ingress-relay-{index}"), |runtime| {
                runtimes.push(runtime.handle().clone());
                Ok(unused.clone().cancelled_owned())
            })?;
        }
        Ok(ports::RelayThreads::new(runtimes, in_use))
    }

    /// Starts a thread that runs one future on its own runtime. The future is created before the thread, so that its errors are returned
    /// here.
    fn spawn<F>(&self, name: &str, build_future: impl FnOnce(&Runtime) -> io::Result<F>) -> Result<(), StartError>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let runtime = Builder::new_current_thread().enable_all().build().map_err(StartError::Thread)?;
        let future = build_future(&runtime).map_err(StartError::Thread)?;
        let (alive, exited) = oneshot::channel();
        let thread = std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(move || {
                runtime.block_on(future);
                // Cancels the thread's remaining tasks.
                drop(runtime);
                drop(alive);
            })
            .map_err(StartError::Thread)?;
        lock(&self.threads).push(ServingThread { thread, exited });
        Ok(())
    }

    fn load_cache(&self) {
        let Some(path) = &self.cache_file else { return };
        match cache::load(path, self.cache_key.as_ref()) {
            Ok(Some(table)) => {
                // Let requests wait for a replica: after a reboot, the WireGuard mesh is not up yet, and this node's
                // containers are not running.
                self.shared.state().registry.mark_starting(&table);
                self.shared.apply(&table);
                tracing::info!(
                    routes = table.routes.len(),
                    "serving the last known routes until the cluster state is loaded"
                );
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(error = &error as &dyn std::error::Error, "ignoring the route cache"),
        }
    }

    /// Returns the listening addresses: HTTP first, then HTTPS.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns duplicates of all sockets for a scheme, to be handed to the service manager or the next process
    /// ([`HttpListener::Inherited`](crate::HttpListener::Inherited)). While a duplicate is open, connections that
    /// arrive after [`Ingress::stop`] wait in the socket's queue instead of being refused.
    pub fn listeners(&self, scheme: Scheme) -> io::Result<Vec<OwnedFd>> {
        lock(&self.sockets)
            .iter()
            .filter(|(own, _)| *own == scheme)
            .map(|(_, socket)| socket.try_clone().map(OwnedFd::from))
            .collect()
    }

    /// Activates a table. In-flight requests are unaffected. Returns whether the table differs from the previous one.
    /// The first call also closes inherited sockets whose ports the table does not list.
    pub fn apply(&self, table: &Table) -> bool {
        let changed = self.shared.apply(table);
        self.shared.confirm();
        changed
    }

    /// Withdraws a container from routing immediately, and waits up to `drain_timeout` until nothing is in flight to
    /// it. Usually only tunnels and long-lived TCP connections reach the timeout. UDP flows end immediately.
    ///
    /// The container stays withdrawn until a table no longer lists it. If the active table already omits it, the next
    /// table that lists it restores it. Dropping the future before it completes undoes the withdrawal.
    pub fn withdraw(
        &self,
        container: &str,
        drain_timeout: Duration,
    ) -> impl Future<Output = WithdrawalResult> + Send + use<> {
        let upstreams = self.shared.state().registry.withdraw(container);
        let mut guard = WithdrawalGuard { shared: Arc::clone(&self.shared), container: Some(container.to_owned()) };
        async move {
            let all = async {
                for upstream in &upstreams {
                    upstream.until_drained().await;
                }
            };
            let outcome = timeout(drain_timeout, all).await;
            guard.disarm();
            match outcome {
                Ok(()) => WithdrawalResult::Idle,
                Err(_elapsed) => match upstreams.iter().map(|upstream| upstream.active()).sum() {
                    0 => WithdrawalResult::Idle,
                    remaining => WithdrawalResult::InFlight(remaining),
                },
            }
        }
    }

    /// Withdraws a local container that this node has reported as stopping. First waits for a table without the
    /// container, because only that table is sure to list its successor. Connections to published ports would otherwise
    /// fail, because they do not wait for a replica.
    pub async fn withdraw_local(&self, container: &str, drain_timeout: Duration) -> WithdrawalResult {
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

    async fn until_unlisted(&self, container: &str) {
        let mut changed = self.shared.changed.subscribe();
        // The sender lives as long as `self`, so the wait cannot fail.
        while self.shared.state().registry.is_listed(container) && changed.changed().await.is_ok() {}
    }

    /// Waits until the routing change with this Raft log index is active. The caller sets the timeout.
    pub async fn until_applied(&self, index: u64) {
        // The sender lives as long as `self`, so this cannot fail.
        drop(self.applied_index.subscribe().wait_for(|applied| *applied >= index).await);
    }

    /// Returns the sender for the mesh ping results, which the route loop uses to avoid unresponsive nodes.
    pub fn pings(&self) -> watch::Sender<PingResults> {
        self.shared.pings.clone()
    }

    /// Returns the published ports that cannot be opened on this node, with the reason. The ingress retries them every
    /// second.
    pub fn unavailable_ports(&self) -> watch::Receiver<UnavailablePorts> {
        self.shared.unavailable_ports.subscribe()
    }

    /// Returns the counters since startup.
    pub fn stats(&self) -> Stats {
        let mut sum = Stats::default();
        for worker in &self.shared.stats {
            worker.add_to(&mut sum);
        }
        for (name, route) in &self.shared.state().registry.routes {
            let sum = sum.routes.entry(name.clone()).or_default();
            route.counters.iter().for_each(|worker| worker.add_to(sum));
        }
        for (name, at_replicas) in self.shared.state().registry.in_flight_by_route() {
            sum.routes.entry(name.clone()).or_default().upstream_in_flight = at_replicas;
        }
        sum.dropped_log_lines = self.shared.access_log.as_ref().map_or(0, |log| log.dropped.load(Relaxed));
        sum
    }

    /// Stops accepting connections, lets in-flight requests finish, and aborts those that remain after `drain_timeout`. Idle
    /// keep-alive connections are closed after half a second. Returns when all threads have exited.
    pub async fn stop(&self, drain_timeout: Duration) {
        let deadline = Instant::now() + drain_timeout;
        // Close these duplicates of the listening sockets. Otherwise clients could still connect, but no thread would
        // accept them.
        lock(&self.sockets).clear();
        self.shared.stop.drain();
        let threads = std::mem::take(&mut *lock(&self.threads));
        for mut serving in threads {
            if tokio::time::timeout_at(deadline, &mut serving.exited).await.is_err() {
                self.shared.stop.killed.cancel();
                // Nothing is ever sent, so the error means that the thread has exited.
                let _ended = serving.exited.await;
            }
            if serving.thread.join().is_err() {
                tracing::error!("an ingress thread panicked");
            }
        }
    }
}

impl Drop for Ingress {
    fn drop(&mut self) {
        self.shared.stop.drain();
        self.shared.stop.killed.cancel();
    }
}

/// Restores a container to routing if its withdrawal is dropped before it completes.
struct WithdrawalGuard {
    shared: Arc<Shared>,
    container: Option<String>,
}

impl WithdrawalGuard {
    fn disarm(&mut self) {
        self.container = None;
    }
}

impl Drop for WithdrawalGuard {
    fn drop(&mut self) {
        if let Some(container) = self.container.take() {
            self.shared.state().registry.restore(&container);
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
