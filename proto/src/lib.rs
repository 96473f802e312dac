//! Defines the gRPC API of JACO, package `jaco.v1`, and converts its messages to and from domain types.
//!
//! Reading a message fails on "unspecified" and on any value that this version does not know; nothing falls back to a default.

mod context;
mod convert;
mod error;
mod question;
pub mod rpc;

/// Generated code of package `jaco.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("jaco.v1");
}

pub use convert::{Unknown, remark_from_wire, remark_to_wire};
pub use error::{from_status, to_status};
pub use question::{Question, decode_answer};

/// Every call of the API by its path (`/jaco.v1.Cluster/Status`), and whether its answer is a stream.
pub const CALLS: &[(&str, bool)] = include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// Largest message between nodes, and largest answer that a client accepts, bytes: a batch of transactions, a long list of replicas.
pub const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;

/// Largest request to the API, bytes; a larger one is `request_too_large`. The largest one that is legal is an apply with two texts of
/// [`MAX_MANIFEST_BYTES`].
pub const MAX_REQUEST_BYTES: usize = 1024 * 1024;

/// The header of an answer that may be old, because the node has no contact with a majority of the cluster. Its value is
/// the time without that contact, milliseconds. Other answers do not have it.
pub const STALE_HEADER: &str = "jaco-stale-ms";

/// On the API's port and socket, the addresses of the dashboard begin with this. Its links do not have it.
pub const DASHBOARD_PREFIX: &str = "/ui";

/// Every answer of the dashboard has this header. An older daemon answers its addresses without it.
pub const DASHBOARD_HEADER: &str = "jaco-dashboard";

/// Largest manifest text the daemon accepts, bytes; a larger one is `request_too_large`.
pub const MAX_MANIFEST_BYTES: usize = 256 * 1024;
