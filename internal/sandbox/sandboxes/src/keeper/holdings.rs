//! Tracks a node's sandbox containers, and decides which to remove and which to start. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jaco_state::View;
use jaco_types::{NodeId, Sandbox, SandboxId, UserError};
use tokio::sync::Semaphore;

use crate::error::Unavailable;
use crate::machine::{Found, Order};
use crate::template::Template;

/// The maximum number of sandbox containers on a node, including pooled containers.
const MOST_CONTAINERS: u32 = 500;
/// The first sandbox UID: above those that systems assign, and below the ranges for user namespaces.
const FIRST_USER: u32 = 70_000;
/// The maximum number of concurrent connections to one agent.
pub(super) const MOST_CONNECTIONS: usize = 128;
/// How long an offered container waits for its record. The requesting node has timed out by then.
const OFFER_LIFE: Duration = Duration::from_secs(60);
/// How long a leftover container waits for its record, from the moment the view is known to be current.
const LEFTOVER_LIFE: Duration = Duration::from_secs(3);
/// The delay before retrying a template that failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The maximum number of concurrent starts to fill a pool.
const FILLS_AT_ONCE: usize = 2;

/// The purpose of a container. It only ever moves down this list.
#[derive(Debug, Clone)]
pub(super) enum Purpose {
    Pool(Template),
    /// An earlier run of the daemon started the container, and the view may be too old to include its record.
    Leftover,
    /// The container waits for its record until this time on the monotonic clock.
    Offered(Duration),
    /// The container's record has been seen.
    Recorded,
    Removal,
}

impl Purpose {
    pub(super) fn offered_at(now: Duration) -> Purpose {
        Purpose::Offered(now + OFFER_LIFE)
    }
}

#[derive(Debug)]
pub(super) struct Held {
    pub(super) found: Found,
    pub(super) purpose: Purpose,
    pub(super) connections: Arc<Semaphore>,
    /// Whether Docker is removing the container.
    pub(super) is_going: bool,
    /// Whether the container has ever had a record. Only then is its output stored.
    pub(super) has_had_record: bool,
}

#[derive(Debug, Default)]
pub(super) struct Holdings {
    pub(super) held: BTreeMap<SandboxId, Held>,
    /// Containers that are being started.
    pub(super) starting: BTreeMap<SandboxId, Order>,
    /// The keys of the templates whose pools are being filled, once per container.
    pub(super) filling: Vec<String>,
    /// The templates whose images are present on this node.
    pub(super) prepared: Vec<Template>,
    /// The failed templates, by key, each with the reason and the time of the failure.
    pub(super) failures: BTreeMap<String, (Template, String, Duration)>,
    /// Whether Docker's containers have been listed. Until then, `tracked` is incomplete.
    pub(super) is_listed: bool,
}

impl Holdings {
    pub(super) fn add(&mut self, found: Found, purpose: Purpose) {
        let connections = Arc::new(Semaphore::new(MOST_CONNECTIONS));
        self.held
            .insert(found.id.clone(), Held { found, purpose, connections, is_going: false, has_had_record: false });
    }

    /// Applies a container listing from Docker. `before` holds the containers that were tracked when the listing began.
    pub(super) fn take_listing(&mut self, listed: Vec<Found>, before: &BTreeSet<SandboxId>) {
        for (id, held) in self.held.iter_mut().filter(|(id, _)| before.contains(*id)) {
            if !listed.iter().any(|found| found.id == *id && found.address.is_some()) {
                held.found.address = None;
            }
        }
        for found in listed {
            if !self.held.contains_key(&found.id) && !self.starting.contains_key(&found.id) {
                self.add(found, Purpose::Leftover);
            }
        }
        self.is_listed = true;
    }

    pub(super) fn leftovers(&mut self) -> impl Iterator<Item = &mut Held> {
        self.held.values_mut().filter(|held| matches!(held.purpose, Purpose::Leftover))
    }

    /// Call this once the view is current. A leftover may have been offered just before the restart, with its record
    /// still being written.
    pub(super) fn limit_leftovers(&mut self, now: Duration) {
        self.leftovers().for_each(|held| held.purpose = Purpose::Offered(now + LEFTOVER_LIFE));
    }

    /// Reserves a UID for a new container.
    pub(super) fn order(&mut self, id: SandboxId, template: Template) -> Result<Order, UserError> {
        let held = self.held.values().map(|held| held.found.user);
        let taken = BTreeSet::from_iter(held.chain(self.starting.values().map(|order| order.user)));
        let user = (FIRST_USER..FIRST_USER + MOST_CONTAINERS)
            .find(|user| !taken.contains(user))
            .ok_or(Unavailable::NodeIsFull { limit: MOST_CONTAINERS })?;
        let order = Order { id: id.clone(), user, template };
        self.starting.insert(id, order.clone());
        Ok(order)
    }

    /// Permanently takes a container out of the pool.
    pub(super) fn take_warm(&mut self, template: &Template, now: Duration) -> Option<Found> {
        let held = self.held.values_mut().find(|held| held.is_warm_for(template))?;
        held.purpose = Purpose::offered_at(now);
        Some(held.found.clone())
    }

    /// Returns the containers to remove. `pooled` lists the templates for which this node keeps a pool.
    pub(super) fn removals(
        &mut self,
        view: &View,
        node: NodeId,
        pooled: &[Template],
        (now_ms, now): (u64, Duration),
    ) -> Vec<Found> {
        let records = BTreeMap::from_iter(view.on_node::<Sandbox>(node).map(|record| (&record.id, record)));
        let mut room = Vec::from_iter(pooled.iter().map(|template| (template, template.settings.pool)));
        let mut removals = Vec::new();
        for (id, held) in &mut self.held {
            let record = records.get(id);
            if record.is_some() {
                held.note_record();
            }
            let is_wanted = match &held.purpose {
                Purpose::Pool(own) => {
                    let place = room.iter_mut().find(|(template, left)| *left > 0 && template.is_like(own));
                    place.map(|(_, left)| *left -= 1).is_some()
                }
                Purpose::Leftover => true,
                Purpose::Offered(until) => now < *until,
                Purpose::Recorded => record.is_some_and(|record| record.is_live(now_ms)),
                Purpose::Removal => false,
            };
            let has_ended = held.found.address.is_none();
            if (has_ended || !is_wanted) && !held.is_going {
                (held.purpose, held.is_going) = (Purpose::Removal, true);
                removals.push(held.found.clone());
            }
        }
        removals
    }

    /// Returns the templates that need work: an image pull, and a container start if the pool is not full.
    pub(super) fn fills(&mut self, pooled: &[Template], now: Duration) -> Vec<Template> {
        self.prepared.retain(|prepared| pooled.iter().any(|template| template.has_service_of(prepared)));
        self.failures.retain(|_, (failed, ..)| pooled.iter().any(|template| template.is_like(failed)));
        let mut fills = Vec::new();
        for template in pooled {
            let key = template.key();
            let failure = self.failures.get(&key);
            if failure.is_some_and(|(.., at)| now < *at + FAILURE_PAUSE) {
                continue;
            }
            let warm = self.held.values().filter(|held| held.is_warm_for(template)).count();
            let lacking = (template.settings.pool as usize).saturating_sub(warm);
            // A single attempt shows whether the template works at all.
            let wanted = if self.is_prepared(template) && failure.is_none() { lacking.min(FILLS_AT_ONCE) } else { 1 };
            for _ in self.filling.iter().filter(|other| **other == key).count()..wanted {
                self.filling.push(key.clone());
                fills.push(template.clone());
            }
        }
        fills
    }

    pub(super) fn is_prepared(&self, template: &Template) -> bool {
        self.prepared.iter().any(|prepared| prepared.has_service_of(template))
    }

    /// Returns the records of sandboxes that should be running here, but whose container is gone.
    pub(super) fn lost<'a>(&self, view: &'a View, node: NodeId, now_ms: u64) -> Vec<&'a Sandbox> {
        let runs = |id: &SandboxId| self.held.get(id).is_some_and(|held: &Held| held.found.address.is_some());
        let is_lost = |record: &&Sandbox| self.is_listed && record.is_live(now_ms) && !runs(&record.id);
        view.on_node::<Sandbox>(node).filter(is_lost).collect()
    }
}

impl Held {
    pub(super) fn note_record(&mut self) {
        if matches!(self.purpose, Purpose::Leftover | Purpose::Offered(_)) {
            (self.purpose, self.has_had_record) = (Purpose::Recorded, true);
        }
    }

    pub(super) fn is_warm_for(&self, template: &Template) -> bool {
        self.found.address.is_some() && matches!(&self.purpose, Purpose::Pool(own) if own.is_like(template))
    }
}
