//! Serves the API on the control socket, and over TLS on the API's port.
//!
//! Both have the same services behind the same authorizer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_identity::Acceptor;
use jaco_proto::v1::alerts_server::AlertsServer;
use jaco_proto::v1::audit_server::AuditServer;
use jaco_proto::v1::backups_server::BackupsServer;
use jaco_proto::v1::blobs_server::BlobsServer;
use jaco_proto::v1::builds_server::BuildsServer;
use jaco_proto::v1::certificates_server::CertificatesServer;
use jaco_proto::v1::cluster_server::ClusterServer;
use jaco_proto::v1::deploy_server::DeployServer;
use jaco_proto::v1::images_server::ImagesServer;
use jaco_proto::v1::internal_server::InternalServer;
use jaco_proto::v1::monitoring_server::MonitoringServer;
use jaco_proto::v1::networks_server::NetworksServer;
use jaco_proto::v1::node_labels_server::NodeLabelsServer;
use jaco_proto::v1::node_server::NodeServer;
use jaco_proto::v1::registry_server::RegistryServer;
use jaco_proto::v1::sandboxes_server::SandboxesServer;
use jaco_proto::v1::scheduler_server::SchedulerServer;
use jaco_proto::v1::secrets_server::SecretsServer;
use jaco_proto::v1::settings_server::SettingsServer;
use jaco_proto::v1::tokens_server::TokensServer;
use jaco_proto::v1::upgrades_server::UpgradesServer;
use jaco_proto::v1::volumes_server::VolumesServer;
use jaco_proto::v1::watch_server::WatchServer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use crate::Api;
use crate::access::authorizer::Authorizer;
use crate::caller::SocketClient;
use crate::connections::closing::ClosingConnection;
use crate::connections::tls_listener::{self, PortLimits};
use crate::dashboard::Dashboard;
use crate::renewal::Renewal;
use crate::scrape::Pages;

/// Connections that wait to be served.
const WAITING: usize = 16;
/// Calls at once on one connection; further ones wait.
const CALLS_PER_CONNECTION: u32 = 256;
/// Maximum number of bytes of headers in one call: they hold a bearer token and little else.
const HEADER_BYTES: u32 = 8 * 1024;
/// Bytes that a connection may send before the server has read them.
const WINDOW_BYTES: u32 = 128 * 1024;
/// How often a connection is pinged, and how long the answer may take before the connection is closed.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why serving ended.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The HTTP/2 server failed.
    #[error("serving the API failed")]
    Transport(#[from] tonic::transport::Error),
    /// The listener takes no connections.
    #[error("the listener takes no connections")]
    Accept(#[source] std::io::Error),
}

/// Serves the API on a Unix socket until `stop`. Then new calls are refused, and running calls get the time `drain` of the limits. After
/// that every connection is closed. Dropping the future closes them at once.
///
/// # Errors
/// The listener or the HTTP/2 server failed.
pub async fn serve_unix(api: Api, listener: UnixListener, stop: CancellationToken) -> Result<(), ServeError> {
    let (connections, incoming) = mpsc::channel(WAITING);
    let closed = CancellationToken::new();
    let _closes = closed.clone().drop_guard();
    let accept = accept(listener, api.parts().limits.socket_connections, connections, stop.clone());
    let closing = move |connection: io::Result<ControlConnection>| {
        connection.map(|connection| ClosingConnection::new(connection, &closed))
    };
    Box::pin(serve(api, ReceiverStream::new(incoming).map(closing), accept, stop)).await
}

/// Serves the API over TLS on a port until `stop`, as [`serve_unix`] does on the socket. A client certificate is optional, as every call is
/// authorised on its own.
///
/// A connection is closed when it is over the limits, when its handshake fails or takes too long, and when it is idle.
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
    let (connections, incoming) = mpsc::channel(WAITING);
    let closed = CancellationToken::new();
    let _closes = closed.clone().drop_guard();
    let accept = tls_listener::accept(listener, (acceptor, limits), connections, (stop.clone(), closed));
    let accept = async { accept.await.map_err(ServeError::Accept) };
    let closing = |connection: io::Result<tls_listener::TlsConnection>| {
        connection.map(|connection| {
            let usage = connection.usage.clone();
            ClosingConnection::new(connection, &usage.permit().end).while_used(usage)
        })
    };
    Box::pin(serve(api, ReceiverStream::new(incoming).map(closing), accept, stop)).await
}

/// The authorizer of one listener, with the limits that all share.
pub(crate) fn authorizer(api: &Api) -> Authorizer {
    Authorizer::new(api.parts().store.clone(), api.parts().consensus.clone()).with_limits(api.call_limits().clone())
}

/// All gRPC services. They need an authorizer in front.
pub(crate) fn services(api: &Api) -> Routes {
    // The authorizer refuses larger requests before, with an error that names the limit.
    let largest = api.parts().limits.request_bytes;
    let deploy =
        DeployServer::new(api.clone()).max_decoding_message_size(largest).max_encoding_message_size(usize::MAX);
    let watch = WatchServer::new(api.clone()).max_decoding_message_size(largest).max_encoding_message_size(usize::MAX);
    Routes::default()
        .add_service(UpgradesServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(AuditServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(ClusterServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(deploy)
        .add_service(BlobsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(ImagesServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(BuildsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(SecretsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(MonitoringServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(AlertsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(RegistryServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(SandboxesServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(SchedulerServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(NodeLabelsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(BackupsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(VolumesServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(InternalServer::new(Renewal(api.clone())).max_decoding_message_size(largest))
        .add_service(NodeServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(CertificatesServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(SettingsServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(NetworksServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(TokensServer::new(api.clone()).max_decoding_message_size(largest))
        .add_service(watch)
        .prepare()
}

async fn serve<I>(
    api: Api,
    incoming: impl Stream<Item = io::Result<I>>,
    accept: impl Future<Output = Result<(), ServeError>>,
    stop: CancellationToken,
) -> Result<(), ServeError>
where
    I: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let limits = api.parts().limits.clone();
    let authorizer = authorizer(&api);
    let server = Server::builder()
        .timeout(limits.call_deadline)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .max_concurrent_streams(CALLS_PER_CONNECTION)
        .http2_max_header_list_size(HEADER_BYTES)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .layer(authorizer.clone())
        .layer(Dashboard::new(authorizer.clone()))
        .layer(Pages::new(api.clone()))
        .add_routes(services(&api))
        .serve_with_incoming_shutdown(incoming, stop.clone().cancelled_owned());
    let drained = async {
        stop.cancelled().await;
        tokio::time::sleep(limits.drain).await;
    };
    // The authorizer's loop ends with the store. Serving goes on, as no rights change any more.
    let guarding = async {
        authorizer.run().await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        result = async { tokio::try_join!(async { server.await.map_err(ServeError::Transport) }, accept) } => result.map(|_| ()),
        // Streams that never end must not keep the daemon from stopping.
        () = drained => Ok(()),
        () = guarding => Ok(()),
    }
}

/// Maximum number of connections over the limit that are open at once, so that their calls can be refused. More wait in the kernel's queue.
const REFUSALS: usize = 64;

/// Accepts connections. Those over the limit are accepted, too, so that their calls are refused with a reason.
async fn accept(
    listener: UnixListener,
    limit: usize,
    connections: mpsc::Sender<Result<ControlConnection, std::io::Error>>,
    stop: CancellationToken,
) -> Result<(), ServeError> {
    let served = Arc::new(Semaphore::new(limit));
    let refusals = Arc::new(Semaphore::new(REFUSALS));
    loop {
        let next = async {
            let refusal = refusals.clone().acquire_owned().await.map_err(std::io::Error::other)?;
            let (stream, _) = listener.accept().await?;
            let (permit, over_limit) = match served.clone().try_acquire_owned() {
                Ok(permit) => (permit, None),
                Err(_) => (refusal, Some(limit)),
            };
            Ok::<_, std::io::Error>(ControlConnection { stream, over_limit, _permit: permit })
        };
        let connection = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            connection = next => connection,
        };
        match connection {
            Ok(connection) => {
                if connections.send(Ok(connection)).await.is_err() {
                    return Ok(());
                }
            }
            // This passes. Until then the connection waits in the kernel's queue.
            Err(error) if matches!(error.raw_os_error(), Some(EMFILE | ENFILE)) => {
                tracing::warn!(%error, "no descriptors left for a connection to the control socket");
                tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            }
            Err(error) => return Err(ServeError::Accept(error)),
        }
    }
}

/// Linux error numbers: too many open files, in this process and in the system.
const EMFILE: i32 = 24;
const ENFILE: i32 = 23;

/// A connection that counts against the limit until it is closed.
#[derive(Debug)]
struct ControlConnection {
    stream: UnixStream,
    over_limit: Option<usize>,
    _permit: OwnedSemaphorePermit,
}

impl Connected for ControlConnection {
    type ConnectInfo = SocketClient;

    fn connect_info(&self) -> SocketClient {
        SocketClient { has_credentials: self.stream.peer_cred().is_ok(), over_limit: self.over_limit }
    }
}

mod stream {
    //! Reads and writes a session's stream.

    use std::io;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

    use super::ControlConnection;

    impl AsyncRead for ControlConnection {
        fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_read(cx, buf)
        }
    }

    impl AsyncWrite for ControlConnection {
        fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            Pin::new(&mut self.stream).poll_write(cx, buf)
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.stream).poll_shutdown(cx)
        }
    }
}
