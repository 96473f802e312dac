//! Renders deployments and their revisions.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::collections::BTreeMap;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, ErrorCode, Mount, NetworkMode, Placement, ReplicaDesired,
    ReplicaId, ReplicaObserved, ServiceSpec, UserError,
};

use super::autoscaling::autoscaling;
use super::left_data::left_data_detail;
use super::network::mesh_detail;
use super::outcome::outcome;
use super::ports::{add_unavailable_ports, client_address_detail};

/// Renders a deployment with its status, but without its replicas.
pub(crate) fn deployment(view: &View, record: &Deployment, now_ms: u64) -> v1::Deployment {
    let mut status_details = record.status_details.clone();
    add_unavailable_ports(view, &record.name, &mut status_details);
    let revision = view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&record.name, record.active_revision));
    status_details.extend(revision.and_then(|revision| client_address_detail(view, &revision.spec)));
    status_details.extend(mesh_detail(view, &record.name));
    status_details.extend(revision.and_then(|revision| left_data_detail(view, &revision.spec)));
    let notice = revision.and_then(|revision| jaco_controlplane::unassigned_copy_warning(view, &revision.spec));
    status_details.extend(notice.map(|notice| ("unassigned_copy".to_owned(), notice)));
    let preview = revision.and_then(|revision| super::preview(view, &revision.spec, now_ms));
    v1::Deployment {
        name: record.name.to_string(),
        applied_revision: record.active_revision,
        previous_revision: record.previous_revision,
        status: v1::DeploymentStatus::from(record.status).into(),
        outcome: Some(outcome(view, record, &status_details, now_ms)),
        status_details,
        services: revision.map(|r| r.spec.services.keys().map(ToString::to_string).collect()).unwrap_or_default(),
        attempt: record.attempt,
        // Hide a preview's autoscaling. JACO adds it to scale an idle preview to zero; the user did not configure it.
        autoscaling: if preview.is_some() { Vec::new() } else { autoscaling(view, record) },
        preview,
        unplaced_replicas: revision.map(|revision| unplaced_replicas(view, record, &revision.spec)).unwrap_or_default(),
    }
}

fn unplaced_replicas(view: &View, record: &Deployment, spec: &DeploymentSpec) -> BTreeMap<String, u32> {
    let is_numbered = |service: &ServiceSpec| {
        service.placement != Placement::Global && service.job.is_none() && service.stopped.is_none()
    };
    let mut unplaced = BTreeMap::new();
    // A one-shot service that a rollback skipped counts as completed.
    let wanted = spec.services.iter().filter(|(name, _)| !record.outcomes.skipped.contains_key(*name));
    for (name, service) in wanted.filter(|(_, service)| is_numbered(service)) {
        let ids =
            (0..record.replicas_of(name, service)).flat_map(|number| ReplicaId::indexed(&record.name, name, number));
        for _ in ids.filter(|id| view.version::<ReplicaDesired>(id.as_str()).is_none()) {
            *unplaced.entry(name.to_string()).or_default() += 1;
        }
    }
    unplaced
}

/// Renders the services of one revision, sorted by name.
pub(crate) fn services(deployment: &Deployment, revision: &DeploymentRevision) -> Vec<v1::Service> {
    revision
        .spec
        .services
        .iter()
        .map(|(name, spec)| v1::Service {
            replicas: deployment.replicas_of(name, spec),
            ..service(name.as_str(), spec)
        })
        .collect()
}

fn service(name: &str, spec: &ServiceSpec) -> v1::Service {
    let hosts = match &spec.placement {
        Placement::Hosts(hosts) => hosts.iter().map(ToString::to_string).collect(),
        Placement::Spread | Placement::Pack | Placement::Global => Vec::new(),
    };
    let networks = match spec.container.network_mode {
        NetworkMode::Networks => spec.container.networks.keys().map(ToString::to_string).collect(),
        NetworkMode::None | NetworkMode::Host | NetworkMode::Service(_) => Vec::new(),
    };
    v1::Service {
        name: name.to_owned(),
        replicas: spec.replicas,
        placement: spec.placement.as_str().to_owned(),
        hosts,
        networks,
        image: spec.container.image.clone(),
        digest: spec.container.digest.clone().unwrap_or_default(),
        is_stopped: spec.stopped.is_some(),
        is_template: spec.sandbox.is_some(),
    }
}

/// Returns warnings about stateful replicas whose node is not in this spec's `hosts`.
pub(crate) fn left_data_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let remark = |replica: &ReplicaDesired| {
        let service = spec.services.get(&replica.service)?;
        let Placement::Hosts(hosts) = &service.placement else { return None };
        let observed = view.get::<ReplicaObserved>(replica.id.as_str());
        let has_data = service.is_stateful() || observed.is_some_and(|observed| observed.has_anonymous_volumes);
        if !has_data || hosts.contains(&replica.hostname) {
            return None;
        }
        let id = &replica.id;
        let host = &replica.hostname;
        let text = if jaco_controlplane::is_pinned_by_data(view, spec, replica) {
            format!(
                "{id} stays on {host} with its data until you move the data with `jaco volume move` or leave it \
                 behind with `jaco volume start-empty`"
            )
        } else {
            format!(
                "{id} will be rescheduled from {host} without its data{}; the replica returns to {host} only if you \
                 add {host} to `hosts` again",
                if view.records_volumes() {
                    ""
                } else {
                    " (named volumes stay on that node, and anonymous volumes are deleted)"
                }
            )
        };
        let error = UserError::new(ErrorCode::ValidationFailed, text).with("replica_id", id);
        Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error))
    };
    view.list::<ReplicaDesired>()
        .filter(|replica| replica.deployment == spec.name && !replica.is_run())
        .filter_map(remark)
        .collect()
}

/// Returns warnings about services that share a volume or a host path.
pub(crate) fn shared_data_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    jaco_controlplane::shared_data_warnings(view, spec).into_iter().map(warning).collect()
}

/// Returns warnings about stateful services whose replica count changes.
pub(crate) fn scaling_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    jaco_controlplane::scaling_warnings(view, spec).into_iter().map(warning).collect()
}

/// Returns warnings about the data that a failover of a replicated volume would lose.
pub(crate) fn replication_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    jaco_controlplane::replication::warnings(view, spec).into_iter().map(warning).collect()
}

fn warning(text: String) -> v1::Remark {
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, UserError::new(ErrorCode::ValidationFailed, text))
}

/// Returns warnings about volumes that the active revision mounts but this spec does not, for example after a rename.
pub(crate) fn unmounted_data_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let Some(active) = view.active_spec(&spec.name) else { return unused_restores(view, spec) };
    let mut remarks = Vec::new();
    for (key, volume) in &active.volumes {
        let engine_name = active.engine_volume(key);
        let source = active.volume_source(key);
        if !active.is_self_contained_volume(key) || !is_mounted(active, &engine_name) || is_mounted(spec, &engine_name)
        {
            continue;
        }
        let (detail, hint) = match volume.project {
            Some(_) => ("path", String::new()),
            None => {
                ("volume", format!(". To keep using it under another key, set `name: {engine_name}` on that volume"))
            }
        };
        let text = format!(
            "no service will mount {source} anymore; its data is kept, and `jaco volume list` shows \
             where{hint}"
        );
        let error = UserError::new(ErrorCode::ValidationFailed, text).with(detail, source);
        remarks.push(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error));
    }
    remarks.extend(view.list::<jaco_types::VolumeCopy>().filter_map(|copy| anonymous_data_remark(active, spec, copy)));
    remarks
}

fn is_mounted(candidate_spec: &DeploymentSpec, volume: &str) -> bool {
    candidate_spec.services.values().any(|service| candidate_spec.mounts_volume(service, volume))
}

/// Returns warnings about volumes that were restored for a first apply, but that the apply does not mount.
fn unused_restores(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let is_unused = |copy: &&jaco_types::VolumeCopy| {
        let was_chosen = copy.was_chosen() && copy.writers.is_empty() && !copy.is_superseded() && !copy.is_external();
        copy.deployment == spec.name && copy.owner().is_none() && was_chosen && !is_mounted(spec, &copy.volume)
    };
    let remark = |copy: &jaco_types::VolumeCopy| {
        let text = format!(
            "no service mounts {}, which was restored before this apply; to use it, declare a volume `{}` without \
             `name:`",
            copy.name(),
            copy.source
        );
        let error = UserError::new(ErrorCode::ValidationFailed, text).with("volume", &copy.source);
        jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error)
    };
    view.list::<jaco_types::VolumeCopy>().filter(is_unused).map(remark).collect()
}

/// Returns a warning about an anonymous volume or writable file mount that the active revision uses but this spec does
/// not.
fn anonymous_data_remark(
    active: &DeploymentSpec,
    spec: &DeploymentSpec,
    copy: &jaco_types::VolumeCopy,
) -> Option<v1::Remark> {
    if !copy.is_written || copy.writers.is_empty() {
        return None;
    }
    let owner = copy.owner()?;
    let is_used_by = |candidate_spec: &DeploymentSpec| {
        candidate_spec.services.iter().filter(|(name, _)| copy.belongs_to_service(candidate_spec, name)).any(
            |(_, service)| {
                let mut explicit_mounts =
                    service.container.mounts.iter().filter(|mount| !matches!(mount, Mount::Anonymous { .. }));
                owner.data.is_file()
                    || explicit_mounts
                        .all(|mount| mount.target().trim_end_matches('/') != owner.data.path().trim_end_matches('/'))
            },
        )
    };
    if !is_used_by(active) || is_used_by(spec) {
        return None;
    }
    let name = copy.name();
    let text = format!(
        "no service will mount {name} anymore; its data is kept, and a rollback mounts it again. To \
         migrate it, run `jaco volume backup {name} FILE` and restore the file into the new volume"
    );
    let error = UserError::new(ErrorCode::ValidationFailed, text).with("volume", &copy.source);
    Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error))
}

/// Renders a deployment's stored revisions, newest first.
pub(crate) fn history(view: &View, record: &Deployment) -> Vec<v1::Revision> {
    let prefix = format!("{}/", record.name);
    let mut revisions: Vec<v1::Revision> = view
        .list_prefix::<DeploymentRevision>(&prefix)
        .map(|revision| {
            let active = revision.revision == record.active_revision;
            v1::Revision {
                revision: revision.revision,
                applied_at_ms: revision.applied_at_ms,
                identity: revision.identity.clone(),
                kind: revision.kind.as_str().to_owned(),
                active,
                result: record.result_of(revision.revision).to_owned(),
                git_run: jaco_git::run_of_revision(view, &record.name, revision.revision),
            }
        })
        .collect();
    revisions.sort_by_key(|revision| std::cmp::Reverse(revision.revision));
    revisions
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployed, deployment_name, deployment_spec, service, service_name};
    use jaco_types::{NodeId, VolumeCopy};

    use super::*;

    #[test]
    fn a_first_apply_warns_if_it_does_not_mount_a_restored_volume() {
        let restored = VolumeCopy::new("jaco_shop_data".into(), NodeId(1), deployment_name("shop"), "data".into());
        let cluster = cluster_store(&["a"]);
        cluster.write(|transaction| _ = transaction.put(VolumeCopy { generation: 1, ..restored })).unwrap();
        let warnings = |key: &str| {
            let mut db = service("db:1", 1);
            let mount = serde_json::json!({"type": "volume", "source": key, "target": "/data"});
            db.container.mounts.push(serde_json::from_value(mount).unwrap());
            unmounted_data_remarks(&cluster.store.view(), &deployment_spec("shop", [("db", db)])).len()
        };
        assert_eq!(["data", "pgdata"].map(warnings), [0, 1]);
    }

    #[test]
    fn a_migration_skipped_by_a_rollback_is_not_reported_as_unplaced() {
        let spec = deployment_spec("shop", [("migrate", service("app:1", 1)), ("web", service("app:1", 2))]);
        let mut record = deployed(spec.clone()).deployment;
        record.outcomes.skipped.insert(service_name("migrate"), spec.services["migrate"].hash());
        assert_eq!(unplaced_replicas(&cluster_store(&["a"]).view(), &record, &spec), [("web".to_owned(), 2)].into());
    }
}
