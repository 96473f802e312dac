//! Defines the errors of usage history queries, and converts them to user errors.

use std::io;

use jaco_types::{ErrorCode, UserError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error("a curve has 1 to {limit} points")]
    WrongPoints { limit: u32 },
    #[error("the period is empty: --since must be in the past, and before --until")]
    EmptyPeriod,
    #[error("the period is too long ago: the history has 31 days")]
    TooLongAgo,
    #[error("this node has no ring for that period")]
    NoRing,
    #[error(
        "{curves} curves of {points} points are too much for one answer; name a deployment, or ask for fewer points"
    )]
    TooLarge { curves: usize, points: u32, limit: usize },
    #[error("the folder `history` of the data directory cannot be read: {0}")]
    Unreadable(io::Error),
}

impl From<HistoryError> for UserError {
    fn from(error: HistoryError) -> Self {
        let text = error.to_string();
        match error {
            HistoryError::WrongPoints { .. }
            | HistoryError::EmptyPeriod
            | HistoryError::TooLongAgo
            | HistoryError::NoRing => UserError::new(ErrorCode::ValidationFailed, text),
            HistoryError::TooLarge { limit, .. } => {
                UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit)
            }
            HistoryError::Unreadable(_) => UserError::new(ErrorCode::Internal, text),
        }
    }
}
