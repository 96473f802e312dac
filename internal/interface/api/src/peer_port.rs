//! Listens on the node-to-node port, and passes authorized calls to [`InternalApi`].

use std::time::Duration;

use futures_util::StreamExt;
use jaco_identity::Acceptor;
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_proto::v1::internal_server::InternalServer;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::transport::Server;

use crate::access::node_gate::NodeGate;
use crate::connections::closing::closed_by;
use crate::connections::listening::Listening;
use crate::connections::tls_listener::{self, PortLimits};
use crate::peer_service::InternalApi;
use crate::serve::{ServeError, run_together};

/// The maximum number of concurrent calls per connection, including streams. Another node reads all of this node's logs
/// over one connection.
const MAX_CALLS_PER_CONNECTION: u32 = 1024;

/// Serves the node-to-node port until `stop`.
///
/// # Errors
/// The listener or the HTTP/2 server failed.
pub async fn serve_nodes(
    api: InternalApi,
    listener: TcpListener,
    acceptor: Acceptor,
    limits: PortLimits,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let Listening { connections, accepting, closer: _closer } =
        tls_listener::listen(listener, acceptor, limits, stop.clone());
    let incoming = connections.map(|connection| {
        let close_token = connection.usage.permit().close_token.clone();
        std::io::Result::Ok(closed_by(connection, &close_token))
    });
    let gate = NodeGate(api.clone());
    let service = InternalServer::new(api)
        .max_decoding_message_size(MAX_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_MESSAGE_BYTES);
    let server = Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(3)))
        .initial_stream_window_size(Some(1 << 20))
        .initial_connection_window_size(Some(4 << 20))
        .max_concurrent_streams(MAX_CALLS_PER_CONNECTION)
        .layer(gate)
        .serve_with_incoming(service, incoming);
    tokio::select! {
        result = run_together(server, accepting) => result,
        // Node-to-node streams never end on their own, and need no graceful shutdown.
        () = stop.cancelled() => Ok(()),
    }
}
