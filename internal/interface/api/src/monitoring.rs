//! Serves `Monitoring`, and lists the problems that a status shows.

use std::sync::Arc;

use jaco_problems::Selection;
use jaco_proto::v1;
use jaco_proto::v1::monitoring_server::Monitoring;
use jaco_state::{AuditRecord, View};
use jaco_types::{Deployment, ErrorCode, Node, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::node_requests::NodeHandler;
use crate::read::{check_service, find_deployment};
use crate::response_stream::{RpcResult, respond};

/// The audit events that may explain a sudden change in a usage chart.
const CHANGE_EVENTS: [&str; 6] = ["apply", "rollback", "restart", "scale", "stop", "start"];

#[tonic::async_trait]
impl Monitoring for Api {
    async fn get_usage_history(&self, request: Request<v1::UsageHistoryRequest>) -> RpcResult<v1::UsageHistory> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_filter(&request.deployment)?;
            let view = self.view()?;
            let history = self.usage_history(&view, &request, &caller).await?;
            // A deleted deployment or service keeps its history, so only an empty result can indicate a wrong name.
            if history.curves.is_empty() && !request.deployment.is_empty() {
                let name = &request.deployment;
                if view.get::<Deployment>(name).is_none()
                    && view.list::<Node>().any(|node| node.hostname.as_str() == name)
                {
                    let text = format!(
                        "{name} is a node, not a deployment; run `jaco top --nodes --since 24h` to graph node usage"
                    );
                    return Err(UserError::new(ErrorCode::DeploymentNotFound, text).with("deployment", name));
                }
                let deployment = find_deployment(&view, &request.deployment)?;
                if !request.service.is_empty() {
                    check_service(&view, deployment, &request.service)?;
                }
            }
            Ok(history)
        })
        .await
    }
}

impl Api {
    /// Returns the problems that a status shows. `view` must be restricted to the caller's scope.
    pub(crate) async fn problems(&self, view: &View, deployment: Option<&str>, caller: &Identity) -> Vec<v1::Problem> {
        let selection = Selection { deployment, is_scoped: caller.deployments.is_limited() };
        self.parts().problem_detector.detect(view, selection).await.into_visible().map(Into::into).collect()
    }

    pub(crate) async fn usage_history(
        &self,
        view: &View,
        request: &v1::UsageHistoryRequest,
        caller: &Identity,
    ) -> Result<v1::UsageHistory, UserError> {
        let deployments = if request.deployment.is_empty() {
            // For a scoped token, list its deployments and previews. Keep the scope entry that stands for all previews
            // of a deployment, although no time series has that name, because an empty list would select all
            // deployments.
            let previews = view.list::<jaco_types::Preview>().map(|preview| &preview.name);
            let previews = previews.filter(|name| caller.deployments.original_of(name).is_some());
            caller.deployments.entries().into_iter().chain(previews.map(ToString::to_string)).collect()
        } else {
            vec![request.deployment.clone()]
        };
        let node_request = v1::NodeHistoryRequest {
            deployments,
            service: request.service.clone(),
            with_node: request.deployment.is_empty(),
            with_deployments: !request.only_nodes,
            ..jaco_usage::window(request, self.now_ms())?
        };
        let v1::NodeHistoryRequest { start_ms, step_ms, points, .. } = node_request;
        let changes = view.audit().filter_map(|event| change(event, &node_request)).collect();
        let mut history = v1::UsageHistory { start_ms, step_ms, points, changes, ..Default::default() };
        let mut replies = Vec::new();
        for (node, reply) in self.call_all_nodes(view, node_request).await {
            match reply {
                Ok(reply) => replies.push((&node.hostname, reply)),
                Err(error) if error.code == ErrorCode::RequestTooLarge => return Err(error),
                Err(error) => drop(history.missing.insert(node.hostname.to_string(), error.message)),
            }
        }
        history.curves = jaco_usage::merge(replies, points)?;
        Ok(history)
    }
}

fn change(event: &AuditRecord, node_request: &v1::NodeHistoryRequest) -> Option<v1::usage_history::Change> {
    let period = node_request.start_ms..node_request.start_ms + node_request.step_ms * u64::from(node_request.points);
    if !period.contains(&event.time_ms) || !CHANGE_EVENTS.contains(&event.event.as_str()) {
        return None;
    }
    let is_selected = |name: &&String| node_request.deployments.is_empty() || node_request.deployments.contains(name);
    Some(v1::usage_history::Change {
        deployment: event.payload.get("deployment").filter(is_selected)?.clone(),
        kind: event.event.clone(),
        revision: event.payload.get("revision").and_then(|number| number.parse().ok()).unwrap_or(0),
        at_ms: event.time_ms,
    })
}

impl NodeHandler for v1::NodeHistoryRequest {
    async fn reply(self, api: &Api) -> Result<v1::NodeHistory, UserError> {
        // Reads are serialized anyway, and must not each block a thread while they wait.
        let guard = Arc::clone(&api.inner.history_lock).lock_owned().await;
        let history = Arc::clone(&api.parts().history);
        let read = tokio::task::spawn_blocking(move || {
            let _guard = guard;
            history.read(&self)
        });
        read.await.map_err(|error| UserError::internal("cannot read the usage history", error))?
    }
}

impl NodeHandler for v1::VitalsRequest {
    async fn reply(self, api: &Api) -> Result<v1::Vitals, UserError> {
        Ok(api.parts().problem_detector.local_health())
    }
}
