//! Renders deployments and their revisions.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, ErrorCode, NetworkMode, Placement, ReplicaDesired, ReplicaObserved,
    ServiceSpec, UserError,
};

use super::network::mesh_detail;
use super::outcome::outcome;
use super::ports::{add_taken_ports, client_address_detail};

/// A deployment with its status, without its replicas.
pub(crate) fn deployment(view: &View, record: &Deployment, now_ms: u64) -> v1::Deployment {
    let mut status_details = record.status_details.clone();
    add_taken_ports(view, &record.name, &mut status_details);
    let revision = view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&record.name, record.active_revision));
    status_details.extend(revision.and_then(|revision| client_address_detail(view, &revision.spec)));
    status_details.extend(mesh_detail(view, &record.name));
    v1::Deployment {
        name: record.name.to_string(),
        applied_revision: record.active_revision,
        previous_revision: record.previous_revision,
        status: v1::DeploymentStatus::from(record.status).into(),
        outcome: Some(outcome(view, record, &status_details, now_ms)),
        status_details,
        services: revision.map(|r| r.spec.services.keys().map(ToString::to_string).collect()).unwrap_or_default(),
        attempt: record.attempt,
    }
}

/// The services of one revision, in name order.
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
    }
}

/// Warnings about replicas with data whose node the `hosts` of this spec leave out.
pub(crate) fn left_data_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let remark = |replica: &ReplicaDesired| {
        let service = spec.services.get(&replica.service)?;
        let Placement::Hosts(hosts) = &service.placement else { return None };
        let observed = view.get::<ReplicaObserved>(replica.id.as_str());
        let has_data = service.is_stateful() || observed.is_some_and(|observed| observed.has_anonymous_volumes);
        if !has_data || hosts.contains(&replica.hostname) {
            return None;
        }
        let (id, host) = (&replica.id, &replica.hostname);
        let text = format!(
            "{id} leaves {host} without its data: named volumes stay there, anonymous ones are deleted; it returns only when `hosts` names {host}"
        );
        let error = UserError::new(ErrorCode::ValidationFailed, text).with("replica_id", id);
        Some(jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error))
    };
    view.list::<ReplicaDesired>()
        .filter(|replica| replica.deployment == spec.name && !replica.is_run())
        .filter_map(remark)
        .collect()
}

/// Warnings about volumes of project directories that the active revision has and this spec does not.
pub(crate) fn unmounted_data_remarks(view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let before = view.active_spec(&spec.name).into_iter().flat_map(|active| &active.volumes);
    let dropped =
        before.filter(|(key, _)| !spec.volumes.contains_key(*key)).filter_map(|(_, volume)| volume.project.as_ref());
    dropped
        .map(|volume| {
            let text = format!(
                "no service will see what was written to {} any more; the data stays, and `jaco volume list` shows \
                 where",
                volume.path
            );
            jaco_proto::remark_to_wire(
                v1::remark::Severity::Warning,
                UserError::new(ErrorCode::ValidationFailed, text).with("path", &volume.path),
            )
        })
        .collect()
}

/// The stored revisions of a deployment, newest first.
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
                result: result(record, revision.revision).to_owned(),
            }
        })
        .collect();
    revisions.sort_by_key(|revision| std::cmp::Reverse(revision.revision));
    revisions
}

fn result(deployment: &Deployment, revision: u64) -> &'static str {
    if revision == deployment.active_revision {
        deployment.status.as_str()
    } else if deployment.outcomes.aborted.contains(&revision) {
        "aborted"
    } else if deployment.outcomes.ran.contains(&revision) {
        "ran"
    } else {
        "superseded"
    }
}
