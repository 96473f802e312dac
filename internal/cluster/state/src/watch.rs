//! Streams the store to watchers: first a snapshot, then every later change, in order and without gaps.
//!
//! The [`Hub`] keeps the newest view and a ring buffer of recent [`Batch`]es that all watchers share. A [`Watcher`] is
//! a position in that buffer. Nothing is copied per watcher, so a slow watcher costs no memory. A watcher receives a
//! new snapshot if it has missed changes: its position has dropped out of the buffer, a snapshot was installed, or a
//! cluster restore or recovery has started a new incarnation.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use jaco_types::{Component, ErrorCode, UserError};
use tokio::sync::watch;

use crate::record::Batch;
use crate::view::View;

/// A position in a cluster's history. It is valid on every node, and after a reconnect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Cursor {
    /// The cluster's incarnation ID, or 0 before it is initialized.
    pub incarnation: u64,
    /// The log index up to which the watcher has seen everything.
    pub index: u64,
}

/// Where a watcher starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchFrom {
    /// With a snapshot of the current state.
    Now,
    /// With the first change after this position; with a snapshot if changes in between are no longer available. If this
    /// node has not reached the position yet, the watcher waits for it.
    After(Cursor),
}

/// An event for a watcher.
#[derive(Debug, Clone)]
pub enum Event {
    /// The complete current state: the first event, and the next one after missed changes. A record that is not in it
    /// no longer exists.
    Snapshot(View),
    /// The changes of the next transaction.
    Batch(Arc<Batch>),
}

impl Event {
    /// Returns whether this event should wake a daemon component. A snapshot always does, because changes may have been
    /// missed.
    pub fn wakes(&self, component: Component) -> bool {
        match self {
            Event::Snapshot(_) => true,
            Event::Batch(batch) => {
                batch.changes.iter().any(|change| change.known_kind().is_some_and(|kind| kind.wakes(component)))
            }
        }
    }
}

/// The limits of a hub.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HubLimits {
    /// The maximum memory of the ring buffer of recent batches, in bytes. The default is 16 MiB.
    pub ring_bytes: usize,
    /// The maximum number of batches in the ring buffer. The default is 65,536.
    pub ring_batches: usize,
    /// The maximum number of client watchers. The default is 4,096.
    pub client_watchers: usize,
}

impl Default for HubLimits {
    fn default() -> Self {
        HubLimits { ring_bytes: 16 * 1024 * 1024, ring_batches: 65_536, client_watchers: 4096 }
    }
}

/// This node has reached its limit on client watchers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node has reached its limit of {limit} watchers")]
pub struct TooManyWatchers {
    /// The limit.
    pub limit: usize,
}

impl TooManyWatchers {
    /// Returns the user-facing error.
    pub fn user_error(&self) -> UserError {
        UserError::new(
            ErrorCode::RequestTooLarge,
            format!(
                "this node has reached its limit of {} watchers; close some watches, or connect to another node",
                self.limit
            ),
        )
        .with("limit", self.limit)
        .with("unit", "watchers")
    }
}

/// The hub was stopped, so no more events will arrive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the state store has stopped")]
pub struct HubStopped;

struct State {
    view: View,
    /// The incarnation ID of `view`, cached because every watcher needs it for every event.
    incarnation: u64,
    /// Recent batches with their estimated size in bytes, by ascending index.
    ring: VecDeque<(Arc<Batch>, usize)>,
    used_bytes: usize,
    /// Every batch after this index is in the ring buffer.
    ring_start: u64,
    stopped: bool,
}

struct Shared {
    state: RwLock<State>,
    wake: watch::Sender<()>,
    limits: HubLimits,
    client_watchers: AtomicUsize,
}

impl Shared {
    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The publishing side: one per store. Dropping it ends its watchers.
pub struct Hub {
    shared: Arc<Shared>,
}

impl Hub {
    /// Creates a hub with this initial view.
    pub fn new(view: View, limits: HubLimits) -> Self {
        let state = State {
            incarnation: view.incarnation(),
            ring_start: view.index(),
            view,
            ring: VecDeque::new(),
            used_bytes: 0,
            stopped: false,
        };
        let (wake, _) = watch::channel(());
        Hub {
            shared: Arc::new(Shared { state: RwLock::new(state), wake, limits, client_watchers: AtomicUsize::new(0) }),
        }
    }

    /// Publishes applied entries: the view after the last of them, and the batches that they produced, in log order.
    ///
    /// Must be called in the order in which entries were applied, even if no entry produced a batch.
    pub fn publish(&self, view: View, batches: impl IntoIterator<Item = Batch>) {
        // Freed after the lock is released, because every reader of the view waits for that lock.
        let mut evicted = Vec::new();
        let _old_view = {
            let mut state = self.shared.write();
            for batch in batches {
                let bytes = batch.estimated_bytes();
                state.ring.push_back((Arc::new(batch), bytes));
                state.used_bytes = state.used_bytes.saturating_add(bytes);
            }
            while state.used_bytes > self.shared.limits.ring_bytes || state.ring.len() > self.shared.limits.ring_batches
            {
                let Some((oldest, bytes)) = state.ring.pop_front() else { break };
                state.used_bytes = state.used_bytes.saturating_sub(bytes);
                state.ring_start = oldest.index;
                evicted.push(oldest);
            }
            state.incarnation = view.incarnation();
            std::mem::replace(&mut state.view, view)
        };
        self.shared.wake.send_replace(());
    }

    /// Replaces the whole state with an installed snapshot. Every watcher at an earlier position receives the snapshot
    /// as its next event.
    pub fn install(&self, view: View) {
        {
            let mut state = self.shared.write();
            state.ring.clear();
            state.used_bytes = 0;
            state.ring_start = view.index();
            state.incarnation = view.incarnation();
            state.view = view;
        }
        self.shared.wake.send_replace(());
    }

    /// Ends every watcher after it has received everything that was published before. This cannot be undone.
    pub fn stop(&self) {
        self.shared.write().stopped = true;
        self.shared.wake.send_replace(());
    }

    /// Returns the newest view.
    pub fn view(&self) -> View {
        self.shared.read().view.clone()
    }

    /// Waits for a view that has applied at least this index.
    ///
    /// # Errors
    /// [`HubStopped`] if the hub was stopped before it reached the index.
    pub async fn reached(&self, index: u64) -> Result<View, HubStopped> {
        let mut wake = self.shared.wake.subscribe();
        loop {
            wake.borrow_and_update();
            {
                let state = self.shared.read();
                if state.view.index() >= index {
                    return Ok(state.view.clone());
                }
                if state.stopped {
                    return Err(HubStopped);
                }
            }
            wake.changed().await.map_err(|_| HubStopped)?;
        }
    }

    /// Creates a watcher for a daemon component. It does not count toward the limit.
    pub fn watch(&self, from: WatchFrom) -> Watcher {
        Watcher::new(self.shared.clone(), from, None)
    }

    /// Creates a watcher on behalf of a client. It counts toward the limit until it is dropped.
    pub fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        let limit = self.shared.limits.client_watchers;
        let permit = self
            .shared
            .client_watchers
            .try_update(Ordering::AcqRel, Ordering::Acquire, |count| (count < limit).then_some(count + 1));
        match permit {
            Ok(_) => Ok(Watcher::new(self.shared.clone(), from, Some(ClientPermit(self.shared.clone())))),
            Err(_) => Err(TooManyWatchers { limit }),
        }
    }

    /// Returns the current number of client watchers.
    pub fn client_watchers(&self) -> usize {
        self.shared.client_watchers.load(Ordering::Acquire)
    }
}

impl Drop for Hub {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Counts a client's watcher until it is dropped.
struct ClientPermit(Arc<Shared>);

impl Drop for ClientPermit {
    fn drop(&mut self) {
        self.0.client_watchers.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The receiving side of a watch.
pub struct Watcher {
    shared: Arc<Shared>,
    wake: watch::Receiver<()>,
    /// Everything up to here was delivered, or is known from the cursor.
    position: Cursor,
    /// Whether the next event must be a snapshot.
    needs_snapshot: bool,
    _permit: Option<ClientPermit>,
}

enum Step {
    Deliver(Event),
    Wait,
    End,
}

impl Watcher {
    fn new(shared: Arc<Shared>, from: WatchFrom, permit: Option<ClientPermit>) -> Self {
        let wake = shared.wake.subscribe();
        let (position, needs_snapshot) = {
            let state = shared.read();
            match from {
                WatchFrom::Now => (Cursor { incarnation: state.incarnation, index: state.view.index() }, true),
                WatchFrom::After(cursor) => {
                    // A node that has not applied the first `ClusterMeta` yet does not know its incarnation, and waits for the position.
                    let behind = state.incarnation == 0 && cursor.index > state.view.index();
                    (cursor, cursor.incarnation != state.incarnation && !behind)
                }
            }
        };
        Watcher { shared, wake, position, needs_snapshot, _permit: permit }
    }

    /// Returns the next event, or `None` once the store has stopped and all earlier events have been delivered.
    ///
    /// Cancel safe: a dropped call loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            // Marked as seen before `step` reads the state, so that anything published after it ends the wait.
            self.wake.borrow_and_update();
            match self.step() {
                Step::Deliver(event) => return Some(event),
                Step::End => return None,
                Step::Wait => self.wake.changed().await.ok()?,
            }
        }
    }

    /// Returns the next event if one is already available.
    pub fn try_next(&mut self) -> Option<Event> {
        match self.step() {
            Step::Deliver(event) => Some(event),
            Step::Wait | Step::End => None,
        }
    }

    /// Returns the position after the last event, from which another watcher can resume.
    pub fn cursor(&self) -> Cursor {
        self.position
    }

    fn step(&mut self) -> Step {
        let shared = self.shared.clone();
        let state = shared.read();
        if self.needs_snapshot || self.has_missed_changes(&state) {
            self.needs_snapshot = false;
            self.position = Cursor { incarnation: state.incarnation, index: state.view.index() };
            return Step::Deliver(Event::Snapshot(state.view.clone()));
        }
        let next = state.ring.partition_point(|(batch, _)| batch.index <= self.position.index);
        if let Some((batch, _)) = state.ring.get(next) {
            self.position = Cursor { incarnation: state.incarnation, index: batch.index };
            return Step::Deliver(Event::Batch(batch.clone()));
        }
        if state.view.index() >= self.position.index {
            // Entries without changes also advance the position. Otherwise it could drop out of the ring buffer even
            // though no change was missed.
            self.position = Cursor { incarnation: state.incarnation, index: state.view.index() };
        }
        if state.stopped { Step::End } else { Step::Wait }
    }

    fn has_missed_changes(&self, state: &State) -> bool {
        let other_incarnation =
            self.position.incarnation != 0 && state.incarnation != 0 && self.position.incarnation != state.incarnation;
        // Installing a snapshot sets `ring_start` to the snapshot's index, so a watcher at or after that index has missed
        // nothing.
        other_incarnation || self.position.index < state.ring_start
    }
}

#[cfg(test)]
mod tests;
