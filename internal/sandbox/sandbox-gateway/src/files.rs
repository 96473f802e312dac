//! Implements E2B's `filesystem.Filesystem` service: directories and directory watches.

use std::future::ready;

use futures_util::{StreamExt, stream};
use http::Method;
use jaco_sandbox_agent::{Reply, Request, Watch};
use jaco_sandboxes::{Agent, AgentError};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::connect::{self, Call, CallResponse, KEEPALIVE_INTERVAL, SandboxHandle};
use crate::entries;
use crate::response::HttpError;

/// The fields of all requests of the service.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct Fields {
    path: String,
    source: String,
    destination: String,
    depth: u32,
    recursive: bool,
    include_entry: bool,
    /// Ignored, because a sandbox has no network mounts.
    #[serde(rename = "allowNetworkMounts")]
    _allow_network_mounts: bool,
    watcher_id: String,
}

pub(crate) async fn handle(sandbox: &SandboxHandle, name: &str, mut call: Call) -> Result<CallResponse, HttpError> {
    let Fields { path, source, destination, depth, recursive, include_entry, watcher_id, .. } = call.message().await?;
    let watch = |path, is_attached| {
        Request::Watch(Watch { path, is_recursive: recursive, has_entries: include_entry, is_attached })
    };
    // An invalid ID becomes 0, which no watch has.
    let watch_id = watcher_id.parse().unwrap_or(0);
    let request = match name {
        "Stat" => Request::Stat(path),
        "MakeDir" => Request::MakeDirectory(path),
        "Move" => Request::Move(source, destination),
        "Remove" => Request::Remove(path),
        "CreateWatcher" => watch(path, false),
        "RemoveWatcher" => Request::Unwatch(watch_id),
        "WatchDir" => return follow(sandbox, &watch(path, true)).await,
        "ListDir" => {
            let entry = |reply| if let Reply::Entry(entry) = reply { Some(entries::entry(&entry)) } else { None };
            return Ok(CallResponse::List(
                "entries",
                connect::items(sandbox, &Request::ListDirectory(path, depth), entry).await?,
            ));
        }
        "GetWatcherEvents" => {
            return Ok(CallResponse::List(
                "events",
                connect::items(sandbox, &Request::Changes(watch_id, 0), entries::change).await?,
            ));
        }
        _ => return Err(HttpError::unsupported(&Method::POST, name)),
    };
    Ok(CallResponse::One(match sandbox.call(&request).await?.1 {
        Reply::Entry(entry) => json!({ "entry": entries::entry(&entry) }),
        Reply::Watching(watch_id) => json!({ "watcherId": watch_id.to_string() }),
        Reply::Done => json!({}),
        _unexpected => return Err(AgentError::unexpected().into()),
    }))
}

async fn follow(sandbox: &SandboxHandle, request: &Request) -> Result<CallResponse, HttpError> {
    let (mut agent, Reply::Watching(watch_id)) = sandbox.call(request).await? else {
        return Err(AgentError::unexpected().into());
    };
    let poll_request = Request::Changes(watch_id, KEEPALIVE_INTERVAL.as_millis() as u32);
    sandbox.wait(agent.send(&poll_request)).await?;
    let next = |(sandbox, mut agent, poll_request): (SandboxHandle, Agent, Request)| async move {
        let event: Value = match sandbox.wait(agent.reply()).await? {
            Reply::Done => sandbox.wait(agent.send(&poll_request)).await.map(|()| json!({ "keepalive": {} }))?,
            reply => json!({ "filesystem": entries::change(reply).ok_or_else(AgentError::unexpected)? }),
        };
        Ok(Some((event, (sandbox, agent, poll_request))))
    };
    let started = stream::once(ready(Ok(json!({ "start": {} }))));
    Ok(CallResponse::Stream(started.chain(stream::try_unfold((sandbox.clone(), agent, poll_request), next)).boxed()))
}
