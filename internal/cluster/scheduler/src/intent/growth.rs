//! Estimates how much the replicas of an apply or a rollback will add to the cluster state, for the quota check.

use jaco_state::{Growth, View};
use jaco_types::{Deployment, DeploymentRevision, DeploymentSpec, Node, Placement, ReplicaDesired};

/// Size in bytes of a replica's two records, with long names and a full history.
const REPLICA_BYTES: u64 = 2 << 10;
/// Bytes by which the records that a rollback rewrites may grow, because their numbers have more digits.
const REWRITE_ALLOWANCE_BYTES: u64 = 1 << 10;

/// Returns the growth caused by an apply. It includes the missing replicas of all deployments. Otherwise, many
/// consecutive applies would pass the check before the scheduler created the replicas of the first.
pub(super) fn of_apply(view: &View, spec: &DeploymentSpec) -> Growth {
    let others = view.list::<Deployment>().filter(|deployment| deployment.name != spec.name);
    let others = others.filter_map(|deployment| active_revision(view, deployment)).map(|revision| &*revision.spec);
    let desired: u64 = others.chain([spec]).map(|spec| replicas(view, spec)).sum();
    let created = view.count::<ReplicaDesired>() as u64;
    Growth { follow_up_bytes: desired.saturating_sub(created).saturating_mul(REPLICA_BYTES), exempt_bytes: 0 }
}

/// Returns the growth caused by a rollback. A rollback that adds neither routes nor replicas passes regardless of the
/// quota.
pub(super) fn of_rollback(view: &View, deployment: &Deployment, to: &DeploymentSpec) -> Growth {
    let current = active_revision(view, deployment).map_or(0, |revision| replicas(view, &revision.spec));
    Growth {
        follow_up_bytes: replicas(view, to).saturating_sub(current).saturating_mul(REPLICA_BYTES),
        exempt_bytes: REWRITE_ALLOWANCE_BYTES,
    }
}

fn active_revision<'a>(view: &'a View, deployment: &Deployment) -> Option<&'a DeploymentRevision> {
    view.get(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision))
}

fn replicas(view: &View, spec: &DeploymentSpec) -> u64 {
    let replica_count = |placement: &Placement, replicas: u32| match placement {
        Placement::Global => view.count::<Node>() as u64,
        Placement::Spread | Placement::Pack | Placement::Hosts(_) => u64::from(replicas),
    };
    spec.services
        .values()
        .map(|service| {
            replica_count(&service.placement, service.replicas + service.job.as_ref().map_or(0, |job| job.history + 1))
        })
        .sum()
}
