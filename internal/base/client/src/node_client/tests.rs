//! Tests that calls reach a node again after a power failure or an idle period, using real TLS and HTTP/2 on loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::pin;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use jaco_identity::{Acceptor, ClientOptions, Trust};
use jaco_types::{Hostname, Node};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::body::Body;
use tonic::transport::Server;

use super::*;
use crate::testing::TestNode;

/// Maximum time that the node stays powered off. No machine boots much faster.
const REBOOT_PERIOD: Duration = Duration::from_secs(10);
const DEADLINE: Duration = Duration::from_secs(20);
/// The node rejects every call with this message, which proves that the call reached it.
const RESPONSE: &str = "the node has answered";

/// Serves the calls on one connection.
async fn serve_calls(mut connection: impl AsyncRead + AsyncWrite + Unpin) {
    let reject_all = tower::service_fn(|_request| async {
        Ok::<_, Infallible>(jaco_proto::to_status(&UserError::new(ErrorCode::Internal, RESPONSE)).into_http::<Body>())
    });
    // The server accepts only certain connection types, and a pipe is one of them.
    let (mut near, far) = tokio::io::duplex(1 << 16);
    let incoming = futures_util::stream::iter([Ok::<_, Infallible>(far)]).chain(futures_util::stream::pending());
    tokio::select! {
        _ = Server::builder().serve_with_incoming(reject_all, incoming) => {}
        _ = tokio::io::copy_bidirectional(&mut connection, &mut near) => {}
    }
}

/// Serves the node's port until `calls` completes, then simulates a power failure. Returns a duplicate of each socket,
/// which keeps it from closing, because a machine that loses power does not notify its peers.
async fn run_until_power_failure(node: &TestNode, calls: impl Future<Output = ()>) -> Vec<TcpStream> {
    let acceptor = &Acceptor::nodes(node.options.clone()).unwrap();
    let mut calls = pin!(calls);
    let mut connections = FuturesUnordered::new();
    let mut sockets = Vec::new();
    loop {
        tokio::select! {
            () = &mut calls => return sockets,
            Some(()) = connections.next() => {}
            accepted = node.listener.accept() => {
                let socket = accepted.unwrap().0.into_std().unwrap();
                sockets.push(TcpStream::from_std(socket.try_clone().unwrap()).unwrap());
                let socket = TcpStream::from_std(socket).unwrap();
                connections.push(Box::pin(async move { serve_calls(acceptor.accept(socket).await.unwrap()).await }));
            }
        }
    }
}

/// Discards all incoming data until the caller has closed every connection or the reboot is over.
async fn stay_off(sockets: &mut [TcpStream]) {
    let closed = sockets.iter_mut().map(|socket| async move { tokio::io::copy(socket, &mut tokio::io::sink()).await });
    let _still_open = tokio::time::timeout(REBOOT_PERIOD, join_all(closed)).await;
}

/// Resets a pre-reboot connection when data arrives on it, as the rebooted kernel would.
async fn reset_when_used(socket: TcpStream) {
    // Closing a socket with unread data sends a reset.
    let _arrived = socket.peek(&mut [0]).await;
}

fn record(node: &TestNode) -> Node {
    Node {
        id: NodeId(1),
        hostname: Hostname::new("n1").unwrap(),
        address: String::new(),
        grpc_address: String::new(),
        cluster_address: node.address(),
        public_keys: Vec::new(),
        seal_key: String::new(),
        version: String::new(),
        joined_at_ms: 0,
        labels: BTreeMap::new(),
        public_names: Vec::new(),
        allowed_binds: BTreeSet::new(),
        resources: BTreeMap::new(),
        architecture: String::new(),
        public_addresses: Default::default(),
        cordoned: false,
        role: Default::default(),
        is_demoting: false,
        has_ingress: false,
    }
}

/// Makes one call on each of the shared connections to a node.
async fn assert_all_calls_arrive(client: &NodeClient, node: &Node, when: &str) {
    let address = &node.cluster_address;
    let errors = [
        ("raft", client.call(node.id, address, Bytes::new(), DEADLINE).await.err()),
        ("status", client.request(node.id, address, v1::NodeStatusRequest::default(), DEADLINE).await.err()),
        ("blob", client.request(node.id, address, v1::BlobPiece::default(), DEADLINE).await.err()),
        ("logs", client.logs(node.id, address, v1::NodeLogsRequest::default()).await.err()),
    ];
    let is_response =
        |error: &NodeCallError| matches!(error, NodeCallError::Remote(error) if error.message == RESPONSE);
    let failed: Vec<_> = errors.iter().filter(|(_, error)| !error.as_ref().is_some_and(is_response)).collect();
    assert!(failed.is_empty(), "{when}: {failed:?}");
}

fn client_of(node: &TestNode) -> NodeClient {
    let connector = Connector::new(ClientOptions {
        trust: Trust::Authorities(Arc::clone(&node.options.authorities)),
        credential: Some(Arc::clone(&node.options.credential)),
        clock: Arc::clone(&node.options.clock),
        handshake_timeout: DEADLINE,
    });
    NodeClient::new(connector.unwrap())
}

#[tokio::test]
async fn the_first_calls_after_a_power_failure_reach_the_node() {
    let node = TestNode::start("n1", "127.0.0.1").await;
    let record = record(&node);
    let client = client_of(&node);

    let mut old_sockets = run_until_power_failure(&node, assert_all_calls_arrive(&client, &record, "at first")).await;
    stay_off(&mut old_sockets).await;

    let mut resets = tokio::task::JoinSet::new();
    for socket in old_sockets {
        resets.spawn(reset_when_used(socket));
    }
    run_until_power_failure(&node, assert_all_calls_arrive(&client, &record, "after the reboot")).await;
}

/// Returns how many connections a second round of calls must reopen after idle connections were closed.
async fn reopened(unused_for: Duration, has_session: bool) -> usize {
    let node = TestNode::start("n1", "127.0.0.1").await;
    let (client, record) = (client_of(&node), record(&node));
    let calls = async {
        assert_all_calls_arrive(&client, &record, "at first").await;
        let _session =
            has_session.then(|| client.session(record.id, node.address(), Box::pin(futures_util::stream::pending())));
        client.inner.shared.lock().unwrap().values_mut().for_each(|pooled| pooled.used_at -= unused_for);
        client.close_idle();
        assert_all_calls_arrive(&client, &record, "later").await;
    };
    run_until_power_failure(&node, Box::pin(calls)).await.len() - 4
}

#[tokio::test]
async fn only_idle_connections_are_closed() {
    assert_eq!(reopened(Duration::ZERO, false).await, 0);
    assert_eq!(reopened(IDLE_TIMEOUT, false).await, 4);
    assert_eq!(reopened(IDLE_TIMEOUT, true).await, 3, "that of a session stays");
}

#[tokio::test]
async fn a_raft_connection_can_be_opened_before_its_first_message() {
    let node = TestNode::start("n1", "127.0.0.1").await;
    let (client, record) = (client_of(&node), record(&node));
    let sockets = run_until_power_failure(&node, Box::pin(client.connect_raft(record.id, node.address()))).await;
    assert_eq!(sockets.len(), 1);
    assert!(client.inner.shared.lock().unwrap().contains_key(&(record.id, Purpose::Raft)));
}
