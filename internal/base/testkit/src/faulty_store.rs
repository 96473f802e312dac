//! Wraps an in-memory store, so that a test can race or reject the proposals of the code under test.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_state::{BoxFuture, Commit, MemoryStore, ProposeError, Store, Transaction};

use crate::store_wrapper::{AsStore, StoreWrapper};

/// A [`Store`] with fault injection for proposals. Commits to the wrapped [`MemoryStore`] itself are not affected.
pub type FaultyStore = AsStore<FaultInjector>;

/// The store wrapper behind a [`FaultyStore`].
pub struct FaultInjector {
    store: Arc<MemoryStore>,
    faults: Mutex<Faults>,
}

#[derive(Default)]
struct Faults {
    race: Option<Race>,
    rejection: Option<ProposeError>,
}

struct Race {
    is_target: fn(&Transaction) -> bool,
    change: Box<dyn FnOnce(&MemoryStore) + Send>,
}

impl FaultyStore {
    /// Wraps a store, initially without faults.
    pub fn new(store: Arc<MemoryStore>) -> Arc<Self> {
        Arc::new(AsStore(FaultInjector { store, faults: Mutex::default() }))
    }
}

impl FaultInjector {
    /// Runs `change` once, just before the first proposal for which `is_target` is true. The change therefore lands
    /// between a decision and its write.
    pub fn inject_race(&self, is_target: fn(&Transaction) -> bool, change: impl FnOnce(&MemoryStore) + Send + 'static) {
        self.faults().race = Some(Race { is_target, change: Box::new(change) });
    }

    /// Fails every proposal with this error, until [`FaultInjector::accept_proposals`].
    pub fn reject_proposals(&self, error: ProposeError) {
        self.faults().rejection = Some(error);
    }

    /// Stops rejecting proposals.
    pub fn accept_proposals(&self) {
        self.faults().rejection = None;
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreWrapper for FaultInjector {
    fn inner(&self) -> &dyn Store {
        &*self.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        let rejection = self.faults().rejection.clone();
        if let Some(error) = rejection {
            return Box::pin(std::future::ready(Err(error)));
        }
        let race = self.faults().race.take_if(|race| (race.is_target)(&transaction));
        if let Some(Race { change, .. }) = race {
            change(&self.store);
        }
        self.store.propose(transaction)
    }
}
