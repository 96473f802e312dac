//! gRPC client for the JACO daemon API, used by the `jaco` command and by the daemons themselves.
//!
//! On top of gRPC, [`Client`] provides transport selection, a deadline on every call, errors as
//! [`jaco_types::UserError`], request IDs that stay the same across retries of a write, and retries during leader
//! elections. [`NodeClient`] manages the connections between nodes.
//!
//! Invariants:
//! - A token is sent only to a server whose certificate has the expected name.
//! - A write that may have been applied is retried only with its request ID.
//! - No call outlasts its deadline.
//! - A write whose outcome is unknown fails with `outcome_unknown`, never with a rejection.
//! - The crate spawns no tasks.

mod activation;
mod call;
mod closable;
mod codec;
mod connect;
mod dashboard;
mod deadline;
mod dial;
mod endpoint;
mod exec;
mod join;
mod node_client;
mod remote;
mod request_id;
mod retry;
mod rpc;
pub mod secrets;
pub mod ssh;
mod staleness;
#[cfg(test)]
mod testing;
mod transport;

pub use activation::FAILED_STATUS;
pub use call::Events;
pub use closable::Closable;
pub use connect::Client;
pub use dashboard::{Body, is_same_origin};
pub use deadline::Deadline;
pub use endpoint::{DEFAULT_CA_CERT, DEFAULT_SOCKET, Endpoint, EndpointOptions, Remote, RemoteOptions, Server};
pub use join::join;
pub use node_client::{MessageStream, NodeCallError, NodeClient, ResponseStream};
pub use staleness::Staleness;
pub use transport::InProcessServices;
