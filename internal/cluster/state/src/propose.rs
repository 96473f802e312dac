//! Defines why a transaction was not committed, and the corresponding user-facing errors.

use jaco_types::{ErrorCode, Kind, StoreUsage, UserError};

use crate::transaction::Check;

/// Why [`Store::propose`](crate::Store::propose) returned no commit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// A check failed, and nothing was written. To retry, wait until this node's view has reached `index`, and
    /// recompute the transaction.
    #[error("precondition failed at index {index}: {failed}")]
    CheckFailed {
        /// The first check that failed.
        failed: Check,
        /// The log index at which the check was evaluated.
        index: u64,
    },
    /// The request ID is so old that the store no longer knows whether it was committed. This attempt wrote nothing.
    #[error("the request ID has expired")]
    RequestTooOld,
    /// The transaction exceeds a limit, and was not proposed.
    #[error("the transaction has {size} {unit}, which exceeds the limit of {limit}")]
    TooLarge {
        /// The unit of the limit: `bytes` or `writes`.
        unit: &'static str,
        /// The transaction's size in that unit.
        size: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The transaction would grow the store beyond its quota, and was not proposed.
    #[error("the cluster state uses {used} bytes, and {added} more would exceed its quota of {quota} bytes")]
    QuotaExceeded {
        /// The size of all records in bytes.
        used: u64,
        /// Bytes that the transaction would add.
        added: u64,
        /// The quota.
        quota: u64,
    },
    /// A record could not be encoded, so the transaction was not proposed.
    #[error("cannot store {kind:?} {key:?}: {reason}")]
    Unencodable {
        /// Kind of the record.
        kind: Kind,
        /// Its key.
        key: String,
        /// The encoder's error.
        reason: String,
    },
    /// An election is in progress. The transaction was not written.
    #[error("the cluster currently has no leader")]
    NoLeader,
    /// This node cannot reach a quorum. The transaction was not written.
    #[error("this node cannot reach a quorum")]
    QuorumLost,
    /// The reserved log space is exhausted. The transaction was not written.
    #[error("the leader does not have enough disk space for the Raft log")]
    DiskFull,
    /// The leader rejected the transaction, because its sender is not (or no longer) allowed to write these records. It
    /// was not written.
    #[error("the leader rejected the change: {reason}")]
    NotPermitted {
        /// Which change was not allowed, and why.
        reason: String,
    },
    /// This node was removed from the cluster; the transaction was not written.
    #[error("this node was removed from the cluster")]
    NodeRemoved,
    /// The request timed out, or the connection broke, before the outcome was known. The transaction may still commit.
    #[error("the outcome of the change is unknown")]
    OutcomeUnknown,
    /// The node is stopping, or its store has stopped.
    #[error("this node's state store has stopped")]
    Stopped,
}

impl ProposeError {
    /// Returns the user-facing error.
    pub fn user_error(&self) -> UserError {
        match self {
            ProposeError::CheckFailed { failed, index } => UserError::new(
                ErrorCode::Conflict,
                "the request repeatedly conflicted with concurrent changes to the cluster state; nothing was \
                 changed, try again",
            )
            .with("check", failed)
            .with("index", index),
            ProposeError::RequestTooOld => UserError::new(
                ErrorCode::Conflict,
                "the request ID has expired, so it is unknown whether an earlier attempt succeeded; this attempt \
                 changed nothing. Check the current state, and send a new request if the change is still needed",
            )
            .with("reason", "request_too_old"),
            ProposeError::TooLarge { unit, size, limit } => UserError::new(
                ErrorCode::RequestTooLarge,
                format!(
                    "the change needs {size} {unit} in one transaction, but the limit is {limit}; split it into \
                     smaller changes"
                ),
            )
            .with("limit", limit)
            .with("size", size)
            .with("unit", unit),
            ProposeError::QuotaExceeded { used, added, quota } => UserError::new(
                ErrorCode::RequestTooLarge,
                format!(
                    "the change would exceed the cluster state's size quota: {} in use, and the change and its \
                     replicas need {added} more bytes. Nothing was changed; delete unused deployments (`jaco \
                     delete`), or increase store_quota in jacod.yaml on every node",
                    StoreUsage { bytes: *used, quota: *quota },
                ),
            )
            .with("limit", quota)
            .with("size", used.saturating_add(*added))
            .with("unit", "bytes")
            .with("reason", "store_quota"),
            ProposeError::Unencodable { kind, key, reason } => {
                UserError::internal(format!("cannot store {} {key:?}", kind.as_str()), reason)
            }
            ProposeError::NoLeader => UserError::new(
                ErrorCode::NoLeader,
                "the cluster is electing a leader; nothing was changed, try again in a moment",
            ),
            ProposeError::QuorumLost => UserError::new(
                ErrorCode::QuorumLost,
                "this node cannot reach a quorum; nothing was changed. Bring the missing nodes back online and try \
                 again",
            ),
            ProposeError::DiskFull => UserError::new(
                ErrorCode::DiskFull,
                "the leader does not have enough disk space for the Raft log; nothing was changed. Free up space on \
                 the disk that holds its data directory and try again",
            ),
            ProposeError::NotPermitted { reason } => UserError::new(
                ErrorCode::PermissionDenied,
                "the leader rejected the change: the identity was revoked or lacks the required role",
            )
            .with("reason", reason),
            ProposeError::NodeRemoved => UserError::new(
                ErrorCode::NodeRemoved,
                "this node was removed from the cluster and cannot make changes; send the request to another node",
            ),
            ProposeError::OutcomeUnknown => UserError::new(
                ErrorCode::OutcomeUnknown,
                "the request timed out, so the change may or may not have been made; check the current state, or \
                 retry the same request",
            ),
            ProposeError::Stopped => {
                UserError::new(ErrorCode::Unreachable, "this node is shutting down; try again, or use another node")
            }
        }
    }
}

#[cfg(test)]
mod tests;
