//! Runs the leader's planning pass: finds the deployments that may need changes, and plans them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::{Change, Transaction, View};
use jaco_types::{
    Component, Deployment, DeploymentName, DeploymentRevision, DeploymentStatus, ExclusiveSlot, Job, Kind, NodeId,
    NodeMark, NodeStatus, ReplicaDesired, ReplicaId, ReplicaObserved, Rollout, VolumeCopy,
};

use crate::cluster::Cluster;
use crate::counters::OrphanedCounters;
use crate::deployment::{DeploymentPlan, plan_deployment};
use crate::draft::remove_orphans;
use crate::facts::Facts;
use crate::pass::Pass;
use crate::resources::{Load, Reservation};
use crate::unused_slots::UnusedSlots;

/// The changes that the leader proposes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Each transaction belongs to one deployment, except the last, which may clean up revision counters or exclusive
    /// slots. If one is rejected, the others therefore remain valid. The next pass does the rest, and its view must
    /// have reached the index of the rejection. Empty if there is nothing to do.
    pub transactions: Vec<Transaction>,
    /// When to plan again if nothing changes earlier, on the clock of [`Facts::now`]. A lease or a timer expires at
    /// that point.
    pub again_at: Option<Duration>,
}

/// Plans all changes that the leader of `term` must make in this view. Pure and deterministic, and examines every
/// deployment.
///
/// The leader must plan again at [`Plan::again_at`], and after any change to a deployment, a node, a node's status,
/// schedulability, marker or operation, a desired or observed replica, a volume copy, an exclusive slot or the
/// [`Facts`].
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
    /// The deployments to plan: those that changed since the last pass, have not converged, or had work left in that
    /// pass.
    open: BTreeSet<DeploymentName>,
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
        self.open.extend(
            self.timers
                .iter()
                .filter(|(_, at_ms)| clock_went_back || **at_ms <= facts.wall_ms)
                .map(|(name, _)| name.clone()),
        );
        let mut cluster = Cluster::new(view, &self.load, facts);
        let mut plan = Plan::default();
        let mut open = BTreeSet::new();
        for name in std::mem::take(&mut self.open) {
            let ids = self.replicas.get(&name).into_iter().flatten();
            let existing: Vec<&ReplicaDesired> = ids.filter_map(|id| view.get(id.as_str())).collect();
            let deployment = view.get::<Deployment>(name.as_str());
            let pass = Pass { view, term, facts };
            let planned = match deployment {
                Some(deployment) => plan_deployment(&pass, &mut cluster, deployment, &existing),
                None => DeploymentPlan {
                    transactions: remove_orphans(view, term, &name, &existing),
                    ..DeploymentPlan::default()
                },
            };
            self.timers.remove(&name);
            self.timers.extend(planned.wake_at_ms.map(|at_ms| (name.clone(), at_ms)));
            let converged = deployment.is_none_or(|deployment| deployment.status == DeploymentStatus::Active);
            if planned.open || !planned.transactions.is_empty() || !converged {
                open.insert(name);
            }
            plan.transactions.extend(planned.transactions);
            plan.again_at = [plan.again_at, planned.again_at].into_iter().flatten().min();
        }
        self.open = open;
        let timer = self
            .timers
            .values()
            .min()
            .map(|at_ms| facts.now + Duration::from_millis(at_ms.saturating_sub(facts.wall_ms)));
        plan.again_at = plan.again_at.into_iter().chain(timer).min();
        plan.transactions.extend(self.orphaned_counters.plan(view, term));
        // A replica that is waiting for its slot has no record yet, and could acquire the slot in this same pass.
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
        for change in view.changes_since(&self.last_view) {
            let Some(kind) = change.known_kind() else { continue };
            match kind {
                Kind::NodeStatus | Kind::NodeSchedulability
                    if view.get::<NodeStatus>(&change.key).is_some_and(NodeStatus::is_unresponsive) =>
                {
                    became_unresponsive = true
                }
                Kind::NodeSchedulability => affects_all = true,
                // Status details change often, but decisions depend only on the conditions derived from them.
                Kind::NodeStatus => {
                    let state = |status: Option<&NodeStatus>| {
                        status.map(|status| (status.state, status.conditions(), status.is_evicted()))
                    };
                    affects_all |= state(change.before()) != state(change.after());
                }
                Kind::NodeMark => {
                    let data_waits = |record: Option<&NodeMark>| record.is_some_and(|record| record.data_waits);
                    affects_all |= data_waits(change.before()) != data_waits(change.after());
                }
                Kind::ExclusiveSlot => {
                    self.reopen_by_slot(&change, view);
                    self.unused_slots.on_slot_change(&change, view);
                }
                Kind::Deployment => {
                    self.reopen::<Deployment>(&change, |deployment| &deployment.name);
                    self.orphaned_counters.on_deployment_change(&change, view);
                    paths_changed |= changes_writers_of_paths(&change, view);
                }
                Kind::RevisionCounter => self.orphaned_counters.on_counter_change(&change, view),
                Kind::DeploymentRevision => self.reopen::<DeploymentRevision>(&change, |revision| &revision.deployment),
                Kind::ReplicaObserved => self.reopen::<ReplicaObserved>(&change, |observed| &observed.deployment),
                Kind::ReplicaDesired => {
                    self.reopen::<ReplicaDesired>(&change, |replica| &replica.deployment);
                    self.count(&change, view);
                    self.unused_slots.on_replica_change(&change, view);
                }
                Kind::Rollout => self.reopen::<Rollout>(&change, |rollout| &rollout.deployment),
                Kind::VolumeCopy => {
                    for copy in [change.before::<VolumeCopy>(), change.after()].into_iter().flatten() {
                        let writers = copy.writers.iter().map(|writer| &writer.deployment);
                        self.open.extend(writers.chain([&copy.deployment]).cloned());
                        paths_changed |= copy.is_host_path() && !copy.writers.is_empty();
                    }
                }
                Kind::Preview => self.reopen::<jaco_types::Preview>(&change, |preview| &preview.name),
                Kind::Job => self.reopen::<Job>(&change, |job| &job.deployment),
                // The table of record kinds lists the other kinds that affect scheduling, such as nodes. These may
                // affect every deployment.
                other => affects_all |= other.wakes(Component::Scheduler),
            }
        }
        if affects_all {
            self.open.extend(view.list::<Deployment>().map(|deployment| deployment.name.clone()));
        }
        if paths_changed {
            self.reopen_users_of_paths(view);
        }
        if became_unresponsive {
            self.reopen_by_unresponsive_nodes(view);
        }
        self.last_view = view.clone();
    }

    /// Marks the deployments that mount host paths as dirty, because their placement depends on the paths that other
    /// deployments write to.
    fn reopen_users_of_paths(&mut self, view: &View) {
        for deployment in view.list::<Deployment>() {
            let mut services = view.active_spec(&deployment.name).into_iter().flat_map(|spec| spec.services.values());
            if services.any(|service| service.data_paths().next().is_some()) {
                self.open.insert(deployment.name.clone());
            }
        }
    }

    /// Marks the deployments with replicas on unresponsive nodes as dirty. Such nodes offer no new capacity, so no
    /// other deployment is affected.
    fn reopen_by_unresponsive_nodes(&mut self, view: &View) {
        for status in view.list::<NodeStatus>().filter(|status| status.is_unresponsive()) {
            self.open.extend(view.on_node::<ReplicaDesired>(status.id).map(|replica| replica.deployment.clone()));
        }
    }

    fn reopen<T: jaco_types::Stored>(&mut self, change: &Change, deployment_of: impl Fn(&T) -> &DeploymentName) {
        let names = [change.before::<T>(), change.after::<T>()].into_iter().flatten().map(deployment_of);
        self.open.extend(names.cloned());
    }

    /// Marks the deployment of a slot's replica as dirty. A replica that is waiting for its slot may not exist yet, but
    /// its deployment is then dirty anyway.
    fn reopen_by_slot(&mut self, change: &Change, view: &View) {
        let slots = [change.before::<ExclusiveSlot>(), change.after::<ExclusiveSlot>()];
        let replicas = slots.into_iter().flatten().filter_map(|slot| view.get::<ReplicaDesired>(slot.replica.as_str()));
        self.open.extend(replicas.map(|replica| replica.deployment.clone()));
    }

    fn count(&mut self, change: &Change, view: &View) {
        if let Some(before) = change.before::<ReplicaDesired>() {
            if let Some(ids) = self.replicas.get_mut(&before.deployment) {
                ids.remove(&before.id);
                if ids.is_empty() {
                    self.replicas.remove(&before.deployment);
                }
            }
            let need = Reservation::of_replica(&self.last_view, before);
            if let Some(load) = self.load.get_mut(&before.node) {
                load.remove(&need);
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
fn changes_writers_of_paths(change: &Change, view: &View) -> bool {
    let revision = |deployment: Option<&Deployment>| deployment.map(|deployment| deployment.active_revision);
    let mut writers = view.list_prefix::<VolumeCopy>(VolumeCopy::HOST_PATH_PREFIX).flat_map(|copy| &copy.writers);
    revision(change.before()) != revision(change.after())
        && writers.any(|writer| writer.deployment.as_str() == &*change.key)
}
