//! Translates between the messages of the `Exec` call and the inputs and events of [`jaco_runtime::interactive`].

use std::future::ready;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_api::{AuthorizedExec, ExecMessages, ResponseStream, Subject};
use jaco_proto::v1::exec_request::Message;
use jaco_proto::v1::{exec_response, exec_start};
use jaco_proto::{to_status, v1};
use jaco_runtime::interactive::{Action, Event, Events, Input, Inputs, start_action, start_command};
use jaco_runtime::{ExecCommand, Runtime, TerminalSize};
use jaco_types::UserError;

/// Starts an exec session. If a plain command cannot start, the call fails. If an action (a one-off container, a file
/// copy or a port forward) fails, the error is the last message of the response stream.
pub(super) async fn start(
    runtime: &Arc<Runtime>,
    exec: AuthorizedExec,
    messages: ExecMessages,
) -> Result<ResponseStream<v1::ExecResponse>, UserError> {
    if let (Subject::Container(container), None) = (&exec.subject, &exec.start.action) {
        return start_command(runtime, container, engine_command(exec.start), inputs(messages)).await.map(responses);
    }
    Ok(responses(match action(exec) {
        Ok(action) => start_action(Arc::clone(runtime), action, inputs(messages)),
        Err(error) => stream::iter([Err(error)]).boxed(),
    }))
}

fn action(AuthorizedExec { subject, mut start, .. }: AuthorizedExec) -> Result<Action, UserError> {
    match (start.action.take(), subject) {
        (Some(exec_start::Action::Run(run)), Subject::Service { deployment, revision, service }) => {
            let command = ExecCommand { command: run.command, ..engine_command(start) };
            Ok(Action::Run { deployment, revision, service, command })
        }
        (Some(exec_start::Action::CopyFrom(path)), Subject::Container(container)) => {
            Ok(Action::CopyFrom { container, path })
        }
        (Some(exec_start::Action::CopyTo(path)), Subject::Container(container)) => {
            Ok(Action::CopyTo { container, path })
        }
        (Some(exec_start::Action::ForwardPort(port)), Subject::Container(container)) => {
            Ok(Action::ForwardPort { replica: start.target, container, port })
        }
        (action, subject) => Err(UserError::internal(
            "cannot serve the exec session",
            format!("{:?} on {subject:?}", action.as_ref().map(std::mem::discriminant)),
        )),
    }
}

fn engine_command(start: v1::ExecStart) -> ExecCommand {
    ExecCommand {
        command: start.command,
        user: start.user,
        working_dir: start.working_dir,
        environment: start.environment,
        stdin: start.stdin,
        terminal: start.terminal.map(terminal_size),
    }
}

fn terminal_size(size: v1::TerminalSize) -> TerminalSize {
    let cells = |count: u32| u16::try_from(count).unwrap_or(u16::MAX);
    TerminalSize { columns: cells(size.columns), rows: cells(size.rows) }
}

fn inputs(messages: ExecMessages) -> Inputs {
    let input = |request: v1::ExecRequest| match request.message {
        Some(Message::Input(bytes)) => Some(Input::Bytes(bytes)),
        Some(Message::Size(size)) => Some(Input::Size(terminal_size(size))),
        Some(Message::Start(_) | Message::End(_)) | None => None,
    };
    messages.filter_map(move |request| ready(input(request))).boxed()
}

fn responses(events: Events) -> ResponseStream<v1::ExecResponse> {
    let response = |event: Event| {
        let event = match event {
            Event::Stdout(bytes) => exec_response::Event::Stdout(bytes),
            Event::Stderr(bytes) => exec_response::Event::Stderr(bytes),
            Event::ExitCode(code) => exec_response::Event::ExitCode(code),
        };
        v1::ExecResponse { event: Some(event) }
    };
    Box::pin(events.map_ok(response).map_err(|error| to_status(&error)))
}
