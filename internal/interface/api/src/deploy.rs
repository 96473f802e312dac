//! Serves `Deploy`: applies, rolls back, changes and deletes deployments.
//!
//! Reads, logs and exec have their own modules.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use jaco_admission::check_volume_names;
use jaco_controlplane::{ServiceChange, ServicesCommand, check_split_database};
use jaco_proto::v1;
use jaco_proto::v1::deploy_server::Deploy;
use jaco_state::View;
use jaco_types::{Deployment, ErrorCode, Preview, ServiceName, UserError, VolumeCopy};
use tonic::{Request, Response, Streaming};

use crate::apply::apply_response;
use crate::caller::operator;
use crate::pins::Pinned;
use crate::request_id::request_id;
use crate::response_stream::{ResponseStream, RpcResult, respond};
use crate::{Api, render};

#[tonic::async_trait]
impl Deploy for Api {
    async fn apply(&self, request: Request<v1::ApplyRequest>) -> RpcResult<v1::ApplyResponse> {
        let caller = operator(&request)?;
        let started_at = Instant::now();
        let response = self.apply_manifest(&caller, request.into_inner()).await;
        self.parts().diagnostics.record_apply_duration(started_at.elapsed());
        respond(async { response.map_err(|error| caller.redact_owner(error)) }).await
    }

    async fn rollback(&self, request: Request<v1::RollbackRequest>) -> RpcResult<v1::RollbackResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_deployment(&request.deployment)?;
            let view = self.linearizable_view().await?;
            let id = request_id(request.request_id)?;
            let requester = caller.requester();
            let planned = {
                let (view, name, requester) = (view.clone(), request.deployment.clone(), requester.clone());
                self.offload(move |api| {
                    Ok(api.parts().deployments.dry_run_rollback(&view, &name, request.to, &requester))
                })
            };
            let planned = planned.await?;
            let mut image_remarks = Vec::new();
            // If planning failed, the rollback itself reports the error.
            if let Ok(planned) = &planned {
                // Skip these checks for a retried request. It gets its original response, regardless of which revision
                // another rollback would select.
                let is_retry = id.is_some_and(|id| view.commit_of(&id).is_some());
                if !is_retry {
                    check_volume_names(&view, &planned.after).map_err(|error| caller.redact_owner(error))?;
                    image_remarks = self.compare_images(&view, &planned.after).await;
                }
                // Make sure that a quorum has the target revision's images. After a restore from a backup, the history
                // is complete, but only the latest revisions have their images.
                if !request.dry_run {
                    self.replicate_images(&view, &planned.after).await?;
                }
            }
            let view = view.scoped_to(&caller.deployments);
            let outcome = if request.dry_run {
                self.dry_run(&view, |_| planned).await
            } else {
                self.commit_revision(&view, async move |deployments| {
                    deployments.rollback(&request.deployment, request.to, &requester, id).await
                })
                .await
            };
            let (applied, diff) = outcome.map_err(|error| caller.redact_owner(error))?;
            Ok(v1::RollbackResponse {
                deployment: applied.after.name.to_string(),
                revision: applied.revision,
                previous_revision: applied.previous_revision,
                diff: Some(diff),
                index: applied.index,
                attempt: applied.attempt,
                remarks: [
                    render::certificate_remarks,
                    render::left_data_remarks,
                    render::unmounted_data_remarks,
                    render::scaling_remarks,
                ]
                .iter()
                .flat_map(|remarks| remarks(&view, &applied.after))
                .chain(image_remarks)
                .collect(),
            })
        })
        .await
    }

    async fn change_services(&self, request: Request<v1::ChangeServicesRequest>) -> RpcResult<v1::ApplyResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_deployment(&request.deployment)?;
            let view = self.linearizable_view().await?;
            let change = service_change(&request)?;
            let Pinned { lookups, configs, mut remarks } =
                self.look_up_restarted(&view, &request.deployment, &change).await?;
            let command = ServicesCommand {
                change,
                lookups,
                configs,
                deployment: request.deployment,
                max_replicas: self.parts().limits.deployment_replicas,
                requester: caller.requester(),
                request_id: request_id(request.request_id)?,
            };
            let scale_remarks = check_scale(&view, &command, request.split_data);
            remarks.extend(scale_remarks.map_err(|error| caller.redact_owner(error))?);
            let change =
                self.commit_revision(&view, async move |deployments| deployments.change_services(&command).await);
            let (changed, diff) = change.await.map_err(|error| caller.redact_owner(error))?;
            Ok(apply_response(&changed, diff, remarks))
        })
        .await
    }

    async fn delete(&self, request: Request<v1::DeleteRequest>) -> RpcResult<v1::DeleteResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_deployment(&request.deployment)?;
            let scoped_view = self.view_for(&caller)?;
            let was_preview = scoped_view.list::<Preview>().any(|preview| preview.name.as_str() == request.deployment);
            let live = scoped_view
                .list::<Preview>()
                .filter(|preview| preview.original.as_str() == request.deployment && !preview.has_ended);
            let previews = live.map(|preview| preview.name.to_string()).collect();
            let is_kept = |copy: &&VolumeCopy| {
                !was_preview && copy.deployment.as_str() == request.deployment && copy.is_written && !copy.is_external()
            };
            let kept_volumes = Vec::from_iter(BTreeSet::from_iter(
                scoped_view.list::<VolumeCopy>().filter(is_kept).map(VolumeCopy::name),
            ));
            let id = request_id(request.request_id)?;
            let index = self.parts().deployments.delete(&request.deployment, &caller.name, id).await?;
            Ok(v1::DeleteResponse { deployment: request.deployment, index, was_preview, previews, kept_volumes })
        })
        .await
    }

    async fn status(&self, request: Request<v1::StatusRequest>) -> RpcResult<v1::StatusResponse> {
        let caller = operator(&request)?;
        respond(self.read_status(&request.into_inner(), &caller)).await
    }

    type WatchStatusStream = ResponseStream<v1::StatusResponse>;

    async fn watch_status(&self, request: Request<v1::StatusRequest>) -> RpcResult<Self::WatchStatusStream> {
        let caller = operator(&request)?;
        respond(self.open_status_watch(&caller, request.into_inner())).await
    }

    async fn get_deployments(
        &self,
        request: Request<v1::GetDeploymentsRequest>,
    ) -> RpcResult<v1::GetDeploymentsResponse> {
        let caller = operator(&request)?;
        respond(async { self.read_deployments(&caller) }).await
    }

    async fn get_deployment(&self, request: Request<v1::GetDeploymentRequest>) -> RpcResult<v1::GetDeploymentResponse> {
        let caller = operator(&request)?;
        respond(async {
            let name = request.get_ref().name.clone();
            let mut response = self.offload(move |api| api.read_deployment(request.get_ref(), &caller)).await?;
            let view = self.view()?;
            if view.list::<jaco_types::ReplicatedVolume>().any(|record| record.deployment.as_str() == name) {
                response.replicated_volumes = self.parts().problem_detector.replicated_volumes(&view).await;
                response.replicated_volumes.retain(|volume| volume.deployment == name);
            }
            Ok(response)
        })
        .await
    }

    async fn get_replicas(&self, request: Request<v1::GetReplicasRequest>) -> RpcResult<v1::GetReplicasResponse> {
        let caller = operator(&request)?;
        respond(self.read_replicas(&request.into_inner(), &caller)).await
    }

    async fn get_routes(&self, request: Request<v1::GetRoutesRequest>) -> RpcResult<v1::GetRoutesResponse> {
        let caller = operator(&request)?;
        respond(async { self.read_routes(&request.into_inner(), &caller) }).await
    }

    async fn get_route(&self, request: Request<v1::GetRouteRequest>) -> RpcResult<v1::GetRouteResponse> {
        let caller = operator(&request)?;
        respond(async { self.read_route(&request.into_inner(), &caller) }).await
    }

    async fn history(&self, request: Request<v1::HistoryRequest>) -> RpcResult<v1::HistoryResponse> {
        let caller = operator(&request)?;
        respond(async { self.read_history(&request.into_inner(), &caller) }).await
    }

    type LogsStream = ResponseStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::LogsRequest>) -> RpcResult<Self::LogsStream> {
        let caller = operator(&request)?;
        respond(self.open_logs(request.into_inner(), &caller)).await
    }

    async fn purge_logs(&self, request: Request<v1::PurgeLogsRequest>) -> RpcResult<v1::PurgeLogsResponse> {
        let caller = operator(&request)?;
        respond(self.purge_on_all_nodes(request.into_inner(), &caller)).await
    }

    type ExecStream = ResponseStream<v1::ExecResponse>;

    async fn exec(&self, request: Request<Streaming<v1::ExecRequest>>) -> RpcResult<Self::ExecStream> {
        let caller = operator(&request)?;
        self.open_exec(&caller, request.into_inner()).await.map(Response::new)
    }
}

/// Rejects a scale operation that would add a second replica to a single-replica database, or whose new replicas would
/// use another deployment's volumes. Returns its warnings. The change itself reports any other errors.
fn check_scale(view: &View, command: &ServicesCommand, may_split: bool) -> Result<Vec<v1::Remark>, UserError> {
    if !matches!(command.change, ServiceChange::Scale(_)) {
        return Ok(Vec::new());
    }
    let active = view.get::<Deployment>(&command.deployment).and_then(|deployment| view.active_spec(&deployment.name));
    let scaled = active.and_then(|active| command.change.apply_to(active, &BTreeMap::new(), command.max_replicas).ok());
    let Some(scaled) = scaled else { return Ok(Vec::new()) };
    check_volume_names(view, &scaled)?;
    if !may_split {
        check_split_database(view, &scaled)?;
    }
    Ok(render::scaling_remarks(view, &scaled))
}

/// Parses the service change in a request.
fn service_change(request: &v1::ChangeServicesRequest) -> Result<ServiceChange, UserError> {
    let name = |text: &String| {
        let invalid = |error| UserError::new(ErrorCode::UnknownService, format!("invalid service name: {error}"));
        ServiceName::new(text.as_str()).map_err(invalid)
    };
    let services = || request.services.iter().map(name).collect::<Result<BTreeSet<_>, _>>();
    match v1::ServiceChange::try_from(request.change) {
        Ok(v1::ServiceChange::Scale) if !request.replicas.is_empty() => {
            let replicas = request.replicas.iter().map(|(service, replicas)| Ok((name(service)?, *replicas)));
            replicas.collect::<Result<_, UserError>>().map(ServiceChange::Scale)
        }
        Ok(v1::ServiceChange::Restart) => services().map(ServiceChange::Restart),
        Ok(v1::ServiceChange::Stop) => services().map(ServiceChange::Stop),
        Ok(v1::ServiceChange::Start) => services().map(ServiceChange::Start),
        Ok(v1::ServiceChange::Scale | v1::ServiceChange::Unspecified) | Err(_) => {
            let text = "the request does not specify a service change that this node supports";
            Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "change"))
        }
    }
}
