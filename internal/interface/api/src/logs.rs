//! Serves `Deploy.Logs` and `Deploy.PurgeLogs`: checks the caller and the names, and delegates to the nodes' log
//! stores.

use std::time::Duration;

use futures_util::{StreamExt, future};
use jaco_proto::v1::logs_response::Event;
use jaco_proto::{to_status, v1};
use jaco_state::{Transaction, View};
use jaco_types::{DeploymentName, ErrorCode, Node, ServiceName, UserError};

use crate::Api;
use crate::caller::Identity;
use crate::limits::over_limit;
use crate::node_requests::NodeHandler;
use crate::read::{check_service, find_deployment};
use crate::response_stream::ResponseStream;

fn check_exists(view: &View, deployment: &str, service: &str) -> Result<(), UserError> {
    let deployment = find_deployment(view, deployment)?;
    if service.is_empty() { Ok(()) } else { check_service(view, deployment, service) }
}

impl Api {
    /// Opens a log stream for one client.
    pub(crate) async fn open_logs(
        &self,
        mut request: v1::LogsRequest,
        caller: &Identity,
    ) -> Result<ResponseStream<v1::LogsResponse>, UserError> {
        caller.check_deployment(&request.deployment)?;
        let view = self.view()?;
        let exists = check_exists(&view, &request.deployment, &request.service);
        let start_ms = caller.logs_start_ms(&view, &request.deployment);
        // Restrict the search itself, or the shape of the response would reveal whether a line before the caller's
        // start time matches.
        if let Some(search) = request.search.as_mut().filter(|_| start_ms > 0) {
            search.from_ms = search.from_ms.max(Some(start_ms));
        }
        let may_be_deleted = !request.follow && request.search.as_ref().is_some_and(|search| search.includes_removed);
        if !may_be_deleted {
            exists.clone()?;
        }
        let identity_permit = self.call_limits().log_streams.take(caller)?;
        let permit = self.inner.log_stream_permits.clone().try_acquire_owned().map_err(|_| {
            let limit = self.parts().limits.log_streams;
            let text = format!("this node has reached its limit of {limit} log streams; close some of them first");
            over_limit(text, limit, "log_streams")
        })?;
        let search = self.parts().logs.search(request).await?;
        if !search.has_stored_logs() {
            exists?;
        }
        Ok(Box::pin(search.responses().filter_map(move |reply| {
            let _keep_permits = (&permit, &identity_permit);
            future::ready(
                reply.map(|reply| drop_lines_before(reply, start_ms)).map_err(|error| to_status(&error)).transpose(),
            )
        })))
    }

    /// Purges logs on every node. The deployment may already have been deleted.
    pub(crate) async fn purge_on_all_nodes(
        &self,
        request: v1::PurgeLogsRequest,
        caller: &Identity,
    ) -> Result<v1::PurgeLogsResponse, UserError> {
        let view = self.linearizable_view().await?;
        let event = purge_event(&request, caller)?;
        self.parts().store.propose(event).await.map_err(|error| error.user_error())?;
        let mut nodes = Vec::from_iter(self.call_all_nodes(&view, request.clone()).await.into_iter().map(purged));
        if nodes.iter().all(|node| !node.has_logs && node.error.is_empty()) {
            check_exists(&view, &request.deployment, &request.service)?;
        }
        // Purge a second time, because copies of log lines may have been in transit to a node that had already purged.
        for (node, second_pass) in
            nodes.iter_mut().zip(self.call_all_nodes(&view, request).await.into_iter().map(purged))
        {
            (node.lines, node.warnings) = (node.lines + second_pass.lines, second_pass.warnings);
            if node.error.is_empty() {
                node.error = second_pass.error;
            }
        }
        Ok(v1::PurgeLogsResponse { nodes })
    }
}

/// Drops lines before the start time. The time filter in the request is not enough, because a cursor overrides it.
fn drop_lines_before(mut reply: v1::LogsResponse, start_ms: u64) -> Option<v1::LogsResponse> {
    match &mut reply.event {
        Some(Event::Line(line)) if line.ts_ms < start_ms => return None,
        Some(Event::Lines(batch)) => {
            batch.lines.retain(|line| line.ts_ms >= start_ms);
            if batch.lines.is_empty() && batch.cursor.is_none() {
                return None;
            }
        }
        Some(Event::Line(_) | Event::Warning(_)) | None => {}
    }
    Some(reply)
}

/// Validates the request and builds its audit event, which omits the purged texts.
fn purge_event(request: &v1::PurgeLogsRequest, caller: &Identity) -> Result<Transaction, UserError> {
    jaco_logs::check_purge(request)?;
    let deployment = DeploymentName::new(&request.deployment)?;
    let service = (!request.service.is_empty()).then(|| ServiceName::new(&request.service)).transpose()?;
    let removed = if request.all_lines { "all_lines" } else { "text" };
    let fields = [("deployment", deployment.to_string()), ("removed", removed.to_owned())];
    let mut transaction = Transaction::new(&*caller.name);
    transaction.audit("logs_purge", fields.into_iter().chain(service.map(|name| ("service", name.to_string()))));
    Ok(transaction)
}

fn purged((node, reply): (&Node, Result<v1::PurgedLogs, UserError>)) -> v1::PurgedLogs {
    let purged = match reply {
        Ok(purged) => purged,
        Err(error) if error.code == ErrorCode::VersionIncompatible => {
            let warning = "this node runs a version that is too old to purge logs that a newer version may have stored"
                .to_owned();
            v1::PurgedLogs { warnings: vec![warning], ..Default::default() }
        }
        Err(error) => v1::PurgedLogs { error: error.message, ..Default::default() },
    };
    v1::PurgedLogs { hostname: node.hostname.to_string(), ..purged }
}

impl NodeHandler for v1::PurgeLogsRequest {
    /// The node decompresses all log lines of the deployment.
    const TIMEOUT: Duration = Duration::from_mins(30);

    async fn reply(self, api: &Api) -> Result<v1::PurgedLogs, UserError> {
        api.parts().logs.purge(self).await
    }
}
