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

use crate::answer::Refusal;
use crate::connect::{self, Answer, Call, KEEPALIVE, Link};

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
struct About {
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

pub(crate) async fn answer(link: &Link, name: &str, mut call: Call) -> Result<Answer, Refusal> {
    let missing = |field: &str| Refusal::invalid(format!("the request is missing `{field}`"));
    match name {
        "Start" => return follow(link, &Request::Start(start(call.message().await?, &call))).await,
        "Connect" => return follow(link, &Request::Attach(call.message::<About>().await?.process.into())).await,
        "List" => return Ok(Answer::List("processes", connect::items(link, &Request::ListProcesses, listed).await?)),
        "StreamInput" => stream_input(link, call).await?,
        "SendInput" => {
            let About { process, input, .. } = call.message().await?;
            let input = input.ok_or_else(|| missing("input"))?;
            send_input(link, &mut link.connect().await?, &process.into(), input).await?;
        }
        "Update" => {
            let About { process, pty, .. } = call.message().await?;
            link.call(&Request::Resize(process.into(), pty.ok_or_else(|| missing("pty"))?.into())).await?;
        }
        "SendSignal" => {
            let About { process, signal, .. } = call.message().await?;
            link.call(&Request::Signal(process.into(), signal_number(&signal.unwrap_or_default())?)).await?;
        }
        "CloseStdin" => drop(link.call(&Request::CloseInput(call.message::<About>().await?.process.into())).await?),
        _ => return Err(Refusal::not_offered(&Method::POST, name)),
    }
    Ok(Answer::One(json!({})))
}

fn start(StartRequest { process, pty, tag, stdin }: StartRequest, call: &Call) -> Start {
    Start {
        command: std::iter::once(process.cmd).chain(process.args).collect(),
        variables: process.envs,
        directory: process.cwd.unwrap_or_default(),
        tag,
        terminal: pty.map(TerminalSize::from),
        has_input: stdin.unwrap_or(true),
        time_limit_ms: call.time_limit.map(|limit| (limit.as_millis() as u64).saturating_add(KILL_DELAY_MS)),
        hangs_up: false,
    }
}

fn signal_number(signal: &Value) -> Result<i32, Refusal> {
    let known = [("SIGNAL_SIGTERM", 15), ("SIGNAL_SIGKILL", 9)];
    let found = known.into_iter().find(|(name, number)| signal == name || signal == number);
    found
        .map(|(_, number)| number)
        .ok_or_else(|| Refusal::invalid("the signal must be SIGNAL_SIGTERM or SIGNAL_SIGKILL"))
}

fn listed(reply: Reply) -> Option<Value> {
    let Reply::Process(pid, start) = reply else { return None };
    let (program, arguments) = start.command.split_first()?;
    let directory = if start.directory.is_empty() { None } else { Some(&start.directory) };
    let config = json!({ "cmd": program, "args": arguments, "envs": start.variables, "cwd": directory });
    Some(json!({ "pid": pid, "tag": start.tag, "config": config }))
}

async fn follow(link: &Link, request: &Request) -> Result<Answer, Refusal> {
    let (agent, Reply::Started(pid)) = link.call(request).await? else { return Err(AgentError::unexpected().into()) };
    let next = |running: Option<(Link, Agent)>| async move {
        let Some((link, mut agent)) = running else { return Ok(None) };
        let event = match timeout(KEEPALIVE, agent.reply()).await {
            Err(_silent) => json!({ "keepalive": {} }),
            Ok(Ok(Reply::Output(stream, bytes))) => json!({ "data": { stream_name(stream): STANDARD.encode(bytes) } }),
            Ok(Ok(Reply::Ended(exit))) => return Ok(Some((json!({ "end": end(exit) }), None))),
            Ok(Ok(_unexpected)) => return Err(AgentError::unexpected().into()),
            Ok(Err(error)) => return Err(link.explain(error).await),
        };
        Ok(Some((event, Some((link, agent)))))
    };
    let started = stream::once(ready(Ok(json!({ "start": { "pid": pid } }))));
    let events = started.chain(stream::try_unfold(Some((link.clone(), agent)), next));
    Ok(Answer::Stream(events.map(|event| event.map(|event| json!({ "event": event }))).boxed()))
}

fn stream_name(stream: Stream) -> &'static str {
    match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
        Stream::Terminal => "pty",
    }
}

fn end(exit: Exit) -> Value {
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

async fn send_input(link: &Link, agent: &mut Agent, process: &Selector, input: Input) -> Result<(), Refusal> {
    let (Input::Stdin(encoded) | Input::Pty(encoded)) = input;
    for piece in STANDARD.decode(encoded).map_err(Refusal::invalid)?.chunks(wire::PIECE_BYTES) {
        link.wait(agent.call(&Request::Input(process.clone(), piece.to_vec()))).await?;
    }
    Ok(())
}

async fn stream_input(link: &Link, mut call: Call) -> Result<(), Refusal> {
    let InputEvent::Start { process } = call.message().await? else {
        return Err(Refusal::invalid("the first message must specify the process"));
    };
    let mut agent = link.connect().await?;
    let process = process.into();
    while let Some(event) = call.next().await? {
        if let InputEvent::Data { input } = event {
            send_input(link, &mut agent, &process, input).await?;
        }
    }
    Ok(())
}
