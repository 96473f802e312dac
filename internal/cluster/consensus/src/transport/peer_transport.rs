//! Sends messages to other nodes over the network, through the daemon's node client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use jaco_client::{NodeCallError, NodeClient};
use jaco_state::BoxFuture;
use jaco_types::ErrorCode;

use super::{BoxStream, PeerRequest, PeerResponse, RaftTarget, Refusal, RefusalCode, Transport, TransportError};

/// Sends Raft messages to other nodes.
#[derive(Clone)]
pub struct PeerTransport(pub NodeClient);

impl Transport for PeerTransport {
    fn call(
        &self,
        target: RaftTarget,
        request: PeerRequest,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        let client = self.0.clone();
        Box::pin(async move {
            let answer = client.call(target.node_id, &target.address, request.encode(), deadline).await;
            decoded(answer.map_err(transport_error)?)
        })
    }

    fn stream(
        &self,
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        let client = self.0.clone();
        let messages: BoxStream<Bytes> = Box::pin(requests.map(encoded));
        Box::pin(async move {
            let answers = client.stream(target.node_id, target.address, messages).await.map_err(transport_error)?;
            let answers: BoxStream<_> = Box::pin(answers.map(answered));
            Ok(answers)
        })
    }
}

#[allow(clippy::needless_pass_by_value)] // `Stream::map` passes items by value.
fn encoded(request: PeerRequest) -> Bytes {
    request.encode()
}

fn answered(answer: Result<Bytes, NodeCallError>) -> Result<PeerResponse, TransportError> {
    answer.map_err(transport_error).and_then(decoded)
}

fn decoded(bytes: Bytes) -> Result<PeerResponse, TransportError> {
    PeerResponse::decode(bytes)
        .map_err(|error| TransportError::Refused(refusal(RefusalCode::Malformed, error.to_string())))
}

fn transport_error(error: NodeCallError) -> TransportError {
    match error {
        NodeCallError::Unreachable { address, reason } => {
            TransportError::Unreachable { reason: format!("{address}: {reason}") }
        }
        NodeCallError::Lost { .. } => TransportError::TimedOut,
        NodeCallError::Answered(error) => {
            // The receiving node rejects a connection for one of three reasons.
            let code = if error.code == ErrorCode::ClusterIncarnationMismatch {
                RefusalCode::OtherIncarnation
            } else if error.code == ErrorCode::NodeRemoved {
                RefusalCode::NodeRemoved
            } else {
                RefusalCode::OtherSender
            };
            TransportError::Refused(refusal(code, error.message))
        }
    }
}

fn refusal(code: RefusalCode, message: String) -> Refusal {
    Refusal { code: code.into(), message, ..Refusal::default() }
}
