use jaco_identity::Authority as Signer;
use jaco_state::{HubLimits, MemoryStore, Store};
use jaco_testkit::ManualClock;
use jaco_types::{ClusterMeta, EncryptedValues, ErrorCode, Joiner};

use super::*;
use crate::testing::{Founded, NOW_MS, join_token};

/// Returns a three-node cluster at the current feature level, with one join token.
fn cluster() -> (Founded, Arc<MemoryStore>, Enrollment) {
    let mut founded = Founded::new(1, "a");
    founded.join(2, "b");
    founded.join(3, "c");
    let meta = founded.view().cluster().unwrap().clone();
    let mut transaction = Transaction::new("system");
    transaction.put(ClusterMeta { feature_level: jaco_consensus::FEATURE_LEVEL, ..meta }).put(join_token());
    founded.commit(transaction);
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let store = Arc::new(MemoryStore::with_state(clock.clone(), founded.machine.clone(), HubLimits::default()));
    let enrollment = Enrollment::new(store.clone(), clock, founded.encryption());
    (founded, store, enrollment)
}

fn reports(authorities: &[(u64, &[&str])]) -> BTreeMap<NodeId, NodeReport> {
    let report = |known: &[&str]| NodeReport {
        hello: Default::default(),
        last_seen: Default::default(),
        sequence: 1,
        acked: 0,
        clock_offset_ms: 0,
        reconciled: true,
        lease_lapsed: false,
        applied_index: 1,
        utilization: None,
        syncs: Default::default(),
        disk_full: false,
        disk_hung: false,
        memory_pressure: false,
        public_addresses: Default::default(),
        authorities: known.iter().map(|known| (*known).to_owned()).collect(),
        demand: None,
    };
    authorities.iter().map(|(id, known)| (NodeId(*id), report(known))).collect()
}

#[tokio::test]
async fn the_new_ca_signs_once_trusted_and_the_old_ca_is_dropped_once_unused() {
    let (_founded, store, enrollment) = cluster();
    let current = || record(&store.view()).unwrap().clone();
    let old = current();
    let new = enrollment.rotate_ca(false, "local", None).await.unwrap();
    assert_eq!(enrollment.rotate_ca(false, "local", None).await.unwrap(), new, "one at a time");
    assert_eq!((current().certificate, current().trusted().count()), (old.certificate.clone(), 2));
    let (old_fingerprint, new_fingerprint) = (fingerprint(&old.certificate).unwrap(), fingerprint(&new).unwrap());
    let (o, n) = (old_fingerprint.as_str(), new_fingerprint.as_str());
    let step = |known: &[(u64, &[&str])]| next_step(&store.view(), &reports(known), |_| true);
    assert_eq!(step(&[(1, &[o, n]), (2, &[o, n])]), None, "one is off");
    assert_eq!(step(&[(1, &[o, n]), (2, &[o, n]), (3, &[o])]), None, "one has not heard of it");

    store.commit(step(&[(1, &[o, n]), (2, &[o, n]), (3, &[o, n])]).unwrap()).unwrap();
    assert_eq!((current().certificate, current().previous), (new.clone(), Some(old.certificate)));
    assert_eq!(store.view().list::<JoinToken>().count(), 0, "their fingerprint is that of the old one");
    assert_eq!(enrollment.encryption.authority(&store.view()).unwrap().fingerprint().to_string(), new_fingerprint);
    assert_eq!(step(&[(1, &[n, o]), (2, &[n, o]), (3, &[o, n])]), None, "one still has an old certificate");

    store.commit(step(&[(1, &[n, o]), (2, &[n, o]), (3, &[n, o])]).unwrap()).unwrap();
    assert_eq!(current().trusted().collect::<Vec<_>>(), [new]);
    assert_eq!(step(&[]), None, "nothing is left to do");
}

#[tokio::test]
async fn a_rotation_skips_absent_nodes_only_on_request() {
    let (_founded, store, enrollment) = cluster();
    let old = fingerprint(&record(&store.view()).unwrap().certificate).unwrap();
    let new = fingerprint(&enrollment.rotate_ca(false, "local", None).await.unwrap()).unwrap();
    let known: [(u64, &[&str]); 2] = [(1, &[&old, &new]), (2, &[&old, &new])];
    let step = |here: u64| next_step(&store.view(), &reports(&known), |node| node.0 <= here);
    assert_eq!(step(2), None);
    enrollment.rotate_ca(true, "local", None).await.unwrap();
    assert_eq!(step(3), None, "one that is there is waited for");
    store.commit(step(2).unwrap()).unwrap();
    assert!(record(&store.view()).unwrap().previous.is_some());
}

#[tokio::test]
async fn a_data_key_rotation_reencrypts_both_ca_keys() {
    let (_founded, store, enrollment) = cluster();
    enrollment.rotate_ca(false, "local", None).await.unwrap();
    let supervisor = jaco_task::Supervisor::new();
    enrollment.spawn_rotation(&supervisor);
    enrollment.rotate_key("local", None).await.unwrap();
    let view = store.view();
    let record = record(&view).unwrap();
    assert_eq!(record.encrypted_values().iter().map(|key| key.epoch).collect::<Vec<_>>(), [2, 2]);
    let next = record.next.as_ref().unwrap();
    let promoted = Authority::only(next.certificate.clone(), next.key.clone());
    let mut transaction = Transaction::new("test");
    transaction.put(promoted);
    store.commit(transaction).unwrap();
    let signer: Signer = enrollment.encryption.authority(&store.view()).unwrap();
    assert_eq!(signer.certificate().to_pem(), next.certificate);
}

#[tokio::test]
async fn a_cluster_with_an_older_node_cannot_rotate_its_ca() {
    let (_founded, store, enrollment) = cluster();
    let meta = store.view().cluster().unwrap().clone();
    let mut transaction = Transaction::new("test");
    transaction.put(ClusterMeta { feature_level: CA_ROTATION_LEVEL - 1, ..meta });
    store.commit(transaction).unwrap();
    let rejected = enrollment.rotate_ca(false, "local", None).await.unwrap_err();
    assert_eq!(rejected.code, ErrorCode::VersionIncompatible);
}

#[test]
fn only_usable_join_tokens_count_as_invalidated() {
    let mut founded = Founded::new(1, "a");
    let joiner = Joiner { public_key: String::new(), node: NodeId(2), certificate: String::new() };
    // The commit below takes place a millisecond later.
    let now_ms = founded.view().now_ms() + 1;
    let mut transaction = Transaction::new("test");
    for (hash, expires_at_ms, used_by) in
        [("usable", now_ms + 1, None), ("expired", now_ms, None), ("used", now_ms + 1, Some(joiner))]
    {
        transaction.put(JoinToken { hash: hash.to_owned(), expires_at_ms, used_by, ..join_token() });
    }
    founded.commit(transaction);
    assert_eq!(founded.view().now_ms(), now_ms);
    assert_eq!(InvalidatedCredentials::of(&founded.view()).join_tokens, 1);
}
