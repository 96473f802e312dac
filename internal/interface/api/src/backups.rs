//! Serves `Backups`: checks the operator's permissions, and delegates each call to `jaco_backup`.

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1::backups_server;
use jaco_proto::{to_status, v1};
use jaco_state::View;
use jaco_types::{ErrorCode, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::daemon::Responses;
use crate::long_calls::Permits;
use crate::response_stream::{ResponseStream, RpcResult, respond};

type Events = ResponseStream<v1::BackupEvent>;

/// Holds the permits until the stream ends. Each call may start helper containers, so it counts as an exec session.
fn hold_permits(events: Responses<v1::BackupEvent>, permits: Permits) -> Events {
    let map_error = move |error| {
        let _keep_permits = &permits;
        to_status(&error)
    };
    events.map_err(map_error).boxed()
}

fn check_privileged(caller: &Identity, action: &str) -> Result<(), UserError> {
    if caller.requester().permissions.allows_privileged {
        return Ok(());
    }
    let text = format!(
        "{} is not allowed to {action} the data of every deployment; run this command as root on a node, or use an admin \
         token issued with `--allow-privileged`",
        caller.name
    );
    Err(UserError::new(ErrorCode::PrivilegeDenied, text))
}

#[tonic::async_trait]
impl backups_server::Backups for Api {
    type InitStream = Events;
    type ListStream = Events;
    type RunStream = Events;
    type RestoreStream = Events;

    async fn init(&self, request: Request<v1::InitRepositoryRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        respond(async {
            check_privileged(&caller, "set up a backup repository, which receives")?;
            let permits = self.take_permits(&caller)?;
            Ok(hold_permits(self.parts().backups()?.init(request.into_inner(), caller.name.to_string()), permits))
        })
        .await
    }

    async fn change(&self, request: Request<v1::ChangeBackupsRequest>) -> RpcResult<v1::BackupStatus> {
        let caller = operator(&request)?;
        respond(async {
            self.parts().backups()?.change(request.get_ref(), &caller.name).await?;
            Ok(self.backup_status(&self.parts().store.view(), None, &caller).unwrap_or_default())
        })
        .await
    }

    async fn status(&self, request: Request<v1::BackupStatusRequest>) -> RpcResult<v1::BackupStatus> {
        let caller = operator(&request)?;
        respond(async { Ok(self.backup_status(&self.view_for(&caller)?, None, &caller).unwrap_or_default()) }).await
    }

    async fn list(&self, request: Request<v1::ListBackupsRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        respond(async {
            let permits = self.take_permits(&caller)?;
            Ok(hold_permits(self.parts().backups()?.list(request.into_inner()), permits))
        })
        .await
    }

    async fn run(&self, request: Request<v1::BackupTaskRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        respond(async {
            let request = v1::BackupTaskRequest { identity: caller.name.to_string(), ..request.into_inner() };
            if let Some(v1::backup_task_request::Task::RotateRecoveryKey(_)) = request.task {
                check_privileged(&caller, "rotate the recovery key, which decrypts")?;
            }
            let permits = self.take_permits(&caller)?;
            Ok(hold_permits(self.parts().backups()?.run(request).await?, permits))
        })
        .await
    }

    async fn restore(&self, request: Request<v1::RestoreBackupRequest>) -> RpcResult<Events> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.linearizable_view().await?;
            let backups = self.parts().backups()?;
            let permits = self.take_permits(&caller)?;
            let listed = self.list_copies(&view).await;
            Ok(hold_permits(
                backups.restore(
                    request.into_inner(),
                    caller.requester(),
                    listed,
                    crate::volumes::authorize_volume_access,
                ),
                permits,
            ))
        })
        .await
    }
}

impl Api {
    pub(crate) fn backup_status(
        &self,
        view: &View,
        deployment: Option<&str>,
        caller: &Identity,
    ) -> Option<v1::BackupStatus> {
        jaco_backup::status(view, deployment, caller.deployments.is_limited(), self.now_ms())
    }
}
