//! Handles the fake daemon's deployment, audit, node and watch calls.

use super::*;

#[tonic::async_trait]
impl Deploy for Service {
    type LogsStream = Stream<LogsResponse>;

    async fn apply(&self, request: Request<ApplyRequest>) -> Result<Response<ApplyResponse>, Status> {
        let request = request.into_inner();
        *self.0.applied.lock().unwrap() = Some(request.clone());
        if request.dry_run {
            *self.0.dry_runs.lock().unwrap() += 1;
        } else {
            self.0.check_change(request.request_id)?;
        }
        Ok(Response::new(self.0.apply.lock().unwrap().clone()))
    }

    async fn rollback(&self, request: Request<RollbackRequest>) -> Result<Response<RollbackResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        let response = RollbackResponse {
            deployment: request.deployment,
            revision: request.to.unwrap_or(4),
            ..Default::default()
        };
        Ok(Response::new(response))
    }

    async fn change_services(
        &self,
        request: Request<ChangeServicesRequest>,
    ) -> Result<Response<ApplyResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(ApplyResponse { deployment: request.deployment, applied_revision: 6, ..Default::default() }))
    }

    async fn delete(&self, request: Request<DeleteRequest>) -> Result<Response<DeleteResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(DeleteResponse { deployment: request.deployment, index: 91, ..Default::default() }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let status = self.0.status.lock().unwrap().clone();
        status.map(|status| self.0.read(status)).ok_or_else(not_found)
    }

    type WatchStatusStream = Stream<StatusResponse>;

    async fn watch_status(&self, _: Request<StatusRequest>) -> Result<Response<Self::WatchStatusStream>, Status> {
        if *self.0.is_older.lock().unwrap() {
            return not_implemented();
        }
        let changes = self.0.watch()?;
        let script = self.0.clone();
        let status = move || script.status.lock().unwrap().clone().ok_or_else(not_found);
        let first = tokio_stream::once(Ok(status()?));
        if *self.0.has_lost_quorum.lock().unwrap() {
            let lost = jaco_proto::to_status(&UserError::new(ErrorCode::QuorumLost, "closing the stream"));
            return Ok(Response::new(Box::pin(first.chain(tokio_stream::once(Err(lost))))));
        }
        Ok(Response::new(Box::pin(first.chain(changes.map(move |_| status())))))
    }

    async fn get_deployments(
        &self,
        _: Request<GetDeploymentsRequest>,
    ) -> Result<Response<GetDeploymentsResponse>, Status> {
        let status = self.0.status.lock().unwrap().clone().unwrap_or_default();
        Ok(self.0.read(GetDeploymentsResponse { deployments: status.deployments }))
    }

    async fn get_deployment(
        &self,
        request: Request<GetDeploymentRequest>,
    ) -> Result<Response<GetDeploymentResponse>, Status> {
        if self.0.hidden.lock().unwrap().as_ref() == Some(&request.get_ref().name) {
            let denied = jaco_types::UserError::new(jaco_types::ErrorCode::PermissionDenied, "not this one");
            return Err(jaco_proto::to_status(&denied));
        }
        let active = self.0.active.lock().unwrap().get(&request.get_ref().name).cloned();
        active.map(Response::new).ok_or_else(not_found)
    }

    async fn get_replicas(&self, _: Request<GetReplicasRequest>) -> Result<Response<GetReplicasResponse>, Status> {
        let status = self.0.status.lock().unwrap().clone().unwrap_or_default();
        Ok(Response::new(GetReplicasResponse { replicas: status.replicas }))
    }

    async fn get_routes(&self, _: Request<GetRoutesRequest>) -> Result<Response<GetRoutesResponse>, Status> {
        Ok(Response::new(GetRoutesResponse::default()))
    }

    async fn get_route(&self, _: Request<GetRouteRequest>) -> Result<Response<GetRouteResponse>, Status> {
        not_implemented()
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Result<Response<HistoryResponse>, Status> {
        Err(not_found())
    }

    type ExecStream = Stream<ExecResponse>;

    async fn exec(
        &self,
        request: Request<tonic::Streaming<ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        crate::exec::handle(&self.0, request.into_inner()).await.map(Response::new)
    }

    /// For the deployment `blog`, node n2 is unreachable.
    async fn purge_logs(&self, request: Request<PurgeLogsRequest>) -> Result<Response<PurgeLogsResponse>, Status> {
        let request = request.into_inner();
        let purged = PurgedLogs { hostname: "n1".into(), lines: request.texts.len() as u64, ..Default::default() };
        let unreachable =
            PurgedLogs { hostname: "n2".into(), error: "n2 is not responding".into(), ..Default::default() };
        let nodes = [purged].into_iter().chain((request.deployment == "blog").then_some(unreachable)).collect();
        Ok(Response::new(PurgeLogsResponse { nodes }))
    }

    async fn logs(&self, request: Request<LogsRequest>) -> Result<Response<Self::LogsStream>, Status> {
        let request = request.into_inner();
        let (follow, deployment) = (request.follow, request.deployment.clone());
        self.0.log_requests.lock().unwrap().push(request);
        if self.0.status.lock().unwrap().is_none() || deployment != "shop" {
            return Err(not_found());
        }
        let events = tokio_stream::iter(self.0.logs.lock().unwrap().clone().into_iter().map(Ok));
        if follow && !*self.0.logs_end.lock().unwrap() {
            return Ok(Response::new(Box::pin(events.chain(tokio_stream::pending()))));
        }
        Ok(Response::new(Box::pin(events)))
    }
}

#[tonic::async_trait]
impl Audit for Service {
    type QueryStream = Stream<AuditQueryResponse>;

    async fn query(&self, request: Request<AuditQueryRequest>) -> Result<Response<Self::QueryStream>, Status> {
        let request = request.into_inner();
        self.0.audit_requests.lock().unwrap().push(request.clone());
        let after = request.after.map_or(0, |position| position.raft_index);
        let mut events = self.0.audit.lock().unwrap().clone();
        events.retain(|event| event.raft_index > after);
        let reached = events.last().map(|event| AuditPosition { raft_index: event.raft_index, sequence: 0 });
        let first = tokio_stream::once(Ok(AuditQueryResponse { events, reached }));
        if request.follow {
            return Ok(Response::new(Box::pin(first.chain(tokio_stream::pending()))));
        }
        Ok(Response::new(Box::pin(first)))
    }
}

#[tonic::async_trait]
impl Node for Service {
    async fn status(&self, request: Request<NodeStatusRequest>) -> Result<Response<NodeStatusResponse>, Status> {
        let hostname = request.into_inner().hostname;
        let response = NodeStatusResponse {
            hostname: if hostname.is_empty() { "n1".into() } else { hostname },
            version: "0.0.1".into(),
            status: NodeState::Ready.into(),
            log_level: "info".into(),
            ..Default::default()
        };
        Ok(Response::new(response))
    }

    async fn set_log_level(
        &self,
        request: Request<SetLogLevelRequest>,
    ) -> Result<Response<SetLogLevelResponse>, Status> {
        let SetLogLevelRequest { level, hostname } = request.into_inner();
        let hostname = if hostname.is_empty() { "n1".to_owned() } else { hostname };
        Ok(Response::new(SetLogLevelResponse { level, hostname }))
    }

    async fn diagnose(&self, request: Request<DiagnoseRequest>) -> Result<Response<DiagnoseResponse>, Status> {
        let hostname = request.into_inner().hostname;
        let hostname = if hostname.is_empty() { "n1".to_owned() } else { hostname };
        if let Some(error) = self.0.rejections.lock().unwrap().pop_front() {
            return Err(jaco_proto::to_status(&error));
        }
        match self.0.diagnoses.lock().unwrap().get(&hostname) {
            Some(files) => Ok(Response::new(DiagnoseResponse { hostname, files: files.clone() })),
            None => {
                let error = UserError::new(ErrorCode::Unreachable, format!("{hostname} is not responding"));
                Err(jaco_proto::to_status(&error))
            }
        }
    }
}

#[tonic::async_trait]
impl Watch for Service {
    type SubscribeStream = Stream<SubscribeResponse>;

    async fn subscribe(&self, _: Request<SubscribeRequest>) -> Result<Response<Self::SubscribeStream>, Status> {
        let changes = self.0.watch()?;
        let event = |event| SubscribeResponse { cursor: None, event: Some(event) };
        let first = tokio_stream::once(Ok(event(subscribe_response::Event::Resync(Resync::default()))));
        let later = changes.map(move |_| Ok(event(subscribe_response::Event::Changes(Changes::default()))));
        Ok(Response::new(Box::pin(first.chain(later))))
    }
}
