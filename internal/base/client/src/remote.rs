//! Connects to a remote daemon over verified TLS, using the first server that responds.

use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use jaco_identity::{
    Certificate, ClientOptions, ConnectError, Connector, Credential, ExpectedNode, LiveCredential, PrivateKey,
    SystemWallClock, TlsStream, Trust, VerifyError,
};
use jaco_types::{ErrorCode, UserError};
use tokio::net::TcpStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint as ChannelEndpoint};

use crate::endpoint::{Credentials, Remote, RemoteTrust, Server};

/// If the TCP connection takes longer than this, the address is wrong or blocked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// A dead connection is closed after the interval plus the timeout. Streams rely on this, since they have no deadline.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The header that carries a bearer token.
pub(crate) type Authorization = MetadataValue<Ascii>;

/// Connects to the first server that responds. The channel reconnects the same way.
///
/// Errors: `usage` without a usable CA or client certificate; `ca_fingerprint_mismatch` if a server has an unexpected
/// CA or name, in which case no secret was sent and no other server is tried; `unreachable`.
pub(crate) async fn connect(remote: &Remote) -> Result<(Channel, Option<Authorization>), UserError> {
    let (trust, ca_certificate) = trust(&remote.trust).await?;
    let (credential, authorization) = match &remote.credentials {
        Credentials::Token(token) => {
            let header = Authorization::try_from(format!("Bearer {}", token.reveal().as_str()));
            let mut header = header.map_err(|error| UserError::internal("cannot send the token", error))?;
            header.set_sensitive(true);
            (None, Some(header))
        }
        Credentials::Certificate { certificate, key } => {
            let credential = credential(certificate, key, ca_certificate.as_ref()).await?;
            (Some(LiveCredential::new(credential)), None)
        }
    };
    let options =
        ClientOptions { trust, credential, clock: Arc::new(SystemWallClock), handshake_timeout: HANDSHAKE_TIMEOUT };
    let connector = Connector::new(options).map_err(|error| UserError::new(ErrorCode::Usage, error.to_string()))?;
    let dialer = Arc::new(Dialer { connector, servers: remote.servers.clone() });
    let open = tower::service_fn(move |_| {
        let dialer = dialer.clone();
        async move { dialer.dial().await.map(TokioIo::new).map_err(DialError) }
    });
    // The scheme is `http` because our connector handles TLS. HTTP/2 requires an authority, but no server reads it.
    let channel = ChannelEndpoint::from_static("http://node.jaco.internal")
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .connect_with_connector(open)
        .await
        .map_err(|error| connect_error(remote, &error))?;
    Ok((channel, authorization))
}

/// Passes a connection error through the transport library.
#[derive(Debug, thiserror::Error)]
#[error("{}", .0.message)]
struct DialError(UserError);

/// Extracts the dialer's error from the transport library's error chain.
fn connect_error(remote: &Remote, error: &tonic::transport::Error) -> UserError {
    let mut cause = error.source();
    while let Some(inner) = cause {
        if let Some(DialError(error)) = inner.downcast_ref::<DialError>() {
            return error.clone();
        }
        cause = inner.source();
    }
    UserError::new(
        ErrorCode::Unreachable,
        format!("unexpected response from {remote}; check that it is jacod's API address"),
    )
    .with("reason", error)
}

/// Opens connections to the first server that responds.
struct Dialer {
    connector: Connector,
    servers: Vec<Server>,
}

impl Dialer {
    async fn dial(&self) -> Result<TlsStream<TcpStream>, UserError> {
        let mut failures = Vec::new();
        for server in &self.servers {
            match self.dial_server(server).await {
                Ok(stream) => return Ok(stream),
                // An unexpected server is at this address. The user must be told, so do not fail over.
                Err(error) if error.code == ErrorCode::CaFingerprintMismatch => return Err(error),
                Err(error) => failures.push(error),
            }
        }
        let all = failures.iter().map(|error| error.message.as_str()).collect::<Vec<_>>().join("; ");
        match failures.pop() {
            Some(only) if failures.is_empty() => Err(only),
            Some(_) | None => {
                Err(UserError::new(ErrorCode::Unreachable, format!("cannot connect to any server: {all}"))
                    .with("servers", self.servers.iter().map(Server::to_string).collect::<Vec<_>>().join(",")))
            }
        }
    }

    /// Connects to one server. Its name is verified for all credential types, since requests may contain secrets
    /// besides the token.
    async fn dial_server(&self, server: &Server) -> Result<TlsStream<TcpStream>, UserError> {
        let unreachable = |reason: String| {
            UserError::new(ErrorCode::Unreachable, format!("cannot connect to {server} ({reason})"))
                .with("server", server)
        };
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&server.address)).await;
        let stream = stream
            .map_err(|_| unreachable(format!("connection timed out after {}s", CONNECT_TIMEOUT.as_secs())))?
            .map_err(|error| unreachable(error.to_string()))?;
        stream.set_nodelay(true).map_err(|error| unreachable(error.to_string()))?;
        let connected = self.connector.connect(stream, ExpectedNode::Named(server.name.clone())).await;
        connected.map_err(|error| handshake_error(server, &error).with("server", server))
    }
}

/// Converts a TLS handshake failure to a user error. A node that has not joined a cluster closes connections
/// immediately.
pub(crate) fn handshake_error(server: &Server, error: &ConnectError) -> UserError {
    let inner = error.user_error();
    if let ConnectError::Rejected(VerifyError::NameMismatch { expected, found }) = error {
        let found = found.join(", ");
        let message = format!(
            "{server} presented a certificate for {found}, not {expected}; no secrets were sent. If this is the \
             right node, pass its name with --server-name, or add {expected} to public_names in its jacod.yaml"
        );
        return UserError { message, ..inner }.with("expected", expected).with("presented", found);
    }
    let message = match error {
        ConnectError::Io(_) => format!(
            "{server} closed the connection immediately: either that node has not joined a cluster yet (run `jaco \
             cluster status` on it to check), or this is not its API port (default 7000)"
        ),
        ConnectError::Protocol { .. } | ConnectError::Timeout { .. } => {
            format!("{server}: {}; check that this is jacod's API port (default 7000)", inner.message)
        }
        ConnectError::FingerprintMismatch { .. } | ConnectError::Rejected(_) => format!("{server}: {}", inner.message),
    };
    UserError { message, ..inner }
}

/// Returns the CA to trust, and its certificate if it comes from a file.
async fn trust(trust: &RemoteTrust) -> Result<(Trust, Option<Certificate>), UserError> {
    let (path, expected) = match trust {
        RemoteTrust::Fingerprint(fingerprint) => return Ok((Trust::Pinned(*fingerprint), None)),
        RemoteTrust::File(path, expected) => (path, expected),
    };
    let unusable = |reason: String| {
        UserError::new(
            ErrorCode::Usage,
            format!(
                "cannot read the cluster CA certificate from {:?} ({reason}); it is required to verify the server, \
                 so pass its path with --ca-cert or JACO_CA_CERT, or its fingerprint with --ca-fingerprint",
                path.display().to_string()
            ),
        )
        .with("path", path.display())
    };
    let text = tokio::fs::read_to_string(path).await.map_err(|error| unusable(error.to_string()))?;
    let certificate = Certificate::from_pem(&text).map_err(|error| unusable(error.to_string()))?;
    let found = certificate.fingerprint();
    if let Some(expected) = expected.filter(|expected| *expected != found) {
        return Err(UserError::new(
            ErrorCode::CaFingerprintMismatch,
            format!(
                "the CA certificate in {} has fingerprint {found}, expected {expected}; nothing was sent",
                path.display()
            ),
        )
        .with("expected", expected)
        .with("presented", found));
    }
    Ok((Trust::Authority(certificate.clone()), Some(certificate)))
}

/// Reads a client certificate and its key.
async fn credential(
    certificate: &Path,
    key: &Path,
    ca_certificate: Option<&Certificate>,
) -> Result<Credential, UserError> {
    let unusable = |path: &Path, reason: String| {
        UserError::new(ErrorCode::Usage, format!("cannot use the client certificate: {}: {reason}", path.display()))
            .with("path", path.display())
    };
    let text =
        tokio::fs::read_to_string(certificate).await.map_err(|error| unusable(certificate, error.to_string()))?;
    let client_certificate = Certificate::from_pem(&text).map_err(|error| unusable(certificate, error.to_string()))?;
    let text = tokio::fs::read_to_string(key).await.map_err(|error| unusable(key, error.to_string()))?;
    let private_key = PrivateKey::from_pem(&text).map_err(|error| unusable(key, error.to_string()))?;
    // A credential also includes the CA certificate. Servers do not need it, so fall back to the client's own
    // certificate.
    let ca_certificate = ca_certificate.unwrap_or(&client_certificate);
    Credential::new(&client_certificate, &private_key, ca_certificate).map_err(|error| unusable(key, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;
    use crate::{Endpoint, EndpointOptions, RemoteOptions};

    /// Returns a remote endpoint with a token and the fingerprint of the node's CA.
    fn remote(node: &TestNode, servers: String, server_name: Option<&str>) -> Remote {
        let remote = RemoteOptions {
            servers,
            server_name: server_name.map(str::to_owned),
            token: Some("ab".repeat(32)),
            ca_fingerprint: Some(node.fingerprint.to_string()),
            ..RemoteOptions::default()
        };
        match Endpoint::from_options(&EndpointOptions { socket: None, remote: Some(remote) }).unwrap() {
            Endpoint::Remote(remote) => remote,
            other @ (Endpoint::Socket(_) | Endpoint::InProcess(_)) => panic!("{other}"),
        }
    }

    #[tokio::test]
    async fn a_token_is_not_sent_to_another_node_of_the_cluster() {
        let node = TestNode::start("n2", "10.0.0.2").await;
        for name in [None, Some("n1")] {
            let remote = remote(&node, node.address(), name);
            let (connected, ()) = tokio::join!(connect(&remote), node.assert_receives_nothing());
            let error = connected.unwrap_err();
            assert_eq!(error.code, ErrorCode::CaFingerprintMismatch, "{error}");
            let expected = name.unwrap_or("127.0.0.1");
            for part in [&node.address(), "n2, 10.0.0.2", expected, "--server-name", "public_names"] {
                assert!(error.message.contains(part), "{part:?} is not in {error}");
            }
            assert_eq!((error.details["expected"].as_str(), &*error.details["presented"]), (expected, "n2, 10.0.0.2"));
        }
    }

    /// An unresponsive server is skipped, but an unexpected node is an error that the user must see.
    #[tokio::test]
    async fn after_a_node_of_another_name_no_other_server_is_tried() {
        let node = TestNode::start("n2", "10.0.0.2").await;
        let dead = "127.0.0.1:1";
        let next = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let servers = format!("{dead},{},{}", node.address(), next.local_addr().unwrap());
        let remote = remote(&node, servers, None);
        let (connected, ()) = tokio::join!(connect(&remote), node.assert_receives_nothing());
        assert_eq!(connected.unwrap_err().code, ErrorCode::CaFingerprintMismatch);
        next.set_nonblocking(true).unwrap();
        assert_eq!(next.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
    }
}
