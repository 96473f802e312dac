use std::sync::Arc;

use jaco_state::{HubLimits, MemoryStore, StateMachine, Store};
use jaco_testkit::ManualClock;
use jaco_types::ErrorCode;

use super::*;
use crate::testing::{Founded, NOW_MS};

fn epochs(view: &View) -> Vec<u64> {
    view.list::<DataKeyRecord>().map(|record| record.epoch).collect()
}

fn run(founded: &mut Founded) -> Vec<Transaction> {
    let mut steps = Vec::new();
    while let Some(step) = plan_rotation(&founded.view(), &founded.encryption()).unwrap() {
        steps.push(step.clone());
        founded.commit(step);
        assert!(steps.len() < 10, "it never ends: {steps:?}");
    }
    steps
}

fn remove(founded: &mut Founded, node: &Node) {
    let mut transaction = Transaction::new("system");
    jaco_scheduler::replace_with_tombstone(&mut transaction, &jaco_state::View::empty(), node, NOW_MS);
    founded.commit(transaction);
}

#[test]
fn a_cluster_without_removed_nodes_keeps_its_data_key() {
    let mut founded = Founded::new(1, "a");
    assert!(!rotation_due(&founded.view()));
    founded.join(2, "b");
    assert!(!rotation_due(&founded.view()));
    assert!(run(&mut founded).is_empty());
    assert_eq!(plan_rotation(&View::empty(), &founded.encryption()).unwrap(), None);
}

#[test]
fn a_removed_node_cannot_decrypt_values_encrypted_after_its_removal() {
    let mut founded = Founded::new(1, "a");
    let (b, _) = founded.join(2, "b");
    let (_, key_c) = founded.join(3, "c");
    let before = founded.view().list::<Authority>().next().unwrap().clone();
    remove(&mut founded, &b);
    assert!(rotation_due(&founded.view()));
    let steps = run(&mut founded);
    assert_eq!(steps.len(), 3, "a new key, sealing again, dropping the old one");
    assert_eq!(steps[0].audit[0].event, "key_rotated");

    let view = founded.view();
    assert_eq!(epochs(&view), [2]);
    let record = view.list::<DataKeyRecord>().next().unwrap();
    let holders: Vec<&String> = record.copies.keys().collect();
    assert_eq!(holders, [&founded.node.id.to_string(), &jaco_types::NodeId(3).to_string()]);
    let after = view.list::<Authority>().next().unwrap();
    assert_eq!((before.key.epoch, after.key.epoch), (1, 2));
    // The nodes and the recovery key can decrypt the new key.
    for encryption in [founded.encryption(), Encryption::new(jaco_types::NodeId(3), key_c)] {
        assert_eq!(encryption.authority(&view).unwrap().key_pem().as_str(), founded.authority_key);
    }
    let copy = DataKeyCopy::from_text(&record.recovery).unwrap();
    let key = copy.decrypt(founded.recovery.secret(), &view.cluster().unwrap().cluster_id).unwrap();
    assert_eq!(key.epoch(), 2);
    assert!(run(&mut founded).is_empty(), "nothing is left to do");
}

#[test]
fn the_old_key_stays_while_a_value_is_encrypted_with_it() {
    let mut founded = Founded::new(1, "a");
    let step = rotate(&founded.view(), &founded.encryption(), "alice").unwrap();
    founded.commit(step);
    assert_eq!(epochs(&founded.view()), [1, 2]);
    assert_eq!(delete_unused_keys(&founded.view(), 2), None);
    founded.encryption().authority(&founded.view()).unwrap();
    run(&mut founded);
    assert_eq!(epochs(&founded.view()), [2]);
}

#[test]
fn a_join_and_a_new_key_exclude_each_other() {
    for join_first in [true, false] {
        let mut founded = Founded::new(1, "a");
        let view = founded.view();
        let rotation = rotate(&view, &founded.encryption(), "alice").unwrap();
        let encryption_key = jaco_identity::EncryptionSecretKey::generate().unwrap();
        let copies = founded.encryption().copies_for(&view, jaco_types::NodeId(2), &encryption_key.public()).unwrap();
        let mut join = Transaction::new("system");
        for record in copies {
            let key = DataKeyRecord::key_of(record.epoch);
            join.check_unchanged::<DataKeyRecord>(key.clone(), view.version::<DataKeyRecord>(&key)).put(record);
        }
        let (winner, loser) = if join_first { (join, rotation) } else { (rotation, join) };
        founded.commit(winner);
        let meta = jaco_state::EntryMeta { index: view.index() + 2, term: 3, time_ms: NOW_MS };
        let outcome = founded.machine.apply(meta, &jaco_state::Command::new(loser).unwrap());
        assert!(matches!(outcome, jaco_state::Outcome::CheckFailed { .. }), "{outcome:?}");
    }
}

#[test]
fn a_node_without_a_key_copy_cannot_start_a_rotation() {
    let founded = Founded::new(1, "a");
    let stranger = Encryption::new(jaco_types::NodeId(9), jaco_identity::EncryptionSecretKey::generate().unwrap());
    assert_eq!(rotate(&founded.view(), &stranger, "alice").unwrap_err().code, ErrorCode::Internal);
}

#[tokio::test(start_paused = true)]
async fn a_retried_request_creates_one_key_and_waits_for_the_leaders_loop() {
    let founded = Founded::new(1, "a");
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let machine: StateMachine = founded.machine.clone();
    let store = Arc::new(MemoryStore::with_state(clock.clone(), machine, HubLimits::default()));
    let enrollment = Enrollment::new(store.clone(), clock, founded.encryption());
    let id = RequestId { base_index: 0, token: [7; 16] };
    let unfinished = UserError::from(ClusterError::RotationUnfinished { epoch: 2, loop_name: DATA_KEY_LOOP });
    assert_eq!(enrollment.rotate_key("alice", Some(id)).await.unwrap_err(), unfinished, "no loop runs");
    let supervisor = jaco_task::Supervisor::new();
    enrollment.spawn_rotation(&supervisor);
    let begun = Instant::now();
    for _ in 0..2 {
        assert_eq!(enrollment.rotate_key("alice", Some(id)).await.unwrap(), 2);
    }
    assert_eq!(epochs(&store.view()), [2]);
    assert_eq!(enrollment.rotate_key("alice", None).await.unwrap(), 3);
    assert!(begun.elapsed() < LOOP_INTERVAL / 2, "a new key wakes the loop");
    let rotated = store.view().audit().filter(|event| event.event == "key_rotated").count();
    assert_eq!(rotated, 2);
}

#[tokio::test]
async fn only_the_leader_rotates_a_key_that_a_removed_node_has() {
    let mut founded = Founded::new(1, "a");
    let (b, _) = founded.join(2, "b");
    remove(&mut founded, &b);
    let clock = Arc::new(ManualClock::new(NOW_MS));
    let store = Arc::new(MemoryStore::with_state(clock.clone(), founded.machine.clone(), HubLimits::default()));
    let enrollment = Enrollment::new(store.clone(), clock, founded.encryption());
    store.set_leadership(Leadership::Follower { leader: None });
    enrollment.advance_key_rotation().await.unwrap();
    assert_eq!(epochs(&store.view()), [1]);
    store.set_leadership(Leadership::Leader { term: store.view().term() });
    store.fail_next(jaco_state::ProposeError::NoLeader);
    assert_eq!(enrollment.advance_key_rotation().await.unwrap_err().code, ErrorCode::NoLeader);
    enrollment.advance_key_rotation().await.unwrap();
    assert_eq!(epochs(&store.view()), [2]);
    let index = store.view().index();
    enrollment.advance_key_rotation().await.unwrap();
    assert_eq!(store.view().index(), index, "an idle cluster writes nothing");
}

#[test]
fn at_every_step_of_a_recovery_key_rotation_exactly_one_key_decrypts_the_state() {
    let mut founded = crate::testing::Founded::new(1, "a");
    let new = jaco_identity::RecoveryKey::generate().unwrap();
    // A data key rotation is still in progress, and another one was planned before the change.
    founded.commit(rotate(&founded.view(), &founded.encryption(), "ops").unwrap());
    let stale = rotate(&founded.view(), &founded.encryption(), "ops").unwrap();
    let decrypts = |founded: &crate::testing::Founded| {
        let view = founded.view();
        [&founded.recovery, &new].map(|key| {
            let keyring = crate::restore::decrypt_data_keys(&view, key).ok()?;
            Some(view.list::<DataKeyRecord>().all(|record| keyring.get(record.epoch).is_some()))
        })
    };
    assert_eq!(decrypts(&founded), [Some(true), None]);
    let mut step = Some(rotate_recovery_key(&founded.view(), &founded.encryption(), &new.public(), "ops").unwrap());
    while let Some(transaction) = step {
        founded.commit(transaction);
        assert_eq!(decrypts(&founded), [None, Some(true)]);
        step = plan_rotation(&founded.view(), &founded.encryption()).unwrap();
    }
    assert_eq!(Vec::from_iter(founded.view().list::<DataKeyRecord>().map(|key| key.epoch)), [3]);
    let meta = jaco_state::EntryMeta { index: founded.view().index() + 1, term: 3, time_ms: crate::testing::NOW_MS };
    let outcome = founded.machine.apply(meta, &jaco_state::Command::new(stale).unwrap());
    assert!(!matches!(outcome, jaco_state::Outcome::Committed { .. }), "{outcome:?}");
}
