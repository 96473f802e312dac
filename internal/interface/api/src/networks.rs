//! Serves `Networks`: lists, creates and removes networks, checks the mesh, and explains connections.

use jaco_controlplane::NetworkChange;
use jaco_proto::v1;
use jaco_proto::v1::networks_server::Networks;
use jaco_state::View;
use jaco_types::{ErrorCode, NetworkName, UserError};
use tonic::Request;

use crate::caller::{identity, operator};
use crate::exec::target;
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};
use crate::{Api, render};

impl Api {
    async fn change_network(
        &self,
        change: NetworkChange,
        actor: &str,
        request: v1::ChangeNetworkRequest,
    ) -> Result<v1::ChangeNetworkResponse, UserError> {
        self.view()?;
        if let Some((deployment, _)) = request.name.split_once('/') {
            let text = format!(
                "this command manages only external networks; to change the networks of deployment {deployment:?}, \
                 edit its compose file"
            );
            return Err(UserError::new(ErrorCode::ValidationFailed, text));
        }
        let name = NetworkName::new(request.name)
            .map_err(|error| UserError::new(ErrorCode::ValidationFailed, error.to_string()))?;
        change.commit(self.parts().store.as_ref(), &name, actor, request_id(request.request_id)?).await?;
        Ok(v1::ChangeNetworkResponse {})
    }

    async fn explain(
        &self,
        view: &View,
        request: v1::ExplainConnectionRequest,
    ) -> Result<v1::ExplainConnectionResponse, UserError> {
        let (from, container) = target::find(view, &request.from)?;
        let (to, _) = target::find(view, &request.to)?;
        let mut explained = render::connection(view, from, to)?;
        if explained.address.is_empty() {
            explained.not_tried = format!(
                "{} is {}; a replica gets a DNS name and receives traffic only while it is running",
                to.id, to.state
            );
            return Ok(explained);
        }
        let attempt = v1::TryConnectionRequest {
            container_id: container.to_owned(),
            address: explained.address.clone(),
            port: request.port,
        };
        match self.call_node(from.node, attempt).await {
            Ok(tried) => explained.result = tried.result,
            Err(error) => explained.not_tried = error.message,
        }
        Ok(explained)
    }
}

#[tonic::async_trait]
impl Networks for Api {
    async fn list(&self, request: Request<v1::ListNetworksRequest>) -> RpcResult<v1::ListNetworksResponse> {
        let caller = operator(&request)?;
        respond(async { render::networks(&self.view_for(&caller)?, &request.get_ref().name) }).await
    }

    async fn create(&self, request: Request<v1::ChangeNetworkRequest>) -> RpcResult<v1::ChangeNetworkResponse> {
        let change = NetworkChange::Create { ipv6: request.get_ref().ipv6 };
        respond(self.change_network(change, &identity(&request)?, request.into_inner())).await
    }

    async fn remove(&self, request: Request<v1::ChangeNetworkRequest>) -> RpcResult<v1::ChangeNetworkResponse> {
        respond(self.change_network(NetworkChange::Remove, &identity(&request)?, request.into_inner())).await
    }

    async fn check_mesh(&self, request: Request<v1::CheckMeshRequest>) -> RpcResult<v1::CheckMeshResponse> {
        identity(&request)?;
        respond(async {
            self.view()?;
            let mut checked = self.parts().network.check_mesh(request.get_ref().quick).await?;
            checked.problems.extend(crate::clone_status::unconfirmed(&self.parts().consensus.status().findings));
            Ok(checked)
        })
        .await
    }

    async fn explain_connection(
        &self,
        request: Request<v1::ExplainConnectionRequest>,
    ) -> RpcResult<v1::ExplainConnectionResponse> {
        let caller = operator(&request)?;
        respond(async { self.explain(&self.view_for(&caller)?, request.into_inner()).await }).await
    }
}
