//! Listens on the node-to-node port, and passes authorized calls to [`InternalApi`].

use std::future::ready;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_identity::Acceptor;
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::internal_server::InternalServer;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Server;

use crate::access::node_gate::NodeGate;
use crate::connections::closing::closed_by;
use crate::connections::listening::Listening;
use crate::connections::tls_listener::{self, PortLimits, TlsConnection};
use crate::peer_service::InternalApi;
use crate::serve::{ServeError, run_together};

/// The maximum number of concurrent calls per connection, including streams. Another node reads all of this node's logs
/// over one connection.
const MAX_CALLS_PER_CONNECTION: u32 = 1024;

/// Serves the node-to-node port until `stop`. Raft connections are served on `raft_runtime`.
///
/// # Errors
/// The listener or the HTTP/2 server failed.
pub async fn serve_nodes(
    api: InternalApi,
    listener: TcpListener,
    acceptor: Acceptor,
    limits: PortLimits,
    raft_runtime: Handle,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let Listening { connections, accepting, closer: _closer } =
        tls_listener::listen(listener, acceptor, limits, stop.clone());
    // The port's limits bound this queue.
    let (raft_queue, for_raft) = mpsc::unbounded_channel();
    let others = connections.filter_map(move |connection| {
        if !connection.is_for_raft() {
            return ready(Some(connection));
        }
        let _closed_if_stopping = raft_queue.send(connection);
        ready(None)
    });
    let for_raft = UnboundedReceiverStream::new(for_raft).filter_map(|connection: TlsConnection| {
        let moved = connection.move_to_current_runtime();
        ready(moved.inspect_err(|error| tracing::warn!(%error, "cannot accept a Raft connection")).ok())
    });
    let _raft_server = AbortOnDropHandle::new(raft_runtime.spawn(serve(api.clone(), for_raft.boxed())));
    tokio::select! {
        result = run_together(serve(api, others.boxed()), accepting) => result,
        // Node-to-node streams never end on their own, and need no graceful shutdown.
        () = stop.cancelled() => Ok(()),
    }
}

async fn serve(
    api: InternalApi,
    connections: BoxStream<'static, TlsConnection>,
) -> Result<(), tonic::transport::Error> {
    let incoming = connections.map(|connection| {
        let close_token = connection.usage.permit().close_token.clone();
        std::io::Result::Ok(closed_by(connection, &close_token))
    });
    let gate = NodeGate(api.clone());
    let service = InternalServer::new(api)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(3)))
        .initial_stream_window_size(Some(1 << 20))
        .initial_connection_window_size(Some(4 << 20))
        .max_concurrent_streams(MAX_CALLS_PER_CONNECTION)
        .layer(gate)
        .serve_with_incoming(service, incoming)
        .await
}
