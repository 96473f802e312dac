//! Serves volume commands from clients and nodes older than 0.0.3, which send them as `Exec` actions.

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::{to_status, v1};
use jaco_types::UserError;
use jaco_volumes::Command;
use tonic::Streaming;

use super::messages;
use crate::Api;
use crate::caller::Identity;
use crate::daemon::Responses;
use crate::long_calls::Permits;
use crate::response_stream::ResponseStream;

fn as_exec(events: Responses<v1::VolumeEvent>) -> ResponseStream<v1::ExecResponse> {
    events.map_ok(messages::to_exec).map_err(|error| to_status(&error)).boxed()
}

impl Api {
    /// Runs a volume command for an operator.
    pub(crate) async fn exec_on_volume(
        &self,
        caller: &Identity,
        name: &str,
        action: &v1::VolumeAction,
        requests: Streaming<v1::ExecRequest>,
        permits: Permits,
    ) -> Result<ResponseStream<v1::ExecResponse>, UserError> {
        let volume = v1::VolumeOnNode { engine_name: name.to_owned(), host: action.host.clone(), ..Default::default() };
        let events =
            self.command_volume(caller, &volume, messages::verb(action)?, messages::archive(requests), permits).await?;
        let started =
            v1::exec_response::Event::Started(v1::ExecStarted { replica_id: volume.engine_name, host: volume.host });
        Ok(stream::iter([Ok(v1::ExecResponse { event: Some(started) })]).chain(as_exec(events)).boxed())
    }

    /// Runs a volume command for another node.
    pub(crate) async fn exec_on_local_volume(
        &self,
        identity: &str,
        name: &str,
        action: &v1::VolumeAction,
        requests: Streaming<v1::NodeExecRequest>,
    ) -> Result<ResponseStream<v1::ExecResponse>, UserError> {
        let command = Command { volume: name.to_owned(), verb: messages::verb(action)?, identity: identity.to_owned() };
        self.command_local_volume(command, messages::archive(requests)).await.map(as_exec)
    }
}
