//! Finds containers that may still be running a job, so that no new run overlaps with them.
//!
//! A container counts as exited only after its node reports the exit or an operator abandons the node. An unresponsive
//! node proves nothing, because containers keep running without their daemon.

use jaco_state::View;
use jaco_types::{Job, JobRun, NodeId, ReplicaDesired, ReplicaId, ReplicaObserved, ReplicaState};

use crate::cluster::Cluster;
use crate::service::observed;

/// A container that is not known to have exited.
pub(super) struct UnfinishedContainer<'a> {
    replica: &'a ReplicaId,
    node: NodeId,
}

impl UnfinishedContainer<'_> {
    /// Returns the text that completes "it is waiting for".
    pub(super) fn wait_reason(&self, cluster: &Cluster<'_>) -> String {
        let is_alive = cluster.availability(self.node).is_alive();
        match cluster.get(self.node) {
            Some(node) if !is_alive => {
                format!("{} to exit on {}", self.replica, describe_down_node(node.hostname.as_str()))
            }
            Some(_) | None => format!("{} to exit", self.replica),
        }
    }
}

/// Describes a node that is down, with the remedy.
pub(super) fn describe_down_node(hostname: &str) -> String {
    format!("{hostname}, which is unresponsive; if that node is permanently down, run `jaco node remove {hostname}`")
}

/// Returns a run's container until its node has reported that it exited.
pub(super) fn unfinished_container<'a>(
    view: &View,
    cluster: &Cluster<'_>,
    run: &'a JobRun,
) -> Option<UnfinishedContainer<'a>> {
    let replica = view.get::<ReplicaDesired>(run.replica.as_str()).filter(|replica| replica.is_run())?;
    let has_exited = observed(view, replica)
        .is_some_and(|observation| observation.has_ended() || observation.state == ReplicaState::Stopped);
    (!has_exited && !cluster.is_presumed_dead(replica.node))
        .then_some(UnfinishedContainer { replica: &run.replica, node: replica.node })
}

/// Returns a container with the job's name whose desired record is gone, such as one from a deleted deployment.
pub(super) fn leftover_container<'a>(
    view: &'a View,
    cluster: &Cluster<'_>,
    job: &'a Job,
) -> Option<UnfinishedContainer<'a>> {
    let is_left_over = |observation: &&ReplicaObserved| {
        observation.deployment == job.deployment
            && observation.service == job.name
            && view.version::<ReplicaDesired>(observation.id.as_str()).is_none()
    };
    // A node reports `stopped` while it is still stopping a leftover container. If the node has since been marked down,
    // the stop completed long ago.
    let may_be_running = |observation: &&ReplicaObserved| {
        let was_stopped =
            observation.state == ReplicaState::Stopped && !cluster.availability(observation.node).is_alive();
        !(observation.has_ended() || was_stopped || cluster.is_presumed_dead(observation.node))
    };
    let found =
        view.list_prefix::<ReplicaObserved>(job.deployment.as_str()).filter(is_left_over).find(may_be_running)?;
    Some(UnfinishedContainer { replica: &found.id, node: found.node })
}
