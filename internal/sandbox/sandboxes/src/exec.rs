//! Implements `jaco sandbox exec` and `cp`. A copy runs the sandbox's own `tar`, so it has only the sandbox's
//! privileges.

use std::path::Path;
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt};
use jaco_proto::v1;
use jaco_proto::v1::exec_request::Message;
use jaco_proto::v1::exec_response::Event;
use jaco_proto::v1::exec_start::Action;
use jaco_sandbox_agent::{Exit, Failure, Reply, Request, STAGING_PREFIX, Selector, Start, Stream, TerminalSize, wire};
use jaco_types::{Requester, Sandbox, UserError};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::agent::{Agent, AgentError, sanitize};
use crate::error::{CopyError, RequestError};
use crate::{Sandboxes, records};

const AGENT_CALL_TIMEOUT: Duration = Duration::from_secs(20);
const SIGKILL: i32 = 9;

type Input = BoxStream<'static, v1::ExecRequest>;

struct Exec {
    sandboxes: Sandboxes,
    sandbox: Sandbox,
    output: mpsc::Sender<Result<Event, UserError>>,
}

/// The directory that a copy is extracted to, so that a failed copy replaces no files. It is removed on drop.
struct StagingDir {
    sandboxes: Sandboxes,
    sandbox: Sandbox,
    path: String,
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        let (sandboxes, sandbox, remove) =
            (self.sandboxes.clone(), self.sandbox.clone(), Request::Remove(self.path.clone()));
        self.sandboxes.manager.tasks.spawn(async move {
            let mut agent = sandboxes.connect(&sandbox).await.ok()?;
            with_timeout(agent.call(&remove)).await.ok()
        });
    }
}

impl Sandboxes {
    /// Runs a command or a copy. The command gets SIGHUP if the response stream is dropped before it exits.
    pub async fn exec(
        &self,
        start: v1::ExecStart,
        input: Input,
        requester: &Requester,
    ) -> Result<BoxStream<'static, Result<v1::ExecResponse, UserError>>, UserError> {
        if !start.user.is_empty() {
            return Err(RequestError::UnsupportedUser.into());
        }
        let sandbox = self.find(&start.target, requester).await?;
        let agent = self.connect(&sandbox).await?;
        let (output, mut events) = mpsc::channel(4);
        let exec = Exec { sandboxes: self.clone(), sandbox, output };
        let work = Box::pin(async move {
            let result = exec.serve(agent, start, input).await;
            drop(exec.output.send(result.map(Event::ExitCode)).await);
        });
        // The work is part of the stream, so dropping the stream cancels it.
        let work = work.into_stream().filter_map(|()| std::future::ready(None));
        let events = stream::select(stream::poll_fn(move |context| events.poll_recv(context)), work);
        Ok(events.map(|event| event.map(|event| v1::ExecResponse { event: Some(event) })).boxed())
    }
}

impl Exec {
    async fn send(&self, event: Event) {
        drop(self.output.send(Ok(event)).await);
    }

    /// Returns the exit code.
    async fn serve(&self, mut agent: Agent, start: v1::ExecStart, input: Input) -> Result<i32, UserError> {
        match &start.action {
            None => self.run(agent, command(start), input, None).await,
            Some(Action::CopyFrom(path)) => {
                let (directory, name) = split(path);
                self.tar(agent, ["-c", "-f-", "--", name], directory, input).await
            }
            Some(Action::CopyTo(path)) => {
                let (directory, name) =
                    if is_directory(&mut agent, path).await? { (path.as_str(), "") } else { split(path) };
                let staging = self.create_staging_dir(&mut agent, directory).await?;
                self.send(Event::Stdout(name.into())).await;
                self.tar(agent, ["-x", "-f-", "-o", "-m"], &staging.path, input).await?;
                let mut agent = self.sandboxes.connect(&self.sandbox).await?;
                with_timeout(agent.call(&Request::Merge(staging.path.clone(), directory.to_owned())))
                    .await
                    .map_err(copy_failed)?;
                drop(with_timeout(agent.call(&Request::Remove(staging.path.clone()))).await);
                Ok(0)
            }
            Some(Action::Run(_) | Action::ForwardPort(_) | Action::Volume(_)) => {
                Err(RequestError::UnsupportedAction.into())
            }
        }
    }

    async fn create_staging_dir(&self, agent: &mut Agent, directory: &str) -> Result<StagingDir, UserError> {
        if !is_directory(agent, directory).await? {
            return Err(CopyError::NoDirectory(directory.to_owned()).into());
        }
        let name = format!("{STAGING_PREFIX}{:016x}", rand::random::<u64>());
        let path = Path::new(directory).join(name).display().to_string();
        let staging = StagingDir { sandboxes: self.sandboxes.clone(), sandbox: self.sandbox.clone(), path };
        with_timeout(agent.call(&Request::MakeDirectory(staging.path.clone()))).await.map_err(copy_failed)?;
        Ok(staging)
    }

    async fn tar(&self, agent: Agent, arguments: [&str; 4], directory: &str, input: Input) -> Result<i32, UserError> {
        let tar = Start {
            command: ["tar"].into_iter().chain(arguments).map(str::to_owned).collect(),
            directory: directory.to_owned(),
            has_input: arguments.contains(&"-x"),
            sends_sighup: true,
            ..Start::default()
        };
        let mut stderr = Vec::new();
        if self.run(agent, tar, input, Some(&mut stderr)).await? == 0 {
            return Ok(0);
        }
        let stderr = String::from_utf8_lossy(&stderr);
        let text = sanitize(stderr.lines().next().unwrap_or("tar failed"));
        let is_full = text.contains("Wrote only") || text.contains("No space left");
        let error = if is_full { CopyError::NoSpace(text) } else { CopyError::Failed(text) };
        Err(error.into())
    }

    async fn explain_kill(&self, has_terminal: bool) {
        let line_end = if has_terminal { "\r\n" } else { "\n" };
        let Some(settings) = records::settings_of(&self.sandboxes.parts.store.view(), &self.sandbox) else { return };
        let text = reason_for_kill(settings.memory_bytes) + line_end;
        self.send(Event::Stderr(text.into())).await;
    }

    /// If `stderr` is set, the start of standard error is captured there instead of being forwarded.
    async fn run(
        &self,
        mut agent: Agent,
        start: Start,
        input: Input,
        mut stderr: Option<&mut Vec<u8>>,
    ) -> Result<i32, UserError> {
        let has_terminal = start.terminal.is_some();
        let has_input = start.has_input;
        let Reply::Started(pid) = with_timeout(agent.call(&Request::Start(start))).await? else {
            return Err(AgentError::unexpected().into());
        };
        let print = async {
            loop {
                match (agent.reply().await?, &mut stderr) {
                    (Reply::Output(Stream::Stderr, bytes), Some(captured)) if captured.len() < 1024 => {
                        captured.extend(bytes)
                    }
                    (Reply::Output(Stream::Stderr, _), Some(_)) => {}
                    (Reply::Output(Stream::Stderr, bytes), None) => self.send(Event::Stderr(bytes)).await,
                    (Reply::Output(Stream::Stdout | Stream::Terminal, bytes), _) => {
                        self.send(Event::Stdout(bytes)).await
                    }
                    (Reply::Ended(Exit::Code(code)), _) => return Ok(code),
                    (Reply::Ended(Exit::Signal(signal)), _) => {
                        if signal == SIGKILL {
                            self.explain_kill(has_terminal).await;
                        }
                        return Ok(signal.saturating_add(128));
                    }
                    (_unexpected, _) => return Err(AgentError::unexpected().into()),
                }
            }
        };
        tokio::select! {
            result = print => result,
            Err(error) = self.forward_input(pid, input, has_terminal), if has_input || has_terminal => Err(error),
        }
    }

    /// Forwards input and terminal resizes.
    async fn forward_input(&self, pid: u32, mut input: Input, has_terminal: bool) -> Result<(), UserError> {
        let mut agent = self.sandboxes.connect(&self.sandbox).await?;
        let process = Selector::Pid(pid);
        while let Some(v1::ExecRequest { message }) = input.next().await {
            let requests = match message {
                Some(Message::Input(bytes)) => bytes
                    .chunks(wire::CHUNK_BYTES)
                    .map(|chunk| Request::Input(process.clone(), chunk.to_vec()))
                    .collect(),
                Some(Message::Size(size)) => vec![Request::Resize(process.clone(), terminal_size(size))],
                Some(Message::End(_)) => break,
                Some(Message::Start(_)) | None => Vec::new(),
            };
            for request in requests {
                // The command may have exited or closed its input. Its output stream reports which.
                if agent.call(&request).await.is_err() {
                    return Ok(());
                }
            }
        }
        if !has_terminal {
            drop(agent.call(&Request::CloseInput(process)).await);
        }
        Ok(())
    }
}

/// Returns the message for a killed command. The kernel gives no reason, but running out of memory is the usual one.
/// The message must fit in 80 columns, because it is sent as the command's standard error, which clients never wrap.
fn reason_for_kill(memory_bytes: u64) -> String {
    format!("The command was killed; processes and files may have filled {} MiB of memory.", memory_bytes >> 20)
}

/// Strips the staging directory, which the user does not know about, from the end of the path in the agent's message.
fn copy_failed(error: AgentError) -> UserError {
    let AgentError::Failed(failure) = &error else { return error.into() };
    let without_staging = failure.text().split_once(STAGING_PREFIX).map(|(directory, rest)| {
        format!("{directory}{}", rest.trim_start_matches(|character: char| character.is_ascii_hexdigit()))
    });
    CopyError::Failed(without_staging.unwrap_or_else(|| failure.text().to_owned())).into()
}

fn command(start: v1::ExecStart) -> Start {
    let terminal = start.terminal.map(terminal_size);
    let given = start.environment.iter().filter_map(|variable| variable.split_once('='));
    let variables = terminal.map(|_| ("TERM", "xterm")).into_iter().chain(given);
    Start {
        variables: variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        command: start.command,
        directory: start.working_dir,
        terminal,
        has_input: start.stdin,
        sends_sighup: true,
        ..Start::default()
    }
}

fn terminal_size(size: v1::TerminalSize) -> TerminalSize {
    let to_u16 = |number: u32| u16::try_from(number).unwrap_or(u16::MAX);
    TerminalSize { columns: to_u16(size.columns), rows: to_u16(size.rows) }
}

/// Splits a path into directory and name. The directory of a bare name is empty, which means the home directory.
fn split(path: &str) -> (&str, &str) {
    path.split_at(path.rfind('/').map_or(0, |slash| slash + 1))
}

async fn is_directory(agent: &mut Agent, path: &str) -> Result<bool, AgentError> {
    match with_timeout(agent.call(&Request::Stat(path.to_owned()))).await {
        Ok(Reply::Entry(entry)) => Ok(entry.is_directory()),
        Ok(_unexpected) => Err(AgentError::unexpected()),
        Err(AgentError::Failed(Failure::Missing(_))) => Ok(false),
        Err(error) => Err(error),
    }
}

async fn with_timeout(call: impl Future<Output = Result<Reply, AgentError>>) -> Result<Reply, AgentError> {
    timeout(AGENT_CALL_TIMEOUT, call).await.map_err(std::io::Error::from)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_for_a_kill_is_one_line_that_fits_80_columns() {
        for mebibytes in [64, 512, 65_536] {
            let text = reason_for_kill(mebibytes << 20);
            assert!(text.len() <= 80 && !text.contains('\n'), "{text}");
            assert!(text.contains(&format!(" {mebibytes} MiB of memory")), "{text}");
        }
    }
}
