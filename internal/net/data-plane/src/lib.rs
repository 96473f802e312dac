//! Runs the ingress, the published ports and the DNS resolver in their own process, the *data plane*, so that they keep
//! serving while `jacod` restarts, crashes or hangs (docs/adr/0040).
//!
//! ```text
//!   jacod: DataPlane  ── routing table, DNS names, heartbeats ──▶  jacod data-plane: serve()
//!                     ◀── statistics, log, failed requests, dashboard requests, sockets of published ports ──
//! ```
//!
//! The data plane reads neither the cluster state nor `jacod.yaml`. It receives its settings, its tables and its
//! listening sockets from the daemon, and keeps serving the last tables that it received.
//!
//! # Generations
//!
//! A daemon that starts attaches to the running data plane processes. It keeps using one that has its own build and
//! settings. Otherwise it starts a new *generation* on the same listening sockets, and tells the older one to drain
//! once the new one is serving. A draining process accepts no connections, and exits when its last one has closed.
//!
//! # Invariants
//!
//! - A listening socket is never bound again while it is in use, because closing the old one would reset the
//!   connections in its queue. The daemon, systemd and the data plane each hold a duplicate, so it outlives any one.
//! - Only the current generation opens published ports. An older one receives no table until it is draining, or the two
//!   would compete for a new port.
//! - A container is withdrawn from every generation before it is stopped, because a draining one still has connections
//!   to it. The daemon must therefore understand the data plane of the previous release; see `protocol`.
//! - The data plane never waits for the daemon, except to serve the dashboard and sandboxes, which run in the daemon.

mod client;
mod dashboard;
mod frame;
mod log;
mod protocol;
mod server;
mod sockets;

pub use client::{Channels, DataPlane, Launcher, Session, Startup, stop_all, stop_orphans};
pub use dashboard::DashboardConnection;
pub use log::{Log, LogRecord, LogSender};
pub use protocol::Settings;
pub use server::serve;
pub use sockets::{SocketName, Sockets};
