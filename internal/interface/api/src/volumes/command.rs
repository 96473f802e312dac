//! Authorizes and audits a volume command, and forwards it to the volume's node.
//!
//! That node checks the permissions again, because the receiving node's cluster state may be stale.

use futures_util::{StreamExt, TryStreamExt};
use jaco_controlplane::{
    AllowedBinds, authorize_host_access, check_projects_level, check_volumes_not_abandoned, find_node,
};
use jaco_proto::v1::node_volume_request::Message;
use jaco_proto::{from_status, to_status, v1};
use jaco_state::{Transaction, View};
use jaco_types::{ClusterMeta, Deployment, DeploymentSpec, ErrorCode, Hostname, Role, UserError, VolumeCopy};
use jaco_volumes::{ChunkStream, Command, Verb};
use tonic::Streaming;

use super::messages;
use crate::caller::Identity;
use crate::daemon::Responses;
use crate::long_calls::{Permits, requester};
use crate::response_stream::ResponseStream;
use crate::{Api, open_node_stream};

impl Api {
    /// Starts an operator's command on the node that has the volume.
    pub(super) async fn command_volume(
        &self,
        caller: &Identity,
        volume: &v1::VolumeOnNode,
        verb: Verb,
        archive: ChunkStream<'static>,
        permits: Permits,
    ) -> Result<Responses<v1::VolumeEvent>, UserError> {
        let command = Command { volume: volume.engine_name.clone(), verb, identity: caller.name.to_string() };
        let view = self.authorize_volume_command(&command).await?;
        let node = find_node(&view, &Hostname::new(&volume.host)?)?;
        if matches!(command.verb, Verb::Restore(_) | Verb::CopyFromCompose(_)) {
            check_volumes_not_abandoned(&view, node.id)?;
        }
        self.parts().store.propose(audit(&command, &node.hostname)).await.map_err(|error| error.user_error())?;
        let peers = &*self.parts().other_nodes;
        let mut transfer = None;
        let events = if let Some(events) = self.command_replicated(&view, &command, node.id).await? {
            events
        } else if node.id == self.parts().node {
            transfer = self.parts().volumes.admit_workers(&command, node.id).await?;
            self.parts().volumes.start(command, archive)
        } else if view.cluster().is_some_and(ClusterMeta::has_volume_calls) {
            transfer = self.parts().volumes.admit_workers(&command, node.id).await?;
            let events = open_node_stream(peers, node, messages::to_node(command.clone(), archive)).await?;
            self.parts().volumes.finish_for_worker(command, node.id, events)
        } else {
            let responses =
                open_node_stream(peers, node, messages::to_older_node(command, &node.hostname, archive)).await?;
            responses.try_filter_map(|response| async { Ok(messages::from_exec(response)) }).boxed()
        };
        Ok(Box::pin(events.map(move |event| {
            let _keep = (&permits, &transfer);
            event
        })))
    }

    /// Starts a command on one of this node's volumes, for an operator who called another node.
    pub(super) async fn command_local_volume(
        &self,
        command: Command,
        archive: ChunkStream<'static>,
    ) -> Result<Responses<v1::VolumeEvent>, UserError> {
        // A worker has no tokens, and relies on the check that the calling manager has made.
        match self.parts().consensus.is_worker() {
            true => drop(self.linearizable_view().await?),
            false => drop(self.authorize_volume_command(&command).await?),
        }
        Ok(self.parts().volumes.start(command, archive))
    }

    /// Serves `Internal.CommandVolume`.
    pub(crate) async fn volume_command_for_node(
        &self,
        mut requests: Streaming<v1::NodeVolumeRequest>,
    ) -> Result<ResponseStream<v1::VolumeEvent>, UserError> {
        let first = requests.message().await.map_err(|status| from_status(&status))?;
        let Some(Message::Command(command)) = first.and_then(|first| first.message) else {
            return Err(messages::malformed());
        };
        let events = self.command_local_volume(messages::command(command)?, messages::archive(requests)).await?;
        Ok(events.map_err(|error| to_status(&error)).boxed())
    }

    /// Authorizes a command, and returns the view used for the check.
    async fn authorize_volume_command(&self, command: &Command) -> Result<View, UserError> {
        let view = self.linearizable_view().await?;
        check_projects_level(&view)?;
        if matches!(command.verb, Verb::CopyFromCompose(_))
            && !requester(&view, &command.identity)?.permissions.allows_privileged
        {
            let text = format!(
                "{} is not allowed to copy Docker Compose volumes from the host; run this command as root on a node, \
                 or use an admin token issued with `--allow-privileged`",
                command.identity
            );
            return Err(UserError::new(ErrorCode::PrivilegeDenied, text));
        }
        if matches!(command.verb, Verb::FrozenBackup(_)) && !view.cluster().is_some_and(ClusterMeta::has_volume_calls) {
            let text = "some nodes do not support freezing services; upgrade all nodes first, or omit `--freeze`";
            return Err(UserError::new(ErrorCode::VersionIncompatible, text));
        }
        for volume in command.volumes() {
            authorize_volume_access(&view, &command.identity, &volume)?;
        }
        Ok(view)
    }
}

/// Checks that an operator may access a volume. A volume's content can make a container run any command, so an admin
/// also needs the host access permissions of every deployment that mounts it.
pub(crate) fn authorize_volume_access(view: &View, identity: &str, volume: &str) -> Result<(), UserError> {
    let volume_requester = requester(view, identity)?;
    if !volume_requester.permissions.role.allows(Role::Admin) {
        let text = format!(
            "{identity} has the {} role, but this call requires the admin role",
            volume_requester.permissions.role
        );
        return Err(UserError::new(ErrorCode::PermissionDenied, text));
    }
    // The name becomes part of file paths, so reject any name that could escape the directory. Volumes and replicas
    // have the same naming rules.
    jaco_types::ReplicaId::new(volume)?;
    for spec in specs_with(view, volume) {
        authorize_host_access(spec, &volume_requester, &AllowedBinds::default())?;
    }
    Ok(())
}

/// Returns the active specs of the deployment that owns a volume, and of those that mount it.
fn specs_with<'a>(view: &'a View, volume: &'a str) -> impl Iterator<Item = &'a DeploymentSpec> {
    // Also match the volume that keeps the content from before a restore. Its name ends with the `store_key` of the
    // original volume's name.
    let of_copy = view
        .list::<jaco_types::ReplicatedVolume>()
        .find(|own| volume.starts_with(&format!("{}.{}.", own.volume, own.id)));
    let volume = of_copy.map_or(volume, |record| &record.volume);
    let is_match = |name: &str| name == volume || volume.ends_with(&jaco_types::store_key(name));
    let owner = view.list::<VolumeCopy>().find(|copy| is_match(&copy.volume)).map(|copy| &copy.deployment);
    let active = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    active.filter(move |spec| {
        let is_owner = owner == Some(&spec.name);
        is_owner || spec.volumes.keys().any(|key| spec.is_volume_of(key, volume))
    })
}

fn audit(command: &Command, host: &Hostname) -> Transaction {
    let (event, extra_field) = match &command.verb {
        Verb::Backup | Verb::FrozenBackup(_) => ("volume_backup", None),
        Verb::Restore(_) => ("volume_restore", None),
        Verb::Move(to) => ("volume_move", Some(("to", to.to_string()))),
        Verb::Remove => ("volume_remove", None),
        Verb::CopyFromCompose(source) => ("volume_copy_from_compose", Some(("from", source.name.clone()))),
    };
    let mut transaction = Transaction::new(&*command.identity);
    for volume in command.volumes() {
        transaction
            .audit(event, [("volume", volume), ("host", host.to_string())].into_iter().chain(extra_field.clone()));
    }
    transaction
}
