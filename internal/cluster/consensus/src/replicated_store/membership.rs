//! Changes the Raft membership one step at a time: adds and removes nodes, changes voters, and transfers leadership.
//!
//! A change is committed when its function returns. The caller, the leader's membership control loop, decides which
//! step is due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_state::Leadership;
use jaco_types::NodeId;
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::ClientWriteResponse;
use tokio::time::Instant;

use super::{Inner, ReplicatedStore};
use crate::raft::{RaftMembershipError, RaftNode, Types};
use crate::runtime::Runtime;
use crate::transport::RaftTarget;

/// Why a membership change failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only a leader with a quorum can change the membership. Nothing was changed.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// An earlier change is still in progress. Nothing was changed. Retry when it is committed.
    #[error("another membership change is in progress")]
    InProgress,
    /// The node is not in the Raft group. Nothing was changed.
    #[error("node {node} is not a member of the Raft group")]
    NotAMember {
        /// The node.
        node: NodeId,
    },
    /// A voter cannot be removed directly: it must become a learner first. Nothing was changed.
    #[error("node {node} is a voter")]
    Voter {
        /// The node.
        node: NodeId,
    },
    /// Only a voter can be the leader. Nothing was changed.
    #[error("node {node} is not a voter")]
    NotAVoter {
        /// The node.
        node: NodeId,
    },
    /// Raft does not allow the change. Nothing was changed.
    #[error("Raft rejected the membership change: {reason}")]
    Rejected {
        /// Raft's error.
        reason: String,
    },
    /// The deadline passed before the change was committed. It may still be committed.
    #[error("timed out waiting for the change to commit")]
    OutcomeUnknown,
    /// This node's store has stopped.
    #[error("this node's state store has stopped")]
    Stopped,
}

type ChangeResult<R> = Result<ClientWriteResponse<Types<R>>, RaftError<Types<R>, ClientWriteError<Types<R>>>>;

impl<R: Runtime> ReplicatedStore<R> {
    /// Adds a node as a learner, or changes the address of a node in the Raft group. Does not wait for the node to
    /// catch up; [`ReplicatedStore::status`] reports its progress. Returns the log index of the change.
    ///
    /// # Errors
    /// See [`MembershipError`]. Fails after the request timeout in [`Limits`](crate::Limits). Safe to retry.
    pub async fn add_learner(&self, target: RaftTarget) -> Result<u64, MembershipError> {
        // Update the address before the commit, because the node that moved may be needed for the quorum.
        self.inner.network.update_address_from_membership(&target);
        let nodes = BTreeMap::from([(target.node_id.0, RaftNode { address: target.address })]);
        self.inner.change(ChangeMembers::SetNodes(nodes)).await
    }

    /// Makes exactly these members of the Raft group voters. All other voters become learners. Returns the log index of
    /// the change.
    ///
    /// # Errors
    /// See [`MembershipError`]. Fails after the request timeout in [`Limits`](crate::Limits). Safe to retry.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<u64, MembershipError> {
        let members = self.inner.members();
        if let Some(node) = voters.iter().find(|voter| !members.contains_key(voter)) {
            return Err(MembershipError::NotAMember { node: *node });
        }
        self.inner.change(ChangeMembers::ReplaceAllVoters(voters.into_iter().map(|voter| voter.0).collect())).await
    }

    /// Removes a learner from the Raft group. Returns the log index of the change. A node that is not in the group
    /// counts as removed.
    ///
    /// # Errors
    /// See [`MembershipError`]. Fails after the request timeout in [`Limits`](crate::Limits). Safe to retry.
    pub async fn remove_member(&self, node: NodeId) -> Result<u64, MembershipError> {
        if self.inner.members().get(&node) == Some(&true) {
            return Err(MembershipError::Voter { node });
        }
        self.inner.change(ChangeMembers::RemoveNodes(BTreeSet::from([node.0]))).await
    }

    /// Transfers leadership to another voter. Returns when this node is no longer the leader.
    ///
    /// # Errors
    /// See [`MembershipError`]. Returns [`MembershipError::OutcomeUnknown`] if this node is still the leader after
    /// twice the maximum election timeout.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), MembershipError> {
        self.inner.ensure_leader()?;
        match self.inner.members().get(&to) {
            Some(true) => self.inner.transfer(to).await,
            Some(false) => Err(MembershipError::NotAVoter { node: to }),
            None => Err(MembershipError::NotAMember { node: to }),
        }
    }
}

impl<R: Runtime> Inner<R> {
    /// Returns the members of the Raft group, and whether each is a voter.
    fn members(&self) -> BTreeMap<NodeId, bool> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        membership.nodes().map(|(node, _)| (NodeId(*node), voters.contains(node))).collect()
    }

    fn ensure_leader(&self) -> Result<(), MembershipError> {
        match self.leadership() {
            Leadership::Leader { term: _ } => Ok(()),
            Leadership::Follower { leader } => Err(MembershipError::NotLeader { leader }),
        }
    }

    async fn change(self: &Arc<Self>, change: ChangeMembers<u64, RaftNode>) -> Result<u64, MembershipError> {
        self.ensure_leader()?;
        // A leader that has removed itself from the group steps down only a moment later. Until then, openraft would
        // accept another change, and then fail its own assertion that only a leader appends membership changes.
        if !self.members().contains_key(&self.node_id) {
            return Err(MembershipError::NotLeader { leader: None });
        }
        let deadline = Instant::now() + self.limits.request_timeout;
        let written = tokio::time::timeout_at(deadline, self.raft.change_membership(change, true));
        to_membership_result::<R>(written.await.map_err(|_elapsed| MembershipError::OutcomeUnknown)?)
    }

    async fn transfer(&self, to: NodeId) -> Result<(), MembershipError> {
        let deadline = Instant::now() + 2 * self.timing.election_max;
        self.raft.trigger().transfer_leader(to.0).await.map_err(|_fatal| MembershipError::Stopped)?;
        loop {
            let mut change = self.leader_change();
            if !self.raft.metrics().borrow_watched().state.is_leader() {
                return Ok(());
            }
            if !change.wait(deadline, self.timing.retry).await {
                return Err(MembershipError::OutcomeUnknown);
            }
        }
    }

    /// Transfers leadership to the voter with the most log entries, among those that have responded within the lease.
    pub(super) async fn step_down(&self) {
        if self.has_failed() || self.ensure_leader().is_err() {
            return;
        }
        let Some(to) = self.successor() else { return };
        match self.transfer(to).await {
            Ok(()) => tracing::info!(%to, "transferred leadership"),
            // The other voters elect a leader when the heartbeats stop.
            Err(error) => tracing::warn!(%to, %error, "cannot transfer leadership"),
        }
    }

    fn successor(&self) -> Option<NodeId> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let heartbeats = metrics.heartbeat.as_ref()?;
        let other_voters = metrics.membership_config.membership().voter_ids().filter(|voter| *voter != self.node_id.0);
        let alive = other_voters.filter(|voter| {
            let last = heartbeats.get(voter).and_then(Option::as_ref);
            last.is_some_and(|last| openraft::Instant::elapsed(&**last) < self.timing.election_max)
        });
        alive
            .max_by_key(|voter| replication.get(voter).and_then(|matched| matched.as_ref()).map(|id| id.index))
            .map(NodeId)
    }
}

fn to_membership_result<R: Runtime>(written: ChangeResult<R>) -> Result<u64, MembershipError> {
    match written {
        Ok(response) => Ok(response.log_id.index),
        Err(RaftError::Fatal(_)) => Err(MembershipError::Stopped),
        Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward))) => {
            Err(MembershipError::NotLeader { leader: forward.leader_id.map(NodeId) })
        }
        Err(RaftError::APIError(ClientWriteError::LogEntryDiscarded(_))) => Err(MembershipError::OutcomeUnknown),
        Err(RaftError::APIError(ClientWriteError::PreconditionFailed(failed))) => {
            Err(MembershipError::Rejected { reason: failed.to_string() })
        }
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => Err(rejection(&error)),
    }
}

fn rejection(error: &RaftMembershipError) -> MembershipError {
    match error {
        RaftMembershipError::InProgress(_) | RaftMembershipError::UncommittedLeaderLog(_) => {
            MembershipError::InProgress
        }
        RaftMembershipError::LearnerNotFound(missing) => MembershipError::NotAMember { node: NodeId(missing.node_id) },
        RaftMembershipError::EmptyMembership(_)
        | RaftMembershipError::UnsupportedMembershipTransition(_)
        | RaftMembershipError::UnprovenReadWriteIntersection(_)
        | RaftMembershipError::WriteVoterWithoutReceiveLogs(_)
        | RaftMembershipError::UserDefined(_)
        | RaftMembershipError::NodeMetadataChanged(_) => MembershipError::Rejected { reason: error.to_string() },
    }
}
