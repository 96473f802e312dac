//! Defines the trait through which the daemon reads, changes and watches the store.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use jaco_types::NodeId;
use tokio::sync::watch;

use crate::propose::ProposeError;
use crate::transaction::{Commit, Transaction};
use crate::view::View;
use crate::watch::{TooManyWatchers, WatchFrom, Watcher};

/// A boxed future that can move between threads.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Which node is the leader, as far as this node knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Leadership {
    /// This node is the leader, and a quorum has confirmed it within the lease.
    Leader {
        /// The leader's term, for the [`Check::Term`](crate::Check::Term) in leader-only transactions.
        term: u64,
    },
    /// Another node is the leader, or there is no leader.
    Follower {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
}

/// This node's replicated store.
pub trait Store: Send + Sync + 'static {
    /// Commits a transaction. On return, it is on disk on a quorum and this node's view has applied it.
    ///
    /// Dropping the future does not cancel the proposal, which may still commit.
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>>;

    /// Returns the state that this node has applied so far. Never blocks, and may lag behind the leader.
    fn view(&self) -> View;

    /// Returns a view that contains every transaction that was acknowledged on any node before the call.
    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>>;

    /// Waits for a view that has applied at least this index. There is no timeout, so the caller must set one.
    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>>;

    /// Watches the store for a daemon component. The number of components is fixed, so the watcher limit does not
    /// apply.
    fn watch(&self, from: WatchFrom) -> Watcher;

    /// Watches the store on behalf of a client. Rejected if the limit on client watchers is reached.
    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers>;

    /// Returns which node is the leader. Returns [`Leadership::Leader`] only while a quorum confirms it.
    fn leadership(&self) -> Leadership;

    /// Returns a receiver that is notified soon after [`Store::leadership`] becomes [`Leadership::Leader`]: after an
    /// election, and when a quorum confirms the same leader again. A watch does not report these events, because they
    /// change no record.
    fn leadership_gained(&self) -> watch::Receiver<()>;
}

impl<S: Store + ?Sized> Store for Arc<S> {
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        (**self).propose(transaction)
    }

    fn view(&self) -> View {
        (**self).view()
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        (**self).linearizable_view()
    }

    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>> {
        (**self).reached(index)
    }

    fn watch(&self, from: WatchFrom) -> Watcher {
        (**self).watch(from)
    }

    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        (**self).watch_client(from)
    }

    fn leadership(&self) -> Leadership {
        (**self).leadership()
    }

    fn leadership_gained(&self) -> watch::Receiver<()> {
        (**self).leadership_gained()
    }
}
