//! Implements E2B's `filesystem.Filesystem` service: directories and directory watches.

use std::future::ready;

use futures_util::{StreamExt, stream};
use http::Method;
use jaco_sandbox_agent::{Reply, Request, Watch};
use jaco_sandboxes::{Agent, AgentError};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::answer::Refusal;
use crate::connect::{self, Answer, Call, KEEPALIVE, Link};
use crate::entries;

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

pub(crate) async fn answer(link: &Link, name: &str, mut call: Call) -> Result<Answer, Refusal> {
    let Fields { path, source, destination, depth, recursive, include_entry, watcher_id, .. } = call.message().await?;
    let watch =
        |path, is_tied| Request::Watch(Watch { path, is_recursive: recursive, has_entries: include_entry, is_tied });
    // No watch has the ID 0.
    let number = watcher_id.parse().unwrap_or(0);
    let request = match name {
        "Stat" => Request::Stat(path),
        "MakeDir" => Request::MakeDirectory(path),
        "Move" => Request::Move(source, destination),
        "Remove" => Request::Remove(path),
        "CreateWatcher" => watch(path, false),
        "RemoveWatcher" => Request::Unwatch(number),
        "WatchDir" => return follow(link, &watch(path, true)).await,
        "ListDir" => {
            let entry = |reply| if let Reply::Entry(entry) = reply { Some(entries::entry(&entry)) } else { None };
            return Ok(Answer::List(
                "entries",
                connect::items(link, &Request::ListDirectory(path, depth), entry).await?,
            ));
        }
        "GetWatcherEvents" => {
            return Ok(Answer::List(
                "events",
                connect::items(link, &Request::Changes(number, 0), entries::change).await?,
            ));
        }
        _ => return Err(Refusal::not_offered(&Method::POST, name)),
    };
    Ok(Answer::One(match link.call(&request).await?.1 {
        Reply::Entry(entry) => json!({ "entry": entries::entry(&entry) }),
        Reply::Watching(number) => json!({ "watcherId": number.to_string() }),
        Reply::Done => json!({}),
        _unexpected => return Err(AgentError::unexpected().into()),
    }))
}

async fn follow(link: &Link, request: &Request) -> Result<Answer, Refusal> {
    let (mut agent, Reply::Watching(number)) = link.call(request).await? else {
        return Err(AgentError::unexpected().into());
    };
    let question = Request::Changes(number, KEEPALIVE.as_millis() as u32);
    link.wait(agent.send(&question)).await?;
    let next = |(link, mut agent, question): (Link, Agent, Request)| async move {
        let event: Value = match link.wait(agent.reply()).await? {
            Reply::Done => link.wait(agent.send(&question)).await.map(|()| json!({ "keepalive": {} }))?,
            reply => json!({ "filesystem": entries::change(reply).ok_or_else(AgentError::unexpected)? }),
        };
        Ok(Some((event, (link, agent, question))))
    };
    let started = stream::once(ready(Ok(json!({ "start": {} }))));
    Ok(Answer::Stream(started.chain(stream::try_unfold((link.clone(), agent, question), next)).boxed()))
}
