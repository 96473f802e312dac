//! Serves `Reboots`: starts, cancels and reports rolling reboots.

use jaco_controlplane::reboot::{RebootRequest, awaited, cancel, interruptions};
use jaco_proto::v1;
use jaco_proto::v1::reboots_server::Reboots;
use jaco_state::{View, update_once};
use jaco_types::{CLUSTER_KEY, ErrorCode, Reboot, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

fn render(view: &View, reboot: &Reboot, is_dry_run: bool) -> v1::Reboot {
    let node = |hostname| v1::reboot::Node {
        interruptions: if is_dry_run { interruptions(view, hostname) } else { Default::default() },
        hostname: hostname.to_string(),
    };
    v1::Reboot {
        id: reboot.id,
        nodes: reboot.nodes.iter().map(node).collect(),
        completed: u32::try_from(reboot.completed).unwrap_or(u32::MAX),
        step: reboot.step.to_string(),
        message: awaited(view, reboot).map_or_else(|| reboot.message.clone(), |what| format!("waiting for {what}")),
        ignored_services: reboot.ignored_services.iter().cloned().collect(),
    }
}

impl Api {
    fn latest_reboot(&self) -> Result<v1::Reboot, UserError> {
        let view = self.view()?;
        Ok(view.get(CLUSTER_KEY).map(|reboot| render(&view, reboot, false)).unwrap_or_default())
    }

    async fn start_reboot(&self, caller: &Identity, wire: v1::StartRebootRequest) -> Result<v1::Reboot, UserError> {
        if !caller.allows_privileged {
            let text = format!(
                "{} is not allowed to reboot nodes; run this command as root on a node, or use an admin token \
                 issued with `--allow-privileged`",
                caller.name
            );
            return Err(UserError::new(ErrorCode::PrivilegeDenied, text));
        }
        if wire.all != wire.hostnames.is_empty() {
            return Err(UserError::new(ErrorCode::ValidationFailed, "specify either the nodes to reboot, or all"));
        }
        let view = self.linearizable_view().await?;
        let consensus = self.parts().consensus.status();
        let request = RebootRequest {
            hostnames: wire.hostnames.iter().map(|name| name.parse()).collect::<Result<_, _>>()?,
            allow_quorum_loss: wire.allow_quorum_loss,
            voters: consensus.voters,
            // This order needs the fewest elections, and keeps the client connected for as long as possible.
            last: consensus.leader.into_iter().chain([self.parts().node]).collect(),
            identity: caller.name.to_string(),
        };
        if wire.dry_run {
            return Ok(render(&view, &request.plan(&view)?.0, true));
        }
        update_once(&*self.parts().store, request_id(wire.request_id)?, |view| Ok(request.plan(view)?.1)).await?;
        self.latest_reboot()
    }
}

#[tonic::async_trait]
impl Reboots for Api {
    async fn start(&self, request: Request<v1::StartRebootRequest>) -> RpcResult<v1::Reboot> {
        let caller = operator(&request)?;
        respond(self.start_reboot(&caller, request.into_inner())).await
    }

    async fn cancel(&self, request: Request<v1::CancelRebootRequest>) -> RpcResult<v1::Reboot> {
        let caller = operator(&request)?;
        respond(async {
            let id = request_id(request.into_inner().request_id)?;
            update_once(&*self.parts().store, id, |view| cancel(view, &caller.name)).await?;
            self.latest_reboot()
        })
        .await
    }

    async fn get(&self, _: Request<v1::GetRebootRequest>) -> RpcResult<v1::Reboot> {
        respond(async { self.latest_reboot() }).await
    }
}
