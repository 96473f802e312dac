//! Tracks which assignment streams are waiting for which topics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_types::NodeId;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::topics::Topic;

/// The open streams. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Subscriptions(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    by_topic: BTreeMap<Topic, BTreeMap<u64, Arc<Notify>>>,
    /// The ID of each worker's newest stream, and the token that ends it.
    newest: BTreeMap<NodeId, (u64, CancellationToken)>,
    last_id: u64,
}

/// One stream's topics. They are removed when this is dropped.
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

impl Subscriptions {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn open(&self, node: NodeId) -> Subscription {
        let (mut table, replaced) = (self.table(), CancellationToken::new());
        table.last_id += 1;
        let id = table.last_id;
        if let Some((_, older)) = table.newest.insert(node, (id, replaced.clone())) {
            older.cancel();
        }
        Subscription { all: self.clone(), id, node, topics: BTreeSet::new(), changed: Arc::default(), replaced }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table().newest.is_empty()
    }

    pub(crate) fn notify(&self, topics: &BTreeSet<Topic>) {
        let table = self.table();
        let subscribers = topics.iter().filter_map(|topic| table.by_topic.get(topic)).flat_map(BTreeMap::values);
        subscribers.for_each(|changed| changed.notify_one());
    }
}

impl Subscription {
    /// Replaces the topics. Returns whether one of them is new.
    pub(crate) fn set(&mut self, topics: BTreeSet<Topic>) -> bool {
        let by_topic = &mut self.all.table().by_topic;
        for topic in self.topics.difference(&topics) {
            let Some(subscribers) = by_topic.get_mut(topic) else { continue };
            subscribers.remove(&self.id);
            if subscribers.is_empty() {
                by_topic.remove(topic);
            }
        }
        for topic in topics.difference(&self.topics) {
            by_topic.entry(topic.clone()).or_default().insert(self.id, Arc::clone(&self.changed));
        }
        let has_new = !topics.is_subset(&self.topics);
        self.topics = topics;
        has_new
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.set(BTreeSet::new());
        let newest = &mut self.all.table().newest;
        if newest.get(&self.node).is_some_and(|(id, _)| *id == self.id) {
            newest.remove(&self.node);
        }
    }
}
