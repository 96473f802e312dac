//! Tests calls between three nodes, with stores on real disks and real TLS on loopback.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use jaco_api::{InternalApi, InternalParts, PortLimits, serve_nodes};
use jaco_client::{NodeCallError, NodeClient};
use jaco_consensus::{Options, PeerTransport, RaftTarget, RaftThread, ReplicatedStore, Timing, step_down_on_hang};
use jaco_controlplane::{ClusterWrites, KnownNodes, NODE_CERTIFICATE_VALIDITY, sign_node};
use jaco_identity::{
    Acceptor, Authority, CertificateRequest, ClientOptions, Connector, Credential, LiveAuthorities, LiveCredential,
    PrivateKey, RequestNames, ServerOptions, SystemWallClock, Trust,
};
use jaco_state::{Leadership, ProposeError, Store, SystemClock, Transaction};
use jaco_testkit::{CLUSTER_ID, INCARNATION, cluster_meta, ready_node};
use jaco_types::{Claim, ClaimKind, ErrorCode, Node, NodeId, Tombstone};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::OtherDaemons;

const TIMEOUT: Duration = Duration::from_secs(20);

/// A running node.
struct RunningNode {
    store: ReplicatedStore,
    node: Node,
    node_client: NodeClient,
    stop: CancellationToken,
    tasks: TaskTracker,
    raft_thread: RaftThread,
    _disk: tempfile::TempDir,
}

/// Returns a client that calls other nodes as `node`, with a CA-signed certificate for `key`.
fn dialer(authority: &Authority, node: &Node, key: &PrivateKey) -> (NodeClient, Arc<LiveCredential>) {
    let request = CertificateRequest::new(key, &RequestNames::default()).unwrap();
    let now_ms = jaco_identity::WallClock::now_ms(&SystemWallClock);
    let certificate = sign_node(authority, &request, node, INCARNATION, (now_ms, NODE_CERTIFICATE_VALIDITY)).unwrap();
    let credential = LiveCredential::new(Credential::new(&certificate, key, authority.certificate()).unwrap());
    let connector = Connector::new(ClientOptions {
        trust: Trust::Authority(authority.certificate().clone()),
        credential: Some(credential.clone()),
        clock: Arc::new(SystemWallClock),
        handshake_timeout: Duration::from_secs(5),
    });
    (NodeClient::new(connector.unwrap()), credential)
}

async fn start(authority: &Authority, number: u64) -> RunningNode {
    let disk = tempfile::tempdir().unwrap();
    let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let key = PrivateKey::generate().unwrap();
    let node = Node {
        cluster_address: address.to_string(),
        public_keys: vec![key.public_key().to_string()],
        ..ready_node(number, &format!("n{number}")).node
    };
    let (node_client, credential) = dialer(authority, &node, &key);
    let mut options = Options::new(disk.path(), node.id);
    options.transport = Arc::new(PeerTransport(node_client.clone()));
    options.write_authorizer = Arc::new(ClusterWrites);
    options.address = node.cluster_address.clone();
    options.incarnation = Some(INCARNATION);
    let raft_thread = RaftThread::start(&node_client).unwrap();
    let store = raft_thread.run(ReplicatedStore::open(options)).await.unwrap();
    let api = InternalApi::new(InternalParts {
        store: Arc::new(store.clone()),
        peers: Arc::new(store.clone()),
        known_nodes: KnownNodes::new(node.id, Arc::new(store.clone()), node_client.clone(), Vec::new()),
    });
    let acceptor = Acceptor::nodes(ServerOptions {
        authorities: LiveAuthorities::new(&[authority.certificate().clone()]).unwrap(),
        credential,
        clock: Arc::new(SystemWallClock),
        handshake_timeout: Duration::from_secs(5),
    });
    let stop = CancellationToken::new();
    let tasks = TaskTracker::new();
    tasks.spawn(serve_nodes(
        api,
        listener,
        acceptor.unwrap(),
        PortLimits::default(),
        raft_thread.handle(),
        stop.clone(),
    ));
    tasks.close();
    RunningNode { store, node, node_client, stop, tasks, raft_thread, _disk: disk }
}

impl RunningNode {
    async fn stop(self) {
        self.store.shutdown().await;
        self.stop.cancel();
        self.tasks.wait().await;
    }
}

fn claim(key: &str, actor: &str) -> Transaction {
    let mut transaction = Transaction::new(actor);
    transaction.put(jaco_testkit::claim(ClaimKind::Port, key, "d"));
    transaction
}

async fn form_cluster([first, second, third]: [&RunningNode; 3]) {
    let mut transaction = Transaction::new("system");
    for running in [first, second, third] {
        transaction.put(running.node.clone());
    }
    first.store.initialize(cluster_meta(), transaction).await.unwrap();
    for running in [second, third] {
        let target = RaftTarget { node_id: running.node.id, address: running.node.cluster_address.clone() };
        first.store.add_learner(target).await.unwrap();
    }
    first.store.change_voters(BTreeSet::from([NodeId(1), NodeId(2), NodeId(3)])).await.unwrap();
}

#[test]
fn the_leader_keeps_its_lease_while_all_daemons_are_busy() {
    let authority = Authority::generate(CLUSTER_ID, 1_790_000_000_000).unwrap();
    // This runtime runs its tasks only within `block_on`.
    let daemons = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let [first, second, third] = [1, 2, 3].map(|number| daemons.block_on(start(&authority, number)));
    daemons.block_on(form_cluster([&first, &second, &third]));
    let before = first.store.leadership();
    assert!(matches!(before, Leadership::Leader { .. }), "{before:?}");

    let idle = tokio::runtime::Runtime::new().unwrap();
    idle.block_on(async { tokio::time::sleep(3 * Timing::default().election_max).await });
    assert_eq!(first.store.leadership(), before);
}

#[test]
fn a_leader_whose_daemon_hangs_transfers_leadership() {
    let authority = Authority::generate(CLUSTER_ID, 1_790_000_000_000).unwrap();
    let hung = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let healthy = tokio::runtime::Runtime::new().unwrap();
    let first = hung.block_on(start(&authority, 1));
    let [second, third] = [2, 3].map(|number| healthy.block_on(start(&authority, number)));
    hung.block_on(form_cluster([&first, &second, &third]));
    first.raft_thread.handle().spawn(step_down_on_hang(first.store.clone(), hung.handle().clone()));

    let leads = |running: &RunningNode| matches!(running.store.leadership(), Leadership::Leader { .. });
    let replaced = async {
        while leads(&first) || !(leads(&second) || leads(&third)) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    healthy.block_on(async { tokio::time::timeout(Duration::from_secs(30), replaced).await }).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stores_replicate_over_tls() {
    let authority = Authority::generate(CLUSTER_ID, 1_790_000_000_000).unwrap();
    let (first, second, third) = (start(&authority, 1).await, start(&authority, 2).await, start(&authority, 3).await);
    form_cluster([&first, &second, &third]).await;

    let commit = first.store.propose(claim("tcp/1", "local")).await.unwrap();
    for running in [&second, &third] {
        let view = tokio::time::timeout(TIMEOUT, running.store.reached(commit.index)).await.unwrap().unwrap();
        assert!(view.get::<Claim>("port:tcp/1").is_some());
    }

    // A write on a follower is forwarded to the leader, and is visible in the follower's view when it returns.
    second.store.propose(claim("tcp/2", "local")).await.unwrap();
    assert!(second.store.view().get::<Claim>("port:tcp/2").is_some());
    assert!(third.store.linearizable_view().await.unwrap().get::<Claim>("port:tcp/2").is_some());

    // The leader authorizes the write again: under its own identity, a node may write only its observations.
    let rejected = second.store.propose(claim("tcp/9", "system")).await;
    assert!(matches!(rejected, Err(ProposeError::NotPermitted { .. })), "{rejected:?}");

    a_certificate_alone_admits_no_node(&authority, &second.node).await;
    node_that_missed_a_join_queries_a_known_node([&first, &second, &third]).await;
    key_that_differs_from_the_node_record_is_rejected(&authority, &first.node).await;

    // A call reaches the other daemon, which has only a store and rejects the call as unsupported.
    let others = OtherDaemons(Some(second.node_client.clone()));
    let status = async |node: Node| {
        jaco_api::call_node(&others, &node, jaco_proto::v1::NodeStatusRequest::default(), Duration::from_secs(5)).await
    };
    let error = status(third.node.clone()).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::NotSupportedYet, "{error}");

    let closed = jaco_testkit::dead_address();
    let away = Node { id: NodeId(9), cluster_address: closed.to_string(), ..first.node.clone() };
    let error = status(away).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Unreachable, "{error:?}");
    assert_eq!(error.details.get("hostname").map(String::as_str), Some("n1"), "{error:?}");
    assert!(error.message.contains("jaco node list"), "{error}");

    // A leader that stops transfers its leadership, and the others continue.
    first.stop().await;
    let leads = |running: &&RunningNode| matches!(running.store.leadership(), Leadership::Leader { .. });
    jaco_testkit::eventually("a new leader", async || [&second, &third].iter().any(leads)).await;
    third.store.propose(claim("tcp/3", "local")).await.unwrap();
    second.store.propose(claim("tcp/4", "local")).await.unwrap();
    second.stop().await;
    third.stop().await;
}

/// An attacker with a copy of one node's disk can sign certificates, for an unknown node or to impersonate another one.
async fn a_certificate_alone_admits_no_node(authority: &Authority, callee: &Node) {
    let stranger = Node { id: NodeId(0x5eed), ..callee.clone() };
    let impostor = Node { id: NodeId(1), ..callee.clone() };
    let key = PrivateKey::generate().unwrap();
    for node in [&stranger, &impostor] {
        let (node_client, _credential) = dialer(authority, node, &key);
        let address = &callee.cluster_address;
        let status =
            node_client.request(callee.id, address, jaco_proto::v1::NodeStatusRequest::default(), TIMEOUT).await.err();
        let consensus =
            node_client.call(callee.id, address, bytes::Bytes::from_static(b"vote for me"), TIMEOUT).await.err();
        for rejected in [status, consensus] {
            let Some(NodeCallError::Remote(error)) = rejected else { panic!("{rejected:?}") };
            assert_eq!(error.code, ErrorCode::NodeUnknown, "{error}");
        }
    }
}

async fn node_that_missed_a_join_queries_a_known_node([first, second, third]: [&RunningNode; 3]) {
    let old = jaco_state::MemoryStore::new(Arc::new(SystemClock::new()));
    let mut transaction = Transaction::new("system");
    let cluster = first.store.view().cluster().cloned().unwrap();
    transaction.put(cluster).put(first.node.clone()).put(second.node.clone());
    old.commit(transaction).unwrap();
    old.set_leadership(Leadership::Follower { leader: None });
    let old = Arc::new(old);
    let without_memory = || KnownNodes::new(second.node.id, old.clone(), second.node_client.clone(), Vec::new());
    let known = without_memory();
    let key = |running: &RunningNode| running.node.public_keys[0].clone();
    let from = Ipv4Addr::LOCALHOST.into();
    assert!(known.confirm(third.node.id, &key(third), from).await);
    assert!(!known.confirm(third.node.id, &key(first), from).await, "another key");
    assert!(!known.confirm(NodeId(0x5eed), &key(third), from).await, "another node");

    // The only node that it knows is gone, and another server has that node's address.
    let mut transaction = Transaction::new("system");
    transaction.put(Node { cluster_address: third.node.cluster_address.clone(), ..first.node.clone() });
    old.commit(transaction).unwrap();
    assert!(without_memory().confirm(third.node.id, &key(third), from).await, "it would never catch up");
    assert!(!without_memory().confirm(first.node.id, &key(third), from).await, "a known node with another key");
    let mut transaction = Transaction::new("system");
    let hostname = third.node.hostname.clone();
    transaction.put(Tombstone { node: NodeId(9), hostname, public_keys: Vec::new(), removed_at_ms: 0 });
    old.commit(transaction).unwrap();
    assert!(!without_memory().confirm(third.node.id, &key(third), from).await, "a removed node may have signed it");
}

/// A call fails if the responding node impersonates another one.
async fn key_that_differs_from_the_node_record_is_rejected(authority: &Authority, callee: &Node) {
    let (node_client, _credential) = dialer(authority, callee, &PrivateKey::generate().unwrap());
    node_client.pin_keys(|_node| Some(vec!["ab".repeat(32)]));
    let rejected = node_client
        .request(callee.id, &callee.cluster_address, jaco_proto::v1::NodeStatusRequest::default(), TIMEOUT)
        .await
        .unwrap_err();
    assert!(
        matches!(&rejected, NodeCallError::Unreachable { reason, .. } if reason.contains("its node record")),
        "{rejected:?}"
    );
}
