//! Sends messages to other nodes over the network, through the daemon's node client.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use jaco_client::{NodeCallError, NodeClient};
use jaco_state::BoxFuture;
use jaco_types::ErrorCode;

use super::{BoxStream, PeerRequest, PeerResponse, RaftTarget, Rejection, RejectionCode, Transport, TransportError};

/// Sends Raft messages to other nodes.
#[derive(Clone)]
pub struct PeerTransport(pub NodeClient);

impl Transport for PeerTransport {
    fn call(
        &self,
        target: RaftTarget,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        let client = self.0.clone();
        Box::pin(async move {
            let response = client.call(target.node_id, &target.address, request.encode(), timeout).await;
            decode_response(response.map_err(transport_error)?)
        })
    }

    fn stream(
        &self,
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        let client = self.0.clone();
        let messages: BoxStream<Bytes> = Box::pin(requests.map(encode_request));
        Box::pin(async move {
            let responses = client.stream(target.node_id, target.address, messages).await.map_err(transport_error)?;
            let responses: BoxStream<_> = Box::pin(responses.map(decode_result));
            Ok(responses)
        })
    }
}

#[allow(clippy::needless_pass_by_value)] // `Stream::map` passes items by value.
fn encode_request(request: PeerRequest) -> Bytes {
    request.encode()
}

fn decode_result(response: Result<Bytes, NodeCallError>) -> Result<PeerResponse, TransportError> {
    response.map_err(transport_error).and_then(decode_response)
}

fn decode_response(bytes: Bytes) -> Result<PeerResponse, TransportError> {
    PeerResponse::decode(bytes)
        .map_err(|error| TransportError::Rejected(rejection(RejectionCode::Malformed, error.to_string())))
}

fn transport_error(error: NodeCallError) -> TransportError {
    match error {
        NodeCallError::Unreachable { address, reason } => {
            TransportError::Unreachable { reason: format!("{address}: {reason}") }
        }
        NodeCallError::NoResponse { .. } => TransportError::TimedOut,
        NodeCallError::Remote(error) => {
            // The receiving node rejects a connection for one of three reasons.
            let code = if error.code == ErrorCode::ClusterIncarnationMismatch {
                RejectionCode::OtherIncarnation
            } else if error.code == ErrorCode::NodeRemoved {
                RejectionCode::NodeRemoved
            } else {
                RejectionCode::OtherSender
            };
            TransportError::Rejected(rejection(code, error.message))
        }
    }
}

fn rejection(code: RejectionCode, message: String) -> Rejection {
    Rejection { code: code.into(), message, ..Rejection::default() }
}
