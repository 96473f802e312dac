//! Tests watches case by case. A test with random histories is in `tests/properties.rs`.

use std::time::{Duration, Instant};

use jaco_types::RevisionCounter;
use tokio::task::JoinSet;

use super::*;
use crate::fixture::{apply, cluster, counter};
use crate::machine::{Outcome, StateMachine};
use crate::transaction::Transaction;

/// A state machine with its hub.
struct Rig {
    machine: StateMachine,
    hub: Hub,
}

impl Rig {
    fn new(limits: HubLimits) -> Self {
        Rig { machine: StateMachine::new(), hub: Hub::new(View::empty(), limits) }
    }

    fn commit(&mut self, fill: impl FnOnce(&mut Transaction)) {
        let batch = match apply(&mut self.machine, fill) {
            Outcome::Committed { batch, .. } => batch,
            outcome => panic!("{outcome:?}"),
        };
        self.hub.publish(self.machine.view(), batch);
    }

    fn count(&mut self, highest: u64) {
        self.commit(|transaction| {
            transaction.put(counter("a", highest));
        });
    }
}

fn snapshot_index(event: Option<Event>) -> Option<u64> {
    match event {
        Some(Event::Snapshot(view)) => Some(view.index()),
        _ => None,
    }
}

fn batch_index(event: Option<Event>) -> Option<u64> {
    match event {
        Some(Event::Batch(batch)) => Some(batch.index),
        _ => None,
    }
}

#[tokio::test]
async fn a_snapshot_then_every_change_after_it() {
    let mut rig = Rig::new(HubLimits::default());
    rig.count(1);
    let mut watcher = rig.hub.watch(WatchFrom::Now);
    rig.count(2);
    assert_eq!(snapshot_index(watcher.next().await), Some(2));
    assert!(watcher.try_next().is_none());
    rig.count(3);
    rig.count(4);
    assert_eq!(batch_index(watcher.next().await), Some(3));
    assert_eq!(watcher.cursor(), Cursor { incarnation: 0, index: 3 });
    assert_eq!(batch_index(watcher.next().await), Some(4));
    drop(rig);
    assert!(watcher.next().await.is_none());
}

#[tokio::test]
async fn a_waiting_watcher_is_woken_and_a_dropped_wait_loses_nothing() {
    let mut rig = Rig::new(HubLimits::default());
    let mut watcher = rig.hub.watch(WatchFrom::Now);
    watcher.next().await;
    for highest in 1..=3 {
        tokio::select! {
            biased;
            _ = watcher.next() => panic!("nothing was published"),
            () = std::future::ready(()) => {}
        }
        rig.count(highest);
        assert_eq!(batch_index(watcher.next().await), Some(highest));
    }
}

#[tokio::test]
async fn a_watcher_resumes_from_a_cursor() {
    let mut rig = Rig::new(HubLimits::default());
    for highest in 1..=4 {
        rig.count(highest);
    }
    let mut watcher = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 0, index: 2 }));
    assert_eq!(batch_index(watcher.next().await), Some(3));
    assert_eq!(batch_index(watcher.next().await), Some(4));
    assert!(watcher.try_next().is_none());
}

#[tokio::test]
async fn a_position_that_left_the_ring_buffer_gets_a_snapshot() {
    let mut rig = Rig::new(HubLimits { ring_batches: 2, ..HubLimits::default() });
    let mut slow = rig.hub.watch(WatchFrom::Now);
    assert_eq!(snapshot_index(slow.next().await), Some(0));
    let mut in_time = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 0, index: 0 }));
    rig.count(1);
    rig.count(2);
    assert_eq!(batch_index(in_time.next().await), Some(1));
    rig.count(3);
    assert_eq!(snapshot_index(slow.next().await), Some(3));
    assert_eq!(batch_index(in_time.next().await), Some(2));
    assert_eq!(batch_index(in_time.next().await), Some(3));
    let mut old = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 0, index: 0 }));
    assert_eq!(snapshot_index(old.next().await), Some(3));
}

#[tokio::test]
async fn the_ring_buffer_is_bounded_in_bytes() {
    let mut rig = Rig::new(HubLimits { ring_bytes: 4_000, ..HubLimits::default() });
    let mut slow = rig.hub.watch(WatchFrom::Now);
    slow.next().await;
    for highest in 1..=50 {
        rig.count(highest);
        let state = rig.hub.shared.read();
        assert!(state.used_bytes <= 4_000);
        assert_eq!(state.used_bytes, state.ring.iter().map(|(_, cost)| cost).sum::<usize>());
    }
    assert_eq!(snapshot_index(slow.next().await), Some(50));
    // A single batch exceeds the limit, so the watcher receives a snapshot instead.
    rig.commit(|transaction| {
        for number in 0..100 {
            transaction.put(counter(&format!("n{number}"), 1));
        }
    });
    assert_eq!(snapshot_index(slow.next().await), Some(51));
}

#[tokio::test]
async fn an_installed_snapshot_reaches_a_watcher_that_was_behind_it() {
    let mut rig = Rig::new(HubLimits::default());
    rig.count(1);
    let mut watcher = rig.hub.watch(WatchFrom::Now);
    watcher.next().await;
    rig.machine.advance(10, 1);
    rig.hub.install(rig.machine.view());
    assert_eq!(snapshot_index(watcher.next().await), Some(10));
    rig.count(2);
    assert_eq!(batch_index(watcher.next().await), Some(11));
}

#[tokio::test]
async fn another_incarnation_of_the_cluster_gives_a_snapshot() {
    let mut rig = Rig::new(HubLimits::default());
    let mut before_init = rig.hub.watch(WatchFrom::Now);
    before_init.next().await;
    rig.commit(|transaction| {
        transaction.put(cluster(7));
    });
    // Cluster initialization is an ordinary change.
    assert_eq!(batch_index(before_init.next().await), Some(1));
    assert_eq!(before_init.cursor(), Cursor { incarnation: 7, index: 1 });
    let mut older = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 6, index: 1 }));
    assert_eq!(snapshot_index(older.next().await), Some(1));
    let mut far_ahead = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 6, index: 1_000 }));
    assert_eq!(snapshot_index(far_ahead.next().await), Some(1));
    rig.commit(|transaction| {
        transaction.put(cluster(8));
    });
    assert_eq!(snapshot_index(before_init.next().await), Some(2));
    assert_eq!(before_init.cursor().incarnation, 8);
}

#[tokio::test]
async fn a_cursor_ahead_of_this_node_waits_for_its_position() {
    let mut rig = Rig::new(HubLimits::default());
    rig.commit(|transaction| {
        transaction.put(cluster(7));
    });
    let mut ahead = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 7, index: 3 }));
    rig.count(1);
    assert!(ahead.try_next().is_none());
    // An installed snapshot from before the position changes nothing.
    rig.hub.install(rig.machine.view());
    assert!(ahead.try_next().is_none());
    rig.count(2);
    assert!(ahead.try_next().is_none());
    rig.count(3);
    assert_eq!(batch_index(ahead.next().await), Some(4));
    // A snapshot from after the position is delivered.
    let mut ahead = rig.hub.watch(WatchFrom::After(Cursor { incarnation: 7, index: 20 }));
    rig.machine.advance(30, 1);
    rig.hub.install(rig.machine.view());
    assert_eq!(snapshot_index(ahead.next().await), Some(30));
    // A node that has applied nothing does not know its incarnation, and waits too.
    let mut fresh = Rig::new(HubLimits::default());
    let mut ahead = fresh.hub.watch(WatchFrom::After(Cursor { incarnation: 7, index: 2 }));
    fresh.count(1);
    assert!(ahead.try_next().is_none());
    fresh.commit(|transaction| {
        transaction.put(cluster(7));
    });
    assert!(ahead.try_next().is_none());
    fresh.count(2);
    assert_eq!(batch_index(ahead.next().await), Some(3));
}

#[tokio::test]
async fn entries_without_changes_give_no_event_but_move_the_position() {
    let mut rig = Rig::new(HubLimits { ring_batches: 1, ..HubLimits::default() });
    let mut watcher = rig.hub.watch(WatchFrom::Now);
    watcher.next().await;
    rig.machine.advance(9, 1);
    rig.hub.publish(rig.machine.view(), None);
    assert!(watcher.try_next().is_none());
    assert_eq!(watcher.cursor().index, 9);
}

#[tokio::test]
async fn client_watchers_are_limited_and_counted_until_dropped() {
    let rig = Rig::new(HubLimits { client_watchers: 2, ..HubLimits::default() });
    let first = rig.hub.watch_client(WatchFrom::Now).unwrap();
    let _second = rig.hub.watch_client(WatchFrom::Now).unwrap();
    let error = rig.hub.watch_client(WatchFrom::Now).map(|_| ()).unwrap_err();
    assert_eq!(error, TooManyWatchers { limit: 2 });
    assert_eq!(error.user_error().details.get("limit").map(String::as_str), Some("2"));
    let _uncounted = rig.hub.watch(WatchFrom::Now);
    assert_eq!(rig.hub.client_watchers(), 2);
    drop(first);
    assert!(rig.hub.watch_client(WatchFrom::Now).is_ok());
}

#[tokio::test]
async fn an_index_is_waited_for_until_the_hub_stops() {
    let mut rig = Rig::new(HubLimits::default());
    rig.count(1);
    assert_eq!(rig.hub.reached(1).await.map(|view| view.index()), Ok(1));
    let (reached, ()) = tokio::join!(rig.hub.reached(3), async {
        tokio::task::yield_now().await;
        rig.machine.advance(3, 1);
        rig.hub.publish(rig.machine.view(), None);
    });
    assert_eq!(reached.map(|view| view.index()), Ok(3));
    let (reached, ()) = tokio::join!(rig.hub.reached(4), async { rig.hub.stop() });
    assert_eq!(reached.map(|view| view.index()), Err(HubStopped));
}

/// The target is 5 ms for 1,000 watchers. The test prints the measurement, but fails only far above the target, because
/// other load on the machine must not make it fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_reaches_a_thousand_watchers_quickly() {
    const WATCHERS: usize = 1_000;
    const COMMITS: u64 = 50;
    let mut rig = Rig::new(HubLimits::default());
    let (seen, mut all_seen) = tokio::sync::mpsc::unbounded_channel();
    let mut watchers = JoinSet::new();
    for _ in 0..WATCHERS {
        let mut watcher = rig.hub.watch(WatchFrom::Now);
        let seen = seen.clone();
        watchers.spawn(async move {
            while let Some(event) = watcher.next().await {
                let index = match event {
                    Event::Snapshot(view) => view.index(),
                    Event::Batch(batch) => batch.index,
                };
                seen.send((index, Instant::now())).unwrap();
            }
        });
    }
    for _ in 0..WATCHERS {
        all_seen.recv().await.unwrap();
    }
    let mut latencies = Vec::new();
    for highest in 1..=COMMITS {
        let start = Instant::now();
        rig.count(highest);
        let mut last = start;
        for _ in 0..WATCHERS {
            let (index, at) = all_seen.recv().await.unwrap();
            assert_eq!(index, highest);
            last = last.max(at);
        }
        latencies.push(last - start);
    }
    latencies.sort();
    let (median, worst) = (latencies[latencies.len() / 2], latencies[latencies.len() - 1]);
    println!("commit to the last of {WATCHERS} watchers: median {median:?}, worst {worst:?} (bar: 5 ms)");
    assert!(median < Duration::from_millis(250), "median {median:?}");
    drop(rig);
    while let Some(ended) = watchers.join_next().await {
        ended.unwrap();
    }
}

#[test]
fn a_batch_costs_at_least_its_bytes() {
    let mut machine = StateMachine::new();
    let outcome = apply(&mut machine, |transaction| {
        transaction.put(counter("a", 1)).delete::<RevisionCounter>("b").audit("apply", [("name", "x".repeat(1_000))]);
    });
    let Outcome::Committed { batch: Some(batch), .. } = outcome else { panic!("{outcome:?}") };
    assert!(batch.estimated_bytes() > 1_000 + batch.changes[0].after.as_ref().unwrap().body.len());
}
