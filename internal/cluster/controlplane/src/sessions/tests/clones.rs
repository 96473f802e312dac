//! Tests two machines that open sessions as the same worker.

use jaco_types::NodeRole;

use super::*;

const OLD: &str = "192.0.2.1:7001";
const NEW: &str = "192.0.2.2:7001";

fn table_with_worker() -> (SessionTable, Arc<ManualClock>) {
    let (table, store, clock) = table();
    let mut transaction = Transaction::new("test");
    transaction.put(Node { role: NodeRole::Worker, cluster_address: OLD.to_owned(), ..node(OTHER) });
    store.commit(transaction).unwrap();
    (table, clock)
}

/// Opens the session of a newly started daemon.
async fn open_from(table: &SessionTable, address: &str) -> Wire {
    let (mut wire, cluster_address) = (Wire::open(table), address.to_owned());
    wire.send(Request::Hello(v1::SessionHello {
        is_worker: true,
        cluster_address,
        instance: rand::random(),
        ..hello()
    }))
    .await;
    wire
}

async fn beat(wire: &mut Wire, sequence: u64, acked: u64) -> Option<Response> {
    wire.send_heartbeat(sequence, acked).await;
    wire.received()
}

/// Returns the original that the next response names, or its error code.
async fn outcome(wire: &mut Wire) -> String {
    match wire.down.next().await.unwrap().message.unwrap() {
        Response::Refused(rejection) if rejection.original.is_empty() => rejection.code,
        Response::Refused(rejection) => rejection.original,
        Response::Welcome(_) => "welcome".to_owned(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_is_a_clone_only_if_the_original_still_receives_responses() {
    for (address, acked, expected) in [(NEW, 1, "conflict"), (NEW, 2, OLD), (OLD, 2, OLD)] {
        let (table, _clock) = table_with_worker();
        let mut original = open_from(&table, OLD).await;
        assert_eq!(outcome(&mut original).await, "welcome");
        beat(&mut original, 1, 0).await;
        let mut other = open_from(&table, address).await;
        assert_eq!(other.received(), None);
        assert_eq!([beat(&mut original, 2, 1).await, beat(&mut original, 3, acked).await], [None, None]);
        assert_eq!(outcome(&mut other).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_the_original_before_it_accepts_a_new_address() {
    let (table, clock) = table_with_worker();
    let mut stalled = open_from(&table, OLD).await;
    assert_eq!(outcome(&mut stalled).await, "welcome");
    assert_eq!(outcome(&mut open_from(&table, NEW).await).await, "conflict");
    clock.advance(Duration::from_secs(5));
    let mut moved = open_from(&table, NEW).await;
    assert_eq!(outcome(&mut moved).await, "welcome");
    assert_eq!(beat(&mut moved, 1, 0).await, None);
    assert!(matches!(beat(&mut stalled, 1, 0).await, Some(Response::Refused(_))), "only one machine renews the lease");
    assert_eq!(table.reports()[&OTHER].hello.cluster_address, NEW);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_worker_is_accepted_at_once() {
    let (table, _clock) = table_with_worker();
    for _ in 0..2 {
        let mut wire = open_from(&table, OLD).await;
        assert!(matches!(wire.received(), Some(Response::Welcome(_))));
        assert_eq!(beat(&mut wire, 1, 0).await, None);
    }
}
