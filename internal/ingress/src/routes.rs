//! Turns the records of the store into the routing table, and finds the route of a request in it.
//!
//! Everything that decides where traffic goes belongs here; [`proxy`](crate::proxy) and [`ports`](crate::ports) forward it.

pub(crate) mod cache;
pub(crate) mod compiled;
pub(crate) mod live_route;
pub(crate) mod path;
pub(crate) mod render;
pub(crate) mod router;
pub(crate) mod secrets;
pub(crate) mod table;

pub use render::{H2C_LABEL, render};
pub use router::{Found, Router};
pub use secrets::{TableSecrets, Unseal};
pub use table::{Backend, Endpoint, PortRule, RouteRule, Table, UpstreamProtocol};
