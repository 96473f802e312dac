//! Waits until a node is drained or removed.
//!
//! The cluster performs the operation on its own, and continues if the client stops waiting.

use std::time::Duration;

use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{NodeProgressRequest, NodeProgressResponse};
use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;

use crate::resumable_stream::{RECONNECT_DELAY, RECONNECT_TIMEOUT, is_transient};
use crate::text::duration;

/// Timeout for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The node state to wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// No replica that can move remains on the node.
    Drained,
    /// The node is no longer a cluster member.
    Removed,
}

/// Returns whether the goal is reached.
///
/// Fails with `drain_timeout`, with `conflict` if the operation was canceled, or with `node_not_found` if the node was
/// removed instead of drained.
fn is_reached(goal: Goal, progress: &NodeProgressResponse) -> Result<bool, UserError> {
    let hostname = &progress.hostname;
    let reached = match goal {
        Goal::Removed => !progress.member,
        Goal::Drained => {
            progress.member
                && progress.remaining.iter().all(|id| progress.staying.contains_key(id))
                && !progress.timed_out
        }
    };
    if reached {
        return Ok(true);
    }
    if !progress.member {
        let text = format!("{hostname} is no longer a cluster member");
        return Err(UserError::new(ErrorCode::NodeNotFound, text).with("hostname", hostname));
    }
    if progress.timed_out {
        let remaining_ids = progress.remaining.join(", ");
        return Err(UserError::new(
            ErrorCode::DrainTimeout,
            format!(
                "draining {hostname} timed out, and it remains a member: {remaining_ids} did not move; run the \
                 command again to continue, or `jaco node uncordon {hostname}` to cancel"
            ),
        )
        .with("hostname", hostname)
        .with("remaining", remaining_ids));
    }
    if !progress.under_way {
        let text = format!("the operation was canceled: {hostname} remains in the cluster and is schedulable");
        return Err(UserError::new(ErrorCode::Conflict, text).with("hostname", hostname));
    }
    Ok(false)
}

/// Waits until the goal is reached. Returns the last progress reported while the node was still a member.
///
/// Fails with the operation's errors, with `wait_timeout` at the deadline, or with `unreachable` after 15 s without a
/// connection.
pub async fn until_done(
    client: &Client,
    hostname: &str,
    goal: Goal,
    deadline: Deadline,
) -> Result<NodeProgressResponse, UserError> {
    let mut last = NodeProgressResponse { hostname: hostname.to_owned(), ..NodeProgressResponse::default() };
    let mut reader = ProgressReader { client, events: None };
    loop {
        let progress = match deadline.limit(reader.next(hostname)).await {
            None => return Err(timed_out(hostname, &last, deadline)),
            Some(Ok(progress)) => progress,
            // This client is connected to the node that was removed.
            Some(Err(error)) if goal == Goal::Removed && is_gone(&error) => return Ok(last),
            Some(Err(error)) => return Err(error),
        };
        let reached = is_reached(goal, &progress)?;
        if progress.member {
            last = progress;
        }
        if reached {
            return Ok(last);
        }
    }
}

/// Returns whether an error means that the connected node no longer belongs to a cluster.
fn is_gone(error: &UserError) -> bool {
    matches!(error.code, ErrorCode::ClusterUninitialized | ErrorCode::NodeRemoved)
}

fn timed_out(hostname: &str, last: &NodeProgressResponse, deadline: Deadline) -> UserError {
    let remaining_ids = last.remaining.join(", ");
    let after = duration(deadline.timeout());
    let state = if remaining_ids.is_empty() {
        format!("{hostname} is still a cluster member after {after}")
    } else {
        format!("{hostname} still has {remaining_ids} after {after}")
    };
    let message = format!("{state}; the operation continues in the cluster, so run the same command to keep waiting");
    UserError::new(ErrorCode::WaitTimeout, message).with("hostname", hostname).with("remaining", &remaining_ids)
}

/// Reads the progress immediately, and again after each change.
struct ProgressReader<'a> {
    client: &'a Client,
    events: Option<Events<NodeProgressResponse>>,
}

impl ProgressReader<'_> {
    async fn next(&mut self, hostname: &str) -> Result<NodeProgressResponse, UserError> {
        let mut disconnected_at = None;
        loop {
            match self.try_next(hostname).await {
                Err(error)
                    if is_transient(&error)
                        && disconnected_at.get_or_insert_with(Instant::now).elapsed() < RECONNECT_TIMEOUT =>
                {
                    self.events = None;
                    tokio::time::sleep(RECONNECT_DELAY).await;
                }
                result => return result,
            }
        }
    }

    async fn try_next(&mut self, hostname: &str) -> Result<NodeProgressResponse, UserError> {
        let request = NodeProgressRequest { hostname: hostname.to_owned() };
        let events = match &mut self.events {
            Some(events) => events,
            none => match self.client.watch_node_progress(request.clone(), Deadline::after(REQUEST_TIMEOUT)).await {
                Ok(events) => none.insert(events),
                // A daemon from the previous release does not support this watch.
                Err(error) if error.code == ErrorCode::VersionIncompatible => {
                    tokio::time::sleep(RECONNECT_DELAY).await;
                    return self.client.node_progress(request, Deadline::after(REQUEST_TIMEOUT)).await;
                }
                Err(error) => return Err(error),
            },
        };
        events.next().await?.ok_or_else(|| UserError::new(ErrorCode::Unreachable, "the daemon closed the watch"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress(member: bool, under_way: bool, remaining: &[&str]) -> NodeProgressResponse {
        NodeProgressResponse {
            hostname: "n2".into(),
            member,
            under_way,
            remaining: remaining.iter().map(|id| (*id).to_owned()).collect(),
            ..NodeProgressResponse::default()
        }
    }

    #[test]
    fn a_removal_ends_with_the_membership() {
        assert_eq!(is_reached(Goal::Removed, &progress(true, true, &["a"])), Ok(false));
        assert_eq!(is_reached(Goal::Removed, &progress(true, true, &[])), Ok(false), "empty, and still a member");
        assert_eq!(is_reached(Goal::Removed, &progress(false, false, &[])), Ok(true));
        let canceled = is_reached(Goal::Removed, &progress(true, false, &["a"])).unwrap_err();
        assert_eq!(canceled.code, ErrorCode::Conflict);
    }

    #[test]
    fn a_drain_ends_with_the_last_replica() {
        assert_eq!(is_reached(Goal::Drained, &progress(true, true, &["a"])), Ok(false));
        assert_eq!(is_reached(Goal::Drained, &progress(true, true, &[])), Ok(true));
        assert_eq!(is_reached(Goal::Drained, &progress(false, false, &[])).unwrap_err().code, ErrorCode::NodeNotFound);
        assert_eq!(is_reached(Goal::Drained, &progress(true, false, &["a"])).unwrap_err().code, ErrorCode::Conflict);
    }

    #[test]
    fn drain_timeout_lists_the_remaining_replicas() {
        for goal in [Goal::Drained, Goal::Removed] {
            let late = NodeProgressResponse { timed_out: true, ..progress(true, false, &["a", "b"]) };
            let error = is_reached(goal, &late).unwrap_err();
            assert_eq!((error.code, error.details["remaining"].as_str()), (ErrorCode::DrainTimeout, "a, b"));
        }
    }
}
