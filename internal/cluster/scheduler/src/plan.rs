//! Runs the leader's planning pass: finds the deployments that may need changes, and plans them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::{Change, Transaction, View};
use jaco_types::{
    Component, Deployment, DeploymentName, DeploymentRevision, ExclusiveSlot, Job, Kind, NodeId, NodeMark, NodeStatus,
    ReplicaDesired, ReplicaId, ReplicaObserved, ReplicatedVolume, Rollout, VolumeCopy,
};

use crate::cluster::Cluster;
use crate::counters::OrphanedCounters;
use crate::deployment::{DeploymentPlan, plan_deployment};
use crate::draft::remove_orphans;
use crate::facts::Facts;
use crate::pass::Pass;
use crate::resources::{Load, Reservation};
use crate::socket_peers::may_have_peers;
use crate::unused_slots::UnusedSlots;

/// The changes that the leader proposes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Each transaction belongs to one deployment, except the last, which may clean up revision counters or the lock
    /// records (slots) of exclusive replicas. If one is rejected, the others therefore remain valid. The next pass does
    /// the rest, and its view must have reached the index of the rejection. Empty if there is nothing to do.
    pub transactions: Vec<Transaction>,
    /// When to plan again if nothing changes earlier, on the clock of [`Facts::now`]. A lease or a timer expires at
    /// that point.
    pub next_pass_at: Option<Duration>,
}

/// Plans all changes that the leader of `term` must make in this view. Pure and deterministic, and examines every
/// deployment.
///
/// The leader must plan again at [`Plan::next_pass_at`], and after any change to a deployment, a node, a node's status,
/// schedulability, `NodeMark` or drain or removal request, a desired or observed replica, a volume copy, a replicated
/// volume, an exclusive slot or the [`Facts`].
pub fn plan(view: &View, term: u64, facts: &Facts) -> Plan {
    Planner::new().plan_with(view, term, facts)
}

/// Plans a sequence of views incrementally, at a cost that depends on how much changed between them.
///
/// The result for each view is exactly that of [`plan`]. The cached state only lets the planner skip deployments that
/// cannot need a change.
#[derive(Debug, Clone, Default)]
pub struct Planner {
    /// The view of the last pass. The fields below describe it.
    last_view: View,
    replicas: BTreeMap<DeploymentName, BTreeSet<ReplicaId>>,
    load: BTreeMap<NodeId, Load>,
    /// The deployments to plan: those that changed since the last pass, or had work left in that pass. One that only
    /// waits for its containers has none, because their reports mark it as changed.
    pub(crate) dirty: BTreeSet<DeploymentName>,
    /// The earliest timer of each deployment, on the wall clock.
    timers: BTreeMap<DeploymentName, u64>,
    last_wall_ms: u64,
    orphaned_counters: OrphanedCounters,
    unused_slots: UnusedSlots,
}

impl Planner {
    /// Creates a planner without cached state, so its first pass examines every deployment.
    pub fn new() -> Self {
        Planner::default()
    }

    /// Like [`Planner::plan_with`], with the default [`Facts`].
    pub fn plan(&mut self, view: &View, term: u64) -> Plan {
        self.plan_with(view, term, &Facts::default())
    }

    /// Plans all changes that the leader of `term` must make in this view. Views may arrive in any order, even from
    /// different stores.
    pub fn plan_with(&mut self, view: &View, term: u64, facts: &Facts) -> Plan {
        self.apply_changes(view);
        let clock_went_back = std::mem::replace(&mut self.last_wall_ms, facts.wall_ms) > facts.wall_ms;
        self.dirty.extend(
            self.timers
                .iter()
                .filter(|(_, at_ms)| clock_went_back || **at_ms <= facts.wall_ms)
                .map(|(name, _)| name.clone()),
        );
        let mut cluster = Cluster::new(view, &self.load, facts);
        let pass = Pass { view, term, facts };
        let replication = crate::replication::plan(&pass, &cluster);
        let mut plan = Plan { transactions: replication.transactions, next_pass_at: None };
        let mut dirty = replication.rescheduled;
        for name in &std::mem::take(&mut self.dirty) - &dirty {
            let ids = self.replicas.get(&name).into_iter().flatten();
            let existing: Vec<&ReplicaDesired> = ids.filter_map(|id| view.get(id.as_str())).collect();
            let planned = match view.get::<Deployment>(name.as_str()) {
                Some(deployment) => plan_deployment(&pass, &mut cluster, deployment, &existing),
                None => DeploymentPlan {
                    transactions: remove_orphans(view, term, &name, &existing),
                    ..DeploymentPlan::default()
                },
            };
            self.timers.remove(&name);
            self.timers.extend(planned.wake_at_ms.map(|at_ms| (name.clone(), at_ms)));
            if planned.needs_another_pass || !planned.transactions.is_empty() {
                dirty.insert(name);
            }
            plan.transactions.extend(planned.transactions);
            plan.next_pass_at = [plan.next_pass_at, planned.lease_expires_at].into_iter().flatten().min();
        }
        self.dirty = dirty;
        let timer = self
            .timers
            .values()
            .chain(&replication.wake_at_ms)
            .min()
            .map(|at_ms| facts.now + Duration::from_millis(at_ms.saturating_sub(facts.wall_ms)));
        plan.next_pass_at = plan.next_pass_at.into_iter().chain(timer).min();
        plan.transactions.extend(self.orphaned_counters.plan(view, term));
        // Delete unused slots only in a pass without other changes. A replica that is waiting for its slot has no
        // record yet, and could acquire the slot in this same pass.
        if plan.transactions.is_empty() {
            plan.transactions.extend(self.unused_slots.plan(view, term, facts));
        }
        plan
    }

    /// Updates the cached state with the changes between the last view and this one.
    fn apply_changes(&mut self, view: &View) {
        let mut affects_all = false;
        let mut became_unresponsive = false;
        let mut paths_changed = false;
        let mut changed = BTreeSet::new();
        for change in view.changes_since(&self.last_view) {
            let Some(kind) = change.known_kind() else { continue };
            match kind {
                Kind::NodeStatus | Kind::NodeSchedulability
                    if view.get::<NodeStatus>(&change.key).is_some_and(NodeStatus::is_unresponsive) =>
                {
                    became_unresponsive = true
                }
                Kind::NodeSchedulability => affects_all = true,
                // The entries in `NodeStatus::details` change often, so compare only the conditions derived from them,
                // which are all that decisions depend on.
                Kind::NodeStatus => {
                    let state = |status: Option<&NodeStatus>| {
                        status.map(|status| {
                            let problems = [status.is_evicted(), status.has_memory_pressure(), status.is_log_blocked()];
                            (status.state, status.conditions(), problems)
                        })
                    };
                    affects_all |= state(change.before()) != state(change.after());
                }
                Kind::NodeMark => {
                    let data_waits = |record: Option<&NodeMark>| record.is_some_and(|record| record.data_waits);
                    affects_all |= data_waits(change.before()) != data_waits(change.after());
                }
                Kind::ExclusiveSlot => {
                    self.mark_slot_dirty(&change, view);
                    self.unused_slots.on_slot_change(&change, view);
                }
                Kind::Deployment => {
                    self.mark_dirty::<Deployment>(&change, |deployment| &deployment.name);
                    self.orphaned_counters.on_deployment_change(&change, view);
                    paths_changed |= affects_path_writers(&change, view);
                    changed.extend(change.after::<Deployment>().or(change.before()).map(|own| own.name.clone()));
                }
                Kind::RevisionCounter => self.orphaned_counters.on_counter_change(&change, view),
                Kind::DeploymentRevision => {
                    self.mark_dirty::<DeploymentRevision>(&change, |revision| &revision.deployment)
                }
                Kind::ReplicaObserved => self.mark_dirty::<ReplicaObserved>(&change, |observed| &observed.deployment),
                Kind::ReplicaDesired => {
                    self.mark_dirty::<ReplicaDesired>(&change, |replica| &replica.deployment);
                    self.track_replica(&change, view);
                    let replica = change.after::<ReplicaDesired>().or(change.before());
                    changed.extend(replica.map(|replica| replica.deployment.clone()));
                    self.unused_slots.on_replica_change(&change, view);
                }
                Kind::Rollout => self.mark_dirty::<Rollout>(&change, |rollout| &rollout.deployment),
                Kind::VolumeCopy => {
                    for copy in [change.before::<VolumeCopy>(), change.after()].into_iter().flatten() {
                        let writers = copy.writers.iter().map(|writer| &writer.deployment);
                        self.dirty.extend(writers.chain([&copy.deployment]).cloned());
                        paths_changed |= copy.is_host_path() && !copy.writers.is_empty();
                    }
                }
                Kind::ReplicatedVolume => self.mark_dirty::<ReplicatedVolume>(&change, |record| &record.deployment),
                Kind::Preview => self.mark_dirty::<jaco_types::Preview>(&change, |preview| &preview.name),
                Kind::Job => self.mark_dirty::<Job>(&change, |job| &job.deployment),
                // The table of record kinds lists the other kinds that affect scheduling, such as nodes. These may
                // affect every deployment.
                other => affects_all |= other.wakes(Component::Scheduler),
            }
        }
        if affects_all {
            self.dirty.extend(view.list::<Deployment>().map(|deployment| deployment.name.clone()));
        }
        if paths_changed {
            self.mark_path_users_dirty(view);
        }
        // These deployments follow each other's replicas.
        if changed.iter().any(|name| may_have_peers(view, name) || may_have_peers(&self.last_view, name)) {
            let names = view.list::<Deployment>().map(|deployment| &deployment.name);
            self.dirty.extend(names.filter(|name| may_have_peers(view, name)).cloned());
        }
        if became_unresponsive {
            self.mark_unresponsive_dirty(view);
        }
        self.last_view = view.clone();
    }

    /// Marks the deployments that mount host paths as dirty, because their placement depends on the paths that other
    /// deployments write to.
    fn mark_path_users_dirty(&mut self, view: &View) {
        for deployment in view.list::<Deployment>() {
            let mut services = view.active_spec(&deployment.name).into_iter().flat_map(|spec| spec.services.values());
            if services.any(|service| service.data_paths().next().is_some()) {
                self.dirty.insert(deployment.name.clone());
            }
        }
    }

    /// Marks the deployments with replicas on unresponsive nodes as dirty. Such nodes offer no new capacity, so no
    /// other deployment is affected.
    fn mark_unresponsive_dirty(&mut self, view: &View) {
        for status in view.list::<NodeStatus>().filter(|status| status.is_unresponsive()) {
            self.dirty.extend(view.on_node::<ReplicaDesired>(status.id).map(|replica| replica.deployment.clone()));
        }
    }

    fn mark_dirty<T: jaco_types::Stored>(&mut self, change: &Change, deployment_of: impl Fn(&T) -> &DeploymentName) {
        let names = [change.before::<T>(), change.after::<T>()].into_iter().flatten().map(deployment_of);
        self.dirty.extend(names.cloned());
    }

    /// Marks the deployment of a slot's replica as dirty. A replica that is waiting for its slot may not exist yet, but
    /// its deployment is then dirty anyway.
    fn mark_slot_dirty(&mut self, change: &Change, view: &View) {
        let slots = [change.before::<ExclusiveSlot>(), change.after::<ExclusiveSlot>()];
        let replicas = slots.into_iter().flatten().filter_map(|slot| view.get::<ReplicaDesired>(slot.replica.as_str()));
        self.dirty.extend(replicas.map(|replica| replica.deployment.clone()));
    }

    fn track_replica(&mut self, change: &Change, view: &View) {
        if let Some(before) = change.before::<ReplicaDesired>() {
            if let Some(ids) = self.replicas.get_mut(&before.deployment) {
                ids.remove(&before.id);
                if ids.is_empty() {
                    self.replicas.remove(&before.deployment);
                }
            }
            let reservation = Reservation::of_replica(&self.last_view, before);
            if let Some(load) = self.load.get_mut(&before.node) {
                load.remove(&reservation);
                if load.replicas == 0 {
                    self.load.remove(&before.node);
                }
            }
        }
        if let Some(after) = change.after::<ReplicaDesired>() {
            self.replicas.entry(after.deployment.clone()).or_default().insert(after.id.clone());
            self.load.entry(after.node).or_default().add(&Reservation::of_replica(view, after));
        }
    }
}

/// Whether this change deletes a deployment that has written to a host path, or changes its active revision.
fn affects_path_writers(change: &Change, view: &View) -> bool {
    let revision = |deployment: Option<&Deployment>| deployment.map(|deployment| deployment.active_revision);
    let mut writers = view.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX).flat_map(|copy| &copy.writers);
    revision(change.before()) != revision(change.after())
        && writers.any(|writer| writer.deployment.as_str() == &*change.key)
}
