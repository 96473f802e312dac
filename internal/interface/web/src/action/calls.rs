//! Performs a dashboard action by calling the API.

use jaco_client::Client;
use jaco_proto::v1::{self, Remark, RequestId, RolloutCommand, ServiceChange};
use jaco_types::UserError;

use super::{Action, Verb};
use crate::request_context::deadline;

impl Action {
    /// Performs the action, and returns the warnings that the equivalent command would print.
    pub(crate) async fn perform(
        &self,
        client: &Client,
        request_id: Option<RequestId>,
    ) -> Result<Vec<Remark>, UserError> {
        let ((deployment, service), name) = (self.deployment_and_service(), self.target.clone());
        match self.verb {
            Verb::Scale { replicas } => {
                let change = ServiceChange::Scale.into();
                let replicas = [(service, replicas)].into();
                let request =
                    v1::ChangeServicesRequest { deployment, change, replicas, request_id, ..Default::default() };
                return Ok(client.change_services(request, deadline()).await?.remarks);
            }
            Verb::Restart => return self.change_services(client, ServiceChange::Restart, request_id).await,
            Verb::Stop => return self.change_services(client, ServiceChange::Stop, request_id).await,
            Verb::Start => return self.change_services(client, ServiceChange::Start, request_id).await,
            Verb::Rollback { to } => {
                let request = v1::RollbackRequest { deployment: name, to: Some(to), dry_run: false, request_id };
                return Ok(client.rollback(request, deadline()).await?.remarks);
            }
            Verb::Pause => self.command_rollout(client, RolloutCommand::Pause, request_id).await?,
            Verb::Resume => self.command_rollout(client, RolloutCommand::Resume, request_id).await?,
            Verb::Abort { .. } => self.command_rollout(client, RolloutCommand::Abort, request_id).await?,
            Verb::RunJob => {
                client.run_job(v1::RunJobRequest { deployment, job: service, request_id }, deadline()).await?;
            }
            Verb::Drain => {
                let request = v1::NodeDrainRequest { hostname: name, force: false, request_id };
                client.node_drain(request, deadline()).await?;
            }
            Verb::Uncordon => {
                client.node_uncordon(v1::NodeUncordonRequest { hostname: name, request_id }, deadline()).await?;
            }
            Verb::Silence { hours } => self.silence(client, hours, request_id).await?,
            Verb::EndSilence => self.silence(client, 0, request_id).await?,
        }
        Ok(Vec::new())
    }

    async fn change_services(
        &self,
        client: &Client,
        change: ServiceChange,
        request_id: Option<RequestId>,
    ) -> Result<Vec<Remark>, UserError> {
        let (deployment, service) = self.deployment_and_service();
        // A target with an empty service name, such as `shop/`, must not select all services.
        let services = if self.target.contains('/') { vec![service] } else { Vec::new() };
        let request =
            v1::ChangeServicesRequest { deployment, change: change.into(), services, request_id, ..Default::default() };
        Ok(client.change_services(request, deadline()).await?.remarks)
    }

    async fn command_rollout(
        &self,
        client: &Client,
        command: RolloutCommand,
        request_id: Option<RequestId>,
    ) -> Result<(), UserError> {
        let (deployment, service) = self.deployment_and_service();
        let revision = if let Verb::Abort { revision } = self.verb { Some(revision) } else { None };
        let request = v1::CommandRolloutRequest { deployment, service, command: command.into(), request_id, revision };
        client.command_rollout(request, deadline()).await.map(drop)
    }

    async fn silence(&self, client: &Client, hours: u32, request_id: Option<RequestId>) -> Result<(), UserError> {
        let length_ms = u64::from(hours) * 3_600_000;
        let request = v1::SilenceAlertsRequest { subject: self.target.clone(), length_ms, request_id };
        client.alert_silence(request, deadline()).await.map(drop)
    }
}
