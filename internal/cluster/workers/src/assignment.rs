//! Tracks what a worker has, and finds the difference that a change makes. Does no I/O.
//!
//! An assignment is a tree of [parts](Part). Only those with a changed topic are selected again, so the cost of an update
//! depends on the size of a deployment or a network, and not on that of the assignment or the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jaco_state::View;
use jaco_types::{DataKey, Kind, Node};

use crate::scope::{Candidates, Scope};
use crate::selection::{Assigned, Part};
use crate::topics::Topic;

/// A kind number and a key.
type Key = (u32, Arc<str>);

/// The records that one worker has been sent.
#[derive(Default)]
pub(crate) struct Assignment {
    root: Part,
    /// Each topic that a part names, with the number of parts that do, and its own part.
    topics: BTreeMap<Topic, (usize, Part)>,
    /// The newest data key, from which the worker's key is derived.
    epoch: Option<u64>,
}

/// What an update changes.
#[derive(Default)]
pub(crate) struct Difference {
    pub(crate) changed: BTreeMap<Key, Assigned>,
    pub(crate) removed: BTreeSet<Key>,
    pub(crate) new_topics: BTreeSet<Topic>,
    pub(crate) dropped_topics: BTreeSet<Topic>,
}

fn owned_key(assigned: &Assigned) -> Key {
    (assigned.record.kind, Arc::clone(&assigned.record.key))
}

fn needs_no_update(own: &Assigned, sent: &Assigned) -> bool {
    // Transactions rewrite these two kinds to conflict with each other, which concerns no worker.
    let is_lock = own.record.kind == Kind::DataKey as u32
        || (own.record.kind == Kind::AddressBlock as u32 && own.record.body == sent.record.body);
    (is_lock || own.record.version == sent.record.version)
        && (&own.services, own.has_routes) == (&sent.services, sent.has_routes)
}

impl Assignment {
    /// Brings the assignment up to `view`. `changed` must have the topics of all changes since the previous update.
    pub(crate) fn update(
        &mut self,
        view: &View,
        worker: &Node,
        candidates: &Candidates,
        changed: &BTreeSet<Topic>,
    ) -> Difference {
        let epoch = Some(view.list::<DataKey>().last().map_or(0, |key| key.epoch));
        let has_new_key = std::mem::replace(&mut self.epoch, epoch) != epoch;
        let mut update = Update { view, worker, topics: &mut self.topics, difference: Difference::default() };
        if has_new_key || changed.iter().any(|topic| !topic.has_records()) {
            let root = Part::of_scope(view, &Scope::of(view, worker, candidates));
            update.replace(&self.root, &root);
            self.root = root;
        }
        changed.iter().for_each(|topic| update.select_again(topic));
        let mut difference = update.difference;

        // A record can be in several parts, or move between them.
        let parts = || self.topics.values().map(|(_, part)| part).chain([&self.root]);
        let is_held = |(kind, key): &Key| parts().any(|part| part.get((*kind, key)).is_some());
        difference.removed.retain(|key| !is_held(key));
        difference.changed.retain(|key, _| !difference.removed.contains(key));
        if has_new_key {
            difference.changed.extend(parts().flat_map(|part| &part.records).map(|own| (owned_key(own), own.clone())));
        }
        difference
    }
}

struct Update<'a> {
    view: &'a View,
    worker: &'a Node,
    topics: &'a mut BTreeMap<Topic, (usize, Part)>,
    difference: Difference,
}

impl Update<'_> {
    fn select_again(&mut self, topic: &Topic) {
        let Some((_, held)) = self.topics.get_mut(topic) else { return };
        let (old, new) = (std::mem::take(held), Part::of_topic(self.view, self.worker.id, topic));
        self.replace(&old, &new);
        // No part names its own topic, even indirectly, so the entry still exists.
        if let Some((_, held)) = self.topics.get_mut(topic) {
            *held = new;
        }
    }

    fn replace(&mut self, old: &Part, new: &Part) {
        let changed =
            new.records.iter().filter(|own| !old.get(own.key()).is_some_and(|sent| needs_no_update(own, sent)));
        self.difference.changed.extend(changed.map(|own| (owned_key(own), own.clone())));
        self.difference.removed.extend(old.records.iter().filter(|sent| new.get(sent.key()).is_none()).map(owned_key));
        new.topics.iter().filter(|topic| old.topics.binary_search(topic).is_err()).for_each(|topic| self.hold(topic));
        old.topics
            .iter()
            .filter(|topic| new.topics.binary_search(topic).is_err())
            .for_each(|topic| self.release(topic));
    }

    fn hold(&mut self, topic: &Topic) {
        if let Some((users, _)) = self.topics.get_mut(topic) {
            *users += 1;
            return;
        }
        let part = Part::of_topic(self.view, self.worker.id, topic);
        self.replace(&Part::default(), &part);
        self.topics.insert(topic.clone(), (1, part));
        self.difference.dropped_topics.remove(topic);
        self.difference.new_topics.insert(topic.clone());
    }

    fn release(&mut self, topic: &Topic) {
        let Some((users, part)) = self.topics.get_mut(topic) else { return };
        *users -= 1;
        if *users > 0 {
            return;
        }
        let part = std::mem::take(part);
        self.topics.remove(topic);
        self.replace(&part, &Part::default());
        self.difference.new_topics.remove(topic);
        self.difference.dropped_topics.insert(topic.clone());
    }
}
