//! Connects openraft to our log, state machine and network, and converts between its types and ours.
//!
//! In the workspace, only this module, `runtime` and `replicated_store` use openraft.

mod convert;
mod log_adapter;
mod machine;
mod network;
mod response_deadline;
mod revocable_stream;
mod types;
mod wire;

#[cfg(test)]
mod tests;

pub(crate) use convert::{RaftMembershipError, membership_from_raft, vote_from_raft, vote_to_raft};
pub(crate) use log_adapter::LogAdapter;
pub(crate) use machine::{Machine, MachineShared, SnapshotThreshold, raft_snapshot};
pub(crate) use network::PeerNetwork;
pub(crate) use types::{Proposal, RaftNode, Reply, Types};
pub(crate) use wire::{
    append_result_from_raft, append_to_raft, transfer_reply_from_raft, transfer_to_raft, vote_reply_from_raft,
    vote_request_to_raft,
};
