//! Lets a test override how a store proposes and reads, and delegates all other calls to that store.

use std::ops::Deref;

use jaco_state::{
    BoxFuture, Commit, Leadership, ProposeError, Store, TooManyWatchers, Transaction, View, WatchFrom, Watcher,
};

/// Wraps a store and overrides some of its calls. [`AsStore`] turns it into a [`Store`].
pub trait StoreWrapper: Send + Sync + 'static {
    /// Returns the store that receives every call that is not overridden.
    fn inner(&self) -> &dyn Store;

    /// Overrides [`Store::propose`].
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        self.inner().propose(transaction)
    }

    /// Overrides [`Store::linearizable_view`].
    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        self.inner().linearizable_view()
    }
}

/// A [`StoreWrapper`] as a [`Store`]. The orphan rule prevents this crate from implementing `Store` for the wrappers
/// themselves.
pub struct AsStore<W>(pub W);

impl<W> Deref for AsStore<W> {
    type Target = W;
    fn deref(&self) -> &W {
        &self.0
    }
}

impl<W: StoreWrapper> Store for AsStore<W> {
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        self.0.propose(transaction)
    }

    fn view(&self) -> View {
        self.0.inner().view()
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        self.0.linearizable_view()
    }

    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>> {
        self.0.inner().reached(index)
    }

    fn watch(&self, from: WatchFrom) -> Watcher {
        self.0.inner().watch(from)
    }

    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        self.0.inner().watch_client(from)
    }

    fn leadership(&self) -> Leadership {
        self.0.inner().leadership()
    }

    fn leadership_gained(&self) -> tokio::sync::watch::Receiver<()> {
        self.0.inner().leadership_gained()
    }
}
