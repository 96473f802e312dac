//! Applies a spec by making it the next revision of its deployment.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_state::{Transaction, View};
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, Hostname, Node, NodeId, Placement, Requester, RevisionCounter,
    RevisionKind, UserError,
};

use super::pending::{keep_replica_counts, pending_deployment};
use super::{AllowedBinds, authorize_host_access, authorize_scope, claims, growth, host_access, networks, routes};
use crate::error::ServiceError;

/// A request to apply a spec, after the manifests were parsed and validated.
#[derive(Debug, Clone)]
pub struct ApplyRequest {
    /// The resolved spec.
    pub spec: Arc<DeploymentSpec>,
    /// `jaco.yaml` as sent.
    pub jaco_yaml: String,
    /// The compose file as sent.
    pub compose_yaml: String,
    /// The requesting identity and its permissions.
    pub requester: Requester,
    /// The current time, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The kind of the new revision: an apply, or a change to existing services such as `scale`.
    pub kind: RevisionKind,
    /// For a new preview (a temporary copy of a deployment): the nodes that have just confirmed that they have no
    /// volume under its name.
    pub nodes_without_data: BTreeSet<NodeId>,
    /// For an apply that adds or grows a replicated volume: what the nodes have just reported.
    pub replication_support: crate::replication::Support,
}

/// An apply that is ready to be proposed. The caller may set its request id and reply.
#[derive(Debug, Clone)]
pub struct Applied {
    /// All writes of the apply.
    pub transaction: Transaction,
    /// The new revision.
    pub revision: u64,
    /// The previously active revision, if any.
    pub previous_revision: Option<u64>,
}

/// Makes the spec the next revision of its deployment, and activates its routes, ports and names.
///
/// Errors: those of [`authorize_scope`]; `privilege_denied` for settings that the requester may not use; `unknown_host`;
/// `route_conflict`, `port_conflict` and `name_conflict`, with the owner in `details.owner`; and `validation_failed`
/// for a container name that several replicas would share.
pub fn apply(view: &View, request: &ApplyRequest) -> Result<Applied, UserError> {
    let name = &request.spec.name;
    let existing = view.get::<Deployment>(name.as_str());
    let spec = &with_restarts(view, request);
    authorize_scope(view, spec, &request.requester)?;
    let admitted = authorize_host_access(spec, &request.requester, &AllowedBinds::of(view))?;
    check_hosts(view, spec)?;
    routes::check_feature_level(view, spec)?;
    super::rollouts::check_spec(view, spec)?;
    claims::check_duplicates(spec)?;
    claims::check_port_ranges(view, spec)?;
    claims::check_container_names(view, spec)?;

    let counter = view.get::<RevisionCounter>(name.as_str());
    let highest = counter.map_or(0, |counter| counter.highest);
    let data_nodes = counter.map(|counter| counter.data_nodes.clone()).unwrap_or_default();
    let revision = highest + 1;
    let previous_revision = existing.map(|deployment| deployment.active_revision);
    let mut transaction = Transaction::new(request.requester.identity.as_str());
    transaction.within_quota(growth::of_apply(view, spec));
    transaction.check_unchanged::<Deployment>(name.as_str(), view.version::<Deployment>(name.as_str()));
    transaction.check_unchanged::<RevisionCounter>(name.as_str(), view.version::<RevisionCounter>(name.as_str()));
    super::projects::check(&mut transaction, view, spec)?;
    networks::check(&mut transaction, view, spec)?;
    if request.kind == RevisionKind::Apply {
        crate::previews::record_apply(&mut transaction, view, spec, &request.nodes_without_data, request.now_ms)?;
        crate::replication::record_apply(&mut transaction, view, spec, &request.replication_support)?;
    }
    super::sandboxes::check(&mut transaction, view, spec)?;
    claims::reconcile(&mut transaction, view, name, &claims::desired_claims(view, spec))?;
    routes::replace(&mut transaction, view, name, Some(spec));
    transaction.put(RevisionCounter { deployment: name.clone(), highest: revision, deleted_at_ms: None, data_nodes });
    transaction.put(DeploymentRevision {
        deployment: name.clone(),
        revision,
        spec: Arc::clone(spec),
        jaco_yaml: request.jaco_yaml.clone(),
        compose_yaml: request.compose_yaml.clone(),
        identity: request.requester.identity.clone(),
        applied_at_ms: request.now_ms,
        kind: request.kind,
        limited_binds: !request.requester.permissions.has_host_access(),
        sealed: None,
    });
    transaction.put(keep_replica_counts(view, pending_deployment(view, existing, spec, revision, request.kind), spec));
    transaction.audit(request.kind.as_str(), [("deployment", name.to_string()), ("revision", revision.to_string())]);
    host_access::audit(&mut transaction, name, &request.requester, admitted);
    Ok(Applied { transaction, revision, previous_revision })
}

/// Returns the spec to store, with its restart counts. Manifests do not contain these counts, so an apply copies them
/// from the active revision. Otherwise, applying unchanged files would replace the containers. `depends_on.restart`
/// increments the counts.
fn with_restarts(view: &View, request: &ApplyRequest) -> Arc<DeploymentSpec> {
    let mut spec = Arc::clone(&request.spec);
    let Some(active) = view.active_spec(&spec.name) else { return spec };
    let is_apply = request.kind == RevisionKind::Apply;
    for (name, service) in active.services.iter().filter(|(_, service)| is_apply && service.restarts > 0) {
        if spec.services.contains_key(name)
            && let Some(applied) = Arc::make_mut(&mut spec).services.get_mut(name)
        {
            applied.restarts = service.restarts;
        }
    }
    for name in crate::dependencies::to_restart(active, &spec) {
        if let Some(service) = Arc::make_mut(&mut spec).services.get_mut(&name) {
            service.restarts = service.restarts.saturating_add(1);
        }
    }
    spec
}

/// Rejects an entry in `hosts` that is not in the cluster. The host does not have to be ready.
fn check_hosts(view: &View, spec: &DeploymentSpec) -> Result<(), ServiceError> {
    let is_in_cluster = |host: &Hostname| view.list::<Node>().any(|node| node.hostname == *host);
    for (name, service) in &spec.services {
        let Placement::Hosts(hosts) = &service.placement else { continue };
        let Some(unknown) = hosts.iter().find(|host| !is_in_cluster(host)) else { continue };
        return Err(ServiceError::UnknownHost { service: name.clone(), host: unknown.clone() });
    }
    Ok(())
}
