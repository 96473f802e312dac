//! Serves `Alerts`: lists alerts, and manages alert targets and silences.

use std::time::Duration;

use jaco_alerts::Command;
use jaco_proto::v1;
use jaco_proto::v1::alerts_server::Alerts;
use jaco_types::UserError;
use jaco_types::{AlertSilence, Role};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

impl Api {
    /// Commits a change and returns the updated alert list.
    async fn change_alerts(
        &self,
        command: Command,
        caller: &Identity,
        id: Option<v1::RequestId>,
    ) -> Result<v1::AlertList, UserError> {
        let alerts = self.parts().alerts()?;
        let id = request_id(id)?;
        alerts.commit(&command, &caller.name, id).await?;
        Ok(jaco_alerts::list(&self.view()?, true, self.now_ms()))
    }
}

#[tonic::async_trait]
impl Alerts for Api {
    async fn add(&self, request: Request<v1::AddAlertTargetRequest>) -> RpcResult<v1::AlertTarget> {
        let caller = operator(&request)?;
        respond(async {
            let mut request = request.into_inner();
            let name = request.name.clone();
            let id = request.request_id.take();
            let targets = self.change_alerts(Command::Add(request), &caller, id).await?.targets;
            Ok(targets.into_iter().find(|target| target.name == name).unwrap_or_default())
        })
        .await
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let caller = operator(&request)?;
        respond(async {
            let v1::RemoveRequest { name, request_id } = request.into_inner();
            self.change_alerts(Command::Remove(name.clone()), &caller, request_id).await?;
            Ok(v1::RemoveResponse { name, removed: true })
        })
        .await
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::AlertList> {
        let caller = operator(&request)?;
        respond(async {
            let is_admin = caller.role.allows(Role::Admin);
            Ok(jaco_alerts::list(&self.view()?, is_admin, self.now_ms()))
        })
        .await
    }

    async fn test(&self, request: Request<v1::TestAlertsRequest>) -> RpcResult<v1::TestAlertsResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.linearizable_view().await?;
            self.parts().alerts()?.test(&view, &request.get_ref().name, &caller.name).await
        })
        .await
    }

    async fn silence(&self, request: Request<v1::SilenceAlertsRequest>) -> RpcResult<v1::AlertSilence> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            let subject = if request.subject.is_empty() { AlertSilence::ALL.to_owned() } else { request.subject };
            let command =
                Command::Silence { subject: subject.clone(), duration: Duration::from_millis(request.length_ms) };
            let silences = self.change_alerts(command, &caller, request.request_id).await?.silences;
            let active = silences.into_iter().find(|silence| silence.subject == subject);
            Ok(active.unwrap_or(v1::AlertSilence { subject, ..Default::default() }))
        })
        .await
    }
}
