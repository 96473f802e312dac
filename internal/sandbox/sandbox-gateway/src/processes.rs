//! Implements E2B's `process.Process` service: commands and terminals.

use std::future::ready;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{StreamExt, stream};
use http::Method;
use jaco_sandbox_agent::{Exit, Reply, Request, Selector, Start, Stream, TerminalSize, Variables, wire};
use jaco_sandboxes::{Agent, AgentError};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::connect::{self, Call, CallResponse, KEEPALIVE_INTERVAL, SandboxHandle};
use crate::response::HttpError;

/// The process is killed this long after the call times out, so that the client sees a timeout rather than a signal.
const KILL_DELAY_MS: u64 = 250;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StartRequest {
    process: Config,
    pty: Option<Terminal>,
    tag: Option<String>,
    stdin: Option<bool>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Config {
    cmd: String,
    args: Vec<String>,
    envs: Variables,
    cwd: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Terminal {
    size: Size,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Size {
    cols: u16,
    rows: u16,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Process {
    Pid(u32),
    Tag(String),
}

/// A request about a running process. Each request sets at most one of the optional fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProcessRequest {
    process: Process,
    pty: Option<Terminal>,
    input: Option<Input>,
    signal: Option<Value>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Input {
    Stdin(String),
    Pty(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
enum InputEvent {
    Start { process: Process },
    Data { input: Input },
    Keepalive {},
}

impl From<Process> for Selector {
    fn from(process: Process) -> Selector {
        match process {
            Process::Pid(pid) => Selector::Pid(pid),
            Process::Tag(tag) => Selector::Tag(tag),
        }
    }
}

impl From<Terminal> for TerminalSize {
    fn from(Terminal { size }: Terminal) -> TerminalSize {
        TerminalSize { columns: size.cols, rows: size.rows }
    }
}

pub(crate) async fn handle(sandbox: &SandboxHandle, name: &str, mut call: Call) -> Result<CallResponse, HttpError> {
    let missing = |field: &str| HttpError::invalid(format!("the request is missing `{field}`"));
    match name {
        "Start" => return follow(sandbox, &Request::Start(start(call.message().await?, &call))).await,
        "Connect" => {
            return follow(sandbox, &Request::Attach(call.message::<ProcessRequest>().await?.process.into())).await;
        }
        "List" => {
            return Ok(CallResponse::List(
                "processes",
                connect::items(sandbox, &Request::ListProcesses, process_info).await?,
            ));
        }
        "StreamInput" => stream_input(sandbox, call).await?,
        "SendInput" => {
            let ProcessRequest { process, input, .. } = call.message().await?;
            let input = input.ok_or_else(|| missing("input"))?;
            send_input(sandbox, &mut sandbox.connect().await?, &process.into(), input).await?;
        }
        "Update" => {
            let ProcessRequest { process, pty, .. } = call.message().await?;
            sandbox.call(&Request::Resize(process.into(), pty.ok_or_else(|| missing("pty"))?.into())).await?;
        }
        "SendSignal" => {
            let ProcessRequest { process, signal, .. } = call.message().await?;
            sandbox.call(&Request::Signal(process.into(), signal_number(&signal.unwrap_or_default())?)).await?;
        }
        "CloseStdin" => {
            drop(sandbox.call(&Request::CloseInput(call.message::<ProcessRequest>().await?.process.into())).await?)
        }
        _ => return Err(HttpError::unsupported(&Method::POST, name)),
    }
    Ok(CallResponse::One(json!({})))
}

fn start(StartRequest { process, pty, tag, stdin }: StartRequest, call: &Call) -> Start {
    Start {
        command: std::iter::once(process.cmd).chain(process.args).collect(),
        variables: process.envs,
        directory: process.cwd.unwrap_or_default(),
        tag,
        terminal: pty.map(TerminalSize::from),
        has_input: stdin.unwrap_or(true),
        timeout_ms: call.timeout.map(|duration| (duration.as_millis() as u64).saturating_add(KILL_DELAY_MS)),
        sends_sighup: false,
    }
}

fn signal_number(signal: &Value) -> Result<i32, HttpError> {
    let known = [("SIGNAL_SIGTERM", 15), ("SIGNAL_SIGKILL", 9)];
    let found = known.into_iter().find(|(name, number)| signal == name || signal == number);
    found
        .map(|(_, number)| number)
        .ok_or_else(|| HttpError::invalid("the signal must be SIGNAL_SIGTERM or SIGNAL_SIGKILL"))
}

fn process_info(reply: Reply) -> Option<Value> {
    let Reply::Process(pid, start) = reply else { return None };
    let (program, arguments) = start.command.split_first()?;
    let directory = if start.directory.is_empty() { None } else { Some(&start.directory) };
    let config = json!({ "cmd": program, "args": arguments, "envs": start.variables, "cwd": directory });
    Some(json!({ "pid": pid, "tag": start.tag, "config": config }))
}

async fn follow(sandbox: &SandboxHandle, request: &Request) -> Result<CallResponse, HttpError> {
    let (agent, Reply::Started(pid)) = sandbox.call(request).await? else {
        return Err(AgentError::unexpected().into());
    };
    let next = |running: Option<(SandboxHandle, Agent)>| async move {
        let Some((sandbox, mut agent)) = running else { return Ok(None) };
        let event = match timeout(KEEPALIVE_INTERVAL, agent.reply()).await {
            Err(_idle) => json!({ "keepalive": {} }),
            Ok(Ok(Reply::Output(stream, bytes))) => json!({ "data": { stream_name(stream): STANDARD.encode(bytes) } }),
            Ok(Ok(Reply::Ended(exit))) => return Ok(Some((json!({ "end": end_event(exit) }), None))),
            Ok(Ok(_unexpected)) => return Err(AgentError::unexpected().into()),
            Ok(Err(error)) => return Err(sandbox.to_http_error(error).await),
        };
        Ok(Some((event, Some((sandbox, agent)))))
    };
    let started = stream::once(ready(Ok(json!({ "start": { "pid": pid } }))));
    let events = started.chain(stream::try_unfold(Some((sandbox.clone(), agent)), next));
    Ok(CallResponse::Stream(events.map(|event| event.map(|event| json!({ "event": event }))).boxed()))
}

fn stream_name(stream: Stream) -> &'static str {
    match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
        Stream::Terminal => "pty",
    }
}

fn end_event(exit: Exit) -> Value {
    let (code, status) = match exit {
        Exit::Code(code) => (code, format!("exit status {code}")),
        Exit::Signal(9) => (-1, "signal: killed".to_owned()),
        Exit::Signal(signal) => (-1, format!("signal: {signal}")),
    };
    let error = match exit {
        Exit::Code(0) => None,
        Exit::Signal(9) => Some(format!("{status}, either on request or because the sandbox ran out of memory")),
        Exit::Code(_) | Exit::Signal(_) => Some(status.clone()),
    };
    json!({ "exitCode": code, "exited": matches!(exit, Exit::Code(_)), "status": status, "error": error })
}

async fn send_input(
    sandbox: &SandboxHandle,
    agent: &mut Agent,
    process: &Selector,
    input: Input,
) -> Result<(), HttpError> {
    let (Input::Stdin(encoded) | Input::Pty(encoded)) = input;
    for chunk in STANDARD.decode(encoded).map_err(HttpError::invalid)?.chunks(wire::CHUNK_BYTES) {
        sandbox.wait(agent.call(&Request::Input(process.clone(), chunk.to_vec()))).await?;
    }
    Ok(())
}

async fn stream_input(sandbox: &SandboxHandle, mut call: Call) -> Result<(), HttpError> {
    let InputEvent::Start { process } = call.message().await? else {
        return Err(HttpError::invalid("the first message must specify the process"));
    };
    let mut agent = sandbox.connect().await?;
    let process = process.into();
    while let Some(event) = call.next().await? {
        if let InputEvent::Data { input } = event {
            send_input(sandbox, &mut agent, &process, input).await?;
        }
    }
    Ok(())
}
