//! Tests that a node gets no lease while an exclusive slot is being taken from it.
//!
//! This prevents a race found by the simulation: the leader decides to take a slot from a node that was offline. The
//! node returns, gets a lease, reads that it still owns the slot, and starts the replica. Then the decision commits,
//! and the next owner starts the replica too.

use jaco_scheduler::Leases;
use jaco_state::View;
use jaco_types::{ExclusiveSlot, ReplicaId};

use super::*;

fn slot(owner: NodeId) -> ExclusiveSlot {
    let replica = ReplicaId::new("web-solo-0").unwrap();
    ExclusiveSlot { replica, owner, epoch: 1, stop_within: None, released: false }
}

/// Returns a table with an open session of the other node, which owns a slot.
async fn setup() -> (SessionTable, Arc<MemoryStore>, Wire) {
    let (table, store, _clock) = table();
    let mut transaction = Transaction::new("test");
    transaction.put(slot(OTHER));
    store.commit(transaction).unwrap();
    let mut wire = Wire::open(&table);
    wire.send(Request::Hello(hello())).await;
    assert!(matches!(wire.received(), Some(Response::Welcome(_))));
    (table, store, wire)
}

/// Sends a heartbeat, and returns the granted lease in milliseconds.
async fn lease(table: &SessionTable, wire: &mut Wire, sequence: u64) -> u64 {
    wire.send_heartbeat(sequence, sequence - 1).await;
    assert_eq!(wire.received(), None, "it waits to be confirmed");
    let waiting = std::mem::take(&mut table.state().pending);
    table.reply(waiting, Some(TERM));
    match wire.received() {
        Some(Response::Answer(reply)) => reply.lease_ms,
        other => panic!("{other:?}"),
    }
}

fn leases(table: &SessionTable) -> Leases {
    table.facts().leases.unwrap()
}

fn handover_to_own(view: &View) -> Vec<Handover> {
    let mut transaction = Transaction::new("system");
    transaction.put(slot(OWN));
    handovers(view, &transaction)
}

#[tokio::test]
async fn a_node_gets_no_lease_while_a_slot_is_being_taken_from_it() {
    let (table, store, mut wire) = setup().await;
    let taken = handover_to_own(&store.view());
    assert_eq!(taken.len(), 1);
    assert!(table.withhold(&taken, &leases(&table)));
    assert_eq!(lease(&table, &mut wire, 1).await, 0, "under way");
    assert_eq!(lease(&table, &mut wire, 2).await, 0, "still under way");
    let mut transaction = Transaction::new("test");
    transaction.put(slot(OWN));
    store.commit(transaction).unwrap();
    assert_ne!(lease(&table, &mut wire, 3).await, 0, "the slot was written: reads show it");
}

#[tokio::test]
async fn a_node_gets_leases_again_after_the_handover_has_certainly_failed() {
    let (table, store, mut wire) = setup().await;
    let taken = handover_to_own(&store.view());
    assert!(table.withhold(&taken, &leases(&table)));
    assert_eq!(lease(&table, &mut wire, 1).await, 0);
    table.stop_withholding(&taken);
    assert_ne!(lease(&table, &mut wire, 2).await, 0);
}

#[tokio::test]
async fn a_decision_is_void_when_the_owner_has_got_a_lease_since() {
    let (table, store, mut wire) = setup().await;
    let decided_by = leases(&table);
    assert_ne!(lease(&table, &mut wire, 1).await, 0);
    assert!(!table.withhold(&handover_to_own(&store.view()), &decided_by));
    assert_ne!(lease(&table, &mut wire, 2).await, 0, "nothing is withheld for a void decision");
    assert!(table.withhold(&handover_to_own(&store.view()), &leases(&table)), "a new one counts");
}

#[test]
fn only_an_unreleased_slot_needs_a_handover() {
    let (_table, store, _clock) = table();
    let view = |slot: ExclusiveSlot| {
        let mut transaction = Transaction::new("test");
        transaction.put(slot);
        store.commit(transaction).unwrap();
        store.view()
    };
    assert!(handover_to_own(&store.view()).is_empty(), "nobody has it");
    assert!(handover_to_own(&view(slot(OWN))).is_empty(), "it stays where it is");
    assert!(handover_to_own(&view(ExclusiveSlot { released: true, ..slot(OTHER) })).is_empty());
    let held = view(slot(OTHER));
    let mut forgotten = Transaction::new("system");
    forgotten.delete::<ExclusiveSlot>(slot(OTHER).replica.as_str());
    assert_eq!(handovers(&held, &forgotten), handover_to_own(&held), "forgetting it takes it as well");
}
