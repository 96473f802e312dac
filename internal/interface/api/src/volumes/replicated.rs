//! Serves the volume commands that only change a replicated volume's record, and queries the nodes for an apply.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_controlplane::replication::{self, Support};
use jaco_controlplane::{find_node, node_name};
use jaco_proto::v1::{self, volume_event};
use jaco_state::{Retry, Transaction, UpdateError, View, update};
use jaco_types::{DeploymentSpec, ErrorCode, Node, NodeId, ReplicatedVolume, UserError};
use jaco_volumes::{Command, Verb};

use crate::Api;
use crate::daemon::Responses;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

fn done() -> v1::VolumeEvent {
    volume_event::Event::Done(volume_event::Done {}).into()
}

/// Returns the record for a Docker volume name, or for the name of a node's copy.
fn record_named<'v>(view: &'v View, name: &str, node: NodeId) -> Option<&'v ReplicatedVolume> {
    let mut records = view.list::<ReplicatedVolume>().filter(|record| record.holds_data());
    records.find(|record| record.copy_name(node) == name || (record.volume == name && record.pair.primary.node == node))
}

impl Api {
    /// Returns what an apply of this spec must know about the nodes.
    pub(crate) async fn replication_support(&self, view: &View, spec: &DeploymentSpec) -> Support {
        if !replication::needs_support(view, spec) {
            return Support::default();
        }
        let responses = self.call_all_nodes(view, v1::ProbeReplicationRequest {}).await.into_iter();
        let nodes = responses
            .map(|(node, response)| (node.id, response.map(|own| own.available_bytes).map_err(|error| error.message)));
        Support { voters: self.parts().consensus.status().voters.len(), nodes: nodes.collect() }
    }

    async fn current_vitals(&self, view: &View) -> BTreeMap<NodeId, v1::Vitals> {
        let responses = self.call_all_nodes(view, v1::VitalsRequest {}).await.into_iter();
        responses.filter_map(|(node, response)| Some((node.id, response.ok()?))).collect()
    }

    pub(super) async fn list_replicated(&self, view: &View) -> Vec<v1::ReplicatedVolume> {
        if view.count::<ReplicatedVolume>() == 0 {
            return Vec::new();
        }
        jaco_problems::replicated_volumes(view, &self.current_vitals(view).await)
    }

    /// Returns whether there was a transaction.
    async fn write(
        &self,
        plan: impl Fn(&View) -> Result<Option<Transaction>, UserError> + Send + Sync,
    ) -> Result<bool, UserError> {
        let mut has_written = false;
        let plan = |view: &View| plan(view).inspect(|transaction| has_written = transaction.is_some());
        update(&*self.parts().store, Retry::default(), plan).await.map_err(UpdateError::into_user_error)?;
        Ok(has_written)
    }

    /// Serves `jaco volume use` for a copy of a replicated volume, and returns the node of the abandoned primary. Returns
    /// `None` for any other copy.
    pub(super) async fn use_replicated_copy(
        &self,
        view: &View,
        name: &str,
        node: &Node,
        identity: &str,
    ) -> Result<Option<String>, UserError> {
        let Some(record) = record_named(view, name, node.id) else { return Ok(None) };
        let vitals = self.current_vitals(view).await;
        let status = |node: NodeId| vitals.get(&node)?.replicated_copies.get(&record.number.into());
        let is_listed =
            record.has_role(node.id) || record.diverged.contains(&node.id) || record.former_standby == Some(node.id);
        if !is_listed || !status(node.id).is_some_and(|status| status.is_usable) {
            let text = format!(
                "{} is not responding, or has no complete copy of {}; restore a backup instead",
                node.hostname,
                record.name()
            );
            return Err(UserError::new(ErrorCode::VolumeNotFound, text));
        }
        let primary = record.pair.primary.node;
        let waits = status(primary).is_some_and(|status| status.wait() != v1::replicated_copy_status::Wait::Serving);
        self.write(|view| {
            // The statuses describe this pair, and no later one.
            let current = record_named(view, name, node.id).filter(|current| current.pair == record.pair);
            let text = "the volume's state has just changed; check `jaco volume list`";
            let current = current.ok_or_else(|| UserError::new(ErrorCode::Conflict, text))?;
            replication::use_copy(view, current, (node.id, waits), identity).map(Some)
        })
        .await?;
        Ok(Some(if primary == node.id { String::new() } else { node_name(view, primary) }))
    }

    /// Runs a command that needs no node. Returns `None` if the volume's node must run it.
    pub(super) async fn command_replicated(
        &self,
        view: &View,
        command: &Command,
        node: NodeId,
    ) -> Result<Option<Responses<v1::VolumeEvent>>, UserError> {
        let Command { volume, identity, verb } = command;
        match verb {
            Verb::Remove => {
                let has_plain_volume = view.replicated(volume).is_some_and(|record| !record.holds_data());
                let is_removed = self.write(|view| replication::remove_copy(view, volume, node, identity)).await?;
                Ok((is_removed && !has_plain_volume).then(|| stream::iter([Ok(done())]).boxed()))
            }
            Verb::Move(to) => {
                let to = find_node(view, to)?;
                let request = |view: &View| {
                    view.replicated(volume)
                        .map(|record| replication::request_move(view, record, to, identity))
                        .transpose()
                };
                Ok(self.write(request).await?.then(|| self.follow_move(volume.clone(), to.clone())))
            }
            Verb::Backup | Verb::FrozenBackup(_) | Verb::Restore(_) | Verb::CopyFromCompose(_) => Ok(None),
        }
    }

    /// The leader carries out the move, even if the client disconnects.
    fn follow_move(&self, volume: String, to: Node) -> Responses<v1::VolumeEvent> {
        let store = std::sync::Arc::clone(&self.parts().store);
        let next = move |has_ended: bool| {
            let event = (!has_ended).then(|| move_progress(&store.view(), &volume, &to));
            async move {
                let event = event?;
                let has_ended = event.as_ref().map_or(true, |event| *event == done());
                if !has_ended {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Some((event, has_ended))
            }
        };
        stream::unfold(false, next).boxed()
    }
}

fn move_progress(view: &View, volume: &str, to: &Node) -> Result<v1::VolumeEvent, UserError> {
    let doing = match view.replicated(volume).map(|record| (record.destination == Some(to.id), record.pair)) {
        Some((false, pair)) if pair.primary.node == to.id => return Ok(done()),
        Some((true, pair)) if pair.primary.node == to.id || (pair.standby.node == to.id && pair.state.is_in_sync()) => {
            "switching over, after any running job or backup"
        }
        Some((true, _)) => "copying while services are running",
        Some((false, _)) | None => {
            let text = format!("the move was canceled, because {} can no longer receive the volume", to.hostname);
            return Err(UserError::new(ErrorCode::Conflict, text));
        }
    };
    Ok(volume_event::Event::Progress(volume_event::Progress { doing: doing.to_owned(), bytes: 0 }).into())
}
