//! Reschedules replicas off an evicted node (one that sends heartbeats but cannot serve traffic), or off a node on
//! which their container cannot be created.
//!
//! This is best effort: a replica stays where it is unless a healthy node accepts it. Replicas with a writable mount
//! and global replicas always stay.

use jaco_state::AuditRecord;
use jaco_types::{DeploymentRevision, ErrorCode, NodeStatus, REPEATED_DETAIL, RestartMode};

use super::*;
use crate::cluster::ClusterNode;
use crate::dependencies::all_dependencies;

/// If a replica has failed on this many nodes, the fault is the replica's and not the nodes'.
const MAX_NODES_TRIED: usize = 3;
const START_FAILED: &str = "start_failed";

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Reschedules a replica if its node cannot run it and another node can. Returns whether it was rescheduled.
    pub(super) fn evict(
        &mut self,
        cluster: &mut Cluster<'_>,
        placer: &mut Placer<'_>,
        instance: &Instance<'a>,
        replica: &ExistingReplica<'a>,
    ) -> bool {
        let record = replica.record;
        let is_evicted = cluster.get(record.node).is_some_and(|node| node.is_evicted);
        if !(is_evicted || self.cannot_be_created(replica)) || !self.is_evictable(cluster, instance, replica) {
            return false;
        }
        let failed_hosts_of_replica =
            if is_evicted { Vec::new() } else { self.failed_hosts(|id| id == record.id.as_str()) };
        if failed_hosts_of_replica.len() + 1 >= MAX_NODES_TRIED {
            return false;
        }
        let is_untried = |node: &&ClusterNode<'_>| {
            !failed_hosts_of_replica.contains(&node.hostname.as_str()) && node.id != record.node
        };
        let healthy = cluster.eligible().filter(|node| node.is_healthy);
        let targets = BTreeSet::from_iter(healthy.filter(is_untried).map(|node| node.id));
        let is_target = |node| targets.contains(&node) && self.may_place_on(None, instance, node);
        let Some(node) = placer.place(cluster, instance.number, is_target) else {
            self.plan.needs_another_pass = true;
            return false;
        };
        let reason = match (is_evicted, replica.observed) {
            (true, _) => "node_evicted",
            (false, None) => "disk_failed",
            (false, Some(_)) => START_FAILED,
        };
        self.audit_move("replica_rescheduled", cluster, record, node, reason);
        self.move_to(cluster, replica, node);
        true
    }

    fn is_evictable(&self, cluster: &Cluster<'_>, instance: &Instance<'a>, replica: &ExistingReplica<'a>) -> bool {
        let (spec, data) = (self.input.spec, self.input.constraints.data.get(&instance.number));
        // Containers outlive a Docker daemon that hangs or uses `live-restore`.
        let node = cluster.get(replica.record.node);
        let may_overlap = spec.exclusive && node.is_some_and(ClusterNode::has_lost_engine);
        let is_evicted = node.is_some_and(|node| node.is_evicted);
        let runs_once =
            spec.restart == RestartMode::No || self.input.constraints.is_awaited || is_completed(replica.observed);
        let is_bound = instance.pinned_node.is_some()
            || spec.is_stateful()
            || data.is_some_and(|data| data.has_follower_data_on(replica.record.node))
            || (is_evicted && self.must_stay_near_data(cluster, replica.record.node))
            || !may_reschedule(cluster, spec, replica.record);
        // A move would never complete if its destination is evicted or cannot create the container.
        let is_moving = self.moving.contains(&instance.number) && !is_evicted && !self.cannot_be_created(replica);
        let moves_anyway = !replica.stays || is_moving;
        !(may_overlap || runs_once || is_bound || moves_anyway)
    }

    /// Whether this replica must stay next to a stateful single-replica service of its deployment on this node. It may
    /// be the only replica that can still reach that service. The exception is a replica that is its own service's sole
    /// replica and does not depend on the stateful service.
    fn must_stay_near_data(&self, cluster: &Cluster<'_>, node: NodeId) -> bool {
        let ServiceInput { view, deployment, services, name, spec, .. } = self.input;
        let dependencies = all_dependencies(services, name);
        let is_stateful_neighbor = |record: &ReplicaDesired| {
            let Some(service) = services.get(&record.service) else { return false };
            let stays = cluster.is_stateful(service, record) && !cluster.evicts_from_image_volumes(service, node);
            let is_single = service.replicas == 1 && service.placement != Placement::Global;
            let is_running =
                observed(view, record).is_some_and(|observation| observation.state == ReplicaState::Running);
            stays && is_single && is_running && (spec.replicas > 1 || dependencies.contains(&record.service))
        };
        let mut neighbors = view.on_node::<ReplicaDesired>(node).filter(|record| record.deployment == deployment.name);
        cluster.get(node).is_some_and(|node| node.can_run) && neighbors.any(is_stateful_neighbor)
    }

    /// Whether the replica's node has not received its assignment, or the image pull or container creation keeps
    /// failing for a reason that may be specific to the node. A container that starts and then exits would do so on any
    /// node, and a rollout verifies its own containers.
    pub(super) fn cannot_be_created(&self, replica: &ExistingReplica<'a>) -> bool {
        let is_node_specific = |observation: &ReplicaObserved| {
            matches!(observation.code, Some(ErrorCode::DockerError | ErrorCode::ImagePullFailed))
                && !observation.has_permanent_problem()
        };
        let has_never_run =
            |observation: &ReplicaObserved| observation.started_at_ms.is_none() && observation.outgoing.is_none();
        let (view, record) = (self.input.view, replica.record);
        let keeps_failing = |observation: &ReplicaObserved| {
            record.trial.is_none()
                && observation.details.contains_key(REPEATED_DETAIL)
                && is_node_specific(observation)
                && has_never_run(observation)
        };
        // The node may already have started the container without reporting it. Such a container has received no
        // traffic, so rescheduling loses nothing.
        let is_unknown_to_node = || {
            view.get::<ReplicaObserved>(record.id.as_str()).is_none_or(|observation| observation.node != record.node)
                && view.get::<NodeStatus>(&record.node.to_string()).is_some_and(NodeStatus::is_log_blocked)
        };
        !self.input.spec.exclusive && replica.observed.map_or_else(is_unknown_to_node, keeps_failing)
    }

    /// Returns the hosts that the selected replicas have left because of start failures since the active revision was
    /// applied.
    pub(super) fn failed_hosts(&self, is_selected: impl Fn(&str) -> bool) -> Vec<&'a str> {
        let ServiceInput { view, deployment, .. } = self.input;
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let applied_at_ms = view.get::<DeploymentRevision>(&key).map_or(0, |revision| revision.applied_at_ms);
        let is_start_failure = |event: &&AuditRecord| {
            event.payload.get("reason").is_some_and(|reason| reason == START_FAILED)
                && event.payload.get("replica_id").is_some_and(|id| is_selected(id))
        };
        let since_apply = view.audit().rev().take_while(|event| event.time_ms >= applied_at_ms);
        since_apply.filter(is_start_failure).filter_map(|event| Some(event.payload.get("src")?.as_str())).collect()
    }
}
