use std::net::{IpAddr, Ipv4Addr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::testing::Founded;
use crate::{Encryption, sign_node};
use jaco_identity::{
    Acceptor, Authority as Signer, ClientOptions, Connector, ExpectedNode, NodeGrant, PublicKeyHash, ServerOptions,
    TlsStream, Trust,
};
use jaco_state::{MemoryStore, ProposeError};
use jaco_testkit::{CLUSTER_ID, INCARNATION, ManualClock, eventually, ready_node};
use jaco_types::PublicName;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::*;

/// 2026-09-21.
const NOW_MS: u64 = 1_790_000_000_000;
const OWN: NodeId = NodeId(1);
/// Validity of the certificates in these tests.
const VALIDITY: Duration = Duration::from_secs(2 * 3600);

fn address(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 0, last))
}

fn node(id: u64, address: IpAddr) -> Node {
    Node {
        address: address.to_string(),
        grpc_address: format!("{address}:7000"),
        cluster_address: format!("{address}:7001"),
        ..ready_node(id, &format!("n{id}")).node
    }
}

/// The other nodes, which sign once they have the CA.
#[derive(Default)]
struct FakeSigners {
    requests: AtomicUsize,
    authority: Mutex<Option<Signer>>,
}

impl Signers for FakeSigners {
    fn sign<'a>(&'a self, signer: &'a Node, request: &'a [u8]) -> BoxFuture<'a, Result<String, String>> {
        assert_ne!(signer.id, OWN, "it asks itself");
        self.requests.fetch_add(1, Ordering::Relaxed);
        let authority = self.authority.lock().unwrap();
        let signed = authority.as_ref().map(|authority| {
            let request = CertificateRequest::from_der(request).unwrap();
            sign_node(authority, &request, &node(OWN.0, address(1)), INCARNATION, (NOW_MS, 2 * VALIDITY))
                .unwrap()
                .to_pem()
        });
        Box::pin(std::future::ready(signed.ok_or_else(|| "away".to_owned())))
    }
}

/// A node of a new cluster, with its files.
struct Fixture {
    _disk: tempfile::TempDir,
    clock: Arc<ManualClock>,
    store: Arc<MemoryStore>,
    authority: Signer,
    signers: Arc<FakeSigners>,
    renewal: Renewal,
}

fn fixture() -> Fixture {
    let disk = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let directory = NodeDirectory::open(disk.path()).unwrap();
    let (key, seal_key) = (directory.pending_key().unwrap(), directory.encryption_key().unwrap());
    let authority = Signer::generate(CLUSTER_ID, NOW_MS).unwrap();
    let own = Node {
        public_keys: vec![key.public_key().to_string()],
        seal_key: seal_key.public().to_string(),
        ..node(OWN.0, address(1))
    };
    let request = CertificateRequest::new(&key, &names(&own)).unwrap();
    let grant = NodeGrant {
        node_id: OWN,
        incarnation: INCARNATION,
        hostname: own.hostname.clone(),
        names: Vec::new(),
        addresses: vec![address(1)],
        validity: VALIDITY,
    };
    let certificate = authority.sign_node(&request, &grant, NOW_MS).unwrap();
    directory.install(&certificate, authority.certificate()).unwrap();
    let store = Arc::new(MemoryStore::new(clock.clone()));
    let mut first = Founded::with_ca(own, seal_key.clone(), &authority).first;
    first.put(node(2, address(2)));
    store.commit(first).unwrap();
    let signers = Arc::new(FakeSigners::default());
    let renewal = Renewal {
        node: OWN,
        data_dir: disk.path().to_owned(),
        credential: LiveCredential::new(Credential::new(&certificate, &key, authority.certificate()).unwrap()),
        authorities: LiveAuthorities::new(std::slice::from_ref(authority.certificate())).unwrap(),
        enrollment: Enrollment::new(store.clone(), clock.clone(), Encryption::new(OWN, seal_key))
            .with_certificate_validity(VALIDITY),
        signers: signers.clone(),
        store: store.clone(),
        clock: clock.clone(),
    };
    Fixture { _disk: disk, clock, store, authority, signers, renewal }
}

fn names(node: &Node) -> RequestNames {
    RequestNames { hostname: Some(node.hostname.clone()), addresses: vec![address(1)], ..RequestNames::default() }
}

impl Fixture {
    async fn pass(&self) -> Result<(), String> {
        self.renewal.clone().pass().await
    }

    fn public_key_in_use(&self) -> PublicKeyHash {
        self.renewal.credential.current().certificate().info().public_key
    }

    fn record(&self) -> Node {
        self.store.view().get::<Node>(&OWN.to_string()).unwrap().clone()
    }

    fn rotations(&self) -> usize {
        self.store.view().audit().filter(|event| event.event == "cert_rotated").count()
    }

    /// Returns the time at which renewal is due.
    fn due(&self) -> u64 {
        self.expiry() - u64::try_from(VALIDITY.as_millis()).unwrap() / 3
    }

    /// Returns the certificate's expiry.
    fn expiry(&self) -> u64 {
        self.renewal.credential.current().certificate().info().not_after_ms
    }

    fn set(&self, now_ms: u64) {
        self.clock.set_wall(now_ms);
    }

    /// Connects the node to itself, as if between two nodes.
    async fn connect(&self) -> (TlsStream<DuplexStream>, TlsStream<DuplexStream>) {
        let clock = || {
            let clock = self.clock.clone();
            Arc::new(move || clock.now_ms())
        };
        let authority = self.authority.certificate().clone();
        let acceptor = Acceptor::nodes(ServerOptions {
            authorities: LiveAuthorities::new(std::slice::from_ref(&authority)).unwrap(),
            credential: self.renewal.credential.clone(),
            clock: clock(),
            handshake_timeout: SIGN_TIMEOUT,
        });
        let connector = Connector::new(ClientOptions {
            trust: Trust::Authority(authority),
            credential: Some(self.renewal.credential.clone()),
            clock: clock(),
            handshake_timeout: SIGN_TIMEOUT,
        });
        let (near, far) = tokio::io::duplex(1 << 16);
        let (acceptor, connector) = (acceptor.unwrap(), connector.unwrap());
        let (accepted, connected) =
            tokio::join!(acceptor.accept(far), connector.connect(near, ExpectedNode::Only(OWN)));
        (accepted.unwrap(), connected.unwrap())
    }
}

async fn echo((server, client): &mut (TlsStream<DuplexStream>, TlsStream<DuplexStream>)) {
    client.write_all(b"word").await.unwrap();
    client.flush().await.unwrap();
    let mut received = [0; 4];
    server.read_exact(&mut received).await.unwrap();
    assert_eq!(&received, b"word");
}

/// Each renewal keeps the key and changes no record.
#[tokio::test]
async fn a_certificate_is_renewed_with_its_key_for_years_and_open_connections_go_on() {
    let fixture = fixture();
    let (key, record) = (fixture.public_key_in_use(), fixture.record());
    let mut open = fixture.connect().await;
    for number in 1..=20 {
        let (expiry, due) = (fixture.expiry(), fixture.due());
        fixture.set(due - 1);
        fixture.pass().await.unwrap();
        assert_eq!((fixture.expiry(), fixture.rotations()), (expiry, number - 1), "too early");
        fixture.set(due);
        fixture.pass().await.unwrap();
        assert!(fixture.expiry() > expiry);
        assert_eq!((fixture.public_key_in_use(), fixture.rotations()), (key, number));
        assert_eq!(fixture.record(), record, "there is nothing that another node could miss");
        let installed = fixture.renewal.directory().unwrap().load().unwrap().unwrap();
        assert_eq!(installed.certificate.info().not_after_ms, fixture.expiry(), "what a restart would show");
        echo(&mut open).await;
        echo(&mut fixture.connect().await).await;
    }
    let index = fixture.store.view().index();
    fixture.pass().await.unwrap();
    assert_eq!(fixture.store.view().index(), index, "nothing is left to do");
}

#[tokio::test]
async fn a_renewal_needs_no_leader() {
    let fixture = fixture();
    let expiry = fixture.expiry();
    fixture.set(fixture.due());
    fixture.store.fail_next(ProposeError::NoLeader);
    fixture.pass().await.unwrap();
    assert!(fixture.expiry() > expiry);
    assert_eq!((fixture.rotations(), fixture.signers.requests.load(Ordering::Relaxed)), (0, 0));
}

/// If the clock is wrong during a renewal and then corrected, the certificate is valid immediately or after the next
/// pass.
#[tokio::test]
async fn a_clock_that_was_wrong_for_a_while_locks_no_node_out() {
    const DAY_MS: u64 = 24 * 3600 * 1000;
    for (days, passes) in [(1, 1), (65, 1), (300, 1), (400, 1), (5000, 1)] {
        let fixture = fixture();
        fixture.set(NOW_MS + days * DAY_MS);
        fixture.pass().await.unwrap();
        assert!(fixture.expiry() > NOW_MS + days * DAY_MS);
        fixture.set(NOW_MS);
        for _ in 0..passes {
            fixture.pass().await.unwrap();
        }
        echo(&mut fixture.connect().await).await;
    }
    // Before the CA certificate is valid, nothing can be signed, and nothing is replaced.
    let fixture = fixture();
    let expiry = fixture.expiry();
    fixture.set(0);
    fixture.pass().await.unwrap_err();
    fixture.set(NOW_MS);
    fixture.pass().await.unwrap();
    assert_eq!(fixture.expiry(), expiry);
}

#[test]
fn failures_are_retried_with_exponential_backoff() {
    let waits = |validity: Duration| -> Vec<u64> {
        let backoff = spec("certificate", validity).backoff;
        (1..=8).map(|failures| backoff.delay(failures, 1.0).as_secs()).collect()
    };
    let day = Duration::from_secs(24 * 3600);
    assert_eq!(waits(90 * day), [1, 2, 4, 8, 16, 32, 60, 60], "each wait twice the one before, up to a minute");
    assert_eq!(waits(Duration::from_secs(90)), [1, 2, 3, 3, 3, 3, 3, 3], "never later than the next look");
}

/// This node cannot sign, because it has no copy of the data key.
#[tokio::test]
async fn a_node_that_cannot_sign_uses_other_nodes_once_its_certificate_expires() {
    let mut fixture = fixture();
    let other_key = jaco_identity::EncryptionSecretKey::generate().unwrap();
    fixture.renewal.enrollment =
        Enrollment::new(fixture.store.clone(), fixture.clock.clone(), Encryption::new(NodeId(3), other_key));
    let expiry = fixture.expiry();
    fixture.set(fixture.due());
    fixture.pass().await.unwrap_err();
    assert_eq!(fixture.signers.requests.load(Ordering::Relaxed), 0, "the certificate is still good");
    fixture.set(expiry + 1);
    let error = fixture.pass().await.unwrap_err();
    assert!(error.contains("n2: away"), "{error}");
    assert_eq!((fixture.expiry(), fixture.signers.requests.load(Ordering::Relaxed)), (expiry, 1));
    *fixture.signers.authority.lock().unwrap() =
        Some(Signer::from_pem(&fixture.authority.certificate().to_pem(), &fixture.authority.key_pem()).unwrap());
    fixture.pass().await.unwrap();
    assert!(fixture.expiry() > expiry);
}

#[tokio::test]
async fn the_certificate_follows_the_names_in_the_record_and_not_those_of_the_machine() {
    let fixture = fixture();
    let key = fixture.public_key_in_use();
    let mut moved = jaco_state::Transaction::new("system");
    let public_names = ["jaco.example.org", "203.0.113.7"].map(|name| PublicName::new(name).unwrap()).to_vec();
    moved.put(Node { public_keys: vec![key.to_string()], public_names, ..node(OWN.0, address(9)) });
    fixture.store.commit(moved).unwrap();
    fixture.pass().await.unwrap();
    let current = fixture.renewal.credential.current();
    let info = current.certificate().info();
    assert_eq!(info.names, ["n1", "jaco.example.org"]);
    assert_eq!(info.addresses, [address(9), "203.0.113.7".parse::<IpAddr>().unwrap()]);
    assert_eq!(fixture.rotations(), 1);
    fixture.pass().await.unwrap();
    assert_eq!(fixture.rotations(), 1);
}

/// Waits for a condition for less than the loop's interval, so that the loop must have been woken.
async fn soon(holds: impl Fn() -> bool) {
    tokio::time::timeout(CHECK_INTERVAL / 2, eventually("the loop has run", async || holds())).await.unwrap();
}

/// Clients learn a node's new address immediately, and verify it against the certificate.
#[tokio::test]
async fn the_certificate_is_renewed_immediately_after_an_address_change() {
    let fixture = fixture();
    let supervisor = jaco_task::Supervisor::new();
    fixture.renewal.clone().spawn(&supervisor);
    // Wait for the first pass to finish, since it would see the new address without being woken.
    let has_run = |task: &jaco_task::TaskStatus| {
        task.name == CERTIFICATE_LOOP && task.runs > 0 && task.state == jaco_task::TaskState::Idle
    };
    soon(|| supervisor.status().iter().any(has_run)).await;
    let mut moved = jaco_state::Transaction::new("system");
    moved.put(Node { address: address(9).to_string(), grpc_address: "10.0.0.9:7000".to_owned(), ..fixture.record() });
    fixture.store.commit(moved).unwrap();
    soon(|| fixture.renewal.credential.current().certificate().info().addresses.contains(&address(9))).await;
    supervisor.stop(&[CERTIFICATE_LOOP], Duration::from_secs(5)).await;
}

#[tokio::test]
async fn a_node_without_a_record_renews_nothing() {
    let fixture = fixture();
    let mut removed = jaco_state::Transaction::new("system");
    removed.delete::<Node>(OWN.to_string());
    fixture.store.commit(removed).unwrap();
    fixture.set(fixture.due());
    let (expiry, error) = (fixture.expiry(), fixture.pass().await.unwrap_err());
    assert!(error.contains("is not in the cluster state"), "{error}");
    assert_eq!(fixture.expiry(), expiry);
}
