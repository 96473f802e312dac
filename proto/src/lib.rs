//! Defines JACO's gRPC API, package `jaco.v1`, and converts its messages to and from domain types.
//!
//! Decoding fails on an "unspecified" enum value, and on any value that this version does not support. It never falls
//! back to a default.

mod context;
mod convert;
mod error;
mod internal_request;
pub mod rpc;

/// Generated code of package `jaco.v1`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod v1 {
    tonic::include_proto!("jaco.v1");
}

pub use convert::{Unknown, remark_severity, remark_to_wire};
pub use error::{from_status, to_status};
pub use internal_request::{InternalRequest, decode_response};

/// The path of every RPC (such as `/jaco.v1.Cluster/Status`), and whether its response is a stream.
pub const CALLS: &[(&str, bool)] = include!(concat!(env!("OUT_DIR"), "/calls.rs"));

/// Maximum size in bytes of a message between nodes, and of a response that a client accepts, such as a batch of
/// transactions or a long list of replicas.
pub const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;

/// Maximum size in bytes of an API request; a larger one fails with `request_too_large`. The largest valid request is
/// an apply with two manifests of [`MAX_MANIFEST_BYTES`].
pub const MAX_REQUEST_BYTES: usize = 1024 * 1024;

/// The header that marks a response as possibly stale, because the node has no quorum. Its value is the time without a
/// quorum, in milliseconds. Other responses omit it.
pub const STALE_HEADER: &str = "jaco-stale-ms";

/// The path prefix of the dashboard on the API port and socket. The dashboard's own links omit it.
pub const DASHBOARD_PREFIX: &str = "/ui";

/// A header on every dashboard response. An older daemon responds to the dashboard's paths without it.
pub const DASHBOARD_HEADER: &str = "jaco-dashboard";

/// Maximum size in bytes of a manifest; a larger one fails with `request_too_large`.
pub const MAX_MANIFEST_BYTES: usize = 256 * 1024;
