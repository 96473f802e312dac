//! Refuses the calls of the port for nodes that a measurement does not need.

use jaco_api::{AnswerStream, NodeCaller, NodeLogs, SessionHost};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, UserError};
use tonic::{Status, Streaming};

/// Refuses sessions, and has no logs.
pub(super) struct Nothing;

fn unserved() -> UserError {
    UserError::new(ErrorCode::Internal, "a member of a benchmark serves nothing but consensus")
}

impl SessionHost for Nothing {
    fn session(
        &self,
        _caller: NodeCaller,
        _messages: Streaming<v1::SessionRequest>,
    ) -> BoxFuture<'_, Result<AnswerStream<v1::SessionResponse>, Status>> {
        Box::pin(async { Err(jaco_proto::to_status(&unserved())) })
    }
}

impl NodeLogs for Nothing {
    fn logs(&self, _request: v1::NodeLogsRequest) -> AnswerStream<v1::LogsResponse> {
        Box::pin(futures_util::stream::empty())
    }
}
