//! Wraps an in-memory store, so that a test can race or reject the proposals of the code under test.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_state::{BoxFuture, Commit, MemoryStore, ProposeError, Store, Transaction};

use crate::store_wrapper::{AsStore, StoreWrapper};

/// A [`Store`] with fault injection for proposals. Commits to the wrapped [`MemoryStore`] itself are not affected.
pub type DisturbedStore = AsStore<Disturber>;

/// The store wrapper behind a [`DisturbedStore`].
pub struct Disturber {
    store: Arc<MemoryStore>,
    disturbances: Mutex<Disturbances>,
}

#[derive(Default)]
struct Disturbances {
    overtaking: Option<Overtaking>,
    refusal: Option<ProposeError>,
}

struct Overtaking {
    is_overtaken: fn(&Transaction) -> bool,
    change: Box<dyn FnOnce(&MemoryStore) + Send>,
}

impl DisturbedStore {
    /// Wraps a store, initially without faults.
    pub fn new(store: Arc<MemoryStore>) -> Arc<Self> {
        Arc::new(AsStore(Disturber { store, disturbances: Mutex::default() }))
    }
}

impl Disturber {
    /// Runs `change` once, just before the first proposal for which `is_overtaken` is true. The change therefore lands
    /// between a decision and its write.
    pub fn overtake(&self, is_overtaken: fn(&Transaction) -> bool, change: impl FnOnce(&MemoryStore) + Send + 'static) {
        self.disturbances().overtaking = Some(Overtaking { is_overtaken, change: Box::new(change) });
    }

    /// Fails every proposal with this error, until [`Disturber::accept_proposals`].
    pub fn refuse_proposals(&self, error: ProposeError) {
        self.disturbances().refusal = Some(error);
    }

    /// Stops rejecting proposals.
    pub fn accept_proposals(&self) {
        self.disturbances().refusal = None;
    }

    fn disturbances(&self) -> MutexGuard<'_, Disturbances> {
        self.disturbances.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StoreWrapper for Disturber {
    fn inner(&self) -> &dyn Store {
        &*self.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        let refusal = self.disturbances().refusal.clone();
        if let Some(error) = refusal {
            return Box::pin(std::future::ready(Err(error)));
        }
        let overtaking = self.disturbances().overtaking.take_if(|overtaking| (overtaking.is_overtaken)(&transaction));
        if let Some(Overtaking { change, .. }) = overtaking {
            change(&self.store);
        }
        self.store.propose(transaction)
    }
}
