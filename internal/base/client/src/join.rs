//! Sends a join request to a cluster member. The join token is the only credential.

use std::error::Error as _;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use jaco_identity::{Certificate, ClientOptions, Connector, ExpectedNode, JoinToken, SystemWallClock, Trust};
use jaco_proto::v1;
use jaco_types::{ErrorCode, UserError};
use tokio::net::TcpStream;
use tonic::transport::Endpoint as ChannelEndpoint;
use v1::cluster_client::ClusterClient;

use crate::dial::handshake_error;
use crate::{Deadline, Server};

/// If the TCP connection takes longer than this, the address is wrong or blocked.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends a join request to `peer`, and returns the response and the CA certificate. The token's secret is sent only
/// after the peer's certificate is verified against the CA pinned in the token and the expected node name.
///
/// # Errors
/// `ca_fingerprint_mismatch` for a different CA or node, before any secret is sent; `unreachable`; `outcome_unknown` if
/// there was no response, in which case retrying with the same token and key is safe; and any error that the peer
/// returns.
pub async fn join(
    peer: &Server,
    token: &JoinToken,
    mut request: v1::JoinRequest,
    deadline: Deadline,
) -> Result<(v1::JoinResponse, Certificate), UserError> {
    let unreachable = |reason: String| {
        let message = format!(
            "cannot connect to {peer} ({reason}); --peer must be the host:port of a cluster member's API (default \
             port 7000)"
        );
        UserError::new(ErrorCode::Unreachable, message).with("peer", peer)
    };
    let connector = Connector::new(ClientOptions {
        trust: Trust::Pinned(token.fingerprint()),
        credential: None,
        clock: Arc::new(SystemWallClock),
        handshake_timeout: HANDSHAKE_TIMEOUT,
    })
    .map_err(|error| unreachable(error.to_string()))?;
    let tcp = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(&peer.address)).await;
    let tcp = tcp.map_err(|_| unreachable(format!("connection timed out after {CONNECT_TIMEOUT:?}")))?;
    let tcp = tcp.map_err(|error| unreachable(error.to_string()))?;
    let connected = connector.connect(tcp, ExpectedNode::Named(peer.name.clone())).await;
    let stream = connected.map_err(|error| handshake_error(peer, &error).with("peer", peer))?;
    let ca_certificate =
        stream.authority().cloned().ok_or_else(|| unreachable("the peer presented no certificate".to_owned()))?;
    let mut verified_stream = Some(stream);
    let open = tower::service_fn(move |_| {
        let stream = verified_stream.take().map(TokioIo::new);
        async move { stream.ok_or_else(|| std::io::Error::other("the connection has already been used")) }
    });
    let channel = ChannelEndpoint::from_static("http://node.jaco.internal").connect_with_connector(open).await;
    let channel = channel.map_err(|error| unreachable(error.to_string()))?;
    request.secret = token.secret().reveal().to_string();
    let outcome_unknown = |reason: String| {
        UserError::new(
            ErrorCode::OutcomeUnknown,
            format!(
                "no response from {peer}; it is safe to retry with the same token until it expires; check that \
                 --peer uses the API port (default 7000)"
            ),
        )
        .with("reason", reason)
    };
    match deadline.limit(ClusterClient::new(channel).join(request)).await {
        Some(Ok(response)) => Ok((response.into_inner(), ca_certificate)),
        Some(Err(status)) => {
            let error = jaco_proto::from_status(&status);
            Err(match error.code {
                ErrorCode::Unreachable if requires_certificate(&status) => {
                    let text = format!(
                        "{peer} is the port for node-to-node traffic; --peer must be the host:port of a cluster \
                         member's API (default port 7000)"
                    );
                    UserError::new(ErrorCode::Unreachable, text).with("peer", peer)
                }
                ErrorCode::Unreachable => outcome_unknown(error.message),
                _ => error,
            })
        }
        None => Err(outcome_unknown("deadline exceeded".to_owned())),
    }
}

/// Returns whether the peer closed the connection because it requires a client certificate. In that case it has not
/// read the request.
fn requires_certificate(status: &tonic::Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.to_string().contains("CertificateRequired") {
            return true;
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestNode;

    fn token() -> JoinToken {
        JoinToken::parse(&format!("{}.{}", "a".repeat(64), "b".repeat(64))).unwrap()
    }

    /// Attempts a join that must fail, and returns the error.
    async fn join_error(peer: &Server, token: &JoinToken) -> UserError {
        let deadline = Deadline::after(Duration::from_secs(10));
        let error = join(peer, token, v1::JoinRequest::default(), deadline).await.unwrap_err();
        assert!(error.message.contains(&peer.address), "{error}");
        error
    }

    /// Returns the error of a join to a port whose connection is handled by the given closure.
    async fn join_error_with<F: Future<Output = ()>>(response: impl FnOnce(TcpStream) -> F) -> UserError {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peer = Server::new(&listener.local_addr().unwrap().to_string(), None).unwrap();
        let accepting = async {
            let (stream, _) = listener.accept().await.unwrap();
            response(stream).await;
        };
        let token = token();
        tokio::join!(join_error(&peer, &token), accepting).0
    }

    #[tokio::test]
    async fn a_node_that_may_have_no_cluster_is_reported_as_such() {
        let error = join_error_with(|stream| async move { drop(stream) }).await;
        assert_eq!(error.code, ErrorCode::Unreachable);
        for part in ["has not joined a cluster yet", "jaco cluster status", "7000"] {
            assert!(error.message.contains(part), "{part:?} is not in {error}");
        }
    }

    #[tokio::test]
    async fn a_port_with_another_protocol_is_reported_as_such() {
        use tokio::io::AsyncWriteExt;
        let error = join_error_with(|mut stream| async move {
            stream.write_all(b"SSH-2.0-OpenSSH_9.2\r\n").await.unwrap();
        })
        .await;
        assert_eq!(error.code, ErrorCode::Unreachable);
        assert!(error.message.contains("7000"), "{error}");
    }

    fn token_of(node: &TestNode) -> JoinToken {
        JoinToken::parse(&format!("{}.{}", "a".repeat(64), node.fingerprint)).unwrap()
    }

    #[tokio::test]
    async fn the_cluster_port_is_reported_as_such() {
        let node = TestNode::start("n1", "127.0.0.1").await;
        let peer = Server::new(&node.address(), None).unwrap();
        let acceptor = jaco_identity::Acceptor::nodes(node.options.clone()).unwrap();
        let accepting = async {
            let (stream, _) = node.listener.accept().await.unwrap();
            assert!(acceptor.accept(stream).await.is_err(), "nobody without a certificate comes in");
        };
        let token = token_of(&node);
        let (error, ()) = tokio::join!(join_error(&peer, &token), accepting);
        assert_eq!(error.code, ErrorCode::Unreachable, "{error}");
        assert!(error.message.contains("node-to-node traffic") && error.message.contains("7000"), "{error}");
    }

    #[tokio::test]
    async fn a_join_token_is_not_sent_to_another_node_of_the_cluster() {
        let node = TestNode::start("n2", "10.0.0.2").await;
        let token = token_of(&node);
        for name in [None, Some("n1")] {
            let peer = Server::new(&node.address(), name).unwrap();
            let (error, ()) = tokio::join!(join_error(&peer, &token), node.assert_receives_nothing());
            assert_eq!(error.code, ErrorCode::CaFingerprintMismatch, "{error}");
            for part in ["n2, 10.0.0.2", name.unwrap_or("127.0.0.1"), "--server-name", "public_names"] {
                assert!(error.message.contains(part), "{part:?} is not in {error}");
            }
        }
    }

    #[tokio::test]
    async fn an_unreachable_node_is_reported_with_the_reason() {
        let not_listening = tokio::net::TcpSocket::new_v4().unwrap();
        not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let peer = Server::new(&not_listening.local_addr().unwrap().to_string(), None).unwrap();
        let error = join_error(&peer, &token()).await;
        assert_eq!(error.code, ErrorCode::Unreachable);
        assert!(error.message.contains("refused"), "{error}");
    }
}
