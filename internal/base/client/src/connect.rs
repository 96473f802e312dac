//! Connects to a daemon, and turns connection failures into actionable errors.

use std::error::Error as _;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use jaco_types::{ErrorCode, UserError};
use tokio::net::UnixStream;
use tonic::transport::{Channel, Endpoint as ChannelEndpoint};

use crate::activation;
use crate::endpoint::Endpoint;
use crate::remote::{self, Authorization};
use crate::staleness::Staleness;
use crate::transport::Transport;

/// A local socket usually responds immediately. The timeout covers a daemon that is stopped (SIGSTOP) or swapping.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// HTTP/2 requires an authority, which a Unix socket does not have. The daemon ignores this one.
const LOCAL_AUTHORITY: &str = "http://jaco.internal";

/// A connection to a daemon. Cheap to clone, and reconnects automatically.
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) transport: Transport,
    pub(crate) endpoint: Endpoint,
    /// Sent with every call if the client authenticates with a bearer token.
    pub(crate) authorization: Option<Authorization>,
    pub(crate) staleness: Staleness,
}

impl Client {
    /// Connects to a daemon. The timeout is five seconds for a socket, and ten seconds for remote servers.
    ///
    /// Errors: `unreachable` if the socket does not exist, or no daemon listens or responds; `permission_denied` if the
    /// caller may not open the socket; for remote servers also `ca_fingerprint_mismatch`, and `usage` without a usable
    /// CA.
    pub fn connect(endpoint: Endpoint) -> BoxFuture<'static, Result<Client, UserError>> {
        // Boxed so that the HTTP/2 and TLS code is compiled once in this crate, not in every caller.
        Box::pin(Client::open(endpoint))
    }

    async fn open(endpoint: Endpoint) -> Result<Client, UserError> {
        let (transport, authorization) = match &endpoint {
            Endpoint::Socket(path) => (Transport::Connection(connect_socket(path).await?), None),
            Endpoint::Remote(remote) => {
                let (channel, authorization) = remote::connect(remote).await?;
                (Transport::Connection(channel), authorization)
            }
            Endpoint::Tunnel(tunnel) => {
                let start = tunnel.start.clone();
                let connector = tower::service_fn(move |_| start().map_ok(TokioIo::new));
                let channel = ChannelEndpoint::from_static(LOCAL_AUTHORITY).connect_with_connector_lazy(connector);
                (Transport::Connection(channel), None)
            }
            Endpoint::InProcess(services) => (Transport::InProcess(services.clone()), None),
        };
        Ok(Client { transport, endpoint, authorization, staleness: Staleness::default() })
    }

    /// Makes the client record in `staleness` how long the daemon has been without a quorum, which is how stale its
    /// responses may be.
    #[must_use]
    pub fn with_staleness(self, staleness: Staleness) -> Client {
        Client { staleness, ..self }
    }

    /// Records the staleness reported in a message body, as in the messages of [`Client::watch_status`].
    pub fn record_staleness(&self, stale_ms: Option<u64>) {
        self.staleness.set(stale_ms);
    }

    /// Returns the endpoint that this client is connected to.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }
}

async fn connect_socket(path: &Path) -> Result<Channel, UserError> {
    activation::wait_for_daemon(path).await?;
    let channel = ChannelEndpoint::from_static(LOCAL_AUTHORITY);
    let connector_path = path.to_owned();
    let connector = tower::service_fn(move |_| open(connector_path.clone()));
    match tokio::time::timeout(CONNECT_TIMEOUT, channel.connect_with_connector(connector)).await {
        Ok(Ok(channel)) => Ok(channel),
        Ok(Err(error)) => Err(connect_error(path, &error)),
        Err(_) => Err(UserError::new(
            ErrorCode::Unreachable,
            format!(
                "no response from {} within {}s; check whether jacod is stopped or overloaded",
                path.display(),
                CONNECT_TIMEOUT.as_secs()
            ),
        )
        .with("socket", path.display())),
    }
}

async fn open(path: PathBuf) -> io::Result<TokioIo<UnixStream>> {
    UnixStream::connect(path).await.map(TokioIo::new)
}

/// Converts a transport error using its underlying I/O error, which shows what is wrong with the socket.
fn connect_error(path: &Path, error: &tonic::transport::Error) -> UserError {
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(io) = inner.downcast_ref::<io::Error>() {
            return socket_error(path, io);
        }
        cause = inner.source();
    }
    UserError::new(
        ErrorCode::Unreachable,
        format!("unexpected response from {}; check that it is jacod's control socket", path.display()),
    )
    .with("socket", path.display())
    .with("reason", error)
}

pub(crate) fn socket_error(path: &Path, error: &io::Error) -> UserError {
    let shown = path.display();
    let advice = "start jacod (systemctl start jaco, or run jacod as root if there is no such unit), select another \
                 socket with --socket or JACO_SOCKET, or select a remote node with --server or JACO_SERVER; on a \
                 laptop, create a context with `jaco cluster init --ssh` or `jaco context import`";
    let (code, message) = match error.kind() {
        io::ErrorKind::NotFound => (ErrorCode::Unreachable, format!("control socket {shown} does not exist; {advice}")),
        io::ErrorKind::ConnectionRefused => {
            (ErrorCode::Unreachable, format!("nothing is listening on control socket {shown}; {advice}"))
        }
        io::ErrorKind::PermissionDenied => (
            ErrorCode::PermissionDenied,
            format!(
                "cannot open control socket {shown}: permission denied; run as root or join the group jaco (usermod \
                 -aG jaco <user>, then log in again)"
            ),
        ),
        _ => (ErrorCode::Unreachable, format!("cannot open control socket {shown}: {error}; {advice}")),
    };
    UserError::new(code, message).with("socket", shown).with("reason", error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_socket_is_reported_with_its_path_and_both_remedies() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("no.sock");
        let error = Client::connect(Endpoint::Socket(path.clone())).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Unreachable);
        for part in [path.to_str().unwrap(), "start jacod", "--socket", "JACO_SOCKET"] {
            assert!(error.message.contains(part), "{part:?} is not in {:?}", error.message);
        }
    }

    #[tokio::test]
    async fn a_socket_without_a_listener_is_reported_as_such() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dead.sock");
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        let error = Client::connect(Endpoint::Socket(path)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::Unreachable);
        assert!(error.message.contains("nothing is listening"), "{}", error.message);
    }

    #[test]
    fn a_missing_permission_is_reported_with_the_group() {
        let error = socket_error(Path::new("/run/jaco/jaco.sock"), &io::Error::from(io::ErrorKind::PermissionDenied));
        assert_eq!(error.code, ErrorCode::PermissionDenied);
        assert!(error.message.contains("root") && error.message.contains("group jaco"));
    }
}
