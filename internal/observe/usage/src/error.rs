//! Defines the errors of usage history queries, and converts them to user errors.

use std::io;

use jaco_types::{ErrorCode, UserError};

#[derive(Debug, thiserror::Error)]
pub(crate) enum HistoryError {
    #[error("a time series must have between 1 and {limit} points")]
    InvalidPointCount { limit: u32 },
    #[error("the period is empty; --since must be in the past and before --until")]
    EmptyPeriod,
    #[error("the period is too far in the past; usage history is retained for 31 days")]
    BeyondRetention,
    #[error("this node has no usage history with the requested period and resolution")]
    NoRing,
    #[error(
        "{series} time series with {points} points each are too large for one response; specify a deployment or \
         request fewer points"
    )]
    TooLarge { series: usize, points: u32, limit: usize },
    #[error("cannot read `history` in the data directory: {0}")]
    Unreadable(io::Error),
}

impl From<HistoryError> for UserError {
    fn from(error: HistoryError) -> Self {
        let text = error.to_string();
        match error {
            HistoryError::InvalidPointCount { .. }
            | HistoryError::EmptyPeriod
            | HistoryError::BeyondRetention
            | HistoryError::NoRing => UserError::new(ErrorCode::ValidationFailed, text),
            HistoryError::TooLarge { limit, .. } => {
                UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit)
            }
            HistoryError::Unreadable(_) => UserError::new(ErrorCode::Internal, text),
        }
    }
}
