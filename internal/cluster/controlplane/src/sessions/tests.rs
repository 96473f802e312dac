mod clones;
mod withheld;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt};
use jaco_consensus::FEATURE_LEVEL;
use jaco_scheduler::LeaseTerms;
use jaco_state::{Clock, Leadership, MemoryStore, Store, Transaction};
use jaco_testkit::{INCARNATION, ManualClock, TestStore, cluster_store, ready_node};
use jaco_types::{Node, NodeId, NodeStatus, Tombstone};
use tokio::sync::mpsc;

use super::*;

const OWN: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const TERM: u64 = 1;

fn node(id: NodeId) -> Node {
    ready_node(id.0, &format!("n{}", id.0)).node
}

fn table() -> (SessionTable, Arc<MemoryStore>, Arc<ManualClock>) {
    let TestStore { store, clock } = cluster_store(&["n1", "n2"]);
    let shared: Arc<dyn Store> = store.clone();
    let terms = LeaseTerms::default();
    let predecessor = Arc::new(());
    let options =
        SessionTableOptions { store: shared, predecessor, local_node: OWN, clock: clock.clone(), lease_terms: terms };
    (SessionTable::new(options), store, clock)
}

fn hello() -> v1::SessionHello {
    v1::SessionHello {
        node_id: OTHER.0,
        incarnation: INCARNATION,
        version: node(OTHER).version,
        feature_level: FEATURE_LEVEL,
        ..Default::default()
    }
}

struct Wire {
    up: mpsc::Sender<v1::SessionRequest>,
    down: SessionStream<v1::SessionResponse>,
}

impl Wire {
    fn open(table: &SessionTable) -> Self {
        let (up, mut messages) = mpsc::channel(16);
        let messages: SessionStream<_> = Box::pin(futures_util::stream::poll_fn(move |cx| messages.poll_recv(cx)));
        Wire { up, down: table.serve(OTHER, messages) }
    }

    async fn send(&mut self, message: Request) {
        self.up.send(request(message)).await.unwrap();
    }

    async fn send_heartbeat(&mut self, sequence: u64, acked: u64) {
        let heartbeat = v1::Heartbeat { sequence, acked, now_ms: 1_000_000, ..Default::default() };
        self.send(Request::Heartbeat(heartbeat)).await;
    }

    /// Returns the next message, if one has arrived.
    fn received(&mut self) -> Option<Response> {
        self.down.next().now_or_never().flatten()?.message
    }
}

async fn response_to(hello: v1::SessionHello) -> Option<Response> {
    let (table, _store, _clock) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello)).await;
    let reply = wire.received();
    if !matches!(reply, Some(Response::Welcome(_))) {
        assert_eq!(wire.down.next().await, None, "a refusal is the end");
    }
    reply
}

#[tokio::test]
async fn one_node_cannot_exhaust_the_session_limit() {
    let (table, _store, _clock) = table();
    let mut open: Vec<Wire> = (0..16).map(|_| Wire::open(&table)).collect();
    let Some(Response::Refused(rejection)) = Wire::open(&table).received() else { panic!("a seventeenth session") };
    assert_eq!(rejection.code, "request_too_large");
    open.pop();
    assert_eq!(Wire::open(&table).received(), None, "it waits for the hello");
}

#[tokio::test]
async fn a_session_begins_with_a_hello_of_this_incarnation_of_the_cluster() {
    assert!(matches!(response_to(hello()).await, Some(Response::Welcome(v1::SessionWelcome { term: TERM }))));
    let rejection = |reply: Option<Response>| match reply {
        Some(Response::Refused(rejection)) => rejection.code,
        other => panic!("{other:?}"),
    };
    assert_eq!(
        rejection(response_to(v1::SessionHello { incarnation: 8, ..hello() }).await),
        "cluster_incarnation_mismatch"
    );
    assert_eq!(rejection(response_to(v1::SessionHello { feature_level: 0, ..hello() }).await), "version_incompatible");
    assert_eq!(rejection(response_to(v1::SessionHello { node_id: 3, ..hello() }).await), "permission_denied");
    let long = "x".repeat(1 << 20);
    for hello in [
        v1::SessionHello { version: long.clone(), ..hello() },
        v1::SessionHello { address: long.clone(), ..hello() },
        v1::SessionHello { cluster_address: "node-b".to_owned(), ..hello() },
    ] {
        assert_eq!(rejection(response_to(hello).await), "validation_failed", "it would be in everybody's store");
    }
    let (table, ..) = table();
    let mut wire = Wire::open(&table);
    wire.send_heartbeat(1, 0).await;
    assert_eq!(wire.down.next().await, None, "a heartbeat is no hello");
}

#[tokio::test]
async fn heartbeats_get_a_response_only_after_confirmation() {
    let (table, _store, clock) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    assert!(wire.received().is_some());
    wire.send_heartbeat(1, 0).await;
    wire.send_heartbeat(2, 0).await;
    assert_eq!(wire.received(), None);
    assert!(table.facts().leases.unwrap().leased_at.is_empty());
    clock.advance(Duration::from_millis(40));
    let waiting = std::mem::take(&mut table.state().pending);
    table.reply(waiting, Some(TERM));
    assert_eq!(table.facts().leases.unwrap().leased_at, BTreeMap::from([(OTHER, Duration::from_millis(40))]));
    for sequence in [1, 2] {
        let Some(Response::Answer(reply)) = wire.received() else { panic!("no answer to {sequence}") };
        assert_eq!((reply.sequence, reply.lease_ms, reply.stop_ms), (sequence, 6_000, 30_000));
    }
    wire.send_heartbeat(3, 2).await;
    assert_eq!(wire.received(), None);
    let waiting = std::mem::take(&mut table.state().pending);
    table.reply(waiting, None);
    assert!(matches!(wire.received(), Some(Response::NotLeader(_))), "no majority, no lease");
}

#[tokio::test]
async fn a_confirmation_from_another_term_produces_no_response() {
    let (table, ..) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    wire.received();
    wire.send_heartbeat(1, 0).await;
    assert_eq!(wire.received(), None);
    let waiting = std::mem::take(&mut table.state().pending);
    table.reply(waiting, Some(TERM + 1));
    assert_eq!(wire.received(), None);
}

#[tokio::test]
async fn a_node_that_receives_no_responses_gets_no_lease_and_is_unresponsive() {
    let (table, _store, clock) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    wire.received();
    let mut leases = Vec::new();
    for sequence in 1..=8 {
        clock.advance(HEARTBEAT_INTERVAL);
        wire.send_heartbeat(sequence, 0).await;
        wire.received();
        let waiting = std::mem::take(&mut table.state().pending);
        table.reply(waiting, Some(TERM));
        let Some(Response::Answer(reply)) = wire.received() else { panic!("no answer") };
        leases.push(reply.lease_ms > 0);
        let _ticks = table.tick();
    }
    assert_eq!(leases, [true, true, true, false, false, false, false, false]);
    let (_, sessions) = table.tick().unwrap();
    assert_eq!(sessions.unresponsive_for[&OTHER], 5 * HEARTBEAT_INTERVAL);
    wire.send_heartbeat(9, 8).await;
    wire.received();
    assert_eq!(table.tick().unwrap().1.unresponsive_for[&OTHER], Duration::ZERO);
}

#[tokio::test]
async fn a_new_leader_does_not_count_a_node_with_a_hung_disk_as_responsive() {
    let (table, _store, clock) = table();
    clock.advance(Duration::from_secs(60));
    table.tick();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    wire.received();
    wire.send(Request::Heartbeat(v1::Heartbeat { sequence: 1, disk_hung: true, ..Default::default() })).await;
    assert_eq!(wire.received(), None);
    assert!(table.state().pending.is_empty());
    assert!(!table.tick().unwrap().1.unresponsive_for.contains_key(&OTHER));
}

#[tokio::test]
async fn a_paused_leader_does_not_count_its_pause_against_nodes() {
    let (table, _store, clock) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    wire.received();
    wire.send_heartbeat(1, 0).await;
    wire.received();
    table.tick();
    clock.advance(Duration::from_secs(60));
    let (_, sessions) = table.tick().unwrap();
    assert_eq!((sessions.leading_for, sessions.unresponsive_for.len()), (Duration::ZERO, 0));
}

#[tokio::test]
async fn a_node_learns_of_its_removal_in_the_middle_of_its_session() {
    let (table, store, _clock) = table();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    wire.received();
    let mut transaction = Transaction::new("test");
    let removed = node(OTHER);
    transaction.delete::<Node>(OTHER.to_string()).put(Tombstone {
        node: OTHER,
        hostname: removed.hostname,
        public_keys: Vec::new(),
        removed_at_ms: 5,
    });
    store.commit(transaction).unwrap();
    wire.send_heartbeat(1, 0).await;
    let Some(Response::Refused(rejection)) = wire.received() else { panic!("not refused") };
    assert_eq!((rejection.code.as_str(), rejection.term, rejection.incarnation), ("node_removed", TERM, INCARNATION));
    assert_eq!(wire.down.next().await, None);
}

#[tokio::test]
async fn a_node_ahead_of_the_only_voter_gets_no_session() {
    let (table, store, _clock) = table();
    let ahead = jaco_types::NodeMark { is_ahead: true, ..jaco_types::NodeMark::initial(OTHER) };
    store.commit(Transaction::new("test").put(ahead).clone()).unwrap();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    let Some(Response::Refused(rejection)) = wire.received() else { panic!("not refused") };
    assert!(rejection.message.contains("`jaco node remove --force n2`"), "{rejection:?}");
}

/// Stale cluster state, or state restored from a backup, must not make healthy nodes leave.
#[tokio::test]
async fn only_a_leader_of_the_same_incarnation_reports_a_removal() {
    let (table, store, _clock) = table();
    let mut transaction = Transaction::new("test");
    let (hostname, public_keys) = (node(OTHER).hostname, Vec::new());
    transaction.put(Tombstone { node: OTHER, hostname, public_keys, removed_at_ms: 5 });
    store.commit(transaction).unwrap();
    let reply = async |hello| {
        let mut wire = Wire::open(&table);
        wire.send(Request::Hello(hello)).await;
        wire.received()
    };
    let Some(Response::Refused(rejection)) = reply(v1::SessionHello { incarnation: 8, ..hello() }).await else {
        panic!("not refused")
    };
    assert_eq!((rejection.code.as_str(), rejection.term), ("cluster_incarnation_mismatch", 0));
    store.set_leadership(Leadership::Follower { leader: Some(OWN) });
    let received = reply(hello()).await;
    let Some(Response::NotLeader(reply)) = received else { panic!("{received:?}") };
    assert_eq!((reply.leader, reply.address.as_str()), (Some(OWN.0), "192.0.2.1:7001"), "where the leader is");
}

fn report(clock_offset_ms: i64) -> NodeReport {
    NodeReport {
        hello: hello(),
        last_seen: Duration::ZERO,
        sequence: 1,
        acked: 0,
        clock_offset_ms,
        reconciled: true,
        lease_lapsed: false,
        applied_index: 1,
        utilization: None,
        syncs: VecDeque::new(),
        disk_full: false,
        disk_hung: false,
        memory_pressure: false,
        public_addresses: Default::default(),
        authorities: Vec::new(),
        demand: None,
    }
}

#[tokio::test]
async fn a_nodes_architecture_is_stored_once_every_node_can_read_it() {
    use jaco_types::ClusterMeta;
    let ((_table, store, _clock), mut report) = (table(), report(0));
    report.hello.architecture = "arm64".to_owned();
    for (feature_level, stored) in [(ClusterMeta::PINS_LEVEL - 1, ""), (ClusterMeta::PINS_LEVEL, "arm64")] {
        let cluster = ClusterMeta {
            feature_level,
            ..jaco_testkit::cluster_store(&["a"]).store.view().cluster().unwrap().clone()
        };
        store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
        if let Some(transaction) = publish(&store.view(), TERM, &node(OTHER), &report) {
            store.commit(transaction).unwrap();
        }
        assert_eq!(store.view().get::<Node>(&OTHER.to_string()).unwrap().architecture, stored);
    }
}

#[tokio::test]
async fn a_nodes_public_addresses_are_stored_from_level_8_on_and_follow_its_heartbeats() {
    let (_table, store, _clock) = table();
    let meta = jaco_testkit::cluster_meta();
    for (feature_level, reported, stored) in [(7, 2, 0), (8, 2, 2), (8, 1, 1)] {
        store
            .commit(Transaction::new("test").put(jaco_types::ClusterMeta { feature_level, ..meta.clone() }).clone())
            .unwrap();
        let public_addresses = (0..reported).map(|host| [203, 0, 113, host].into()).collect();
        let known = || store.view().get::<Node>(&OTHER.to_string()).unwrap().clone();
        if let Some(transaction) = publish(&store.view(), TERM, &known(), &NodeReport { public_addresses, ..report(0) })
        {
            store.commit(transaction).unwrap();
        }
        assert_eq!(known().public_addresses.len(), stored);
    }
}

#[tokio::test]
async fn only_changes_are_published() {
    let (_table, store, _clock) = table();
    let published = |report: &NodeReport| publish(&store.view(), TERM, &node(OTHER), report);
    assert_eq!(published(&report(0)), None);
    assert_eq!(published(&report(1_999)), None);
    let mut moved = report(0);
    moved.hello.cluster_address = "192.0.2.9:7001".to_owned();
    let transaction = published(&moved).unwrap();
    assert_eq!(transaction.writes.len(), 1);
    store.commit(transaction).unwrap();
    assert_eq!(store.view().get::<Node>(&OTHER.to_string()).unwrap().cluster_address, "192.0.2.9:7001");
    for offset in [-2_001, 86_400_000, i64::MIN] {
        assert!(published(&report(offset)).is_some(), "{offset}");
    }
    store.commit(published(&report(5_000)).unwrap()).unwrap();
    let status = store.view().get::<NodeStatus>(&OTHER.to_string()).cloned().unwrap();
    assert_eq!(status.details["clock_skew"], "its clock is about 5 s ahead of the leader's");
    let again = |offset| {
        let known = store.view().get::<Node>(&OTHER.to_string()).cloned().unwrap();
        let mut report = report(offset);
        report.hello.cluster_address.clone_from(&known.cluster_address);
        publish(&store.view(), TERM, &known, &report)
    };
    assert_eq!(again(7_000), None, "not with every tick");
    assert_eq!(again(1_500), None, "just about there");
    store.commit(again(500).unwrap()).unwrap();
    assert!(store.view().get::<NodeStatus>(&OTHER.to_string()).unwrap().details.is_empty());
}

#[tokio::test]
async fn the_disk_full_condition_lasts_until_space_is_freed() {
    let (_table, store, _clock) = table();
    let published = |disk_full: bool| {
        let report = NodeReport { disk_full, ..report(0) };
        publish(&store.view(), TERM, &node(OTHER), &report)
    };
    let conditions = || store.view().get::<NodeStatus>(&OTHER.to_string()).unwrap().details.clone();
    assert_eq!(published(false), None);
    store.commit(published(true).unwrap()).unwrap();
    assert_eq!(conditions().keys().collect::<Vec<_>>(), ["disk_full"]);
    assert_eq!(published(true), None, "said once");
    store.commit(published(false).unwrap()).unwrap();
    assert!(conditions().is_empty());
}

#[tokio::test]
async fn a_node_starts_no_containers_while_a_write_to_its_disk_hangs() {
    let (_table, store, _clock) = table();
    let mut upgrade = jaco_state::Transaction::new("test");
    upgrade.put(jaco_types::ClusterMeta { feature_level: FEATURE_LEVEL, ..store.view().cluster().unwrap().clone() });
    store.commit(upgrade).unwrap();
    let can_start = [4, 5, 4, 0].map(|seconds| {
        let report = NodeReport { syncs: [Duration::from_secs(seconds)].into(), ..report(0) };
        let view = store.view();
        let change = publish(&view, TERM, view.get(&OTHER.to_string()).unwrap(), &report);
        change.into_iter().for_each(|change| drop(store.commit(change).unwrap()));
        store.view().get::<NodeStatus>(&OTHER.to_string()).unwrap().conditions().can_start
    });
    assert_eq!(can_start, [true, false, false, true]);
}

#[tokio::test]
async fn memory_pressure_is_stored_from_level_8_on_and_follows_the_heartbeats() {
    let (_table, store, _clock) = table();
    let meta = jaco_testkit::cluster_meta();
    let stored = [(7, true), (8, true), (8, false)].map(|(feature_level, memory_pressure)| {
        let cluster = jaco_types::ClusterMeta { feature_level, ..meta.clone() };
        store.commit(Transaction::new("test").put(cluster).clone()).unwrap();
        let change = publish(&store.view(), TERM, &node(OTHER), &NodeReport { memory_pressure, ..report(0) });
        change.into_iter().for_each(|change| drop(store.commit(change).unwrap()));
        store.view().get::<NodeStatus>(&OTHER.to_string()).unwrap().has_memory_pressure()
    });
    assert_eq!(stored, [false, true, false]);
}

#[test]
fn the_boot_time_clock_is_monotonic() {
    let (first, second) = (BootClock.monotonic(), BootClock.monotonic());
    assert!(first > Duration::ZERO && second >= first);
}
