//! Defines the ingress limits, one for each resource that clients can exhaust, with the rationale for each.
//!
//! `docs/reference/ingress.md` and `published-ports.md` list the same limits in tables.

use std::time::Duration;

use jaco_types::RateLimit;

#[cfg(test)]
mod tests;

/// Limits for clients and upstreams. A client is an IPv4 address or an IPv6 /64. A request may also have at most 100
/// headers, which is not configurable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a request head; a larger one receives 431. Cookies and tokens fit, and a few heads cannot
    /// exhaust the memory.
    pub header_bytes: usize,
    /// Maximum size of a request body; a larger one receives 413. `None` means unlimited, because bodies are streamed
    /// and never fully buffered.
    pub request_body: Option<u64>,
    /// Maximum number of HTTP connections per client; additional ones receive 429 and are closed. This is an eighth of
    /// the total, so that one client cannot starve the others.
    pub connections_per_client: u32,
    /// Maximum total number of HTTP connections. Each uses one file descriptor, and a second for its connection to a
    /// replica.
    pub connections: u32,
    /// Maximum bytes that one client's in-flight requests may reserve (see `memory_of`); additional requests receive 429.
    /// This is enough for a plain request on each of its connections.
    pub memory_per_client: usize,
    /// Maximum bytes that all in-flight requests may reserve, because a node must keep its memory for its containers.
    pub memory: usize,
    /// Maximum size of a buffered response chunk, and of a response head. A slow client holds two chunks per request.
    pub chunk_bytes: usize,
    /// Maximum number of concurrent requests on one HTTP/2 connection; the client queues additional ones. This is the
    /// minimum that RFC 9113, 6.5.2 recommends.
    pub http2_streams: u32,
    /// Bytes of a request body that an HTTP/2 client may send before a replica reads them. The window is replenished
    /// when half of it is used, and that half matches what Linux keeps in flight for HTTP/1.1.
    pub http2_stream_window: u32,
    /// The same limit across all requests of a connection. Bytes buffered for bidirectional requests are added to it.
    pub http2_window: u32,
    /// Maximum bytes of request bodies that all HTTP/2 connections may buffer beyond their requests' reservations.
    /// Above this limit, a connection is read only as fast as the replicas read its bodies.
    pub read_ahead: usize,
    /// Response bytes that an h2c replica on another node may send before the client reads them. This allows 300 Mbit/s
    /// at 25 ms.
    pub remote_response_bytes: usize,
    /// Maximum number of concurrent responses with a window of `remote_response_bytes`. Additional responses use
    /// `chunk_bytes`.
    pub remote_responses: usize,
    /// Timeout for a client to send a complete request head. Until then, its connection only consumes resources.
    pub header_timeout: Duration,
    /// How long a connection may stay idle between requests. This exceeds the ten-minute idle timeout of cloud load
    /// balancers, because a request that races with the close fails.
    pub idle_timeout: Duration,
    /// Idle time after which an HTTP/1 connection frees its buffers. The next request allocates new ones.
    pub park_after: Duration,
    /// How long a body transfer may stall because the client neither sends nor reads the next part, or because the
    /// replica does not read it. The connection is then closed; over HTTP/2, only the request is aborted.
    pub stall_timeout: Duration,
    /// Timeout for an HTTP/2 client to respond to a ping, which is sent after `stall_timeout` of inactivity.
    pub ping_timeout: Duration,
    /// Timeout for connecting to an upstream. It is short, because another replica may respond immediately.
    pub connect_timeout: Duration,
    /// Timeout until an upstream starts its response. `None` means no timeout, which long polling requires.
    pub response_timeout: Option<Duration>,
    /// Maximum number of idle connections per upstream and worker. Each uses a file descriptor here and in the
    /// container.
    pub upstream_idle: usize,
    /// How long an idle upstream connection is kept. Node.js, Apache and uvicorn close theirs after 5 s, and a request
    /// that races with the close fails.
    pub upstream_idle_timeout: Duration,
    /// How long a failed upstream receives no requests. A restart takes seconds.
    pub ejection_period: Duration,
    /// Maximum number of retries. It is low, so that a request that crashes a service does not reach all its replicas.
    pub retries: u32,
    /// Rate limit for TLS handshakes per client; additional connections are closed. The sustained rate uses a few
    /// percent of one core.
    pub handshakes: RateLimit,
    /// Rate limit for bcrypt password checks per client. A correct password is checked only once.
    pub password_checks: RateLimit,
    /// Timeout for the `forward_auth` response, and for a queued password check. Only one password is checked at a
    /// time.
    pub auth_timeout: Duration,
    /// How long a request waits for a replica that is starting.
    pub replica_wait_timeout: Duration,
    /// How long a request waits for a service that scales to zero, whose node may have to pull the image first.
    pub wake_timeout: Duration,
    /// Maximum number of requests that wait for a replica, of which one client may use an eighth. Additional requests
    /// receive 503.
    pub waiting_requests: u32,
    /// Maximum number of responses that are compressed concurrently, each using up to 1 MiB. Additional responses are
    /// sent uncompressed.
    pub encoders: usize,
    /// Maximum number of TCP connections across all published ports, each with 64 KiB of buffers.
    pub port_connections: u32,
    /// Maximum number of TCP connections per client across all published ports; additional ones are closed immediately.
    /// This is an eighth of the per-port limit, so that one client cannot starve the others.
    pub port_connections_per_client: u32,
    /// Maximum number of TCP connections per published port, which leaves capacity for other ports. Additional
    /// connections wait until one closes.
    pub tcp_connections: usize,
    /// Idle timeout, in both directions, for a TCP connection through a published port. It is long, so that a database
    /// connection pool survives an idle weekend. TCP keep-alive detects a dead client within two minutes.
    pub tcp_idle_timeout: Duration,
    /// Maximum number of flows (client address and port) across all published UDP ports. Each uses an ephemeral port,
    /// of which a host has only 28,232 for all its outgoing connections, including DNS. At the limit, each new flow
    /// evicts an old one.
    pub udp_flows: usize,
    /// Maximum number of UDP flows per client.
    pub udp_flows_per_client: usize,
    /// Idle timeout of a UDP flow.
    pub udp_idle_timeout: Duration,
    /// Idle timeout of a UDP flow until the replica has responded. It is shorter, so that datagrams with spoofed source
    /// addresses do not hold flows for long.
    pub udp_unreplied_timeout: Duration,
    /// How long TCP connections may stay open after their port is removed.
    pub port_linger: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            header_bytes: 64 * 1024,
            request_body: None,
            connections_per_client: 4096,
            connections: 32_768,
            memory_per_client: 256 * 1024 * 1024,
            memory: 2 * 1024 * 1024 * 1024,
            chunk_bytes: 32 * 1024,
            http2_streams: 100,
            http2_stream_window: 8 * 1024 * 1024,
            http2_window: 20 * 1024 * 1024,
            read_ahead: 256 * 1024 * 1024,
            remote_response_bytes: 2 * 1024 * 1024,
            remote_responses: 64,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(620),
            park_after: Duration::from_secs(1),
            stall_timeout: Duration::from_secs(60),
            ping_timeout: Duration::from_secs(20),
            connect_timeout: Duration::from_secs(3),
            response_timeout: None,
            upstream_idle: 128,
            upstream_idle_timeout: Duration::from_secs(4),
            ejection_period: Duration::from_secs(10),
            retries: 2,
            handshakes: RateLimit { per_second: 200, burst: 2000 },
            password_checks: RateLimit { per_second: 1, burst: 30 },
            auth_timeout: Duration::from_secs(10),
            replica_wait_timeout: Duration::from_secs(10),
            wake_timeout: Duration::from_secs(60),
            waiting_requests: 4096,
            encoders: 64,
            port_connections: 32_768,
            port_connections_per_client: 1024,
            tcp_connections: 8192,
            tcp_idle_timeout: Duration::from_secs(72 * 60 * 60),
            udp_flows: 8192,
            udp_flows_per_client: 1024,
            udp_idle_timeout: Duration::from_secs(60),
            udp_unreplied_timeout: Duration::from_secs(10),
            port_linger: Duration::from_secs(30),
        }
    }
}

/// Bytes of an HTTP/2 request body that may be buffered within the request's own memory reservation.
pub(crate) const UPLOAD_BYTES: usize = 64 * 1024;

/// A client that reads more slowly than this while a response is pending is treated as not reading at all.
const MIN_BYTES_PER_SECOND: u128 = 1024;

impl Limits {
    /// Returns how many bytes of memory a request may hold, given the sizes of its head and body. `body` is `None` if
    /// its size is unknown.
    ///
    /// This covers the head, two response chunks (one being sent to the client, one read ahead), and the parts of the
    /// body that were read ahead from the client or are waiting for the replica.
    pub(crate) fn memory_of(&self, head: usize, body: Option<u64>) -> usize {
        let max = 2 * self.header_bytes.max(UPLOAD_BYTES) + self.chunk_bytes;
        let body = body.and_then(|length| usize::try_from(length).ok()).map_or(max, |length| length.min(max));
        head + body + 2 * self.chunk_bytes
    }

    /// Returns whether an HTTP/2 response is waiting because the client's network is slow, rather than because the
    /// client is not reading this response.
    ///
    /// `sent` is the number of bytes that the client read from the entire connection in the meantime. Very few bytes
    /// mean that the client is not reading. More bytes than all its requests could have queued ahead of this response
    /// mean that it reads the other responses but not this one.
    pub(crate) fn is_slow_network(&self, waited: Duration, sent: u64) -> bool {
        let min = MIN_BYTES_PER_SECOND * waited.as_millis() / 1000;
        let max = self.chunk_bytes as u64 * u64::from(self.http2_streams);
        u128::from(sent) >= min && sent <= max
    }
}
