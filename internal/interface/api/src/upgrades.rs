//! Serves `Upgrades`: requests node upgrades, and records their progress.

use jaco_controlplane::UpgradeStep;
use jaco_proto::v1;
use jaco_proto::v1::upgrades_server::Upgrades;
use jaco_state::ProposeError;
use jaco_types::UserError;
use jaco_types::{CLUSTER_KEY, ErrorCode, Upgrade, UpgradeOutcome};
use tonic::Request;

use crate::Api;
use crate::caller::identity;
use crate::response_stream::{RpcResult, respond};

const REPORT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

pub(crate) fn outcome_from_wire(outcome: v1::UpgradeOutcome) -> UpgradeOutcome {
    let v1::UpgradeOutcome { from, to, code, message } = outcome;
    // A newer `jaco` may send codes that this version does not know.
    let code = (!code.is_empty()).then(|| ErrorCode::parse(&code).unwrap_or(ErrorCode::UpgradeFailed));
    UpgradeOutcome { from, to, code, message }
}

impl Api {
    /// Sends a worker's step to the leader, because a worker does not see the upgrades and reboots of other nodes.
    async fn report_to_leader(&self, report: v1::UpgradeReport) -> Result<v1::UpgradeStepResponse, UserError> {
        let view = self.linearizable_view().await?;
        let leader = self.remote_leader(&view).ok_or_else(|| ProposeError::NoLeader.user_error())?;
        crate::call_node(&*self.parts().other_nodes, leader, report, REPORT_TIMEOUT).await
    }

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
            let id = request.get_ref().id;
            if self.parts().consensus.is_worker() {
                return self.report_to_leader(v1::UpgradeReport { id, outcome: None }).await;
            }
            self.upgrade_step(UpgradeStep::Begin { id, node: self.parts().node }, &actor).await
        })
        .await
    }

    async fn finish(&self, request: Request<v1::FinishUpgradeRequest>) -> RpcResult<v1::UpgradeStepResponse> {
        let identity = identity(&request)?;
        respond(async {
            let v1::FinishUpgradeRequest { id, outcome } = request.into_inner();
            let outcome = outcome.unwrap_or_default();
            if self.parts().consensus.is_worker() {
                return self.report_to_leader(v1::UpgradeReport { id, outcome: Some(outcome) }).await;
            }
            self.upgrade_step(UpgradeStep::Finish { id, outcome: outcome_from_wire(outcome) }, &identity).await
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
