//! Forwards a node's HTTP and HTTPS requests, and the traffic on its published ports, to running replicas.
//!
//! # Architecture
//!
//! [`render()`] is a pure function that converts a snapshot of the cluster state (a *view*) into a plain routing
//! [`Table`]. [`Ingress::apply`] compiles that table and swaps it in atomically. An in-flight request stays with its
//! replica, so a table update never drops it.
//!
//! HTTP is served by [`Options::workers`] threads. Each has its own current-thread Tokio runtime, its own keep-alive
//! connections to upstreams (the replicas' containers) and, except for some inherited sockets, its own listening
//! sockets. The threads share only the table, the limits and the counters, so they rarely wait for each other. One
//! additional thread of the same kind serves the published ports. All of this runs in the data plane
//! process (`jaco_data_plane`). Only [`RouteFeed`], which renders the tables, runs in the daemon.
//!
//! # Invariants
//!
//! - An upstream is identified by address *and* container, so a new container that reuses an address starts with no
//!   history.
//! - Every use of an upstream holds an in-flight guard, which counts that use until it is dropped. A use is a request
//!   until its last body byte, a tunnel, a TCP connection, or a UDP flow. Before a container stops,
//!   [`Ingress::withdraw`] takes it out of routing: it first blocks new guards for the upstream, then waits for the
//!   existing ones.
//! - A request is never retried once a byte of the response has arrived. Before that, it is retried in three cases: it
//!   was never written; it has no body and an idempotent method; or an h2c replica reported it as unprocessed and its
//!   body can be replayed.
//! - The table that is cached on disk is used only from startup until the first table is rendered from the cluster
//!   state.
//!
//! # Tasks
//!
//! Each thread owns its runtime, and the runtime owns every task spawned on it. [`Ingress::stop`] stops them within a
//! deadline.

mod access_log;
mod client;
mod clock;
mod dashboard;
mod failed_requests;
mod failure_line;
mod limits;
mod listen;
mod options;
mod ports;
mod proxy;
mod proxy_protocol;
mod routes;
mod server;
mod shared;
mod short_hash;
mod stats;
mod upstream;
mod worker;

pub use access_log::{AccessLogOptions, AccessLogTarget};
pub use dashboard::{DashboardRequest, MAX_DASHBOARD_REQUESTS};
pub use failed_requests::FailedRequest;
pub use failure_line::{FailureLine, failure_line};
pub use limits::Limits;
pub use listen::{HttpListener, Scheme, bind_http};
pub use options::Options;
pub use ports::{PortKeeper, PortSocket};
pub use routes::{
    Backend, Decryptor, Endpoint, H2C_LABEL, PortAddresses, PortRule, RouteFeed, RouteMatch, RouteRule, Router, Table,
    TableSecrets, UpstreamProtocol, VersionedTable, render,
};
pub use server::{Ingress, StartError, WithdrawalResult};
pub use stats::{DURATION_BUCKETS_MICROS, RequestStats, RouteStats, Stats};
