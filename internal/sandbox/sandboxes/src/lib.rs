//! Provides sandboxes: short-lived containers for untrusted code. Each is created from a *template* in jaco.yaml, and
//! belongs to an *owner*, by default the identity that created it.
//!
//! A sandbox consists of a container and one record in the cluster state, with this lifecycle:
//!
//! 1. The node that receives the request chooses a node, which *offers* (reserves) a container, either from its pool of
//!    pre-started (*warm*) containers or newly started. The container gets its random ID when it is created, and that
//!    ID has not been revealed to anyone.
//! 2. The requesting node writes the record. Its key contains a *slot*, a number below the per-owner limit, so
//!    enforcing that limit needs no lock.
//! 3. The sandbox's node removes the container when the record is stopped, deleted or expired. It also removes an
//!    offered container that never gets a record. It relies on its local view of the cluster state and its own clock,
//!    and needs no leader.
//! 4. The leader deletes the record after it expires.
//!
//! Invariants:
//! - An offered container never returns to the pool. The pool is tracked only in memory, so it is rebuilt after a
//!   restart.
//! - The owner's environment variables are sent only to the agent, which is PID 1 in the container. The tokens are
//!   never sent to it.
//! - Everything that the agent sends is size-limited before it is buffered, and is only ever treated as data for the
//!   caller.
//! - The audit log records the start and the end of a sandbox, but not its commands, which need no quorum.

mod admission;
mod agent;
mod commands;
mod describe;
mod error;
mod exec;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
mod files;
mod labels;
mod loops;
mod machine;
mod manager;
mod offers;
mod records;
mod relay;
mod template;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Store};
use jaco_types::{Node, NodeId, UserError};
use tokio::sync::Semaphore;

pub use agent::{Agent, AgentError};
pub use commands::SandboxAccess;
pub use files::{AGENT_PATH, provide_files};
pub use labels::{InspectedContainer, labels_of};
pub use machine::{Machine, SandboxInfo, SandboxSpec, check_memory};
pub use template::{Template, failing_templates};

/// The agent: a statically linked binary for this architecture.
pub const AGENT_BINARY: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/agent"));

/// The other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Calls [`Sandboxes::offer`] on that node.
    fn offer<'a>(
        &'a self,
        node: &'a Node,
        request: v1::OfferSandboxRequest,
    ) -> BoxFuture<'a, Result<v1::OfferSandboxResponse, UserError>>;
}

/// The dependencies of [`Sandboxes`].
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Encrypts the tokens.
    pub encryption: Encryption,
    /// The containers of this node.
    pub machine: Arc<dyn Machine>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
}

/// The sandboxes of the cluster, as one node serves them. Cheap to clone.
#[derive(Clone)]
pub struct Sandboxes {
    parts: Arc<Parts>,
    manager: Arc<manager::ContainerManager>,
    admission: admission::Admission,
    /// Allows one leader query at a time for unknown sandbox IDs, which anyone can request.
    catch_up_permit: Arc<Semaphore>,
}

impl Sandboxes {
    /// Creates the service. No container is removed until [`Sandboxes::run`] is called.
    pub fn new(parts: Parts) -> Sandboxes {
        let parts = Arc::new(parts);
        Sandboxes {
            manager: manager::ContainerManager::new(Arc::clone(&parts)),
            admission: Default::default(),
            catch_up_permit: Arc::new(Semaphore::new(1)),
            parts,
        }
    }
}
