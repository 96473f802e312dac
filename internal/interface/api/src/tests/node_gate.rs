//! Tests that the node-to-node port rejects calls from unknown and removed nodes before it reads their body.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::AtomicUsize;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::StreamExt;
use http_body::Frame;
use jaco_consensus::{BoxStream, PeerRequest, PeerResponse, PeerService, Predecessor};
use jaco_controlplane::{KnownNodes, SessionTable, SessionTableOptions};
use jaco_identity::{
    Acceptor, Authority, Connector, ExpectedNode, LiveAuthorities, LiveCredential, ServerOptions, SystemWallClock,
};
use jaco_proto::MAX_MESSAGE_BYTES;
use jaco_state::{Clock, SystemClock};
use jaco_types::Tombstone;
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tower::{Service, ServiceExt};

use super::tls_server::{channel, connector, node_credential};
use super::*;

/// The bytes that a caller may send before the server reads any of them (the HTTP/2 window of `serve_nodes`).
const WINDOW_BYTES: usize = 1 << 20;
const CHUNK_BYTES: usize = 16 << 10;

/// A stub for the components behind the port, which no call in these tests reaches.
struct Unused;

impl PeerService for Unused {
    fn receive(&self, _: NodeId, _: PeerRequest) -> BoxFuture<'static, PeerResponse> {
        unreachable!()
    }

    fn receive_stream(&self, _: NodeId, _: BoxStream<PeerRequest>) -> BoxStream<PeerResponse> {
        unreachable!()
    }

    fn receive_encoded(&self, _: NodeId, _: Bytes) -> BoxFuture<'static, Bytes> {
        unreachable!()
    }

    fn receive_stream_encoded(&self, _: NodeId, _: BoxStream<Bytes>) -> BoxStream<Bytes> {
        unreachable!()
    }
}

impl Predecessor for Unused {
    fn since_contact(&self) -> Option<(NodeId, Duration)> {
        None
    }
}

/// The node-to-node port of node 1.
struct NodePort {
    store: TestStore,
    fake: Arc<FakeDaemon>,
    authority: Authority,
    address: SocketAddr,
    stop: CancellationToken,
    serving: tokio::task::JoinHandle<Result<(), ServeError>>,
}

impl NodePort {
    async fn start() -> NodePort {
        let store = cluster_store(&["node-a"]);
        let authority = Authority::generate(jaco_testkit::CLUSTER_ID, SystemClock::default().now_ms()).unwrap();
        let acceptor = Acceptor::nodes(ServerOptions {
            authorities: LiveAuthorities::new(&[authority.certificate().clone()]).unwrap(),
            credential: LiveCredential::new(node_credential(&authority, &store, (1, "node-a"), 0).0),
            clock: Arc::new(SystemWallClock),
            handshake_timeout: Duration::from_secs(5),
        })
        .unwrap();
        let client = jaco_client::NodeClient::new(connector(&authority, None));
        let sessions = SessionTable::new(SessionTableOptions {
            store: store.store.clone(),
            predecessor: Arc::new(Unused),
            local_node: NodeId(1),
            clock: Arc::new(SystemClock::default()),
            lease_terms: Default::default(),
        });
        let api = InternalApi::new(InternalParts {
            store: store.store.clone(),
            peers: Arc::new(Unused),
            known_nodes: KnownNodes::new(NodeId(1), store.store.clone(), client, Vec::new()),
        });
        let fake = Arc::new(FakeDaemon { store: Some(store.store.clone()), ..FakeDaemon::default() });
        let api = api.with_daemon(Api::new(parts(&store.store, &fake, Limits::default()))).with_sessions(sessions);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        #[allow(clippy::disallowed_methods)] // The test owns the task, and awaits it in `shutdown`.
        let serving = tokio::spawn(serve_nodes(
            api,
            listener,
            acceptor,
            PortLimits::default(),
            tokio::runtime::Handle::current(),
            stop.clone(),
        ));
        NodePort { store, fake, authority, address, stop, serving }
    }

    /// Returns a connector with the certificate of a new node, whose record is in the store.
    fn connector(&self, id: u64) -> Connector {
        let (credential, _) = node_credential(&self.authority, &self.store, (id, &format!("node-{id}")), 0);
        connector(&self.authority, Some(LiveCredential::new(credential)))
    }

    /// Returns a channel for calls from a new node.
    async fn node(&self, id: u64) -> Channel {
        let connector = self.connector(id);
        let stream = TcpStream::connect(self.address).await.unwrap();
        channel(connector.connect(stream, ExpectedNode::Only(NodeId(1))).await.unwrap()).await
    }

    async fn shutdown(self) {
        self.stop.cancel();
        tokio::time::timeout(Duration::from_secs(5), self.serving).await.unwrap().unwrap().unwrap();
    }
}

/// A message of the maximum length, followed by an endless stream of data.
struct Endless {
    begun: bool,
    /// The bytes sent so far.
    sent: Arc<AtomicUsize>,
}

impl http_body::Body for Endless {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut bytes = vec![0; CHUNK_BYTES];
        if !std::mem::replace(&mut self.begun, true) {
            bytes[1..5].copy_from_slice(&u32::try_from(MAX_MESSAGE_BYTES).unwrap().to_be_bytes());
        }
        self.sent.fetch_add(CHUNK_BYTES, Ordering::Relaxed);
        Poll::Ready(Some(Ok(Frame::data(bytes.into()))))
    }
}

/// Makes a call with an endless body. Returns the error status, and the bytes sent until then.
async fn call(channel: &Channel, method: &str) -> (Status, usize) {
    let sent = Arc::new(AtomicUsize::new(0));
    let request = http::Request::post(format!("http://node/jaco.v1.Internal/{method}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Endless { begun: false, sent: sent.clone() }))
        .unwrap();
    let mut channel = channel.clone();
    let response = async { channel.ready().await.unwrap().call(request).await.unwrap() };
    let response = tokio::time::timeout(Duration::from_secs(10), response).await.expect("an answer");
    (Status::from_header_map(response.headers()).expect("a refusal"), sent.load(Ordering::Relaxed))
}

#[tokio::test]
async fn calls_from_unknown_and_removed_nodes_are_rejected_before_the_body_is_read() {
    let port = NodePort::start().await;
    let [known, unknown, removed] = [port.node(2).await, port.node(3).await, port.node(4).await];
    port.store
        .write(|transaction| {
            transaction.delete::<Node>(NodeId(3).to_string()).delete::<Node>(NodeId(4).to_string()).put(Tombstone {
                node: NodeId(4),
                hostname: jaco_testkit::hostname("node-4"),
                public_keys: Vec::new(),
                removed_at_ms: 1,
            });
        })
        .unwrap();
    let methods =
        ["Peer", "PeerStream", "Admit", "SignNodeCert", "ConfirmNode", "Logs", "NodeStatus", "SetLogLevel", "Diagnose"];
    for (node, expected) in [(&unknown, ErrorCode::NodeUnknown), (&removed, ErrorCode::NodeRemoved)] {
        for method in methods {
            let (status, sent) = call(node, method).await;
            assert_eq!(from_status(&status).code, expected, "{method}: {status:?}");
            assert!(sent <= WINDOW_BYTES + CHUNK_BYTES, "{method}: {sent} bytes were taken");
        }
    }
    let (_, sent) = call(&known, "ConfirmNode").await;
    assert!(sent >= MAX_MESSAGE_BYTES, "a node of the cluster is listened to: {sent}");
    port.shutdown().await;
}

/// When a terminal closes or its user is revoked, the input never ends, so dropping the responses must terminate the
/// command.
#[tokio::test]
async fn a_command_for_another_node_ends_when_its_responses_are_dropped() {
    let port = NodePort::start().await;
    super::exec::deploy(&port.store, "shop", &["web"], ReplicaState::Running);
    let members = jaco_client::NodeClient::new(port.connector(2));
    let running = || port.fake.running.load(Ordering::Relaxed);
    // More commands than the connection limit for one node.
    for number in 0..PortLimits::default().per_identity + 1 {
        let start = v1::NodeExecStart {
            replica_id: "shop-web-0".to_owned(),
            identity: "local".to_owned(),
            command: Some(super::exec::start("shop-web-0")),
        };
        let start = v1::NodeExecRequest { message: Some(v1::node_exec_request::Message::Start(start)) };
        let messages = futures_util::stream::iter([prost::Message::encode_to_vec(&start).into()])
            .chain(futures_util::stream::pending());
        let path = <v1::NodeExecRequest as jaco_proto::InternalRequest>::PATH;
        let responses = members.open_encoded(NodeId(1), &port.address.to_string(), path, Box::pin(messages)).await;
        let responses = responses.unwrap_or_else(|error| panic!("command {number}: {error}"));
        assert_eq!(running(), 1);
        drop(responses);
        jaco_testkit::eventually("the command ended", async || running() == 0).await;
    }
    port.shutdown().await;
}
