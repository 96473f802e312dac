//! Checks that watchers miss no change when they resume from their cursor on another node.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use jaco_state::{Cursor, Event, Store, View, WatchFrom, Watcher};
use jaco_types::NodeId;

use crate::invariant::{Failure, Invariant};
use crate::model::Model;
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::world::World;

type Key = (u32, Arc<str>);

/// One watcher, with the state built from all its events.
pub(crate) struct Watch {
    number: usize,
    on: Option<(NodeId, Watcher)>,
    cursor: Option<Cursor>,
    known: BTreeMap<Key, (u64, Bytes)>,
    batches: u64,
    /// The index at which its state was last compared.
    compared: u64,
}

fn contents(view: &View) -> BTreeMap<Key, (u64, Bytes)> {
    let record =
        |record: &Arc<jaco_state::Record>| ((record.kind, record.key.clone()), (record.version, record.body.clone()));
    view.records().map(record).collect()
}

impl Watch {
    /// Creates a watcher that is not attached to a node yet.
    pub(crate) fn new(number: usize) -> Self {
        Watch { number, on: None, cursor: None, known: BTreeMap::new(), batches: 0, compared: 0 }
    }

    /// Detaches from the current node, and keeps the cursor.
    pub(crate) fn detach(&mut self) {
        if let Some((_, watcher)) = self.on.take() {
            self.cursor = Some(watcher.cursor());
        }
    }

    /// Returns the node that the watcher is attached to.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.on.as_ref().map(|(node, _)| *node)
    }

    /// Returns the number of batches received.
    pub(crate) fn batches(&self) -> u64 {
        self.batches
    }

    /// Applies all pending events, and compares the resulting state with the history.
    ///
    /// # Errors
    /// A change is missing, or the state differs.
    pub(crate) fn follow(&mut self, world: &World, model: &Model, random: &Random) -> Result<(), Failure> {
        if self.on.is_none() {
            let Some((node, member)) = random.pick(&world.members()) else { return Ok(()) };
            let from = self.cursor.filter(|cursor| cursor.index > 0).map_or(WatchFrom::Now, WatchFrom::After);
            world.trace.note(format_args!("watcher {} goes to node {node} from {from:?}", self.number));
            self.on = Some((node, member.store.watch(from)));
        }
        let Some((_, watcher)) = &mut self.on else { return Ok(()) };
        while let Some(event) = watcher.try_next() {
            match event {
                Event::Snapshot(view) => self.known = contents(&view),
                Event::Batch(batch) => {
                    self.batches += 1;
                    if world.is_broken(Sabotage::LostChanges) && self.batches.is_multiple_of(50) {
                        continue;
                    }
                    for change in &batch.changes {
                        let key = (change.kind, change.key.clone());
                        let had = self.known.get(&key).map(|(version, _)| *version);
                        let expected = change.before.as_ref().map(|record| record.version);
                        if had != expected {
                            return Err(Invariant::NoMissedChange.violated(format!(
                                "watcher {} misses a change of {} before index {}: \
                                 it knows {had:?}, and it was {expected:?}",
                                self.number, change.key, batch.index
                            )));
                        }
                        match &change.after {
                            Some(record) => self.known.insert(key, (record.version, record.body.clone())),
                            None => self.known.remove(&key),
                        };
                    }
                }
            }
        }
        let index = watcher.cursor().index;
        let Some(view) = model.view_at(index).filter(|_| index != self.compared) else { return Ok(()) };
        self.compared = index;
        if contents(view) != self.known {
            return Err(Invariant::NoMissedChange
                .violated(format!("watcher {} has the wrong state at index {index}", self.number)));
        }
        Ok(())
    }
}
