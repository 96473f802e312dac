//! Tracks which assignment streams subscribe to which topics, and which of their topics have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use jaco_state::{Store, View};
use jaco_types::{Deployment, DeploymentRevision, NodeId};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::assignment::Difference;
use crate::scope::Candidates;
use crate::topics::Topic;

/// The open streams. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Subscriptions(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// The streams have been told of every change up to this view. Absent without streams, so that it keeps no old
    /// records in memory.
    view: Option<View>,
    candidates: Arc<OnceLock<Candidates>>,
    by_topic: BTreeMap<Topic, BTreeSet<u64>>,
    streams: BTreeMap<u64, Stream>,
    /// The ID of each worker's newest stream, and the token that ends it.
    newest: BTreeMap<NodeId, (u64, CancellationToken)>,
    last_id: u64,
}

struct Stream {
    changed: BTreeSet<Topic>,
    wake: Arc<Notify>,
}

/// A view, and the topics of a stream that have changed since its previous one.
pub(crate) struct Changes {
    pub(crate) view: View,
    pub(crate) topics: BTreeSet<Topic>,
    candidates: Arc<OnceLock<Candidates>>,
}

impl Changes {
    pub(crate) fn candidates(&self) -> &Candidates {
        self.candidates.get_or_init(|| Candidates::of(&self.view))
    }
}

/// One stream's entry. It is removed when this is dropped.
pub(crate) struct Subscription {
    all: Subscriptions,
    id: u64,
    node: NodeId,
    topics: BTreeSet<Topic>,
    /// Notified after a change to one of the topics.
    pub(crate) changed: Arc<Notify>,
    /// Canceled when the worker opens another stream, which limits each worker to one.
    pub(crate) replaced: CancellationToken,
}

impl Table {
    fn advance(&mut self, view: &View) {
        let before = self.view.replace(view.clone()).unwrap_or_else(|| view.clone());
        if !view.shares::<Deployment>(&before) || !view.shares::<DeploymentRevision>(&before) {
            self.candidates = Arc::default();
        }
        let changes = view.changes_since(&before);
        for topic in BTreeSet::from_iter(changes.iter().flat_map(|change| Topic::of_change(view, change))) {
            for id in self.by_topic.get(&topic).into_iter().flatten() {
                self.streams.get_mut(id).into_iter().for_each(|stream| stream.mark(&topic));
            }
        }
    }

    fn unsubscribe(&mut self, id: u64, topic: &Topic) {
        if self.by_topic.get_mut(topic).is_some_and(|subscribers| subscribers.remove(&id) && subscribers.is_empty()) {
            self.by_topic.remove(topic);
        }
    }
}

impl Stream {
    fn mark(&mut self, topic: &Topic) {
        if !self.changed.contains(topic) {
            self.changed.insert(topic.clone());
            self.wake.notify_one();
        }
    }
}

impl Subscriptions {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn open(&self, node: NodeId) -> Subscription {
        let (mut table, replaced, changed) = (self.table(), CancellationToken::new(), Arc::new(Notify::new()));
        table.last_id += 1;
        let id = table.last_id;
        if let Some((_, older)) = table.newest.insert(node, (id, replaced.clone())) {
            older.cancel();
        }
        table.streams.insert(id, Stream { changed: BTreeSet::new(), wake: Arc::clone(&changed) });
        Subscription { all: self.clone(), id, node, topics: BTreeSet::new(), changed, replaced }
    }

    /// Wakes the streams whose topics have changed in the store.
    pub(crate) fn notify(&self, store: &dyn Store) {
        let mut table = self.table();
        if !table.streams.is_empty() {
            table.advance(&store.view());
        }
    }
}

impl Subscription {
    /// Returns the store's current view, and forgets the changes that lead to it.
    pub(crate) fn take_changes(&self, store: &dyn Store) -> Changes {
        let mut table = self.all.table();
        // Read with the lock held, so that the table never goes back to an older view.
        let view = store.view();
        table.advance(&view);
        let topics = table.streams.get_mut(&self.id).map(|stream| std::mem::take(&mut stream.changed));
        Changes { view, topics: topics.unwrap_or_default(), candidates: Arc::clone(&table.candidates) }
    }

    /// Follows the topics of an assignment that was updated to `view`.
    pub(crate) fn follow(&mut self, view: &View, Difference { new_topics, dropped_topics, .. }: Difference) {
        let table = &mut *self.all.table();
        for topic in dropped_topics {
            table.unsubscribe(self.id, &topic);
            self.topics.remove(&topic);
        }
        let may_have_missed = table.view.as_ref().is_some_and(|newest| newest.index() > view.index());
        for topic in new_topics {
            table.by_topic.entry(topic.clone()).or_default().insert(self.id);
            if let Some(stream) = table.streams.get_mut(&self.id).filter(|_| may_have_missed) {
                stream.mark(&topic);
            }
            self.topics.insert(topic);
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let table = &mut *self.all.table();
        self.topics.iter().for_each(|topic| table.unsubscribe(self.id, topic));
        table.streams.remove(&self.id);
        if table.newest.get(&self.node).is_some_and(|(id, _)| *id == self.id) {
            table.newest.remove(&self.node);
        }
        if table.streams.is_empty() {
            (table.view, table.candidates) = Default::default();
        }
    }
}
