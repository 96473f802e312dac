//! Builds the routing table from the cluster state, and looks up the route for a request.
//!
//! All routing decisions belong here. [`proxy`](crate::proxy) and [`ports`](crate::ports) forward the traffic.

pub(crate) mod cache;
pub(crate) mod compiled;
mod feed;
pub(crate) mod live_route;
pub(crate) mod path;
pub(crate) mod renderer;
pub(crate) mod router;
pub(crate) mod secrets;
pub(crate) mod section;
pub(crate) mod table;

pub use feed::{RouteFeed, VersionedTable};
pub use renderer::render;
pub use router::{RouteMatch, Router};
pub use secrets::{Decryptor, TableSecrets};
pub use section::H2C_LABEL;
pub use table::{Backend, Endpoint, PortAddresses, PortRule, RouteRule, Table, UpstreamProtocol};
