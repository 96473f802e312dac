//! Implements `exec` and `run`, which run a command in a running or a new container, with or without a TTY.

use std::io::{self, IsTerminal, Read, Write};

use clap::Args;
use jaco_client::Events;
use jaco_proto::v1::{
    ExecRequest, ExecResponse, ExecStart, ExecStarted, OneOff, TerminalSize, exec_request, exec_response, exec_start,
};
use jaco_types::{ErrorCode, UserError};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{Sender, WeakSender};

use super::NORMAL_TIMEOUT;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::raw_terminal::{self, RawTerminal};
use crate::transfer::TargetKind;

/// Arguments of `exec`.
#[derive(Debug, Args)]
pub struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Replica ID, or a deployment or service (its first running replica).
    #[arg(value_name = "REPLICA|DEPLOYMENT[/SERVICE]")]
    target: String,
    /// The command and its arguments.
    #[arg(value_name = "COMMAND", required = true, num_args = 1.., trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Arguments of `run`.
#[derive(Debug, Args)]
pub struct RunArguments {
    #[command(flatten)]
    options: Options,
    /// Accepted for Docker Compose compatibility; always in effect.
    #[arg(long, hide = true)]
    rm: bool,
    /// Service whose image, volumes, secrets and networks to use.
    #[arg(value_name = "DEPLOYMENT[/SERVICE]")]
    target: String,
    /// Override the service's command; the entrypoint is kept.
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

#[derive(Debug, Args)]
pub struct Options {
    /// Forward standard input to the command.
    // Docker Compose users pass `-T` when they pipe input.
    #[arg(short, long, short_alias = 'T')]
    interactive: bool,
    /// Allocate a pseudo-TTY.
    #[arg(short, long)]
    tty: bool,
    /// User name or UID, with optional :group [default: the container's].
    #[arg(short, long, value_name = "USER")]
    user: Option<String>,
    /// Working directory [default: the container's].
    #[arg(short, long, value_name = "PATH")]
    workdir: Option<String>,
    /// Set an environment variable (repeatable).
    #[arg(short, long, value_name = "NAME=VALUE", value_parser = parse_variable)]
    env: Vec<String>,
}

/// Maximum number of standard input bytes per message.
const CHUNK_BYTES: usize = 32 * 1024;

/// Exit codes of a process terminated by a signal: 128 plus the signal number.
const EXIT_CODE_SIGHUP: u8 = 129;
const EXIT_CODE_SIGTERM: u8 = 143;

fn parse_variable(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((name, _)) if !name.is_empty() => Ok(text.to_owned()),
        Some(_) | None => Err(format!("{text:?} must have the form NAME=VALUE")),
    }
}

pub async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    start(
        TargetKind::Replica,
        &arguments.options,
        ExecStart { target: arguments.target.clone(), command: arguments.command.clone(), ..ExecStart::default() },
        invocation,
    )
    .await
}

pub async fn one_off(arguments: &RunArguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let action = Some(exec_start::Action::Run(OneOff { command: arguments.command.clone() }));
    start(
        TargetKind::Replica,
        &arguments.options,
        ExecStart { target: arguments.target.clone(), action, ..ExecStart::default() },
        invocation,
    )
    .await
}

pub(super) async fn start(
    target_kind: TargetKind,
    options: &Options,
    base_request: ExecStart,
    invocation: &Invocation<'_>,
) -> Result<(), Failure> {
    let has_terminal = options.tty && (!options.interactive || io::stdin().is_terminal());
    if options.tty && !has_terminal {
        invocation.warn("standard input is not a terminal, so no TTY is allocated");
    }
    if !options.interactive && std::fs::metadata("/dev/stdin").is_ok_and(|input| input.is_file() && input.len() > 0) {
        invocation.warn("standard input is a file, but it is forwarded only with -i");
    }
    let is_one_off = matches!(base_request.action, Some(exec_start::Action::Run(_)));
    let start = ExecStart {
        stdin: options.interactive,
        terminal: has_terminal.then(|| raw_terminal::size().unwrap_or(DEFAULT_SIZE)),
        user: options.user.clone().unwrap_or_default(),
        working_dir: options.workdir.clone().unwrap_or_default(),
        environment: options.env.clone(),
        ..base_request
    };
    let client = invocation.connect().await?;
    let (sender, responses) = target_kind.exec(&client, start, invocation.deadline(NORMAL_TIMEOUT)).await?;
    // The terminal is restored when this function returns or is canceled, for example by SIGINT.
    let _raw = (has_terminal && options.interactive).then(RawTerminal::begin).transpose()?;
    let resize_sender = has_terminal.then(|| sender.downgrade());
    // Without `-i`, only terminal resizes are sent. This sender keeps the request stream open for them.
    let _held_sender = (has_terminal && !options.interactive).then(|| sender.clone());
    if options.interactive {
        // A read from standard input cannot be canceled. In a separate thread, it does not prevent the process from
        // exiting.
        std::thread::spawn(move || send_input(&sender));
    } else {
        drop(sender);
    }
    relay(responses, resize_sender, is_one_off).await
}

/// The size assumed for a terminal that does not report one.
const DEFAULT_SIZE: TerminalSize = TerminalSize { columns: 80, rows: 24 };

/// Forwards standard input until EOF or until the command exits.
fn send_input(sender: &Sender<ExecRequest>) {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        let count = match io::stdin().lock().read(&mut chunk) {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            // Treat an error, such as a closed terminal, as EOF.
            Err(_) => 0,
        };
        let Some(read) = chunk.get(..count).filter(|read| !read.is_empty()) else { return };
        let message = exec_request::Message::Input(read.to_vec());
        if sender.blocking_send(ExecRequest { message: Some(message) }).is_err() {
            return;
        }
    }
}

/// Prints the command's output and forwards terminal resizes until the command exits. `jaco` then exits with the same
/// code.
async fn relay(
    mut responses: Events<ExecResponse>,
    resize_sender: Option<WeakSender<ExecRequest>>,
    is_one_off: bool,
) -> Result<(), Failure> {
    let listen = |kind| signal(kind).map_err(|error| UserError::internal("cannot install a signal handler", error));
    let mut resized = listen(SignalKind::window_change())?;
    let mut hung_up = listen(SignalKind::hangup())?;
    let mut terminated = listen(SignalKind::terminate())?;
    let mut container = ExecStarted::default();
    loop {
        let response = tokio::select! {
            response = responses.next() => response,
            _ = resized.recv() => {
                send_size(resize_sender.as_ref());
                continue;
            }
            _ = hung_up.recv() => return Err(Failure::Code(EXIT_CODE_SIGHUP)),
            _ = terminated.recv() => return Err(Failure::Code(EXIT_CODE_SIGTERM)),
        };
        match response.map_err(|error| with_container(error, &container))?.map(|response| response.event) {
            // A one-off container stops when the connection closes, so errors do not need to name it.
            Some(Some(exec_response::Event::Started(_))) if is_one_off => {}
            Some(Some(exec_response::Event::Started(started))) => container = started,
            Some(Some(exec_response::Event::Stdout(bytes))) => write(&mut io::stdout().lock(), &bytes)?,
            Some(Some(exec_response::Event::Stderr(bytes))) => write(&mut io::stderr().lock(), &bytes)?,
            Some(Some(exec_response::Event::ExitCode(0))) => return Ok(()),
            Some(Some(exec_response::Event::ExitCode(code))) => {
                return Err(Failure::Code(u8::try_from(code).unwrap_or(u8::MAX)));
            }
            // Events for other actions, or from newer daemons.
            Some(None | Some(exec_response::Event::Progress(_))) => {}
            None => {
                let error = UserError::new(ErrorCode::Unreachable, "the daemon closed the session");
                return Err(with_container(error, &container).into());
            }
        }
    }
}

fn write(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(bytes)?;
    out.flush()
}

fn send_size(resize_sender: Option<&WeakSender<ExecRequest>>) {
    let message = raw_terminal::size().map(exec_request::Message::Size);
    if let Some(sender) = resize_sender.and_then(WeakSender::upgrade)
        && message.is_some()
    {
        // The queue is full only while the command does not read its input. Waiting would delay
        // its output, so the new size is dropped.
        sender.try_send(ExecRequest { message }).ok();
    }
}

/// Adds a hint that the command may still be running, because closing the connection does not stop it.
fn with_container(error: UserError, container: &ExecStarted) -> UserError {
    if container.replica_id.is_empty() || error.code == ErrorCode::DockerError {
        return error;
    }
    let message = format!(
        "{}; the command may still be running in {} on {}",
        error.message, container.replica_id, container.host
    );
    UserError { message, ..error }.with("replica_id", &container.replica_id).with("host", &container.host)
}
