//! Queries all nodes for their stored log lines, and determines which nodes are missing.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use futures_util::future::join_all;
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, UserError};
use tokio::time::timeout;

use super::merge::Feed;
use super::{Asked, FIRST_ANSWER_LIMIT, engine_feed, has_no_stored_logs};
use crate::disk::SeriesName;
use crate::error::LogError;
use crate::shared_disk::Cursor;
use crate::{Answers, Reading, is_down};

#[derive(Default)]
pub(super) struct Opened {
    pub(super) feeds: Vec<Feed>,
    /// The cursor after all lines in the feeds.
    pub(super) cursor: Cursor,
    /// The warnings, each with its hostname.
    pub(super) warnings: Vec<(String, String)>,
    /// The missing nodes that the warnings mention.
    pub(super) warned_of: BTreeSet<NodeId>,
}

impl Opened {
    pub(super) fn has_series(&self) -> bool {
        self.origins().next().is_some()
    }

    fn origins(&self) -> impl Iterator<Item = NodeId> {
        self.cursor.keys().filter_map(|series| SeriesName::parse(series)).map(|series| series.origin)
    }
}

type FirstAnswer = Result<(Cursor, Answers<v1::LogsResponse>), UserError>;

pub(super) async fn open(asked: &Asked) -> Opened {
    let view = asked.logs.parts().store.view();
    let own = asked.logs.parts().node;
    let down = view.list::<Node>().filter(|node| node.id != own && is_down(&view, node.id));
    let mut missing = BTreeMap::from_iter(down.map(|node| (node.id, "the node is down".to_owned())));
    // The nodes must know whose copies to return, so all of them are queried again when one turns out to be missing.
    let answers = loop {
        let mut nodes = Vec::from_iter(view.list::<Node>().filter(|node| !missing.contains_key(&node.id)));
        let request =
            v1::NodeLogSearch { answering: nodes.iter().map(|node| node.id.0).collect(), ..asked.request.clone() };
        if let Some(only) = asked.only_node.filter(|only| nodes.iter().any(|node| node.id == *only)) {
            nodes.retain(|node| node.id == only);
        }
        let mut firsts = Vec::new();
        for node in &nodes {
            firsts.push(first_answer(asked.ask(node, request.clone())));
        }
        let answers = Vec::from_iter(nodes.into_iter().zip(join_all(firsts).await));
        let known = missing.len();
        for (node, answer) in &answers {
            if let Some(error) = answer.as_ref().err().filter(|error| !has_no_stored_logs(error)) {
                let reason =
                    if error.code == ErrorCode::Unreachable { "the node is not responding" } else { &error.message };
                missing.insert(node.id, reason.to_owned());
            }
        }
        if missing.len() == known {
            break answers;
        }
    };
    let mut opened = Opened::default();
    for (node, answer) in answers {
        match answer {
            Ok((cursor, answers)) => {
                for (series, next) in cursor {
                    let known = opened.cursor.entry(series).or_default();
                    *known = next.max(*known);
                }
                opened.feeds.push(Feed::new(node, answers));
            }
            Err(error) => read_engine(asked, &view, node, &error, &mut opened),
        }
    }
    for node in view.list::<Node>() {
        if let Some(reason) = missing.get(&node.id) {
            warn_of_missing(asked, &view, node, reason, missing.len() > 1, &mut opened);
        }
    }
    opened
}

async fn first_answer(mut answers: Answers<v1::LogsResponse>) -> FirstAnswer {
    let first = timeout(FIRST_ANSWER_LIMIT, answers.next()).await.ok().flatten().transpose()?;
    match first.and_then(|message| message.event) {
        Some(Event::Lines(v1::LogLines { cursor: Some(cursor), .. })) => Ok((cursor.next, answers)),
        Some(_) | None => Err(LogError::SilentNode.into()),
    }
}

fn is_thorough(asked: &Asked) -> bool {
    asked.request.search.as_ref().is_some_and(|search| search.includes_removed)
}

fn read_engine(asked: &Asked, view: &View, node: &Node, error: &UserError, opened: &mut Opened) {
    let is_older = error.code == ErrorCode::VersionIncompatible;
    if !is_older || is_thorough(asked) {
        let reason = if is_older { "the node runs a release that does not store logs" } else { &error.message };
        opened.warnings.push((node.hostname.to_string(), format!("only existing containers are searched: {reason}")));
    }
    let since_ms = asked.request.search.as_ref().and_then(|search| search.from_ms);
    // Docker would apply the tail before the search has filtered the lines.
    let tail = if asked.query.looks_at_text() { None } else { asked.query.tail };
    for replica in asked.replicas_on(view, node) {
        let answers = engine_feed::open(asked, view, (node, replica), Reading { follow: false, since_ms, tail });
        opened.feeds.extend(answers.map(|answers| Feed::new(node, answers)));
    }
}

/// A long-dead node is of no interest to someone reading the newest lines of other nodes. But while a second node is
/// missing, that node may hold the copy of the first node's lines.
fn warn_of_missing(asked: &Asked, view: &View, node: &Node, reason: &str, lacks_other: bool, opened: &mut Opened) {
    let has_copy = opened.origins().any(|origin| origin == node.id);
    let is_of_many = asked.request.replica_id.is_empty();
    let may_have_lines = is_of_many && (has_copy || lacks_other);
    if !(is_thorough(asked) || may_have_lines || !asked.replicas_on(view, node).is_empty()) {
        return;
    }
    let warning = if has_copy {
        format!("{reason}; its lines come from copies on other nodes, so the last few seconds may be missing")
    } else {
        format!("{reason}; any lines stored on it are missing")
    };
    opened.warnings.push((node.hostname.to_string(), warning));
    opened.warned_of.insert(node.id);
}
