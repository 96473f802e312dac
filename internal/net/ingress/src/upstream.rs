//! Chooses the upstream (one of a service's containers) for a request or connection, based on load and health.
//!
//! Each upstream also pools its idle connections for later requests. [`connect`] opens new ones.
//!
//! An [`InFlightGuard`] counts one use of an upstream. A withdrawal takes the upstream out of routing before its
//! container stops. The two follow one rule: a guard is taken *before* the withdrawn flag is read, and the flag is set
//! *before* the guards are counted. A withdrawal therefore misses no request: either it counts the request's guard, or
//! the request sees the flag and releases the guard.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::client::conn::http1;
use jaco_types::NodeId;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::routes::table::UpstreamProtocol;
use crate::short_hash::short_hash;
use body::RequestBody;
use http2_pool::{Http2Connection, Http2Pool, Window};

pub(crate) mod body;
pub(crate) mod connect;
mod early_response;
pub(crate) mod executor;
pub(crate) mod http2_pool;
pub(crate) mod relay;
#[cfg(test)]
mod tests;

/// Identifies an upstream across tables.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct UpstreamKey {
    pub(crate) address: SocketAddr,
    pub(crate) container: String,
    pub(crate) protocol: UpstreamProtocol,
    pub(crate) remote: Option<NodeId>,
}

pub(crate) struct Upstream {
    pub(crate) key: UpstreamKey,
    /// The [`short_hash`] of its container, for sticky cookies.
    pub(crate) id: u64,
    /// Canceled when its node is down.
    lost: CancellationToken,
    /// In-flight requests, tunnels, connections and flows.
    active: AtomicUsize,
    /// Until when the upstream is ejected after a failure, in milliseconds of the ingress clock.
    ejected_until: AtomicU64,
    withdrawn: watch::Sender<bool>,
    withdrawn_flag: AtomicBool,
    /// Notified when the last guard of a withdrawn upstream is dropped.
    drained: Notify,
    /// Idle connections, one pool per worker, so that workers never wait for each other.
    pools: Box<[IdlePool]>,
}

#[derive(Default)]
#[repr(align(128))]
struct IdlePool {
    http1: Mutex<Vec<IdleConnection>>,
    http2: Mutex<Http2Pool>,
}

/// An HTTP/1 connection to an upstream, closed immediately on drop. On its own, hyper would first wait until the
/// upstream has read everything that was sent, so a hung upstream would pin the request's memory forever.
pub(crate) struct Http1Connection {
    pub(crate) sender: http1::SendRequest<RequestBody>,
    pub(crate) task: AbortOnDropHandle<()>,
    /// The server name in its TLS handshake. Servers reject requests for other names on this connection.
    pub(crate) server_name: Option<Box<str>>,
}

struct IdleConnection {
    connection: Http1Connection,
    since: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Upstream {
    pub(crate) fn new(key: UpstreamKey, workers: usize) -> Self {
        Upstream {
            id: short_hash(&key.container),
            key,
            lost: CancellationToken::new(),
            active: AtomicUsize::new(0),
            ejected_until: AtomicU64::new(0),
            withdrawn: watch::Sender::new(false),
            withdrawn_flag: AtomicBool::new(false),
            drained: Notify::new(),
            pools: (0..workers).map(|_| IdlePool::default()).collect(),
        }
    }

    pub(crate) fn active(&self) -> usize {
        self.active.load(Ordering::SeqCst)
    }

    /// Closes the upstream's connections, because its node is down.
    pub(crate) fn mark_lost(&self) {
        self.lost.cancel();
    }

    /// Returns a per-connection token that is canceled when the node is down. Every poll of a connection locks its
    /// token, so a shared token would make all threads contend.
    pub(crate) fn new_lost_token(&self) -> CancellationToken {
        self.lost.child_token()
    }

    /// Returns the selection cost, where lower wins: the load first, and in a tie, a local upstream before a remote
    /// one.
    fn cost(&self) -> (usize, bool) {
        (self.active(), self.key.remote.is_some())
    }

    pub(crate) fn is_withdrawn(&self) -> bool {
        self.withdrawn_flag.load(Ordering::SeqCst)
    }

    /// Blocks new guards, or allows them again. Most applications wait for their connections to close before they exit.
    /// A withdrawal therefore closes idle connections immediately, and every other connection when its request ends.
    pub(crate) fn set_withdrawn(&self, withdrawn: bool) {
        self.withdrawn_flag.store(withdrawn, Ordering::SeqCst);
        self.withdrawn.send_replace(withdrawn);
        if withdrawn {
            self.clear_pools();
        }
    }

    /// Closes the idle connections of all workers. In-flight requests are unaffected.
    pub(crate) fn clear_pools(&self) {
        for pool in &self.pools {
            lock(&pool.http1).clear();
            *lock(&pool.http2) = Http2Pool::default();
        }
    }

    /// Resolves when the upstream is withdrawn.
    pub(crate) async fn until_withdrawn(&self) {
        let mut watched = self.withdrawn.subscribe();
        // The sender lives as long as `self`, so this cannot fail.
        let _closed = watched.wait_for(|withdrawn| *withdrawn).await;
    }

    /// Resolves when nothing is in flight anymore. Use this only for a withdrawn upstream, because others do not notify
    /// `drained`.
    pub(crate) async fn until_drained(&self) {
        loop {
            let drained = self.drained.notified();
            if self.active() == 0 {
                return;
            }
            drained.await;
        }
    }

    /// Ejects the upstream from load balancing for this duration, after a failure.
    pub(crate) fn eject(&self, now_ms: u64, duration: Duration) {
        let duration = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        self.ejected_until.store(now_ms.saturating_add(duration), Ordering::Relaxed);
    }

    fn is_usable(&self, now_ms: u64) -> bool {
        !self.is_withdrawn() && self.ejected_until.load(Ordering::Relaxed) <= now_ms
    }

    /// Takes one of this worker's idle HTTP/1 connections that is ready for a request.
    pub(crate) fn take_http1(
        &self,
        worker: usize,
        max_idle: Duration,
        server_name: Option<&str>,
    ) -> Option<Http1Connection> {
        let mut idle = lock(&self.pools.get(worker)?.http1);
        let mut position = idle.len();
        while position > 0 {
            position -= 1;
            let Http1Connection { sender, server_name: connection_name, .. } = &idle.get(position)?.connection;
            if sender.is_closed() {
                idle.swap_remove(position);
            } else if sender.is_ready() && connection_name.as_deref() == server_name {
                let found = idle.swap_remove(position);
                if found.since.elapsed() < max_idle {
                    return Some(found.connection);
                }
            }
        }
        None
    }

    /// Pools a connection for the next request, even if it is still finishing its last one. The connection is closed
    /// instead if `max_connections` idle connections are already pooled, or if the upstream is withdrawn.
    pub(crate) fn put_http1(&self, worker: usize, connection: Http1Connection, since: Instant, max_connections: usize) {
        // After a PROXY header the connection belongs to one client.
        if connection.sender.is_closed() || self.key.protocol == UpstreamProtocol::ProxyV2 {
            return;
        }
        if let Some(pool) = self.pools.get(worker) {
            let mut idle = lock(&pool.http1);
            // Check under the lock: a withdrawal first sets the flag, and then takes the lock to close the idle
            // connections.
            if idle.len() < max_connections && !self.is_withdrawn() {
                idle.push(IdleConnection { connection, since });
            }
        }
    }

    pub(crate) fn find_http2(&self, worker: usize, window: Window) -> Option<Http2Connection> {
        lock(&self.pools.get(worker)?.http2).find_available(window)
    }

    pub(crate) fn put_http2(&self, worker: usize, connection: &Http2Connection, max_connections: usize) {
        if let Some(pool) = self.pools.get(worker) {
            let mut shared = lock(&pool.http2);
            if !self.is_withdrawn() {
                shared.add(connection, max_connections);
            }
        }
    }

    /// Closes this worker's connections that have been idle too long.
    pub(crate) fn sweep(&self, worker: usize, max_idle: Duration) {
        let Some(pool) = self.pools.get(worker) else { return };
        lock(&pool.http1).retain(|idle| !idle.connection.sender.is_closed() && idle.since.elapsed() < max_idle);
        lock(&pool.http2).close_idle();
    }
}

/// Keeps an upstream counted as in use.
pub(crate) struct InFlightGuard(Arc<Upstream>);

impl InFlightGuard {
    /// Takes a guard unless the upstream is withdrawn.
    pub(crate) fn take(upstream: &Arc<Upstream>) -> Option<Self> {
        upstream.active.fetch_add(1, Ordering::SeqCst);
        let guard = InFlightGuard(Arc::clone(upstream));
        if upstream.is_withdrawn() { None } else { Some(guard) }
    }

    pub(crate) fn upstream(&self) -> &Arc<Upstream> {
        &self.0
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        if self.0.active.fetch_sub(1, Ordering::SeqCst) == 1 && self.0.is_withdrawn() {
            self.0.drained.notify_waiters();
        }
    }
}

/// The upstreams of one backend.
pub(crate) struct UpstreamSet {
    upstreams: Box<[Arc<Upstream>]>,
    /// Until when the service counts as starting, in milliseconds of the ingress clock.
    pub(crate) starting_until_ms: u64,
    /// Whether the service scales to zero.
    pub(crate) scales_to_zero: bool,
}

impl UpstreamSet {
    pub(crate) fn new(upstreams: Vec<Arc<Upstream>>) -> Self {
        UpstreamSet { upstreams: upstreams.into_boxed_slice(), starting_until_ms: 0, scales_to_zero: false }
    }

    pub(crate) fn active(&self) -> usize {
        self.upstreams.iter().map(|upstream| upstream.active()).sum()
    }

    /// Returns whether a request that finds no replica should wait. It waits if the service is starting. It also waits
    /// if all upstreams are withdrawn, because only the next table shows whether a successor is coming.
    pub(crate) fn expects_replica(&self, now_ms: u64) -> bool {
        now_ms < self.starting_until_ms
            || (!self.upstreams.is_empty() && self.upstreams.iter().all(|upstream| upstream.is_withdrawn()))
    }

    pub(crate) fn has_remote(&self) -> bool {
        self.upstreams.iter().any(|upstream| upstream.key.remote.is_some())
    }

    pub(crate) fn take_by_id(&self, id: u64, now_ms: u64) -> Option<InFlightGuard> {
        InFlightGuard::take(self.upstreams.iter().find(|upstream| upstream.id == id && upstream.is_usable(now_ms))?)
    }

    /// Returns the Docker container ID of an upstream.
    pub(crate) fn container_of(&self, id: u64) -> Option<String> {
        self.upstreams.iter().find(|upstream| upstream.id == id).map(|upstream| upstream.key.container.clone())
    }

    pub(crate) fn contains(&self, upstream: &Arc<Upstream>) -> bool {
        self.upstreams.iter().any(|own| Arc::ptr_eq(own, upstream))
    }

    /// Chooses the less loaded of two random upstreams that are usable and not in `tried`. If none is usable, chooses
    /// the least loaded ejected upstream, because otherwise a brief failure would become an outage.
    pub(crate) fn choose(&self, random: u64, now_ms: u64, tried: &[SocketAddr]) -> Option<InFlightGuard> {
        let usable = |upstream: &&Arc<Upstream>| upstream.is_usable(now_ms) && !tried.contains(&upstream.key.address);
        if let [only] = &*self.upstreams {
            return if tried.contains(&only.key.address) { None } else { InFlightGuard::take(only) };
        }
        let count = self.upstreams.len().max(1);
        // Both halves of the number are used, so that the two choices are independent.
        let first = (random as u32) as usize % count;
        let second = (first + 1 + ((random >> 32) as usize % (count.max(2) - 1))) % count;
        let pair = [self.upstreams.get(first), self.upstreams.get(second)];
        let best_of_two = pair.into_iter().flatten().filter(usable).min_by_key(|upstream| upstream.cost());
        let chosen = best_of_two
            .or_else(|| self.upstreams.iter().filter(usable).min_by_key(|upstream| upstream.cost()))
            .or_else(|| {
                self.upstreams
                    .iter()
                    .filter(|upstream| !upstream.is_withdrawn() && !tried.contains(&upstream.key.address))
                    .min_by_key(|upstream| upstream.cost())
            })?;
        let mut untried = self.upstreams.iter().filter(|upstream| !tried.contains(&upstream.key.address));
        // The chosen upstream may have been withdrawn just now.
        InFlightGuard::take(chosen).or_else(|| untried.find_map(InFlightGuard::take))
    }
}
