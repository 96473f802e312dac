//! Defines openraft's type configuration, for any of its runtimes.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use jaco_state::{Commit, Outcome};
use openraft::impls::{BoxedErrorSource, InlineBatch, ProgressResponder, leader_id_std};
use openraft::{AsyncRuntime, ChangeMembers, Entry, EntryPayload, Membership, OptionalSend, RaftTypeConfig, Vote};

/// The stored bytes of a [`jaco_state::Entry`].
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Proposal(pub Bytes);

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// The outcome of an entry, for its proposer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    /// The entry carried no command.
    Nothing,
    /// The command was committed, now or earlier.
    Commit(Commit),
    /// The check at this position failed.
    CheckFailed(usize),
    /// The request ID is too old to determine whether the request was already committed.
    RequestTooOld,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Committed { commit, .. } | Outcome::Repeated(commit) => Reply::Commit(commit),
            Outcome::CheckFailed { failed } => Reply::CheckFailed(failed),
            Outcome::RequestTooOld => Reply::RequestTooOld,
        }
    }
}

/// The node metadata that Raft stores in addition to the ID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RaftNode {
    /// The `host:port` address at which other nodes reach it. May be empty in a single-node cluster.
    pub address: String,
}

/// openraft's type configuration, for a runtime `R`.
pub(crate) struct Types<R>(PhantomData<fn() -> R>);

/// The candidate of a vote: a term and a node. A voter votes for one node per term, so a term has at most one leader.
pub(crate) type LeaderId = leader_id_std::LeaderId<u64, u64>;
/// A leader that a quorum has elected, identified by its term.
pub(crate) type ElectedId = openraft::vote::leader_id_std::CommittedLeaderId<u64>;

impl<R: AsyncRuntime> RaftTypeConfig for Types<R> {
    type D = Proposal;
    type R = Reply;
    type NodeId = u64;
    type Node = RaftNode;
    type Term = u64;
    type LeaderId = LeaderId;
    type Vote = Vote<LeaderId>;
    type Membership = Membership<u64, RaftNode>;
    type MembershipEdit = ChangeMembers<u64, RaftNode>;
    type Payload = EntryPayload<Proposal, Self::Membership>;
    type Entry = Entry<ElectedId, Self::Payload>;
    type AsyncRuntime = R;
    type Responder<T>
        = ProgressResponder<Self, T>
    where
        T: OptionalSend + 'static;
    type Batch<T>
        = InlineBatch<T>
    where
        T: OptionalSend + 'static;
    type ErrorSource = BoxedErrorSource;
}

// These traits are not derived, since that would require them of the runtime `R` as well.
impl<R> Default for Types<R> {
    fn default() -> Self {
        Types(PhantomData)
    }
}

impl<R> fmt::Debug for Types<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}

impl<R> Clone for Types<R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R> Copy for Types<R> {}

impl<R> PartialEq for Types<R> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl<R> Eq for Types<R> {}

impl<R> PartialOrd for Types<R> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<R> Ord for Types<R> {
    fn cmp(&self, _other: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}
