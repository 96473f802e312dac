use jaco_identity::{EncryptionSecretKey, JoinToken as JoinText, PrivateKey, RequestNames};
use jaco_state::MemoryStore;
use jaco_testkit::ManualClock;
use jaco_types::{ErrorCode, Hostname, NodeSchedulability, Tombstone};

use super::*;
use crate::testing::{Founded, NOW_MS, node_with_keys};

/// An initialized cluster on an in-memory store without Raft.
struct Fixture {
    founded: Founded,
    store: Arc<MemoryStore>,
    clock: Arc<ManualClock>,
    enrollment: Enrollment,
    /// Highest feature level that joining nodes support.
    level: u32,
}

impl Fixture {
    fn new() -> Self {
        let founded = Founded::new(1, "a");
        let clock = Arc::new(ManualClock::new(NOW_MS));
        let store = Arc::new(MemoryStore::new(clock.clone()));
        store.commit(founded.first.clone()).unwrap();
        let enrollment = Enrollment::new(store.clone(), clock.clone(), founded.encryption());
        Fixture { founded, store, clock, enrollment, level: jaco_consensus::FEATURE_LEVEL }
    }

    /// Issues a join token that is valid for an hour. Returns its hash.
    async fn token(&self) -> String {
        let authority = Certificate::from_pem(&ca_certificate_pem(&self.store.view()).unwrap()).unwrap();
        let hash = JoinText::generate(authority.fingerprint()).unwrap().secret().hash().to_string();
        self.enrollment
            .issue_join_token(&hash, (Duration::from_secs(3600), Default::default()), "local", None)
            .await
            .unwrap();
        hash
    }

    async fn join(&self, hash: &str, id: u64, name: &str, key: &PrivateKey) -> Result<Joined, ErrorCode> {
        let encryption_key = EncryptionSecretKey::generate().unwrap();
        let node = node_with_keys(id, name, &encryption_key);
        let request = CertificateRequest::new(key, &RequestNames::default()).unwrap();
        let (token_hash, feature_level) = (hash.to_owned(), self.level);
        let join = JoinRequest {
            host_routes: Vec::new(),
            token_hash,
            csr: request,
            node,
            feature_level,
            encryption_key: encryption_key.public(),
        };
        self.enrollment.join(join).await.map_err(|error| error.code)
    }
}

#[tokio::test]
async fn a_token_admits_one_node_and_a_retry_gets_the_same_response() {
    let fixture = Fixture::new();
    let (hash, key) = (fixture.token().await, PrivateKey::generate().unwrap());
    let first = fixture.join(&hash, 2, "b", &key).await.unwrap();
    let again = fixture.join(&hash, 2, "b", &key).await.unwrap();
    assert_eq!(first.certificate, again.certificate, "a lost answer is no lost token");
    let view = fixture.store.view();
    assert_eq!(view.get::<Node>(&NodeId(2).to_string()).unwrap().public_keys, [key.public_key().to_string()]);
    let copies = view.list::<jaco_types::DataKey>().map(|key| key.copies.len()).collect::<Vec<_>>();
    assert_eq!(copies, [2], "it can open what the cluster keeps sealed");

    let other_key = PrivateKey::generate().unwrap();
    assert_eq!(fixture.join(&hash, 3, "c", &other_key).await.unwrap_err(), ErrorCode::JoinTokenConsumed);
    assert_eq!(fixture.store.view().count::<Node>(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_hundred_nodes_join_at_the_same_time() {
    let mut fixture = Fixture::new();
    let cluster = jaco_testkit::MemoryCluster::start(1, 3).await.unwrap();
    let leader = cluster.store(cluster.leader().unwrap()).unwrap().clone();
    let writes = fixture.founded.first.writes.clone();
    leader.propose(Transaction { writes, ..Transaction::new(jaco_types::Actor::System) }).await.unwrap();
    fixture.enrollment.store = Arc::new(leader);
    let fixture = &fixture;
    let join = async |id: u64| {
        let (hash, key) = (fixture.token().await, PrivateKey::generate().unwrap());
        fixture.join(&hash, id, &format!("n{id}"), &key).await.err()
    };
    let failures = futures_util::future::join_all((10..110).map(join)).await;
    assert_eq!(Vec::from_iter(failures.into_iter().flatten()), []);
}

#[tokio::test]
async fn a_node_below_the_feature_level_is_rejected_and_its_token_stays_valid() {
    let mut fixture = Fixture::new();
    let (hash, key) = (fixture.token().await, PrivateKey::generate().unwrap());
    let meta = fixture.store.view().cluster().unwrap().clone();
    let mut raised = Transaction::new("system");
    raised.put(jaco_types::ClusterMeta { feature_level: fixture.level + 1, ..meta });
    fixture.store.commit(raised).unwrap();
    assert_eq!(fixture.join(&hash, 2, "b", &key).await.unwrap_err(), ErrorCode::VersionIncompatible);
    assert_eq!(fixture.store.view().count::<Node>(), 1);
    fixture.level += 1;
    fixture.join(&hash, 2, "b", &key).await.unwrap();
}

#[tokio::test]
async fn of_two_joins_at_once_with_one_token_one_succeeds() {
    let fixture = Fixture::new();
    let hash = fixture.token().await;
    let keys = [PrivateKey::generate().unwrap(), PrivateKey::generate().unwrap()];
    let (first, second) = tokio::join!(fixture.join(&hash, 2, "b", &keys[0]), fixture.join(&hash, 3, "c", &keys[1]));
    assert_eq!([&first, &second].into_iter().filter(|joined| joined.is_ok()).count(), 1);
    assert_eq!(fixture.store.view().count::<Node>(), 2);
}

#[tokio::test]
async fn bad_tokens_and_taken_names_are_rejected_and_change_nothing() {
    let fixture = Fixture::new();
    let key = PrivateKey::generate().unwrap();
    let unknown = fixture.join(&"0".repeat(64), 2, "b", &key).await;
    assert_eq!(unknown.unwrap_err(), ErrorCode::JoinTokenInvalid);
    let hash = fixture.token().await;
    let index = fixture.store.view().index();
    assert_eq!(fixture.join(&hash, 2, "a", &key).await.unwrap_err(), ErrorCode::NodeAlreadyMember);
    fixture.clock.advance(Duration::from_secs(3600));
    assert_eq!(fixture.join(&hash, 2, "b", &key).await.unwrap_err(), ErrorCode::JoinTokenExpired);
    assert_eq!(fixture.store.view().index(), index);
}

#[tokio::test]
async fn the_name_of_a_node_that_joined_and_never_reported_is_free_again() {
    let fixture = Fixture::new();
    let (old_key, new_key) = (PrivateKey::generate().unwrap(), PrivateKey::generate().unwrap());
    fixture.join(&fixture.token().await, 2, "b", &old_key).await.unwrap();
    assert!(fixture.store.view().get::<NodeSchedulability>(&NodeId(2).to_string()).is_none());
    fixture.join(&fixture.token().await, 3, "b", &new_key).await.unwrap();
    let view = fixture.store.view();
    let node = intent::find_node(&view, &Hostname::new("b").unwrap()).unwrap();
    assert_eq!(node.id, NodeId(3));
    assert!(view.get::<Tombstone>(&NodeId(2).to_string()).is_some(), "its certificate counts no more");
}

#[tokio::test]
async fn a_renewal_keeps_the_key_and_changes_no_record() {
    let fixture = Fixture::new();
    let (own_key, other_key) = (PrivateKey::generate().unwrap(), PrivateKey::generate().unwrap());
    fixture.join(&fixture.token().await, 2, "b", &own_key).await.unwrap();
    let index = fixture.store.view().index();
    let request = |key| CertificateRequest::new(key, &RequestNames::default()).unwrap();
    let renewed = fixture.enrollment.renew(NodeId(2), &request(&own_key)).unwrap();
    assert_eq!(Certificate::from_pem(&renewed).unwrap().info().public_key, own_key.public_key());
    let rejected = |node, key| fixture.enrollment.renew(node, &request(key)).unwrap_err().code;
    assert_eq!(rejected(NodeId(2), &other_key), ErrorCode::CsrInvalid);
    assert_eq!(rejected(NodeId(9), &own_key), ErrorCode::NodeUnknown);
    assert_eq!(fixture.store.view().index(), index);
}

#[tokio::test]
async fn a_revoked_name_can_be_issued_anew_and_an_active_one_cannot() {
    let fixture = Fixture::new();
    let token = |hash: &str| NewToken {
        identity: jaco_types::OperatorName::new("ci").unwrap(),
        hash: hash.repeat(32),
        role: jaco_types::Role::Deployer,
        allows_privileged: false,
        deployments: Default::default(),
        certificate_keys: Default::default(),
    };
    fixture.enrollment.issue_token(token("aa"), None, &Requester::local(), None).await.unwrap();
    let twice = fixture.enrollment.issue_token(token("bb"), None, &Requester::local(), None).await;
    assert_eq!(twice.unwrap_err().code, ErrorCode::IdentityExists);
    let since = fixture.enrollment.revoke_token("ci", "local", None).await.unwrap();
    assert_eq!(fixture.enrollment.revoke_token("ci", "local", None).await.unwrap(), since, "nothing changes");
    fixture.enrollment.issue_token(token("bb"), None, &Requester::local(), None).await.unwrap();
    let unknown = fixture.enrollment.revoke_token("nobody", "local", None).await;
    assert_eq!(unknown.unwrap_err().code, ErrorCode::IdentityNotFound);
    assert_eq!(fixture.founded.node.id, NodeId(1));
}

#[tokio::test]
async fn a_worker_gets_no_data_key_and_a_certificate_that_no_client_accepts() {
    let fixture = Fixture::new();
    let mut raised = Transaction::new("system");
    raised.put(jaco_types::ClusterMeta { feature_level: fixture.level, ..jaco_testkit::cluster_meta() });
    fixture.store.commit(raised).unwrap();
    let (hash, validity) = ("cd".repeat(32), Duration::from_secs(60));
    fixture.enrollment.issue_join_token(&hash, (validity, NodeRole::Worker), "local", None).await.unwrap();
    // The request is that of a manager, but the token decides.
    let joined = fixture.join(&hash, 2, "b", &PrivateKey::generate().unwrap()).await.unwrap();
    let certificate = Certificate::from_pem(&joined.certificate).unwrap();
    assert!(joined.is_worker && certificate.info().names.is_empty() && certificate.info().addresses.is_empty());
    let copies = || Vec::from_iter(fixture.store.view().list::<jaco_types::DataKey>().map(|key| key.copies.len()));
    assert_eq!(copies(), [1]);
    let promote = NodeUpdate::Role(NodeRole::Manager);
    fixture.enrollment.update_node(&Hostname::new("b").unwrap(), promote, "local", None).await.unwrap();
    assert_eq!(copies(), [2]);
}
