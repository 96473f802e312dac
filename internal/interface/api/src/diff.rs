//! Compares the spec of an apply or rollback with the active revision.

use jaco_controlplane::Applied;
use jaco_manifest::diff::{self as spec_diff, Side};
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{DeploymentRevision, ReplicaDesired};

/// Returns the diff of an apply or rollback, and the replicas whose containers it replaces.
pub(crate) fn diff(view: &View, applied: &Applied) -> v1::Diff {
    let before = applied.before.as_deref().map(|spec| Side { spec, compose_yaml: &applied.compose_before });
    let diff = spec_diff::diff(before, Side { spec: &applied.after, compose_yaml: &applied.compose_after });
    let after = &applied.after.name;
    let restarts = view
        .list::<ReplicaDesired>()
        .filter(|replica| replica.deployment == *after && !replica.is_run() && diff.restarts.contains(&replica.service))
        .map(|replica| replica.id.to_string())
        .collect();
    let dry_run = applied.dry_run.clone().unwrap_or_default();
    v1::Diff {
        restarts: if applied.dry_run.is_some() {
            dry_run.restarted.into_iter().map(String::from).collect()
        } else {
            restarts
        },
        placements: dry_run.placed.into_iter().map(|(id, host)| (id.into(), host.into())).collect(),
        unplaced: dry_run.unplaced.into_iter().map(|(service, reason)| (service.into(), reason)).collect(),
        jobs: dry_run.jobs.into_iter().map(String::from).collect(),
        ..changed_objects(&diff)
    }
}

/// Returns what a revision changed. Both revisions must be decrypted.
pub(crate) fn changes(before: &DeploymentRevision, after: &DeploymentRevision) -> v1::Diff {
    let [before, after] =
        [before, after].map(|revision| Side { spec: &revision.spec, compose_yaml: &revision.compose_yaml });
    changed_objects(&spec_diff::diff(Some(before), after))
}

fn changed_objects(diff: &spec_diff::SpecDiff) -> v1::Diff {
    let item = |object: &spec_diff::Object| v1::DiffItem { kind: object.kind.to_owned(), name: object.name.clone() };
    v1::Diff {
        adds: diff.adds.iter().map(item).collect(),
        updates: diff
            .updates
            .iter()
            .map(|update| v1::DiffUpdate {
                kind: update.kind.to_owned(),
                name: update.name.clone(),
                field: update.field.clone(),
                old: update.old.clone(),
                new: update.new.clone(),
            })
            .collect(),
        removes: diff.removes.iter().map(item).collect(),
        ..v1::Diff::default()
    }
}

/// Returns whether an apply changes anything.
pub(crate) fn has_changes(diff: &v1::Diff) -> bool {
    !(diff.adds.is_empty() && diff.updates.is_empty() && diff.removes.is_empty())
}
