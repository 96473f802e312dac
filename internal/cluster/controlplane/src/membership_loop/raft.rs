//! Defines the Raft membership interface used by the membership loops.

use std::collections::BTreeSet;

use jaco_state::BoxFuture;
use jaco_types::NodeId;

use jaco_consensus::RaftTarget;
use jaco_consensus::Runtime;
use jaco_consensus::{MembershipError, ReplicatedStore, Status};

/// Reads and changes Raft membership. Implemented by [`ReplicatedStore`].
pub trait RaftMembership: Send + Sync + 'static {
    /// Returns the current Raft status.
    fn status(&self) -> Status;
    /// Adds a learner, or sets the address of a voter or learner.
    fn add_learner(&self, target: RaftTarget) -> BoxFuture<'_, Result<u64, MembershipError>>;
    /// Replaces the set of voters.
    fn change_voters(&self, voters: BTreeSet<NodeId>) -> BoxFuture<'_, Result<u64, MembershipError>>;
    /// Removes a learner.
    fn remove_member(&self, node: NodeId) -> BoxFuture<'_, Result<u64, MembershipError>>;
    /// Transfers leadership to another voter.
    fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), MembershipError>>;
}

impl<R: Runtime> RaftMembership for ReplicatedStore<R> {
    fn status(&self) -> Status {
        ReplicatedStore::status(self)
    }

    fn add_learner(&self, target: RaftTarget) -> BoxFuture<'_, Result<u64, MembershipError>> {
        Box::pin(ReplicatedStore::add_learner(self, target))
    }

    fn change_voters(&self, voters: BTreeSet<NodeId>) -> BoxFuture<'_, Result<u64, MembershipError>> {
        Box::pin(ReplicatedStore::change_voters(self, voters))
    }

    fn remove_member(&self, node: NodeId) -> BoxFuture<'_, Result<u64, MembershipError>> {
        Box::pin(ReplicatedStore::remove_member(self, node))
    }

    fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        Box::pin(ReplicatedStore::transfer_leadership(self, to))
    }
}
