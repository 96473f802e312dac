//! Handles the fake daemon's cluster, node and token calls.

use super::*;

#[tonic::async_trait]
impl Cluster for Service {
    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitResponse>, Status> {
        let request = request.into_inner();
        let signed = !request.operator_certificate_request.is_empty();
        let response = InitResponse {
            address_note: String::new(),
            cluster_id: "c0ffee".into(),
            cluster_name: request.name.clone(),
            ca_fingerprint: FINGERPRINT.into(),
            ca_certificate: "THE CA\n".into(),
            operator_certificate: if signed { "THE CERTIFICATE\n".into() } else { String::new() },
            grpc_address: "10.0.0.1:7000".into(),
        };
        *self.0.init.lock().unwrap() = Some(request);
        *self.0.uninitialized_responses.lock().unwrap() = 2;
        Ok(Response::new(response))
    }

    async fn join(&self, _: Request<JoinRequest>) -> Result<Response<JoinResponse>, Status> {
        not_implemented()
    }

    type BackupStream = Stream<BackupResponse>;

    async fn backup(&self, _: Request<BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
        let chunks = self.0.backup.lock().unwrap().clone();
        Ok(Response::new(Box::pin(tokio_stream::iter(chunks.into_iter().map(Ok)))))
    }

    async fn rotate_key(&self, request: Request<RotateKeyRequest>) -> Result<Response<RotateKeyResponse>, Status> {
        self.0.check_change(request.into_inner().request_id)?;
        Ok(Response::new(RotateKeyResponse { epoch: 4 }))
    }

    async fn rotate_ca(&self, request: Request<RotateCaRequest>) -> Result<Response<RotateCaResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        let made = |text: &str| if request.preview { String::new() } else { text.to_owned() };
        Ok(Response::new(RotateCaResponse {
            ca_fingerprint: made("ab12"),
            ca_certificate: made("THE NEW CA\n"),
            join_tokens: 2,
            client_certificates: vec!["ops".to_owned()],
        }))
    }

    async fn node_join(&self, request: Request<NodeJoinRequest>) -> Result<Response<NodeJoinResponse>, Status> {
        *self.0.joined.lock().unwrap() = Some(request.into_inner());
        *self.0.uninitialized_responses.lock().unwrap() = 2;
        Ok(Response::new(NodeJoinResponse { cluster_id: "c0ffee".into(), hostname: "n1".into(), ..Default::default() }))
    }

    async fn issue_join_token(
        &self,
        request: Request<IssueJoinTokenRequest>,
    ) -> Result<Response<IssueJoinTokenResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id.clone())?;
        *self.0.join_token.lock().unwrap() = Some(request);
        let response = IssueJoinTokenResponse {
            role: Default::default(),
            expires_at_ms: 1_700_000_000_000,
            peer_addrs: vec!["10.0.0.1:7000".into(), "10.0.0.2:7000".into()],
            ca_fingerprint: FINGERPRINT.into(),
            ca_certificate: "THE CA\n".into(),
        };
        Ok(Response::new(response))
    }

    async fn get_usage(&self, _: Request<UsageRequest>) -> Result<Response<UsageResponse>, Status> {
        let usage = |processors, memory_bytes| Usage {
            processors,
            processors_limit: 2.0,
            memory_bytes,
            memory_limit_bytes: 4_000_000_000,
            received_per_second: 1500,
            sent_per_second: 0,
        };
        let node = |hostname: &str, usage| NodeUsage { hostname: hostname.into(), usage };
        let replica = |index: u32, processors| ReplicaUsage {
            id: format!("shop-web-{index}"),
            deployment: "shop".into(),
            service: "web".into(),
            host: "n1".into(),
            usage: Some(usage(processors, 20_000_000)),
        };
        Ok(Response::new(UsageResponse {
            nodes: vec![node("n1", Some(usage(0.5, 1_000_000_000))), node("n2", None)],
            replicas: vec![replica(0, 0.01), replica(1, 0.4)],
        }))
    }

    async fn node_list(&self, _: Request<NodeListRequest>) -> Result<Response<NodeListResponse>, Status> {
        Ok(self.0.read(NodeListResponse { nodes: self.0.members.lock().unwrap().clone() }))
    }

    async fn node_drain(&self, request: Request<NodeDrainRequest>) -> Result<Response<NodeOperationResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(NodeOperationResponse { hostname: request.hostname }))
    }

    async fn node_update(
        &self,
        request: Request<NodeUpdateRequest>,
    ) -> Result<Response<NodeOperationResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(NodeOperationResponse { hostname: request.hostname }))
    }

    async fn node_uncordon(
        &self,
        request: Request<NodeUncordonRequest>,
    ) -> Result<Response<NodeOperationResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(NodeOperationResponse { hostname: request.hostname }))
    }

    async fn node_accept_data(
        &self,
        request: Request<NodeAcceptDataRequest>,
    ) -> Result<Response<NodeOperationResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        Ok(Response::new(NodeOperationResponse { hostname: request.hostname }))
    }

    async fn readdress(&self, _: Request<ReaddressRequest>) -> Result<Response<ReaddressResponse>, Status> {
        Ok(Response::new(ReaddressResponse { found: Default::default(), missing: vec!["n2".to_owned()] }))
    }

    async fn node_reset(&self, _: Request<NodeResetRequest>) -> Result<Response<NodeOperationResponse>, Status> {
        Ok(Response::new(NodeOperationResponse { hostname: "n4".to_owned() }))
    }

    async fn node_remove(
        &self,
        request: Request<NodeRemoveRequest>,
    ) -> Result<Response<NodeOperationResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id.clone())?;
        *self.0.removed.lock().unwrap() = Some(request.clone());
        Ok(Response::new(NodeOperationResponse { hostname: request.hostname }))
    }

    async fn node_progress(&self, _: Request<NodeProgressRequest>) -> Result<Response<NodeProgressResponse>, Status> {
        let mut progress = self.0.progress.lock().unwrap();
        let response = if progress.len() > 1 { progress.pop_front() } else { progress.front().cloned() };
        Ok(Response::new(response.unwrap()))
    }

    type WatchNodeProgressStream = Stream<NodeProgressResponse>;

    async fn watch_node_progress(
        &self,
        _: Request<NodeProgressRequest>,
    ) -> Result<Response<Self::WatchNodeProgressStream>, Status> {
        if *self.0.is_older.lock().unwrap() {
            return not_implemented();
        }
        let steps = tokio_stream::iter(self.0.progress.lock().unwrap().clone()).map(Ok);
        Ok(Response::new(Box::pin(steps.chain(tokio_stream::pending()))))
    }

    async fn status(&self, request: Request<ClusterStatusRequest>) -> Result<Response<ClusterStatusResponse>, Status> {
        self.0.note_authorization(&request);
        if *self.0.hangs.lock().unwrap() {
            std::future::pending::<()>().await;
        }
        {
            let mut beginning = self.0.uninitialized_responses.lock().unwrap();
            if *beginning > 0 {
                *beginning -= 1;
                return Ok(Response::new(ClusterStatusResponse::default()));
            }
        }
        let response = ClusterStatusResponse {
            initialized: true,
            raft_index: 41,
            quorum: true,
            feature_level: *self.0.feature_level.lock().unwrap(),
            nodes: self.0.members.lock().unwrap().clone(),
            ..Default::default()
        };
        Ok(self.0.read(response))
    }
}

#[tonic::async_trait]
impl Tokens for Service {
    async fn issue(&self, request: Request<IssueTokenRequest>) -> Result<Response<IssueTokenResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id.clone())?;
        // Behave like a daemon without scoped token support, which finds no role in such a request.
        if request.identity == "for-old-daemon" && request.role() == Role::Unspecified {
            let error = jaco_types::UserError::new(jaco_types::ErrorCode::ValidationFailed, "role: unknown");
            return Err(jaco_proto::to_status(&error.with("field", "role")));
        }
        let signed = !request.certificate_request.is_empty();
        let response = IssueTokenResponse {
            identity: request.identity.clone(),
            issued_at_ms: 1_700_000_000_000,
            role: request.limit.as_ref().map_or(request.role, |limit| limit.role),
            certificate: if signed { "THE CERTIFICATE\n".into() } else { String::new() },
            ca_certificate: "THE CA\n".into(),
        };
        *self.0.issued.lock().unwrap() = Some(request);
        Ok(Response::new(response))
    }

    async fn revoke(&self, request: Request<RevokeTokenRequest>) -> Result<Response<RevokeTokenResponse>, Status> {
        let request = request.into_inner();
        self.0.check_change(request.request_id)?;
        let response = RevokeTokenResponse { identity: request.identity, revoked_at_ms: 1_700_000_000_000 };
        Ok(Response::new(response))
    }

    async fn get_own(&self, _: Request<jaco_proto::v1::GetOwnTokenRequest>) -> Result<Response<OperatorToken>, Status> {
        let (identity, deployments) = ("ci".into(), vec!["shop".into()]);
        Ok(Response::new(OperatorToken { identity, role: Role::Deployer.into(), deployments, ..Default::default() }))
    }

    async fn issue_link(
        &self,
        request: Request<jaco_proto::v1::IssueLinkRequest>,
    ) -> Result<Response<jaco_proto::v1::IssueLinkResponse>, Status> {
        // Echo the received hash, so that the test can read it from the warning.
        Ok(Response::new(jaco_proto::v1::IssueLinkResponse {
            domain: "jaco.test".into(),
            certificate_problem: request.into_inner().code_hash,
        }))
    }

    async fn end_logins(
        &self,
        _: Request<jaco_proto::v1::EndLoginsRequest>,
    ) -> Result<Response<jaco_proto::v1::EndLoginsResponse>, Status> {
        Ok(Response::new(jaco_proto::v1::EndLoginsResponse { ended: 2 }))
    }

    async fn list(&self, _: Request<ListTokensRequest>) -> Result<Response<ListTokensResponse>, Status> {
        let token = |identity: &str, role: Role, revoked_at_ms| OperatorToken {
            expires_at_ms: None,
            identity: identity.into(),
            role: role.into(),
            issued_at_ms: 1_700_000_000_000,
            revoked_at_ms,
            allows_privileged: identity == "ops",
            deployments: if identity == "ci" { vec!["blog".into(), "shop".into()] } else { Vec::new() },
        };
        let tokens = vec![token("ci", Role::Deployer, Some(1_700_000_001_000)), token("ops", Role::Admin, None)];
        Ok(Response::new(ListTokensResponse { tokens }))
    }
}
