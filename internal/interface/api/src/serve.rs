//! Serves the API on the control socket, and over TLS on the API port.
//!
//! Both expose the same services behind the same authorizer.

use std::io;
use std::time::Duration;

use futures_util::TryFutureExt;
use jaco_identity::Acceptor;
use jaco_proto::v1::alerts_server::AlertsServer;
use jaco_proto::v1::audit_server::AuditServer;
use jaco_proto::v1::backups_server::BackupsServer;
use jaco_proto::v1::blobs_server::BlobsServer;
use jaco_proto::v1::builds_server::BuildsServer;
use jaco_proto::v1::certificates_server::CertificatesServer;
use jaco_proto::v1::cluster_server::ClusterServer;
use jaco_proto::v1::deploy_server::DeployServer;
use jaco_proto::v1::failover_server::FailoverServer;
use jaco_proto::v1::git_server::GitServer;
use jaco_proto::v1::images_server::ImagesServer;
use jaco_proto::v1::monitoring_server::MonitoringServer;
use jaco_proto::v1::networks_server::NetworksServer;
use jaco_proto::v1::node_labels_server::NodeLabelsServer;
use jaco_proto::v1::node_server::NodeServer;
use jaco_proto::v1::reboots_server::RebootsServer;
use jaco_proto::v1::registry_server::RegistryServer;
use jaco_proto::v1::sandboxes_server::SandboxesServer;
use jaco_proto::v1::scheduler_server::SchedulerServer;
use jaco_proto::v1::secrets_server::SecretsServer;
use jaco_proto::v1::settings_server::SettingsServer;
use jaco_proto::v1::sso_server::SsoServer;
use jaco_proto::v1::tokens_server::TokensServer;
use jaco_proto::v1::upgrades_server::UpgradesServer;
use jaco_proto::v1::volumes_server::VolumesServer;
use jaco_proto::v1::watch_server::WatchServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::Api;
use crate::access::authorizer::Authorizer;
use crate::connections::closing::closed_when_idle;
use crate::connections::control_socket;
use crate::connections::listening::Listening;
use crate::connections::tls_listener::{self, PortLimits};
use crate::dashboard::Dashboard;
use crate::renewal::Renewal;
use crate::scrape::ScrapeLayer;

/// The maximum number of concurrent calls per connection. Additional calls wait.
const MAX_CALLS_PER_CONNECTION: u32 = 256;
/// The maximum header size per call, in bytes. The headers contain a bearer token and little else.
const MAX_HEADER_BYTES: u32 = 8 * 1024;
/// The HTTP/2 flow control window: the bytes that a client may send before the server has read them.
const WINDOW_BYTES: u32 = 128 * 1024;
/// How often a connection is pinged, and how long the response may take before the connection is closed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why the server failed.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The HTTP/2 server failed.
    #[error("the API server failed")]
    Transport(#[from] tonic::transport::Error),
    /// The listener cannot accept connections.
    #[error("cannot accept connections")]
    Accept(#[source] std::io::Error),
}

/// Serves the API on a Unix socket until `stop`. New calls are then rejected, and in-flight calls get the shutdown
/// grace period from the limits, after which every connection is closed. Dropping the future closes them immediately.
///
/// # Errors
/// The listener or the HTTP/2 server failed.
pub async fn serve_unix(api: Api, listener: UnixListener, stop: CancellationToken) -> Result<(), ServeError> {
    let listening = control_socket::listen(listener, api.parts().limits.socket_connections, stop.clone());
    let Listening { connections, accepting, closer: _closer } = listening;
    Box::pin(serve(api, connections, accepting, stop)).await
}

/// Serves the API over TLS on a port until `stop`, as [`serve_unix`] does on the socket. A client certificate is
/// optional, because every call is authorized individually.
///
/// A connection is closed if it exceeds the limits, if its handshake fails or times out, or if it is idle.
///
/// # Errors
/// The listener or the HTTP/2 server failed.
pub async fn serve_tls(
    api: Api,
    listener: TcpListener,
    acceptor: Acceptor,
    limits: PortLimits,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let Listening { connections, accepting, closer: _closer } =
        tls_listener::listen(listener, acceptor, limits, stop.clone());
    let connections = connections.map(|connection| {
        let usage = connection.usage.clone();
        closed_when_idle(connection, usage)
    });
    Box::pin(serve(api, connections, accepting, stop)).await
}

/// Creates the authorizer for one listener, with the limits that all listeners share.
pub(crate) fn authorizer(api: &Api) -> Authorizer {
    Authorizer::new(api.parts().store.clone(), api.parts().consensus.clone()).with_limits(api.call_limits().clone())
}

/// Returns all gRPC services. They must be wrapped in an authorizer.
pub(crate) fn services(api: &Api) -> Routes {
    // The authorizer rejects larger requests first, with an error that states the limit.
    let max_bytes = api.parts().limits.request_bytes;
    let deploy =
        DeployServer::new(api.clone()).max_decoding_message_size(max_bytes).max_encoding_message_size(usize::MAX);
    let watch =
        WatchServer::new(api.clone()).max_decoding_message_size(max_bytes).max_encoding_message_size(usize::MAX);
    Routes::default()
        .add_service(UpgradesServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(RebootsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(AuditServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(ClusterServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(deploy)
        .add_service(BlobsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(ImagesServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(BuildsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(SecretsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(MonitoringServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(AlertsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(FailoverServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(GitServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(SsoServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(RegistryServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(SandboxesServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(SchedulerServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(NodeLabelsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(BackupsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(VolumesServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(Renewal(api.clone()))
        .add_service(NodeServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(CertificatesServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(SettingsServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(NetworksServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(TokensServer::new(api.clone()).max_decoding_message_size(max_bytes))
        .add_service(watch)
        .prepare()
}

async fn serve<I>(
    api: Api,
    connections: impl Stream<Item = I>,
    accepting: impl Future<Output = io::Result<()>>,
    stop: CancellationToken,
) -> Result<(), ServeError>
where
    I: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let limits = api.parts().limits.clone();
    let authorizer = authorizer(&api);
    let server = Server::builder()
        .timeout(limits.call_timeout)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .max_concurrent_streams(MAX_CALLS_PER_CONNECTION)
        .http2_max_header_list_size(MAX_HEADER_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .layer(authorizer.clone())
        .layer(Dashboard::new(authorizer.clone()))
        .layer(ScrapeLayer::new(api.clone()))
        .add_routes(services(&api))
        .serve_with_incoming_shutdown(connections.map(io::Result::Ok), stop.clone().cancelled_owned());
    let grace_period_elapsed = async {
        stop.cancelled().await;
        tokio::time::sleep(limits.shutdown_grace_period).await;
    };
    // The authorizer's loop stops with the store. The server keeps running, because permissions can no longer change.
    let reauthorizing = async {
        authorizer.run().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        result = run_together(server, accepting) => result,
        // Endless streams must not prevent the daemon from stopping.
        () = grace_period_elapsed => Ok(()),
        () = reauthorizing => Ok(()),
    }
}

/// Runs a server together with the listener that feeds it, until both have stopped or one has failed.
pub(crate) async fn run_together(
    server: impl Future<Output = Result<(), tonic::transport::Error>>,
    accepting: impl Future<Output = io::Result<()>>,
) -> Result<(), ServeError> {
    tokio::try_join!(server.map_err(ServeError::Transport), accepting.map_err(ServeError::Accept)).map(drop)
}
