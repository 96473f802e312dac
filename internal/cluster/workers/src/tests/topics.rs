//! Checks the invariant that lets the dispatcher skip work: an assignment changes only where one of its topics does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_state::{Store, Transaction, View, Write};
use jaco_testkit::{delete_and_restore_each_record, empty_store, sandbox};
use jaco_types::{
    Actor, DeploymentRevision, NetworkAttachment, NetworkName, NetworkScope, Node, NodeId, ServiceName, Subnet,
    VolumeCopy, VolumeTransfer,
};

use super::rig::{DB, Rig, VAULT, WEB};
use crate::assignment::Assignment;
use crate::dispatcher::expire_transfers;
use crate::scope::Candidates;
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

type Content = (Vec<u8>, BTreeSet<ServiceName>, bool);

/// What a worker and its subscription know after a series of updates.
#[derive(Default, Debug, PartialEq)]
struct Received {
    records: BTreeMap<(u32, String), Content>,
    topics: BTreeSet<Topic>,
}

impl Received {
    /// Returns whether a record has changed.
    fn update(&mut self, assignment: &mut Assignment, view: &View, node: &Node, topics: &BTreeSet<Topic>) -> bool {
        let difference = assignment.update(view, node, &Candidates::of(view), &(topics & &self.topics));
        difference.removed.iter().for_each(|(kind, key)| _ = self.records.remove(&(*kind, key.to_string())));
        for ((kind, key), own) in &difference.changed {
            let value = (own.record.body.to_vec(), own.services.clone(), own.has_routes);
            self.records.insert((*kind, key.to_string()), value);
        }
        self.topics = &(&self.topics - &difference.dropped_topics) | &difference.new_topics;
        !difference.changed.is_empty() || !difference.removed.is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn updating_only_the_changed_topics_gives_the_complete_assignment() {
    let rig = Rig::start().await;
    let copy = VolumeCopy::new("bank_data".to_owned(), VAULT, "bank".parse().unwrap(), "data".to_owned());
    rig.write(|all| {
        all.put(Node { has_ingress: true, ..rig.node(DB) }).put(transfer(0));
        all.put(copy).put(jaco_types::Sandbox { node: VAULT, ..sandbox("abcdefghij0123456789", "shop") });
    })
    .await;
    // `shop` runs on two workers, and shares an external network with `bank`.
    let edge: NetworkName = "edge".parse().unwrap();
    rig.write(|all| {
        for mut revision in rig.view().list::<DeploymentRevision>().cloned() {
            for service in Arc::make_mut(&mut revision.spec).services.values_mut() {
                let attachment = NetworkAttachment { external: Some(edge.clone()), ..Default::default() };
                service.container.networks.insert(edge.clone(), attachment);
            }
            all.put(revision);
        }
        all.put(Subnet::new(NetworkScope::external(&edge), WEB, "10.244.9.0/26".parse().unwrap()));
    })
    .await;
    let store = empty_store();
    let writes = rig.view().records().map(|record| Write::Put(record.entity.clone().unwrap())).collect();
    store.commit(Transaction { writes, ..Transaction::new(Actor::System) }).unwrap();
    let (mut before, mut skipped, mut changed) = (store.view(), 0, 0);
    let mut workers = BTreeMap::<NodeId, (Assignment, Received)>::new();
    delete_and_restore_each_record(&store, |view: &View, step| {
        let changes = view.changes_since(&before);
        let topics = BTreeSet::from_iter(changes.iter().flat_map(|change| Topic::of_change(view, change)));
        workers.retain(|node, _| view.worker(*node).is_some());
        for node in [WEB, DB, VAULT].into_iter().filter_map(|node| view.worker(node)) {
            let (assignment, received) = workers.entry(node.id).or_default();
            if received.topics.is_empty() || !received.topics.is_disjoint(&topics) {
                changed += usize::from(received.update(assignment, view, node, &topics));
            } else {
                skipped += 1;
            }
            let mut complete = Received::default();
            complete.update(&mut Assignment::default(), view, node, &topics);
            assert!(*received == complete, "{} misses that {step}", node.id);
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
