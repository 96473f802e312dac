//! Defines the limits on client requests.
//!
//! A request that exceeds a limit is rejected with `request_too_large`. `docs/reference/limits.md` lists all limits.

pub(crate) mod anonymous;
mod frames;
pub(crate) mod per_identity;
pub(crate) mod request_body;
pub(crate) mod request_stream;

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};

/// How error messages refer to the calls that count against the `execs` limits.
pub(crate) const LONG_CALLS: &str = "exec sessions, builds, image pushes, volume commands and backups";

/// The limits of one node's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of a manifest, in bytes.
    pub manifest_bytes: usize,
    /// The maximum number of replicas per deployment.
    pub deployment_replicas: u64,
    /// The maximum number of concurrent control socket connections.
    pub socket_connections: usize,
    /// The maximum number of concurrent log streams, across all clients.
    pub log_streams: usize,
    /// The maximum number of concurrent exec sessions, across all clients.
    pub execs: usize,
    /// The maximum number of concurrent backups, across all clients.
    pub backups: usize,
    /// The maximum request size, in bytes.
    pub request_bytes: usize,
    /// The timeout for receiving a request.
    pub request_timeout: Duration,
    /// The limits for each identity that calls over the network.
    pub identity: IdentityLimits,
    /// The limits for anonymous callers.
    pub anonymous: AnonymousLimits,
    /// The timeout for a unary call.
    pub call_timeout: Duration,
    /// The grace period for in-flight calls when the daemon stops.
    pub shutdown_grace_period: Duration,
}

/// The concurrency limits for one identity. The control socket is exempt, because all its callers share one identity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityLimits {
    /// Calls, including streams. A call counts until the client has read its response.
    pub calls: usize,
    /// Watches and `audit -f` streams.
    pub watches: usize,
    /// Log streams.
    pub log_streams: usize,
    /// Exec sessions.
    pub execs: usize,
}

/// The limits for anonymous callers, which have no valid token or certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AnonymousLimits {
    /// The maximum request size for calls that require no authentication, in bytes.
    pub request_bytes: usize,
    /// The maximum total size of their in-flight requests, in bytes. The first few KiB of each request do not count.
    pub bytes: usize,
    /// The maximum number of concurrent calls per connection.
    pub calls: usize,
    /// The burst size of the rate limit for one address.
    pub burst: u32,
    /// The interval at which an address is allowed one more call.
    pub interval: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            manifest_bytes: jaco_proto::MAX_MANIFEST_BYTES,
            deployment_replicas: 10_000,
            socket_connections: 2048,
            log_streams: 256,
            // Each exec session needs its own connection to the container's node, which accepts 64 per node.
            execs: 32,
            backups: 4,
            request_bytes: jaco_proto::MAX_REQUEST_BYTES,
            request_timeout: Duration::from_secs(10),
            identity: IdentityLimits { calls: 64, watches: 16, log_streams: 16, execs: 8 },
            anonymous: AnonymousLimits {
                request_bytes: 64 * 1024,
                bytes: 16 * 1024 * 1024,
                calls: 4,
                burst: 100,
                interval: Duration::from_millis(100),
            },
            call_timeout: Duration::from_secs(60),
            shutdown_grace_period: Duration::from_secs(2),
        }
    }
}

/// Returns the error for a request that exceeds a limit measured in `unit`.
pub(crate) fn over_limit(text: impl Into<String>, limit: impl std::fmt::Display, unit: &str) -> UserError {
    UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit).with("unit", unit)
}
