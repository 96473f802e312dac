//! Connects to a remote daemon over verified TLS, using the first server that responds.

use std::error::Error as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use jaco_identity::{
    Certificate, ClientOptions, Connector, Credential, LiveCredential, PrivateKey, SystemWallClock, Trust,
};
use jaco_types::{ErrorCode, UserError};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint as ChannelEndpoint};

use crate::dial::{self, Dialer};
use crate::endpoint::{Credentials, Remote, RemoteTrust};

/// A dead connection is closed after the interval plus the timeout. Streams rely on this, since they have no deadline.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The header that carries a bearer token.
pub(crate) type Authorization = MetadataValue<Ascii>;

/// Connects to the first server that responds. The channel reconnects the same way.
///
/// Errors: `usage` without a usable CA or client certificate; `ca_fingerprint_mismatch` if the only servers that
/// respond have an unexpected CA or name, in which case no secret was sent; `unreachable`.
pub(crate) async fn connect(remote: &Remote) -> Result<(Channel, Option<Authorization>), UserError> {
    let (trust, ca_certificate) = trust(&remote.trust).await?;
    let (credential, authorization) = match &remote.credentials {
        Credentials::Anonymous => (None, None),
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
    let handshake_timeout = dial::handshake_timeout(remote);
    let options = ClientOptions { trust, credential, clock: Arc::new(SystemWallClock), handshake_timeout };
    let connector = Connector::new(options).map_err(|error| UserError::new(ErrorCode::Usage, error.to_string()))?;
    let dialer = Arc::new(Dialer { connector, remote: remote.clone() });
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
            other @ (Endpoint::Socket(_) | Endpoint::Tunnel(_) | Endpoint::InProcess(_)) => panic!("{other}"),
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

    #[tokio::test]
    async fn an_unexpected_node_is_reported_in_preference_to_a_dead_one() {
        let node = TestNode::start("n2", "10.0.0.2").await;
        let remote = remote(&node, format!("127.0.0.1:1,{},127.0.0.1:2", node.address()), None);
        let (connected, ()) = tokio::join!(connect(&remote), node.assert_receives_nothing());
        assert_eq!(connected.unwrap_err().code, ErrorCode::CaFingerprintMismatch);
    }
}
