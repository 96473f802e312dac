//! Converts volume commands to and from their gRPC messages. Does no I/O.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use jaco_proto::v1::node_volume_request::command as wire;
use jaco_proto::v1::volume_action::Verb as ActionVerb;
use jaco_proto::v1::{
    self, exec_request, exec_response, node_exec_request, node_volume_request, restore_volume_request, volume_event,
};
use jaco_types::{DeploymentName, ErrorCode, Hostname, UserError};
use jaco_volumes::{ChunkStream, Command, FrozenBackup, Restore, Verb, interrupted};

pub(super) fn malformed() -> UserError {
    UserError::new(ErrorCode::ValidationFailed, "the first message does not specify a volume and an action")
}

/// One message of an archive stream.
pub(super) enum Part {
    Data(Vec<u8>),
    End,
}

/// A streaming request in which the messages after the first one carry an archive.
pub(super) trait ArchiveMessage: Send + 'static {
    /// Returns the archive part, or `None` for any other message.
    fn into_part(self) -> Option<Part>;
}

impl ArchiveMessage for v1::RestoreVolumeRequest {
    fn into_part(self) -> Option<Part> {
        match self.message? {
            restore_volume_request::Message::Data(chunk) => Some(Part::Data(chunk)),
            restore_volume_request::Message::End(_) => Some(Part::End),
            restore_volume_request::Message::Volume(_) => None,
        }
    }
}

impl ArchiveMessage for v1::NodeVolumeRequest {
    fn into_part(self) -> Option<Part> {
        match self.message? {
            node_volume_request::Message::Data(chunk) => Some(Part::Data(chunk)),
            node_volume_request::Message::End(_) => Some(Part::End),
            node_volume_request::Message::Command(_) => None,
        }
    }
}

impl ArchiveMessage for v1::ExecRequest {
    fn into_part(self) -> Option<Part> {
        match self.message? {
            exec_request::Message::Input(chunk) => Some(Part::Data(chunk)),
            exec_request::Message::End(_) => Some(Part::End),
            exec_request::Message::Start(_) | exec_request::Message::Size(_) => None,
        }
    }
}

impl ArchiveMessage for v1::NodeExecRequest {
    fn into_part(self) -> Option<Part> {
        match self.message? {
            node_exec_request::Message::Further(further) => further.into_part(),
            node_exec_request::Message::Start(_) => None,
        }
    }
}

/// Extracts the archive from a call's messages. The archive is complete only if its end marker arrives, so that a
/// broken connection does not look like success.
pub(super) fn archive<M: ArchiveMessage>(
    messages: impl Stream<Item = Result<M, tonic::Status>> + Send + 'static,
) -> ChunkStream<'static> {
    let next = |mut messages: BoxStream<'static, Result<M, tonic::Status>>| async move {
        match messages.next().await.and_then(|message| message.ok()?.into_part()) {
            Some(Part::Data(chunk)) => Ok(Some((chunk.into(), messages))),
            Some(Part::End) => Ok(None),
            None => Err(interrupted("the transfer was interrupted, so nothing was changed")),
        }
    };
    stream::try_unfold(messages.boxed(), next).boxed()
}

/// Returns the parts of the archive for a restore. An incomplete archive has no end marker.
fn parts(verb: &Verb, archive: ChunkStream<'static>) -> BoxStream<'static, Part> {
    let next = |archive: Option<ChunkStream<'static>>| async move {
        let mut archive = archive?;
        match archive.next().await {
            Some(chunk) => Some((Part::Data(chunk.ok()?.into()), Some(archive))),
            None => Some((Part::End, None)),
        }
    };
    stream::unfold(matches!(verb, Verb::Restore(_)).then_some(archive), next).boxed()
}

pub(super) fn to_node(command: Command, archive: ChunkStream<'static>) -> BoxStream<'static, v1::NodeVolumeRequest> {
    use node_volume_request::Message;

    let rest = parts(&command.verb, archive).map(|part| match part {
        Part::Data(chunk) => Message::Data(chunk),
        Part::End => Message::End(v1::DataEnd {}),
    });
    let verb = Some(match command.verb {
        Verb::Backup => wire::Verb::Backup(wire::Backup {}),
        Verb::FrozenBackup(backup) => wire::Verb::FrozenBackup(wire::FrozenBackup {
            other_engine_names: backup.other_volumes().to_vec(),
            freeze_limit_ms: u64::try_from(backup.limit().as_millis()).unwrap_or(u64::MAX),
        }),
        Verb::Restore(Restore { discards_content, deployment }) => {
            let deployment = deployment.map(String::from).unwrap_or_default();
            wire::Verb::Restore(wire::Restore { discards_content, deployment })
        }
        Verb::Move(to) => wire::Verb::MoveTo(to.into()),
        Verb::Remove => wire::Verb::Remove(wire::Remove {}),
        Verb::CopyFromCompose(source) => wire::Verb::CopyFromCompose(*source),
    });
    let first = Message::Command(node_volume_request::Command {
        identity: command.identity,
        engine_name: command.volume,
        verb,
    });
    stream::iter([first]).chain(rest).map(|message| v1::NodeVolumeRequest { message: Some(message) }).boxed()
}

pub(super) fn frozen_backup(other_volumes: Vec<String>, limit_ms: u64) -> Result<Verb, UserError> {
    FrozenBackup::new(other_volumes, Duration::from_millis(limit_ms)).map(Verb::FrozenBackup)
}

pub(super) fn command(sent: node_volume_request::Command) -> Result<Command, UserError> {
    let verb = match sent.verb.ok_or_else(unknown_verb)? {
        wire::Verb::Backup(_) => Verb::Backup,
        wire::Verb::FrozenBackup(sent) => frozen_backup(sent.other_engine_names, sent.freeze_limit_ms)?,
        wire::Verb::Restore(sent) => Verb::Restore(restore(sent.discards_content, &sent.deployment)),
        wire::Verb::MoveTo(to) => Verb::Move(Hostname::new(to)?),
        wire::Verb::Remove(_) => Verb::Remove,
        wire::Verb::CopyFromCompose(source) => Verb::CopyFromCompose(Box::new(source)),
    };
    Ok(Command { volume: sent.engine_name, verb, identity: sent.identity })
}

pub(super) fn restore(discards_content: bool, deployment: &str) -> Restore {
    Restore { discards_content, deployment: DeploymentName::new(deployment).ok() }
}

fn unknown_verb() -> UserError {
    let text = "the volume's node does not support this command; upgrade jacod on that node";
    UserError::new(ErrorCode::VersionIncompatible, text)
}

pub(super) fn to_older_node(
    command: Command,
    host: &Hostname,
    archive: ChunkStream<'static>,
) -> BoxStream<'static, v1::NodeExecRequest> {
    use node_exec_request::Message;

    let rest = parts(&command.verb, archive).map(|part| {
        let message = match part {
            Part::Data(chunk) => exec_request::Message::Input(chunk),
            Part::End => exec_request::Message::End(v1::InputEnd { is_last: true }),
        };
        Message::Further(v1::ExecRequest { message: Some(message) })
    });
    let (verb, to) = match command.verb {
        Verb::Backup => (ActionVerb::Backup, String::new()),
        Verb::Restore(_) => (ActionVerb::Restore, String::new()),
        Verb::Move(to) => (ActionVerb::Move, to.into()),
        Verb::Remove => (ActionVerb::Remove, String::new()),
        Verb::FrozenBackup(_) | Verb::CopyFromCompose(_) => (ActionVerb::Unspecified, String::new()),
    };
    let action =
        Some(v1::exec_start::Action::Volume(v1::VolumeAction { verb: verb.into(), host: host.to_string(), to }));
    let start = Some(v1::ExecStart { target: command.volume.clone(), action, ..Default::default() });
    let first =
        Message::Start(v1::NodeExecStart { replica_id: command.volume, identity: command.identity, command: start });
    stream::iter([first]).chain(rest).map(|message| v1::NodeExecRequest { message: Some(message) }).boxed()
}

pub(super) fn verb(action: &v1::VolumeAction) -> Result<Verb, UserError> {
    match action.verb() {
        ActionVerb::Backup => Ok(Verb::Backup),
        ActionVerb::Restore => Ok(Verb::Restore(Restore::default())),
        ActionVerb::Move => Ok(Verb::Move(Hostname::new(&action.to)?)),
        ActionVerb::Remove => Ok(Verb::Remove),
        ActionVerb::Receive => {
            let text = "the target node accepts volumes only from nodes that run 0.0.3 or later; upgrade the \
                        volume's node first";
            Err(UserError::new(ErrorCode::VersionIncompatible, text))
        }
        ActionVerb::Unspecified => Err(unknown_verb()),
    }
}

pub(super) fn to_exec(event: v1::VolumeEvent) -> v1::ExecResponse {
    let event = event.event.and_then(|event| match event {
        volume_event::Event::Progress(volume_event::Progress { doing, bytes }) => {
            Some(exec_response::Event::Progress(v1::ExecProgress { doing, bytes }))
        }
        volume_event::Event::Data(chunk) => Some(exec_response::Event::Stdout(chunk)),
        volume_event::Event::Done(_) => Some(exec_response::Event::ExitCode(0)),
        // No `Exec` action has more than one archive.
        volume_event::Event::NextArchive(_) => None,
    });
    v1::ExecResponse { event }
}

pub(super) fn from_exec(response: v1::ExecResponse) -> Option<v1::VolumeEvent> {
    let event = match response.event? {
        exec_response::Event::Progress(v1::ExecProgress { doing, bytes }) => {
            volume_event::Event::Progress(volume_event::Progress { doing, bytes })
        }
        exec_response::Event::Stdout(chunk) => volume_event::Event::Data(chunk),
        exec_response::Event::ExitCode(_) => volume_event::Event::Done(volume_event::Done {}),
        exec_response::Event::Started(_) | exec_response::Event::Stderr(_) => return None,
    };
    Some(event.into())
}

#[cfg(test)]
mod tests {
    use futures_util::TryStreamExt;

    use super::*;

    async fn after_the_command<M: ArchiveMessage>(messages: BoxStream<'static, M>) -> Result<Vec<u8>, UserError> {
        archive(messages.skip(1).map(Ok)).try_collect::<Vec<_>>().await.map(|chunks| chunks.concat())
    }

    #[tokio::test]
    async fn an_interrupted_archive_does_not_reach_another_node_as_complete() {
        let command = || Command {
            volume: "data".to_owned(),
            verb: Verb::Restore(Restore::default()),
            identity: "local".to_owned(),
        };
        for (last, arrives) in [(Ok("b".into()), Some(b"ab".to_vec())), (Err(interrupted("gone")), None)] {
            let sent = || stream::iter([Ok("a".into()), last.clone()]).boxed();
            assert_eq!(after_the_command(to_node(command(), sent())).await.ok(), arrives);
            let host = Hostname::new("a").unwrap();
            assert_eq!(after_the_command(to_older_node(command(), &host, sent())).await.ok(), arrives);
        }
    }
}
