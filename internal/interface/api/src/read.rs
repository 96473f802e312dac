//! Serves the read calls of `Deploy`, each from a single view of the cluster state.

use std::collections::BTreeSet;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Deployment, DeploymentRevision, Domain, ErrorCode, UserError};

use crate::Api;
use crate::access::quorum::stale_ms;
use crate::caller::Identity;
use crate::redact::{self, Reader};
use crate::render::{self, ReplicaFilter};

/// Returns the deployment with this name, or `deployment_not_found`.
pub(crate) fn find_deployment<'a>(view: &'a View, name: &str) -> Result<&'a Deployment, UserError> {
    view.get::<Deployment>(name).ok_or_else(|| deployment_not_found(name))
}

fn deployment_not_found(name: &str) -> UserError {
    UserError::new(
        ErrorCode::DeploymentNotFound,
        format!("deployment {name} not found; run `jaco get deployments` to list the deployments"),
    )
    .with("deployment", name)
}

/// Returns a deployment's active revision, which is missing only if the cluster state is corrupt.
pub(crate) fn active_revision<'a>(
    view: &'a View,
    deployment: &Deployment,
) -> Result<&'a DeploymentRevision, UserError> {
    view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision))
        .ok_or_else(|| {
            UserError::internal(
                format!(
                    "active revision {} of deployment {} is missing from the cluster state",
                    deployment.active_revision, deployment.name
                ),
                "missing revision record",
            )
        })
}

/// Checks that the deployment's active revision has this service.
pub(crate) fn check_service(view: &View, deployment: &Deployment, service: &str) -> Result<(), UserError> {
    if active_revision(view, deployment)?.spec.services.contains_key(service) {
        return Ok(());
    }
    Err(UserError::new(ErrorCode::UnknownService, format!("deployment {} has no service {service}", deployment.name))
        .with("deployment", &deployment.name)
        .with("service", service))
}

pub(crate) fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

impl Api {
    pub(crate) fn now_ms(&self) -> u64 {
        self.parts().deployments.now_ms()
    }

    async fn render_replicas(&self, view: &View, filter: ReplicaFilter<'_>) -> Vec<v1::Replica> {
        let reports = self.reports(view, render::nodes_of(view, filter)).await;
        render::replicas(view, filter, &reports)
    }

    pub(crate) async fn read_status(
        &self,
        request: &v1::StatusRequest,
        caller: &Identity,
    ) -> Result<v1::StatusResponse, UserError> {
        caller.check_filter(&request.deployment)?;
        let view = self.view_for(caller)?;
        let filter = ReplicaFilter {
            deployment: non_empty(&request.deployment),
            service: non_empty(&request.service),
            id: None,
        };
        let (replicas, problems) =
            tokio::join!(self.render_replicas(&view, filter), self.problems(&view, filter.deployment, caller));
        if let Some(name) = filter.deployment {
            match view.get::<Deployment>(name) {
                Some(deployment) => {
                    if let Some(service) = filter.service {
                        check_service(&view, deployment, service)?;
                    }
                }
                // A deleted deployment is still shown while its containers stop.
                None if replicas.is_empty() => return Err(deployment_not_found(name)),
                None => {}
            }
        }
        let matches_deployment = |name: &str| filter.deployment.is_none_or(|deployment| deployment == name);
        let routes: Vec<v1::Route> = render::routes_where(&view, |route| {
            matches_deployment(route.deployment.as_str())
                && filter.service.is_none_or(|service| service == route.service.as_str())
        });
        let routed_domains: BTreeSet<&str> = routes.iter().map(|route| route.domain.as_str()).collect();
        let mut certificates = render::certificates(&view, self.now_ms());
        certificates.retain(|certificate| routed_domains.contains(certificate.domain.as_str()));
        let deployments =
            || view.list::<Deployment>().filter(|deployment| matches_deployment(deployment.name.as_str()));
        let matches_service = |name: &str| filter.service.is_none_or(|service| service == name);
        let render = |deployment| {
            let mut rendered = render::deployment(&view, deployment, self.now_ms());
            rendered.unplaced_replicas.retain(|service, _| matches_service(service));
            rendered.autoscaling.retain(|scaled| matches_service(&scaled.service));
            rendered
        };
        Ok(v1::StatusResponse {
            rollouts: deployments()
                .flat_map(|deployment| render::rollouts(&view, deployment))
                .filter(|rollout| matches_service(&rollout.service))
                .collect(),
            jobs: deployments()
                .flat_map(|deployment| render::jobs(&view, deployment))
                .filter(|job| matches_service(&job.name))
                .collect(),
            git_runs: (view.latest_git_runs().into_iter())
                .filter(|run| matches_deployment(run.deployment.as_str()))
                .map(|run| jaco_git::render_run(&view, run))
                .collect(),
            deployments: deployments().map(render).collect(),
            replicas,
            problems,
            index: view.index(),
            remarks: render::lost_nodes_remark(&view).into_iter().collect(),
            certificates,
            routes,
            backups: self.backup_status(&view, filter.deployment, caller),
            failover: (filter.deployment.is_none() && !caller.deployments.is_limited())
                .then(|| jaco_failover::status(&view)),
            stale_ms: stale_ms(&*self.parts().consensus),
        })
    }

    pub(crate) fn read_deployments(&self, caller: &Identity) -> Result<v1::GetDeploymentsResponse, UserError> {
        let view = self.view_for(caller)?;
        let deployments =
            view.list::<Deployment>().map(|record| render::deployment(&view, record, self.now_ms())).collect();
        Ok(v1::GetDeploymentsResponse { deployments })
    }

    pub(crate) fn read_deployment(
        &self,
        request: &v1::GetDeploymentRequest,
        caller: &Identity,
    ) -> Result<v1::GetDeploymentResponse, UserError> {
        caller.check_deployment(&request.name)?;
        let view = self.view()?;
        let deployment = find_deployment(&view, &request.name)?;
        let number = request.revision.unwrap_or(deployment.active_revision);
        let revision =
            view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, number)).ok_or_else(|| {
                UserError::new(
                    ErrorCode::RevisionNotFound,
                    format!(
                        "deployment {} has no stored revision {number}; run `jaco history {0}` to list its revisions",
                        deployment.name
                    ),
                )
                .with("deployment", &deployment.name)
                .with("revision", number)
            })?;
        let decrypted = self.parts().deployments.decrypt_revision(&view, revision)?;
        let reader = Reader::of(caller);
        let changes = if request.with_changes { self.changes_of(&view, &decrypted)? } else { None };
        Ok(v1::GetDeploymentResponse {
            changes: changes.map(|changes| redact::changes(changes, reader)),
            volumes: jaco_backup::volumes(&view, Some(&request.name)),
            replicated_volumes: Vec::new(),
            deployment: Some(render::deployment(&view, deployment, self.now_ms())),
            revision: number,
            acme_email: revision.spec.acme_email.clone(),
            services: render::services(deployment, revision),
            jaco_yaml: redact::jaco(
                &decrypted.jaco_yaml,
                reader,
                decrypted.spec.routes.iter().any(|route| route.options.has_secrets())
                    || decrypted.jaco_yaml.contains("pre_backup")
                    || decrypted
                        .spec
                        .services
                        .values()
                        .any(|service| service.job.is_some() || service.sandbox.is_some()),
            ),
            compose_yaml: redact::compose(&decrypted.compose_yaml, reader),
        })
    }

    /// Returns the diff to the previous revision, or `None` for the oldest stored revision.
    fn changes_of(&self, view: &View, decrypted: &DeploymentRevision) -> Result<Option<v1::Diff>, UserError> {
        let earlier = view
            .list::<DeploymentRevision>()
            .filter(|other| other.deployment == decrypted.deployment && other.revision < decrypted.revision);
        let Some(before) = earlier.max_by_key(|other| other.revision) else { return Ok(None) };
        let before = self.parts().deployments.decrypt_revision(view, before)?;
        Ok(Some(crate::diff::changes(&before, decrypted)))
    }

    pub(crate) async fn read_replicas(
        &self,
        request: &v1::GetReplicasRequest,
        caller: &Identity,
    ) -> Result<v1::GetReplicasResponse, UserError> {
        caller.check_filter(&request.deployment)?;
        let view = self.view_for(caller)?;
        if let Some(name) = non_empty(&request.deployment) {
            let deployment = find_deployment(&view, name)?;
            if let Some(service) = non_empty(&request.service) {
                check_service(&view, deployment, service)?;
            }
        }
        let filter = ReplicaFilter {
            deployment: non_empty(&request.deployment),
            service: non_empty(&request.service),
            id: non_empty(&request.id),
        };
        let replicas = self.render_replicas(&view, filter).await;
        match filter.id {
            Some(id) if replicas.is_empty() => Err(UserError::new(
                ErrorCode::ReplicaNotFound,
                format!("replica {id} not found; run `jaco get replicas` to list the replicas"),
            )
            .with("replica_id", id)),
            Some(_) | None => Ok(v1::GetReplicasResponse { replicas }),
        }
    }

    pub(crate) fn read_routes(
        &self,
        request: &v1::GetRoutesRequest,
        caller: &Identity,
    ) -> Result<v1::GetRoutesResponse, UserError> {
        let domain = request.domain.to_ascii_lowercase();
        Ok(v1::GetRoutesResponse { routes: render::routes(&self.view_for(caller)?, non_empty(&domain)) })
    }

    pub(crate) fn read_route(
        &self,
        request: &v1::GetRouteRequest,
        caller: &Identity,
    ) -> Result<v1::GetRouteResponse, UserError> {
        let view = self.view_for(caller)?;
        let domain = Domain::new(&request.domain)
            .map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()).with("field", "domain"))?;
        let routes = render::routes(&view, Some(domain.as_str()));
        if routes.is_empty() {
            return Err(UserError::new(
                ErrorCode::RouteNotFound,
                format!("no route found for {domain}; run `jaco get routes` to list the routes"),
            )
            .with("domain", &domain));
        }
        Ok(v1::GetRouteResponse { domain: domain.to_string(), routes })
    }

    pub(crate) fn read_history(
        &self,
        request: &v1::HistoryRequest,
        caller: &Identity,
    ) -> Result<v1::HistoryResponse, UserError> {
        caller.check_deployment(&request.deployment)?;
        let view = self.view()?;
        let deployment = find_deployment(&view, &request.deployment)?;
        Ok(v1::HistoryResponse {
            deployment: deployment.name.to_string(),
            revisions: render::history(&view, deployment),
        })
    }
}
