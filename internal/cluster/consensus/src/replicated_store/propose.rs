//! Proposes transactions: locally if this node is the leader, otherwise through the leader.

use std::sync::Arc;

use jaco_state::{Command, Commit, Leadership, ProposeError};
use tokio::time::Instant;

use super::append::{append, to_commit_result};
use super::batching::Arrival;
use super::{Inner, forward};
use crate::runtime::Runtime;

/// Proposes an encoded transaction. `command` is the result of encoding it.
pub(super) async fn propose<R: Runtime>(
    inner: &Arc<Inner<R>>,
    command: Result<Command, ProposeError>,
) -> Result<Commit, ProposeError> {
    let started = Instant::now();
    let deadline = started + inner.limits.request_timeout;
    let command = command?;
    if inner.has_failed() {
        return Err(ProposeError::Stopped);
    }
    let written = match inner.leadership() {
        Leadership::Leader { term } => append(inner, &command, term, deadline, Arrival::Single).await,
        Leadership::Follower { leader: _ } => Err(ProposeError::NoLeader),
    };
    let commit = match written {
        Ok(written) => to_commit_result(&command, written)?,
        // Boxed because it would otherwise enlarge every proposal's future.
        Err(ProposeError::NoLeader) => Box::pin(forward::forward(inner, command, deadline)).await?,
        Err(error) => return Err(error),
    };
    inner.observer.committed(started.elapsed());
    Ok(commit)
}
