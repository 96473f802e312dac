//! Checks the invariant that lets the dispatcher skip workers: an assignment changes only if one of its topics does.

use jaco_state::{Store, Transaction, View, Write};
use jaco_testkit::{delete_and_restore_each_record, empty_store, sandbox};
use jaco_types::{Actor, Node, VolumeCopy, VolumeTransfer};

use super::rig::{DB, Rig, VAULT, WEB};
use crate::assignment::Assignment;
use crate::dispatcher::expire_transfers;
use crate::topics::Topic;

fn transfer(started_at_ms: u64) -> VolumeTransfer {
    VolumeTransfer {
        destination: WEB,
        source: Some(VAULT),
        volumes: ["bank_data".to_owned()].into(),
        deployments: ["bank".parse().unwrap()].into(),
        identity: "ops".to_owned(),
        started_at_ms,
    }
}

#[tokio::test(start_paused = true)]
async fn every_change_to_an_assignment_has_one_of_its_topics() {
    let rig = Rig::start().await;
    let copy = VolumeCopy::new("bank_data".to_owned(), VAULT, "bank".parse().unwrap(), "data".to_owned());
    rig.write(|all| {
        all.put(Node { has_ingress: true, ..rig.node(DB) }).put(transfer(0));
        all.put(copy).put(jaco_types::Sandbox { node: VAULT, ..sandbox("abcdefghij0123456789", "shop") });
    })
    .await;
    let store = empty_store();
    let writes = rig.view().records().map(|record| Write::Put(record.entity.clone().unwrap())).collect();
    store.commit(Transaction { writes, ..Transaction::new(Actor::System) }).unwrap();
    let (mut before, mut skipped, mut changed) = (store.view(), 0, 0);
    delete_and_restore_each_record(&store, |view: &View, step| {
        let changes = view.changes_since(&before);
        let topics = Vec::from_iter(changes.iter().flat_map(|change| Topic::of_change(view, change)));
        for node in [WEB, DB, VAULT] {
            let Some((old, new)) = before.worker(node).zip(view.worker(node)) else { continue };
            let (old, new) = (Assignment::of(&before, old), Assignment::of(view, new));
            let has_changed = new.changed_since(&old).count() + new.removed_since(&old).count() > 0;
            let is_woken = topics.iter().any(|topic| old.topics.contains(topic));
            assert!(is_woken || (!has_changed && new.topics.is_subset(&old.topics)), "{node} misses that {step}");
            (skipped, changed) = (skipped + usize::from(!is_woken), changed + usize::from(has_changed));
        }
        before = view.clone();
    });
    assert!(skipped > 20 && changed > 100, "{skipped} skipped, {changed} changed");
}

#[test]
fn the_record_of_a_transfer_is_deleted_after_a_week() {
    let store = empty_store();
    store.write(|all| _ = all.put(transfer(1_000))).unwrap();
    let deletions = |age_ms: u64| expire_transfers(&store.view(), 1, 1_000 + age_ms).map(|own| own.writes.len());
    assert_eq!([deletions(604_799_999), deletions(604_800_000)], [None, Some(1)]);
}
