//! Counts requests, connections and bytes. Each worker has its own counters, which are summed when read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::{Deserialize, Serialize};

/// Upper bounds of the duration buckets, in microseconds. One additional bucket above them is unbounded.
pub const DURATION_BUCKETS_MICROS: [u64; 13] =
    [500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000, 2_500_000, 10_000_000];

/// The counters of all workers since startup.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Stats {
    /// Finished requests.
    pub finished: RequestStats,
    /// Open client connections, including tunnels.
    pub active_connections: u64,
    /// Total number of accepted client connections.
    pub connections: u64,
    /// Client connections that were rejected by a limit.
    pub rejected_connections: u64,
    /// How often an idle HTTP/1 connection was parked, which frees its buffers.
    pub parks: u64,
    /// Requests that were retried, on the same or another replica.
    pub retries: u64,
    /// Failed attempts to connect to an upstream, and connections lost before the first response byte.
    pub upstream_failures: u64,
    /// Response bytes that are waiting for clients to read them.
    pub waiting_bytes: u64,
    /// Access log lines that could not be written.
    pub dropped_log_lines: u64,
    /// The active routes, by domain and path. `:80` and `:443` are the services that publish these ports.
    pub routes: BTreeMap<String, RouteStats>,
}

/// Counters of finished requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestStats {
    /// Finished requests by the first digit of their status: index 0 is 1xx, index 4 is 5xx.
    pub requests: [u64; 5],
    /// Finished requests by duration, from the arrival of the head until the last byte is queued for the client. The
    /// buckets are not cumulative. For a tunnel, only the time until the upgrade counts.
    pub durations: [u64; DURATION_BUCKETS_MICROS.len() + 1],
    /// The sum of those durations, in microseconds.
    pub duration_micros: u64,
}

/// Counters of one route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteStats {
    /// Finished requests.
    pub finished: RequestStats,
    /// In-flight requests.
    pub in_flight: u64,
    /// Requests and WebSockets that the service's replicas are currently handling.
    pub upstream_in_flight: u64,
    /// Open connections whose first request was for this route.
    pub connections: u64,
    /// Body bytes received from clients.
    pub received_bytes: u64,
    /// Body bytes sent to clients.
    pub sent_bytes: u64,
}

#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct WorkerStats {
    pub(crate) finished: RequestCounters,
    pub(crate) opened: AtomicU64,
    pub(crate) closed: AtomicU64,
    pub(crate) rejected: AtomicU64,
    pub(crate) parks: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) upstream_failures: AtomicU64,
    /// Response bytes that are queued on client connections, and not yet written to their sockets.
    pub(crate) waiting_bytes: AtomicU64,
}

impl WorkerStats {
    pub(crate) fn add_to(&self, sum: &mut Stats) {
        self.finished.add_to(&mut sum.finished);
        // Read `closed` first, so that a connection that opens and closes in between cannot make the difference
        // negative.
        let closed = self.closed.load(Relaxed);
        let opened = self.opened.load(Relaxed);
        sum.active_connections += opened.saturating_sub(closed);
        sum.connections += opened;
        sum.rejected_connections += self.rejected.load(Relaxed);
        sum.parks += self.parks.load(Relaxed);
        sum.retries += self.retries.load(Relaxed);
        sum.upstream_failures += self.upstream_failures.load(Relaxed);
        sum.waiting_bytes += self.waiting_bytes.load(Relaxed);
    }
}

#[derive(Debug, Default)]
pub(crate) struct RequestCounters {
    requests: [AtomicU64; 5],
    durations: [AtomicU64; DURATION_BUCKETS_MICROS.len() + 1],
    duration_micros: AtomicU64,
}

impl RequestCounters {
    /// Counts a finished request.
    pub(crate) fn count(&self, status: u16, micros: u64) {
        if let Some(class) = self.requests.get(usize::from(status / 100).saturating_sub(1)) {
            class.fetch_add(1, Relaxed);
        }
        let bucket =
            DURATION_BUCKETS_MICROS.iter().position(|bound| micros <= *bound).unwrap_or(DURATION_BUCKETS_MICROS.len());
        if let Some(bucket) = self.durations.get(bucket) {
            bucket.fetch_add(1, Relaxed);
        }
        self.duration_micros.fetch_add(micros, Relaxed);
    }

    pub(crate) fn add_to(&self, sum: &mut RequestStats) {
        for (total, counter) in sum.requests.iter_mut().zip(&self.requests) {
            *total += counter.load(Relaxed);
        }
        for (total, counter) in sum.durations.iter_mut().zip(&self.durations) {
            *total += counter.load(Relaxed);
        }
        sum.duration_micros += self.duration_micros.load(Relaxed);
    }
}

/// The part of [`RouteStats`] that one worker counts.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct RouteCounters {
    pub(crate) finished: RequestCounters,
    pub(crate) in_flight: AtomicU64,
    pub(crate) connections: AtomicU64,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
}

impl RouteCounters {
    pub(crate) fn add_to(&self, sum: &mut RouteStats) {
        self.finished.add_to(&mut sum.finished);
        sum.in_flight += self.in_flight.load(Relaxed);
        sum.connections += self.connections.load(Relaxed);
        sum.received_bytes += self.received_bytes.load(Relaxed);
        sum.sent_bytes += self.sent_bytes.load(Relaxed);
    }
}
