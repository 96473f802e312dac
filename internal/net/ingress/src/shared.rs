//! Holds the state that all ingress threads share: the routing table, limits, counters and shutdown signals.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;
use ipnet::IpNet;
use jaco_identity::{SessionTickets, SystemWallClock, WallClock, WebAcceptor, WebCertificate, WebConnector, WebError};
use jaco_types::{HTTPS_PORT, UnavailablePorts};
use tokio::sync::{Notify, Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::access_log::AccessLog;
use crate::client::admission::{Budget, ClientLimiter};
use crate::client::rates::RateLimiter;
use crate::clock::Clock;
use crate::dashboard::{DashboardRequest, MAX_DASHBOARD_REQUESTS, MAX_DASHBOARD_REQUESTS_PER_CLIENT};
use crate::failed_requests::FailedRequest;
use crate::limits::Limits;
use crate::routes::compiled::{LiveTable, Registry, Setup};
use crate::routes::table::Table;
use crate::stats::WorkerStats;

pub(crate) struct Shared {
    pub(crate) limits: Arc<Limits>,
    pub(crate) clock: Clock,
    pub(crate) workers: usize,
    pub(crate) table: ArcSwap<LiveTable>,
    /// Incremented for every new routing table, and when the first table from the cluster state becomes active.
    pub(crate) changed: watch::Sender<u64>,
    pub(crate) state: Mutex<State>,
    /// HTTP client connections.
    pub(crate) clients: Arc<ClientLimiter>,
    /// Memory reserved by in-flight requests.
    pub(crate) memory: Budget,
    /// Memory that HTTP/2 connections have borrowed for uploads.
    pub(crate) read_ahead: Budget,
    pub(crate) rate_limiter: RateLimiter,
    /// Requests that are waiting for a starting replica.
    pub(crate) waiting_requests: Arc<ClientLimiter>,
    pub(crate) dashboard_requests: Arc<ClientLimiter>,
    /// A single permit, so that bcrypt never uses more than one core.
    pub(crate) bcrypt_permit: Arc<Semaphore>,
    pub(crate) encoders: Arc<Semaphore>,
    /// Permits for responses from remote h2c replicas that use a large flow control window (see
    /// `Limits::remote_responses`).
    pub(crate) remote_responses: Arc<Semaphore>,
    pub(crate) access_log: Option<AccessLog>,
    pub(crate) failed_requests: Option<tokio::sync::mpsc::Sender<FailedRequest>>,
    pub(crate) dashboard: Option<tokio::sync::mpsc::Sender<DashboardRequest>>,
    pub(crate) gateway: Option<std::net::SocketAddr>,
    pub(crate) https_port: u16,
    pub(crate) trusted_proxies: Vec<IpNet>,
    tickets: Arc<SessionTickets>,
    placeholder_acceptor: OnceLock<Result<WebAcceptor, WebError>>,
    container_tls: OnceLock<Result<WebConnector, WebError>>,
    pub(crate) stats: Box<[WorkerStats]>,
    /// Published ports that cannot be opened, with the reason.
    pub(crate) unavailable_ports: watch::Sender<UnavailablePorts>,
    /// Notified when a request starts to wait for a service that is scaled to zero.
    pub(crate) request_waits: Notify,
    /// When the daemon last confirmed that the table is current, in milliseconds of the ingress clock.
    pub(crate) table_confirmed_ms: AtomicU64,
    pub(crate) max_table_age: Option<Duration>,
    /// Until this time, a failed connection to a replica is retried, because the WireGuard mesh may be down.
    pub(crate) mesh_outage_until_ms: AtomicU64,
    /// The number of callers that have suspended keep-alive; see `Ingress::suspend_keep_alive`.
    pub(crate) keep_alive_suspensions: AtomicUsize,
    /// Notified when keep-alive is suspended. There is one for each worker, so that their connections do not contend.
    pub(crate) keep_alive_suspended: Box<[Notify]>,
    pub(crate) stop: ShutdownSignals,
    /// Set once a table from the cluster state is active. Until then, only the cached table can be active.
    confirmed: AtomicBool,
}

/// The state from which [`Shared::table`] is compiled. Requests never take its lock.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) registry: Registry,
    /// The active table, or `None` before the first one.
    pub(crate) current: Option<Table>,
}

/// The two phases of shutdown.
#[derive(Default)]
pub(crate) struct ShutdownSignals {
    /// Set before `draining` is canceled. It is cheap to read on every request.
    pub(crate) is_draining: AtomicBool,
    /// Set if another process accepts the new connections, so that the node is still healthy.
    pub(crate) has_successor: AtomicBool,
    /// Accept no new connections, and finish the in-flight requests.
    pub(crate) draining: CancellationToken,
    /// Stop everything immediately.
    pub(crate) killed: CancellationToken,
}

impl ShutdownSignals {
    pub(crate) fn drain(&self) {
        self.is_draining.store(true, Ordering::SeqCst);
        self.draining.cancel();
    }
}

impl Shared {
    pub(crate) fn new(limits: Limits, workers: usize) -> Self {
        Shared {
            clock: Clock::start(),
            keep_alive_suspensions: AtomicUsize::new(0),
            keep_alive_suspended: (0..workers).map(|_| Notify::new()).collect(),
            workers,
            table: ArcSwap::default(),
            changed: watch::Sender::new(0),
            state: Mutex::default(),
            clients: Arc::new(ClientLimiter::new(limits.connections, limits.connections_per_client)),
            memory: Budget::default(),
            read_ahead: Budget::default(),
            rate_limiter: RateLimiter::default(),
            waiting_requests: Arc::new(ClientLimiter::new(limits.waiting_requests, limits.waiting_requests)),
            dashboard_requests: Arc::new(ClientLimiter::new(MAX_DASHBOARD_REQUESTS, MAX_DASHBOARD_REQUESTS_PER_CLIENT)),
            bcrypt_permit: Arc::new(Semaphore::new(1)),
            encoders: Arc::new(Semaphore::new(limits.encoders)),
            remote_responses: Arc::new(Semaphore::new(limits.remote_responses)),
            access_log: None,
            failed_requests: None,
            dashboard: None,
            gateway: None,
            https_port: HTTPS_PORT,
            trusted_proxies: Vec::new(),
            tickets: Arc::new(SessionTickets::new(SystemWallClock)),
            placeholder_acceptor: OnceLock::new(),
            container_tls: OnceLock::new(),
            stats: (0..workers).map(|_| WorkerStats::default()).collect(),
            unavailable_ports: watch::Sender::default(),
            request_waits: Notify::new(),
            table_confirmed_ms: AtomicU64::new(0),
            max_table_age: None,
            mesh_outage_until_ms: AtomicU64::new(0),
            stop: ShutdownSignals::default(),
            confirmed: AtomicBool::new(false),
            limits: Arc::new(limits),
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn table_age(&self) -> Duration {
        Duration::from_millis(self.clock.now_ms().saturating_sub(self.table_confirmed_ms.load(Ordering::Relaxed)))
    }

    /// Returns whether a load balancer should send requests to this node.
    pub(crate) fn is_healthy(&self) -> bool {
        let is_closing =
            self.stop.is_draining.load(Ordering::SeqCst) && !self.stop.has_successor.load(Ordering::SeqCst);
        let is_outdated = self.max_table_age.is_some_and(|max| self.table_age() > max);
        self.table.load().can_serve && !is_closing && !is_outdated
    }

    pub(crate) fn expects_mesh_outage(&self) -> bool {
        self.clock.now_ms() < self.mesh_outage_until_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn is_trusted_proxy(&self, address: IpAddr) -> bool {
        self.trusted_proxies.iter().any(|range| range.contains(&address.to_canonical()))
    }

    /// Returns the acceptor that terminates TLS for names without a certificate.
    pub(crate) fn placeholder_acceptor(&self) -> io::Result<WebAcceptor> {
        let make = || {
            WebAcceptor::new(
                &WebCertificate::placeholder(SystemWallClock.now_ms())?,
                &Arc::new(SessionTickets::new(SystemWallClock)),
            )
        };
        self.placeholder_acceptor.get_or_init(make).clone().map_err(io::Error::other)
    }

    /// Returns the connector for containers that serve HTTPS.
    pub(crate) fn container_tls(&self) -> io::Result<WebConnector> {
        self.container_tls.get_or_init(WebConnector::unverified).clone().map_err(io::Error::other)
    }

    /// Activates a routing table. Returns false if it is already active.
    pub(crate) fn apply(&self, table: &Table) -> bool {
        let mut state = self.state();
        if state.current.as_ref() == Some(table) {
            return false;
        }
        let wait_until_ms = self.clock.now_ms() + self.limits.replica_wait_timeout.as_millis() as u64;
        let setup = Setup { workers: self.workers, tickets: &self.tickets, wait_until_ms };
        let live = state.registry.compile(&table.with_gateway(self.gateway), &setup);
        state.current = Some(table.clone());
        self.table.store(Arc::new(live));
        self.notify();
        true
    }

    /// Records that the active table comes from the cluster state, not from the cache.
    pub(crate) fn confirm(&self) {
        if !self.confirmed.swap(true, Ordering::SeqCst) {
            self.notify();
        }
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.confirmed.load(Ordering::SeqCst)
    }

    fn notify(&self) {
        self.changed.send_modify(|version| *version = version.wrapping_add(1));
    }
}
