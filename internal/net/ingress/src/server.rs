//! Starts and stops the ingress, and withdraws containers: takes them out of routing before they stop.

use std::fs::File;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use jaco_types::UnavailablePorts;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::client::accept;
use crate::listen::{self, Scheme};
use crate::options::Options;
use crate::ports;
use crate::routes::table::Table;
use crate::shared::Shared;
use crate::stats::Stats;
use crate::worker::Worker;

/// Why the ingress failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An HTTP address is in use, or a socket is unusable.
    #[error("the ingress cannot listen for {} connections", .0.as_str().to_uppercase())]
    Listen(Scheme, #[source] io::Error),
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
    threads: Mutex<Vec<ServingThread>>,
    addresses: Vec<SocketAddr>,
}

struct ServingThread {
    thread: JoinHandle<()>,
    /// Resolves when the thread has dropped its runtime. The result is an error, because nothing is ever sent.
    exited: oneshot::Receiver<()>,
}

impl Ingress {
    /// Opens the sockets and starts serving. Blocks briefly, and needs no runtime.
    pub fn start(options: Options) -> Result<Self, StartError> {
        let workers = options.workers.max(1);
        let mut shared = Shared::new(options.limits, workers);
        let mut addresses = Vec::new();
        let mut by_worker = Vec::from_iter((0..workers).map(|_| Vec::new()));
        for (scheme, listeners) in [(Scheme::Http, options.http), (Scheme::Https, options.https)] {
            let listen_error = |error| StartError::Listen(scheme, error);
            let listeners_by_worker = listen::per_worker(listeners, workers).map_err(listen_error)?;
            for (own, listeners) in by_worker.iter_mut().zip(listeners_by_worker) {
                for listener in listeners {
                    let address = listener.local_addr().map_err(listen_error)?;
                    if !addresses.contains(&address) {
                        addresses.push(address);
                    }
                    if scheme == Scheme::Https {
                        shared.https_port = address.port();
                    }
                    own.push((scheme, listener));
                }
            }
        }
        shared.trusted_proxies = options.trusted_proxies;
        shared.failed_requests = options.failed_requests;
        shared.dashboard = options.dashboard;
        shared.gateway = options.gateway;
        shared.max_table_age = options.max_table_age;
        shared.access_log = options.access_log.map(AccessLog::start).transpose().map_err(StartError::Thread)?;
        if let Some(table) = &options.table {
            // Let requests wait for a replica: after a reboot, the WireGuard mesh is not up yet, and this node's
            // containers are not running.
            shared.state().registry.mark_starting(table);
            shared.apply(table);
        }
        let shared = Arc::new(shared);
        let ingress = Ingress { shared: Arc::clone(&shared), threads: Mutex::default(), addresses };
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

    /// Returns the listening addresses: HTTP first, then HTTPS.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Activates a routing table. In-flight requests are unaffected. Returns whether the table differs from the
    /// previous one. The first call also closes inherited sockets whose ports the table does not list.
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

    /// Undoes the withdrawals of all containers that the active table lists.
    pub fn restore_withdrawn(&self) {
        self.shared.state().registry.restore_all();
    }

    /// Retries failed connections to remote replicas for the next few seconds. If the kernel lacks WireGuard, the mesh
    /// runs in the daemon, and drops all packets until the next daemon has started.
    pub fn expect_mesh_outage(&self) {
        let until_ms = self.shared.clock.now_ms() + self.shared.limits.replica_wait_timeout.as_millis() as u64;
        self.shared.mesh_outage_until_ms.store(until_ms, Relaxed);
        // A request on a pooled connection would wait until the mesh is back, whereas a new connection times out.
        let upstreams = self.shared.state().registry.all();
        for upstream in upstreams.iter().filter(|upstream| upstream.key.remote.is_some()) {
            upstream.clear_pools();
        }
    }

    /// Closes each HTTP connection after its current request, and idle ones after half a second, until the result is
    /// dropped. A client's next request then opens a new connection, which may reach another node.
    pub fn suspend_keep_alive(&self) -> impl Send + use<> {
        self.shared.keep_alive_suspensions.fetch_add(1, SeqCst);
        self.shared.keep_alive_suspended.iter().for_each(tokio::sync::Notify::notify_waiters);
        KeepAliveSuspension(Arc::clone(&self.shared))
    }

    /// Records that the active table is still current.
    pub fn reset_table_age(&self) {
        self.shared.table_confirmed_ms.store(self.shared.clock.now_ms(), Relaxed);
    }

    /// Returns the time since the last [`Ingress::reset_table_age`], or since startup.
    pub fn table_age(&self) -> Duration {
        self.shared.table_age()
    }

    /// Replaces the file of the access log, if that is enabled.
    pub fn set_access_log(&self, file: File) {
        if let Some(log) = &self.shared.access_log {
            log.file.store(Arc::new(file));
        }
    }

    /// Completes when a request starts to wait for a service that is scaled to zero, or has started since the last call.
    pub async fn until_request_waits(&self) {
        self.shared.request_waits.notified().await;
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

    /// Like [`Ingress::stop`], for when another process accepts from the same sockets. The health check keeps passing.
    pub async fn hand_over(&self, drain_timeout: Duration) {
        self.shared.stop.has_successor.store(true, SeqCst);
        self.stop(drain_timeout).await;
    }

    /// Stops accepting connections, lets in-flight requests finish, and aborts those that remain after `drain_timeout`. Idle
    /// keep-alive connections are closed after half a second. Returns when all threads have exited.
    pub async fn stop(&self, drain_timeout: Duration) {
        let deadline = Instant::now() + drain_timeout;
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

struct KeepAliveSuspension(Arc<Shared>);

impl Drop for KeepAliveSuspension {
    fn drop(&mut self) {
        self.0.keep_alive_suspensions.fetch_sub(1, SeqCst);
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
