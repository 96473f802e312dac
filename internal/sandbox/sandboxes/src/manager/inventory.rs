//! Tracks a node's sandbox containers, and decides which to remove and which to start. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jaco_state::View;
use jaco_types::{NodeId, Sandbox, SandboxId, UserError};
use tokio::sync::Semaphore;

use crate::error::Unavailable;
use crate::machine::{SandboxInfo, SandboxSpec};
use crate::template::Template;

/// The maximum number of sandbox containers on a node, including pooled containers.
const MAX_CONTAINERS: u32 = 500;
/// The first sandbox UID: above those that systems assign, and below the ranges for user namespaces.
const FIRST_UID: u32 = 70_000;
/// The maximum number of concurrent connections to one agent.
pub(super) const MAX_CONNECTIONS: usize = 128;
/// How long a container that is reserved (*offered*) for a new sandbox waits for its record in the cluster state. The
/// requesting node has timed out by then.
const OFFER_TTL: Duration = Duration::from_secs(60);
/// How long a container from before the daemon's restart waits for its record, from the moment this node's cluster
/// state is known to be current.
const LEFTOVER_TTL: Duration = Duration::from_secs(3);
/// The delay before retrying a template that failed.
const FAILURE_RETRY_DELAY: Duration = Duration::from_secs(10);
/// The maximum number of concurrent starts to fill a pool.
const MAX_CONCURRENT_FILLS: usize = 2;

/// The lifecycle state of a container. Transitions only go from an earlier variant to a later one.
#[derive(Debug, Clone)]
pub(super) enum ContainerState {
    Pool(Template),
    /// An earlier run of the daemon started the container, and the view may be too old to include its record.
    Leftover,
    /// The container waits for its record until this time on the monotonic clock.
    Offered(Duration),
    /// The container's record has been seen.
    Recorded,
    Removal,
}

impl ContainerState {
    pub(super) fn offered_at(now: Duration) -> ContainerState {
        ContainerState::Offered(now + OFFER_TTL)
    }
}

#[derive(Debug)]
pub(super) struct TrackedContainer {
    pub(super) info: SandboxInfo,
    pub(super) state: ContainerState,
    pub(super) connections: Arc<Semaphore>,
    /// Whether Docker is removing the container.
    pub(super) is_removing: bool,
    /// Whether the container has ever had a record. Only then is its output stored.
    pub(super) has_had_record: bool,
}

#[derive(Debug, Default)]
pub(super) struct Inventory {
    pub(super) tracked: BTreeMap<SandboxId, TrackedContainer>,
    /// Containers that are being started.
    pub(super) starting: BTreeMap<SandboxId, SandboxSpec>,
    /// The keys of the templates whose pools are being filled, once per container.
    pub(super) filling: Vec<String>,
    /// The templates whose images are present on this node.
    pub(super) prepared: Vec<Template>,
    /// The failed templates, by key, each with the reason and the time of the failure.
    pub(super) failures: BTreeMap<String, (Template, String, Duration)>,
    /// Whether Docker's containers have been listed. Until then, `tracked` is incomplete.
    pub(super) is_listed: bool,
}

impl Inventory {
    pub(super) fn add(&mut self, info: SandboxInfo, state: ContainerState) {
        let connections = Arc::new(Semaphore::new(MAX_CONNECTIONS));
        self.tracked.insert(
            info.id.clone(),
            TrackedContainer { info, state, connections, is_removing: false, has_had_record: false },
        );
    }

    /// Applies a container listing from Docker. `before` holds the containers that were tracked when the listing began.
    pub(super) fn apply_listing(&mut self, listed: Vec<SandboxInfo>, before: &BTreeSet<SandboxId>) {
        for (id, tracked) in self.tracked.iter_mut().filter(|(id, _)| before.contains(*id)) {
            if !listed.iter().any(|info| info.id == *id && info.address.is_some()) {
                tracked.info.address = None;
            }
        }
        for info in listed {
            if !self.tracked.contains_key(&info.id) && !self.starting.contains_key(&info.id) {
                self.add(info, ContainerState::Leftover);
            }
        }
        self.is_listed = true;
    }

    pub(super) fn leftovers(&mut self) -> impl Iterator<Item = &mut TrackedContainer> {
        self.tracked.values_mut().filter(|tracked| matches!(tracked.state, ContainerState::Leftover))
    }

    /// Sets a short deadline for each leftover container's record. Call this once the view is current. The deadline
    /// covers a container that was offered just before the restart, whose record may still be in flight.
    pub(super) fn expire_leftovers(&mut self, now: Duration) {
        self.leftovers().for_each(|tracked| tracked.state = ContainerState::Offered(now + LEFTOVER_TTL));
    }

    /// Reserves a UID for a new container.
    pub(super) fn reserve_spec(&mut self, id: SandboxId, template: Template) -> Result<SandboxSpec, UserError> {
        let tracked = self.tracked.values().map(|tracked| tracked.info.user);
        let taken = BTreeSet::from_iter(tracked.chain(self.starting.values().map(|reserve_spec| reserve_spec.user)));
        let user = (FIRST_UID..FIRST_UID + MAX_CONTAINERS)
            .find(|user| !taken.contains(user))
            .ok_or(Unavailable::NodeLimitReached { limit: MAX_CONTAINERS })?;
        let reserve_spec = SandboxSpec { id: id.clone(), user, template };
        self.starting.insert(id, reserve_spec.clone());
        Ok(reserve_spec)
    }

    /// Permanently takes a container out of the pool.
    pub(super) fn take_warm(&mut self, template: &Template, now: Duration) -> Option<SandboxInfo> {
        let tracked = self.tracked.values_mut().find(|tracked| tracked.is_warm_for(template))?;
        tracked.state = ContainerState::offered_at(now);
        Some(tracked.info.clone())
    }

    /// Returns the containers to remove. `pooled` lists the templates for which this node keeps a pool.
    pub(super) fn removals(
        &mut self,
        view: &View,
        node: NodeId,
        pooled: &[Template],
        (now_ms, now): (u64, Duration),
    ) -> Vec<SandboxInfo> {
        let records = BTreeMap::from_iter(view.on_node::<Sandbox>(node).map(|record| (&record.id, record)));
        let mut vacancies = Vec::from_iter(pooled.iter().map(|template| (template, template.settings.pool)));
        let mut removals = Vec::new();
        for (id, tracked) in &mut self.tracked {
            let record = records.get(id);
            if record.is_some() {
                tracked.mark_recorded();
            }
            let is_wanted = match &tracked.state {
                ContainerState::Pool(pool_template) => {
                    let vacancy = vacancies
                        .iter_mut()
                        .find(|(template, remaining)| *remaining > 0 && template.is_interchangeable(pool_template));
                    vacancy.map(|(_, remaining)| *remaining -= 1).is_some()
                }
                ContainerState::Leftover => true,
                ContainerState::Offered(until) => now < *until,
                ContainerState::Recorded => record.is_some_and(|record| record.is_live(now_ms)),
                ContainerState::Removal => false,
            };
            let has_exited = tracked.info.address.is_none();
            if (has_exited || !is_wanted) && !tracked.is_removing {
                (tracked.state, tracked.is_removing) = (ContainerState::Removal, true);
                removals.push(tracked.info.clone());
            }
        }
        removals
    }

    /// Returns the templates that need work: an image pull, and a container start if the pool is not full.
    pub(super) fn pool_fills(&mut self, pooled: &[Template], now: Duration) -> Vec<Template> {
        self.prepared.retain(|prepared| pooled.iter().any(|template| template.has_same_service(prepared)));
        self.failures.retain(|_, (failed, ..)| pooled.iter().any(|template| template.is_interchangeable(failed)));
        let mut pool_fills = Vec::new();
        for template in pooled {
            let key = template.key();
            let failure = self.failures.get(&key);
            if failure.is_some_and(|(.., at)| now < *at + FAILURE_RETRY_DELAY) {
                continue;
            }
            let warm = self.tracked.values().filter(|tracked| tracked.is_warm_for(template)).count();
            let missing = (template.settings.pool as usize).saturating_sub(warm);
            // Make only one attempt for a new or failed template, which shows whether it works at all.
            let wanted =
                if self.is_prepared(template) && failure.is_none() { missing.min(MAX_CONCURRENT_FILLS) } else { 1 };
            for _ in self.filling.iter().filter(|other| **other == key).count()..wanted {
                self.filling.push(key.clone());
                pool_fills.push(template.clone());
            }
        }
        pool_fills
    }

    pub(super) fn is_prepared(&self, template: &Template) -> bool {
        self.prepared.iter().any(|prepared| prepared.has_same_service(template))
    }

    /// Returns the records of sandboxes that should be running here, but whose container is gone.
    pub(super) fn lost<'a>(&self, view: &'a View, node: NodeId, now_ms: u64) -> Vec<&'a Sandbox> {
        let is_running = |id: &SandboxId| {
            self.tracked.get(id).is_some_and(|tracked: &TrackedContainer| tracked.info.address.is_some())
        };
        let is_lost = |record: &&Sandbox| self.is_listed && record.is_live(now_ms) && !is_running(&record.id);
        view.on_node::<Sandbox>(node).filter(is_lost).collect()
    }
}

impl TrackedContainer {
    pub(super) fn mark_recorded(&mut self) {
        if matches!(self.state, ContainerState::Leftover | ContainerState::Offered(_)) {
            (self.state, self.has_had_record) = (ContainerState::Recorded, true);
        }
    }

    pub(super) fn is_warm_for(&self, template: &Template) -> bool {
        self.info.address.is_some()
            && matches!(&self.state, ContainerState::Pool(pool_template) if pool_template.is_interchangeable(template))
    }
}
