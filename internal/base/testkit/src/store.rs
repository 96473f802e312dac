//! Creates in-memory stores, either empty or with the records of a cluster.

use std::ops::Deref;
use std::sync::Arc;

use jaco_state::{Commit, MemoryStore, ProposeError, Store, Transaction, View, Write};
use jaco_types::{Actor, Kind};

use crate::clock::ManualClock;
use crate::records::{cluster_meta, ready_node};

/// A [`MemoryStore`] with the clock that timestamps its entries.
#[derive(Clone)]
pub struct TestStore {
    /// The store, ready to be passed as `Arc<dyn Store>`.
    pub store: Arc<MemoryStore>,
    /// Its clock; starts at wall time 1,000,000 ms.
    pub clock: Arc<ManualClock>,
}

impl TestStore {
    /// Fills a transaction for the `system` actor and commits it.
    pub fn write(&self, fill: impl FnOnce(&mut Transaction)) -> Result<Commit, ProposeError> {
        let mut transaction = Transaction::new(Actor::System);
        fill(&mut transaction);
        self.store.commit(transaction)
    }
}

impl Deref for TestStore {
    type Target = MemoryStore;
    fn deref(&self) -> &MemoryStore {
        &self.store
    }
}

/// Returns a store without any transactions.
pub fn empty_store() -> TestStore {
    let clock = Arc::new(ManualClock::new(1_000_000));
    TestStore { store: Arc::new(MemoryStore::new(clock.clone())), clock }
}

/// Returns the store of an initialized cluster with these nodes, all ready. Their IDs start at 1.
///
/// # Panics
/// If a name is not a valid hostname.
#[allow(clippy::unwrap_used)] // The records fit any store, so a failure is a bug in this crate.
pub fn cluster_store(hostnames: &[&str]) -> TestStore {
    let store = empty_store();
    let fill = |transaction: &mut Transaction| {
        transaction.put(cluster_meta());
        for (id, name) in (1..).zip(hostnames) {
            ready_node(id, name).put_into(transaction);
        }
    };
    store.write(fill).unwrap();
    store
}

/// Deletes each record in turn and restores it. `check` receives the view before the first step and after each step,
/// with the step's name.
///
/// Use it for code that caches results between views, which must notice a change to every record that it reads.
///
/// # Panics
/// If the store rejects a write, or has a record of an unknown kind.
#[allow(clippy::unwrap_used)] // Either failure is a bug in the test.
pub fn delete_and_restore_each_record(store: &MemoryStore, mut check: impl FnMut(&View, &str)) {
    let original = store.view();
    check(&original, "at the start");
    for record in original.records() {
        let (kind, key) = (Kind::from_number(record.kind).unwrap(), &record.key);
        let gone = Write::Delete { kind, key: key.to_string() };
        for (write, step) in [(gone, "gone"), (Write::Put(record.entity.clone().unwrap()), "back")] {
            store.commit(Transaction { writes: vec![write], ..Transaction::new(Actor::System) }).unwrap();
            check(&store.view(), &format!("{kind:?} {key} is {step}"));
        }
    }
}

#[cfg(test)]
mod tests;
