//! Serves `Upgrades`: requests node upgrades, and records their progress.

use jaco_controlplane::UpgradeStep;
use jaco_proto::v1;
use jaco_proto::v1::upgrades_server::Upgrades;
use jaco_types::UserError;
use jaco_types::{CLUSTER_KEY, ErrorCode, Upgrade, UpgradeOutcome};
use tonic::Request;

use crate::Api;
use crate::caller::identity;
use crate::response_stream::{RpcResult, respond};

impl Api {
    async fn upgrade_step(&self, step: UpgradeStep, identity: &str) -> Result<v1::UpgradeStepResponse, UserError> {
        self.linearizable_view().await?;
        step.commit(&*self.parts().store, identity).await.map(|()| v1::UpgradeStepResponse {})
    }
}

#[tonic::async_trait]
impl Upgrades for Api {
    async fn request(&self, request: Request<v1::RequestUpgradeRequest>) -> RpcResult<v1::UpgradeStepResponse> {
        let identity = identity(&request)?;
        respond(async {
            let v1::RequestUpgradeRequest { id, hostname, url, allow_downgrade } = request.into_inner();
            let hostname = hostname.parse()?;
            self.upgrade_step(UpgradeStep::Request { id, hostname, url, allow_downgrade }, &identity).await
        })
        .await
    }

    async fn begin(&self, request: Request<v1::BeginUpgradeRequest>) -> RpcResult<v1::UpgradeStepResponse> {
        let actor = identity(&request)?;
        respond(async {
            let step = UpgradeStep::Begin { id: request.get_ref().id, node: self.parts().node };
            self.upgrade_step(step, &actor).await
        })
        .await
    }

    async fn finish(&self, request: Request<v1::FinishUpgradeRequest>) -> RpcResult<v1::UpgradeStepResponse> {
        let identity = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let v1::UpgradeOutcome { from, to, code, message } = request.outcome.unwrap_or_default();
            // A newer `jaco` may send codes that this version does not know.
            let code = (!code.is_empty()).then(|| ErrorCode::parse(&code).unwrap_or(ErrorCode::UpgradeFailed));
            let outcome = UpgradeOutcome { from, to, code, message };
            self.upgrade_step(UpgradeStep::Finish { id: request.id, outcome }, &identity).await
        })
        .await
    }

    async fn get(&self, _: Request<v1::GetUpgradeRequest>) -> RpcResult<v1::GetUpgradeResponse> {
        respond(async {
            let view = self.linearizable_view().await?;
            let upgrade = view.get::<Upgrade>(CLUSTER_KEY).cloned().map(|upgrade| {
                let UpgradeOutcome { from, to, code, message } = upgrade.outcome;
                let code = code.map(|code| code.to_string()).unwrap_or_default();
                v1::Upgrade {
                    id: upgrade.id,
                    is_own: upgrade.node == self.parts().node,
                    state: upgrade.state.to_string(),
                    url: upgrade.url,
                    allow_downgrade: upgrade.allow_downgrade,
                    outcome: Some(v1::UpgradeOutcome { from, to, code, message }),
                }
            });
            Ok(v1::GetUpgradeResponse { upgrade })
        })
        .await
    }
}
