//! Defines what the container manager needs from its node.

use std::collections::BTreeSet;
use std::net::IpAddr;

use futures_util::stream::BoxStream;
use jaco_state::BoxFuture;
use jaco_types::{Egress, LoggedContainer, SandboxId, UserError};

use crate::error::Unavailable;
use crate::template::Template;

/// No sandbox starts on a node with less available memory. Memory limits are not reserved, because most sandboxes use
/// little of theirs.
const MIN_FREE_BYTES: u64 = 256 << 20;

/// A container to start.
#[derive(Debug, Clone)]
pub struct SandboxSpec {
    /// The sandbox ID.
    pub id: SandboxId,
    /// The UID, which is unique among the node's sandboxes, because the kernel enforces many limits per user.
    pub user: u32,
    /// The sandbox template.
    pub template: Template,
}

/// An existing sandbox container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SandboxInfo {
    /// The sandbox ID.
    pub id: SandboxId,
    /// The Docker container ID.
    pub container: String,
    /// The agent's first message, which identifies the container. Unlike the ID, it is never revealed to the owner of
    /// another sandbox.
    pub greeting: String,
    /// The UID.
    pub user: u32,
    /// The address on which the agent listens. `None` once the container has exited.
    pub address: Option<IpAddr>,
    /// Set if the container's output is stored.
    pub log: Option<LoggedContainer>,
}

/// The Docker and network operations that sandboxes need on this node.
pub trait Machine: Send + Sync + 'static {
    /// Returns whether this node has ever started a sandbox. If not, there can be no leftover containers.
    fn has_been_used(&self) -> bool;
    /// Checks that Docker has the template's OCI runtime, and pulls its image.
    fn prepare<'a>(&'a self, template: &'a Template) -> BoxFuture<'a, Result<(), UserError>>;
    /// Starts an isolated container that runs the agent.
    fn start<'a>(&'a self, spec: &'a SandboxSpec) -> BoxFuture<'a, Result<SandboxInfo, UserError>>;
    /// Returns the last output of an exited container, or `None` while it is running.
    fn exit_reason<'a>(&'a self, container: &'a str) -> BoxFuture<'a, Option<String>>;
    /// Stops and removes a container, after its log has been stored.
    fn remove<'a>(&'a self, info: &'a SandboxInfo) -> BoxFuture<'a, Result<(), UserError>>;
    /// Lists all sandbox containers.
    fn list(&self) -> BoxFuture<'_, Result<Vec<SandboxInfo>, UserError>>;
    /// Streams the Docker IDs of containers as they exit. The stream ends when an exit may have been missed.
    fn exits(&self) -> BoxStream<'_, String>;
    /// Removes the networks without containers, except those for the egress policies in `kept`.
    fn remove_networks<'a>(&'a self, kept: &'a BTreeSet<Egress>) -> BoxFuture<'a, Result<(), UserError>>;
    /// Sets the sandboxes whose output is stored.
    fn follow_logs(&self, containers: Vec<LoggedContainer>);
}

/// Checks that a node has enough memory for another sandbox. A node whose memory cannot be measured passes.
///
/// # Errors
/// `sandbox_unavailable`.
pub fn check_memory(free_bytes: Option<u64>) -> Result<(), UserError> {
    let Some(free_bytes) = free_bytes else { return Ok(()) };
    if free_bytes < MIN_FREE_BYTES {
        return Err(Unavailable::InsufficientMemory { free_bytes }.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    #[test]
    fn a_sandbox_needs_256_mib_of_free_memory_where_that_is_known() {
        check_memory(None).unwrap();
        check_memory(Some(256 << 20)).unwrap();
        let error = check_memory(Some((256 << 20) - 1)).unwrap_err();
        assert_eq!(error.code, ErrorCode::SandboxUnavailable);
        assert_eq!(error.message, "the node has only 268.4MB of memory available");
    }
}
