//! Provides a common interface for the calls that stream bytes: `Deploy.Exec` actions and `Volumes` commands.

use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::exec_start::Action;
use jaco_proto::v1::volume_action::Verb;
use jaco_proto::v1::{self, exec_request, exec_response, restore_volume_request, volume_event};
use jaco_types::{ErrorCode, UserError};
use tokio::sync::mpsc;

/// The kind of container that a command or copy targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    Replica,
    Sandbox,
}

impl TargetKind {
    pub async fn exec(
        self,
        client: &Client,
        start: v1::ExecStart,
        deadline: Deadline,
    ) -> Result<(mpsc::Sender<v1::ExecRequest>, Events<v1::ExecResponse>), UserError> {
        match self {
            TargetKind::Replica => client.exec(start, deadline).await,
            TargetKind::Sandbox => client.sandbox_exec(start, deadline).await,
        }
    }
}

/// A command on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VolumeCommand<'a> {
    Backup,
    Restore { discards_content: bool },
    MoveTo(&'a str),
    Remove,
}

/// The input stream of a call. Dropping it closes the stream.
pub enum Input {
    Exec(mpsc::Sender<v1::ExecRequest>),
    Restore(mpsc::Sender<v1::RestoreVolumeRequest>),
}

impl Input {
    /// Sends a chunk, and returns whether the daemon still accepts input.
    pub async fn send(&self, chunk: Vec<u8>) -> bool {
        match self {
            Input::Exec(input) => {
                input.send(v1::ExecRequest { message: Some(exec_request::Message::Input(chunk)) }).await.is_ok()
            }
            Input::Restore(input) => input
                .send(v1::RestoreVolumeRequest { message: Some(restore_volume_request::Message::Data(chunk)) })
                .await
                .is_ok(),
        }
    }

    /// Marks the input as complete. If the daemon has stopped reading, its response explains why.
    pub(super) async fn end(self) {
        match self {
            Input::Exec(input) => {
                let end = exec_request::Message::End(v1::InputEnd { is_last: true });
                drop(input.send(v1::ExecRequest { message: Some(end) }).await);
            }
            Input::Restore(input) => {
                let end = restore_volume_request::Message::End(v1::DataEnd {});
                drop(input.send(v1::RestoreVolumeRequest { message: Some(end) }).await);
            }
        }
    }
}

/// The response stream of a call.
pub(super) enum Responses {
    Exec(Events<v1::ExecResponse>),
    Volume(Events<v1::VolumeEvent>),
}

pub(super) enum Response {
    Data(Vec<u8>),
    Progress {
        doing: String,
        bytes: u64,
    },
    /// The current archive is complete, and the next volume's archive follows.
    NextArchive,
    Done,
    Other,
}

impl Responses {
    /// Returns the next response. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<Response, UserError> {
        let closed_error = || UserError::new(ErrorCode::Unreachable, "the daemon closed the session");
        Ok(match self {
            Responses::Exec(responses) => match responses.next().await?.ok_or_else(closed_error)?.event {
                Some(exec_response::Event::Stdout(chunk)) => Response::Data(chunk),
                Some(exec_response::Event::Progress(v1::ExecProgress { doing, bytes })) => {
                    Response::Progress { doing, bytes }
                }
                Some(exec_response::Event::ExitCode(_)) => Response::Done,
                Some(exec_response::Event::Started(_) | exec_response::Event::Stderr(_)) | None => Response::Other,
            },
            Responses::Volume(events) => match events.next().await?.ok_or_else(closed_error)?.event {
                Some(volume_event::Event::Data(chunk)) => Response::Data(chunk),
                Some(volume_event::Event::Progress(volume_event::Progress { doing, bytes })) => {
                    Response::Progress { doing, bytes }
                }
                Some(volume_event::Event::Done(_)) => Response::Done,
                Some(volume_event::Event::NextArchive(_)) => Response::NextArchive,
                None => Response::Other,
            },
        })
    }
}

/// A call in progress.
pub(super) struct Call {
    /// `None` for a call that takes no data.
    pub(super) input: Option<Input>,
    pub(super) responses: Responses,
}

impl Call {
    /// Wraps a volume command that takes no input.
    pub(super) fn without_input(events: Events<v1::VolumeEvent>) -> Self {
        Call { input: None, responses: Responses::Volume(events) }
    }
}

pub(super) async fn exec(
    client: &Client,
    (kind, target): (TargetKind, &str),
    action: Action,
    deadline: Deadline,
) -> Result<Call, UserError> {
    let start = v1::ExecStart { target: target.to_owned(), action: Some(action), ..v1::ExecStart::default() };
    let (input, responses) = kind.exec(client, start, deadline).await?;
    Ok(Call { input: Some(Input::Exec(input)), responses: Responses::Exec(responses) })
}

pub(super) async fn volume(
    client: &Client,
    volume: &v1::Volume,
    command: VolumeCommand<'_>,
    deadline: Deadline,
) -> Result<Call, UserError> {
    let discards_content = command == VolumeCommand::Restore { discards_content: true };
    let copy = v1::VolumeOnNode {
        engine_name: volume.engine_name.clone(),
        host: volume.host.clone(),
        discards_content,
        deployment: volume.deployment.clone(),
    };
    let started = match command {
        VolumeCommand::Backup => client.volume_backup(copy, deadline).await.map(Call::without_input),
        VolumeCommand::Remove => client.volume_remove(copy, deadline).await.map(Call::without_input),
        VolumeCommand::MoveTo(to) => {
            let request = v1::MoveVolumeRequest { volume: Some(copy), to: to.to_owned() };
            client.volume_move(request, deadline).await.map(Call::without_input)
        }
        VolumeCommand::Restore { .. } => {
            let started = client.volume_restore(copy, deadline).await;
            started.map(|(input, events)| Call {
                input: Some(Input::Restore(input)),
                responses: Responses::Volume(events),
            })
        }
    };
    match started {
        // Daemons older than 0.0.3 implement these commands as `Deploy.Exec` actions.
        Err(error) if error.code == ErrorCode::VersionIncompatible => {
            let (verb, to) = match command {
                VolumeCommand::Backup => (Verb::Backup, ""),
                VolumeCommand::Remove => (Verb::Remove, ""),
                VolumeCommand::MoveTo(to) => (Verb::Move, to),
                VolumeCommand::Restore { .. } => (Verb::Restore, ""),
            };
            let action = v1::VolumeAction { verb: verb.into(), host: volume.host.clone(), to: to.to_owned() };
            exec(client, (TargetKind::Replica, &volume.engine_name), Action::Volume(action), deadline).await
        }
        started => started,
    }
}
