//! Implements the store in memory and without consensus, for tests.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use crate::clock::Clock;
use crate::command::Command;
use crate::machine::{EntryMeta, Outcome, StateMachine};
use crate::propose::ProposeError;
use crate::store::{BoxFuture, Leadership, Store};
use crate::transaction::{Commit, Transaction};
use crate::view::View;
use crate::watch::{Hub, HubLimits, TooManyWatchers, WatchFrom, Watcher};

struct Inner {
    machine: StateMachine,
    leadership: Leadership,
    term: u64,
    /// Errors for the next proposals, in order.
    failures: VecDeque<ProposeError>,
    stopped: bool,
}

/// An in-memory [`Store`], for testing planners, control loops and handlers. It applies each proposal immediately, with
/// the same code as the replicated store.
pub struct MemoryStore {
    inner: Mutex<Inner>,
    hub: Hub,
    leadership_gained: watch::Sender<()>,
    clock: Arc<dyn Clock>,
}

impl MemoryStore {
    /// Creates an empty store that is the leader in term 1 and timestamps its entries with this clock.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        MemoryStore::with_state(clock, StateMachine::new(), HubLimits::default())
    }

    /// Creates a store with this initial state and these watch limits.
    pub fn with_state(clock: Arc<dyn Clock>, machine: StateMachine, limits: HubLimits) -> Self {
        let hub = Hub::new(machine.view(), limits);
        let term = machine.view().term().max(1);
        let inner =
            Inner { machine, leadership: Leadership::Leader { term }, term, failures: VecDeque::new(), stopped: false };
        MemoryStore { inner: Mutex::new(inner), hub, leadership_gained: watch::Sender::default(), clock }
    }

    /// Does the same as [`Store::propose`], without an async runtime.
    pub fn commit(&self, transaction: Transaction) -> Result<Commit, ProposeError> {
        let command = Command::new(transaction)?;
        let mut inner = self.lock();
        if inner.stopped {
            return Err(ProposeError::Stopped);
        }
        if let Some(error) = inner.failures.pop_front() {
            return Err(error);
        }
        let index = inner.machine.view().index() + 1;
        let meta = EntryMeta { index, term: inner.term, time_ms: self.clock.now_ms() };
        let mut outcome = inner.machine.apply(meta, &command);
        let batch = match &mut outcome {
            Outcome::Committed { batch, .. } => batch.take(),
            Outcome::CheckFailed { .. } | Outcome::Repeated(_) | Outcome::RequestTooOld => None,
        };
        // Publish under the lock, so that changes are published in the order in which they were applied.
        self.hub.publish(inner.machine.view(), batch);
        outcome.into_result(&command, index)
    }

    /// Makes the next proposal fail with this error, without being applied. Repeated calls queue further failures, in
    /// order.
    pub fn fail_next(&self, error: ProposeError) {
        self.lock().failures.push_back(error);
    }

    /// Sets the result of [`Store::leadership`]. A leader's term becomes the term of later entries.
    pub fn set_leadership(&self, leadership: Leadership) {
        let mut inner = self.lock();
        inner.leadership = leadership;
        if let Leadership::Leader { term } = leadership {
            inner.term = term;
            self.leadership_gained.send_replace(());
        }
    }

    /// Replaces the whole state, like installing a snapshot.
    pub fn install(&self, machine: StateMachine) {
        let mut inner = self.lock();
        inner.machine = machine;
        self.hub.install(inner.machine.view());
    }

    /// Stops the store: proposals fail and watches end.
    pub fn stop(&self) {
        self.lock().stopped = true;
        self.hub.stop();
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store for MemoryStore {
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        Box::pin(async move { self.commit(transaction) })
    }

    fn view(&self) -> View {
        self.hub.view()
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async move { if self.lock().stopped { Err(ProposeError::Stopped) } else { Ok(self.hub.view()) } })
    }

    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async move { self.hub.reached(index).await.map_err(|_| ProposeError::Stopped) })
    }

    fn watch(&self, from: WatchFrom) -> Watcher {
        self.hub.watch(from)
    }

    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        self.hub.watch_client(from)
    }

    fn leadership(&self) -> Leadership {
        self.lock().leadership
    }

    fn leadership_gained(&self) -> watch::Receiver<()> {
        self.leadership_gained.subscribe()
    }
}

#[cfg(test)]
mod tests;
