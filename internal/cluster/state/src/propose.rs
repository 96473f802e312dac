//! Defines why a transaction was not committed, and the corresponding user-facing errors.

use jaco_types::{ErrorCode, Kind, StoreUsage, UserError};

use crate::transaction::Check;

/// Why [`Store::propose`](crate::Store::propose) returned no commit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// A check failed, and nothing was written. To retry, wait until this node's view has reached `index`, and
    /// recompute the transaction.
    #[error("a check did not hold at index {index}: {failed}")]
    Refused {
        /// The first check that failed.
        failed: Check,
        /// The log index at which the check was evaluated.
        index: u64,
    },
    /// The request ID is so old that the store no longer knows whether it was committed. This attempt wrote nothing.
    #[error("the request id is older than the store remembers")]
    RequestTooOld,
    /// The transaction exceeds a limit, and was not proposed.
    #[error("the transaction has {size} {unit}; the limit is {limit}")]
    TooLarge {
        /// The unit of the limit: `bytes` or `writes`.
        unit: &'static str,
        /// The transaction's size in that unit.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The transaction would grow the store beyond its quota, and was not proposed.
    #[error("the store has {used} bytes of records, {added} more would be over its quota of {quota}")]
    QuotaExceeded {
        /// The size of all records in bytes.
        used: u64,
        /// Bytes that the transaction would add.
        added: u64,
        /// The quota.
        quota: u64,
    },
    /// A record could not be encoded, so the transaction was not proposed.
    #[error("{kind:?} {key:?} cannot be stored: {reason}")]
    Unencodable {
        /// Kind of the record.
        kind: Kind,
        /// Its key.
        key: String,
        /// The encoder's error.
        reason: String,
    },
    /// An election is in progress. The transaction was not written.
    #[error("the cluster has no leader at the moment")]
    NoLeader,
    /// This node cannot reach a quorum. The transaction was not written.
    #[error("this side of the cluster has no majority")]
    QuorumLost,
    /// The reserved log space is exhausted. The transaction was not written.
    #[error("the leader's disk has no room for the log")]
    DiskFull,
    /// The leader rejected the transaction, because its sender is not (or no longer) allowed to write these records. It
    /// was not written.
    #[error("the leader refused the change: {reason}")]
    NotPermitted {
        /// Which change was not allowed, and why.
        reason: String,
    },
    /// This node was removed from the cluster; the transaction was not written.
    #[error("this node was removed from the cluster")]
    NodeRemoved,
    /// The request timed out, or the connection broke, before the outcome was known. The transaction may still commit.
    #[error("the outcome is not known")]
    OutcomeUnknown,
    /// The node is stopping, or its store has stopped.
    #[error("the store of this node has stopped")]
    Stopped,
}

impl ProposeError {
    /// Returns the user-facing error.
    pub fn user_error(&self) -> UserError {
        match self {
            ProposeError::Refused { failed, index } => UserError::new(
                ErrorCode::Conflict,
                "the cluster's state kept changing under the request; nothing was written, try again",
            )
            .with("check", failed)
            .with("index", index),
            ProposeError::RequestTooOld => UserError::new(
                ErrorCode::Conflict,
                "the request was first sent too long ago to tell whether it was carried out; nothing was written now: \
                 look at the state, and send it as a new request if it is still wanted",
            )
            .with("reason", "request_too_old"),
            ProposeError::TooLarge { unit, size, limit } => UserError::new(
                ErrorCode::RequestTooLarge,
                format!(
                    "the change needs {size} {unit} in one step and the limit is {limit}; split it into smaller ones"
                ),
            )
            .with("limit", limit)
            .with("size", size)
            .with("unit", unit),
            ProposeError::QuotaExceeded { used, added, quota } => UserError::new(
                ErrorCode::RequestTooLarge,
                format!(
                    "the cluster's store has no room for this: {} are in use, and the change with its replicas needs \
                     {added} bytes more; nothing was written: delete deployments that are not needed any more \
                     (`jaco delete`), or raise store_quota in jacod.yaml on every node",
                    StoreUsage { bytes: *used, quota: *quota },
                ),
            )
            .with("limit", quota)
            .with("size", used.saturating_add(*added))
            .with("unit", "bytes")
            .with("reason", "store_quota"),
            ProposeError::Unencodable { kind, key, reason } => {
                UserError::internal(format!("{} {key:?} could not be stored", kind.as_str()), reason)
            }
            ProposeError::NoLeader => UserError::new(
                ErrorCode::NoLeader,
                "the cluster is electing a leader; nothing was written, try again in a moment",
            ),
            ProposeError::QuorumLost => UserError::new(
                ErrorCode::QuorumLost,
                "too few nodes can be reached to change anything; nothing was written: bring nodes back and try again",
            ),
            ProposeError::DiskFull => UserError::new(
                ErrorCode::DiskFull,
                "the leader's disk has no room for the log; nothing was written: free space in its data directory and \
                 try again",
            ),
            ProposeError::NotPermitted { reason } => UserError::new(
                ErrorCode::PermissionDenied,
                "the leader refused the change: the identity was revoked, or lacks the role it needs",
            )
            .with("reason", reason),
            ProposeError::NodeRemoved => UserError::new(
                ErrorCode::NodeRemoved,
                "this node was removed from the cluster, so it can change nothing there; ask another one",
            ),
            ProposeError::OutcomeUnknown => UserError::new(
                ErrorCode::OutcomeUnknown,
                "no answer came in time, so the change may or may not have been made; look at the state, or send the \
                 same request again",
            ),
            ProposeError::Stopped => {
                UserError::new(ErrorCode::Unreachable, "this node is stopping; try again, or another node")
            }
        }
    }
}

#[cfg(test)]
mod tests;
