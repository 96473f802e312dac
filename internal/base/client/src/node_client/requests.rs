//! Sends a typed request ([`InternalRequest`]) to another node.

use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::{InternalRequest, MAX_MESSAGE_BYTES, decode_response, v1};
use jaco_types::NodeId;
use tokio_util::sync::CancellationToken;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::{NodeCallError, NodeClient, Purpose, call_error, with_deadline};
use crate::codec::{Encoded, Messages};

impl NodeClient {
    /// Sends a request to the node at this address. The node may still process the request after `timeout`.
    pub async fn request<Q: InternalRequest>(
        &self,
        node: NodeId,
        address: &str,
        request: Q,
        timeout: Duration,
    ) -> Result<Q::Response, NodeCallError> {
        let response = self.request_encoded(node, address, Q::PATH, request.encode_to_vec().into(), timeout).await?;
        decode_response::<Q>(response).map_err(NodeCallError::Remote)
    }

    /// Like [`NodeClient::request`], for callers behind a trait object, which cannot be generic.
    pub async fn request_encoded(
        &self,
        node: NodeId,
        address: &str,
        path: &'static str,
        request: Bytes,
        timeout: Duration,
    ) -> Result<Bytes, NodeCallError> {
        let is_bulk = [v1::BlobPiece::PATH, v1::BlobList::PATH, v1::CopyLogsRequest::PATH].contains(&path);
        let purpose = if is_bulk { Purpose::Blobs } else { Purpose::Control };
        let channel = self.shared(node, address, purpose)?.channel.clone();
        let call = async {
            ready(channel).await?.unary(Request::new(request), PathAndQuery::from_static(path), Encoded).await
        };
        with_deadline(address, timeout, call).await
    }

    /// Opens a bidirectional stream on a dedicated connection, because it may carry a lot of data and stall
    /// indefinitely. Dropping the response stream cancels the call.
    pub async fn open_encoded(
        &self,
        node: NodeId,
        address: &str,
        path: &'static str,
        messages: BoxStream<'static, Bytes>,
    ) -> Result<BoxStream<'static, Result<Bytes, NodeCallError>>, NodeCallError> {
        let closed = CancellationToken::new();
        let close_on_drop = closed.clone().drop_guard();
        let channel = self.channel(node, address, Purpose::Control, closed)?;
        let request = Request::new(Messages(messages));
        let mut client = ready(channel).await.map_err(|status| call_error(address, &status))?;
        let responses = client.streaming(request, PathAndQuery::from_static(path), Encoded).await;
        let responses = responses.map_err(|status| call_error(address, &status))?.into_inner();
        let address = address.to_owned();
        Ok(Box::pin(responses.map(move |response| {
            let _guard = &close_on_drop;
            response.map_err(|status| call_error(&address, &status))
        })))
    }
}

async fn ready(channel: Channel) -> Result<Grpc<Channel>, Status> {
    let mut client =
        Grpc::new(channel).max_decoding_message_size(MAX_MESSAGE_BYTES).max_encoding_message_size(MAX_MESSAGE_BYTES);
    client.ready().await.map_err(|error| Status::from_error(error.into()))?;
    Ok(client)
}
