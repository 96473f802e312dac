//! Commits a volume move. Unless the node stops or is removed, this returns only once the outcome is certain.
//!
//! After a failure, the services restart on the source node. If the transaction could still be applied at that point,
//! their writes would be lost.

use std::time::Duration;

use jaco_proto::v1;
use jaco_scheduler::intent::{VolumeMove, find_node};
use jaco_state::{ProposeError, Retry, Store, UpdateError, View, update};
use jaco_types::{Hostname, Node, NodeId, UserError};

use crate::error::MoveError;
use crate::node::Peers;

/// Delay between attempts to reach a leader.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// A move as it was planned when it started.
pub(crate) struct PlannedMove {
    volume: String,
    from: NodeId,
    pub(crate) to: Node,
    pub(crate) planned: VolumeMove,
}

impl PlannedMove {
    pub(crate) fn new(view: &View, volume: &str, from: NodeId, to: &Hostname) -> Result<Self, UserError> {
        let to = find_node(view, to)?.clone();
        Ok(PlannedMove { planned: VolumeMove::plan(view, volume, from, &to)?, volume: volume.to_owned(), from, to })
    }

    /// Plans the move again from this view, and rejects it if the plan has changed.
    pub(crate) fn check(&self, view: &View) -> Result<(), UserError> {
        if PlannedMove::new(view, &self.volume, self.from, &self.to.hostname)?.planned == self.planned {
            return Ok(());
        }
        Err(MoveError::PlanChanged.into())
    }
}

pub(crate) async fn commit(store: &dyn Store, planned_move: &PlannedMove, identity: &str) -> Result<(), UserError> {
    let transaction =
        |view: &View| planned_move.check(view).map(|()| Some(planned_move.planned.transaction(view, identity)));
    match update(store, Retry::default(), transaction).await {
        Ok(_) => Ok(()),
        Err(UpdateError::Propose(ProposeError::OutcomeUnknown)) => {
            resolve_outcome(store, &planned_move.planned, identity).await
        }
        Err(error) => Err(error.into_user_error()),
    }
}

/// Either finds the move's transaction in the cluster state, or ensures that it can never be applied.
async fn resolve_outcome(store: &dyn Store, planned: &VolumeMove, identity: &str) -> Result<(), UserError> {
    tracing::warn!(volumes = ?planned.volumes, "services stay stopped until a leader confirms whether their volume move was committed");
    loop {
        let mut is_committed = false;
        let abort = |view: &View| {
            is_committed = planned.is_committed(view);
            if is_committed {
                return Ok(None);
            }
            Ok::<_, UserError>(planned.cancel(view, identity))
        };
        match update(store, Retry::default(), abort).await {
            Ok(_) if is_committed => return Ok(()),
            Ok(_) => return Err(MoveError::Aborted.into()),
            // Give up without knowing the outcome. This is safe because the source volume's state file is in the
            // `Moved` phase: after a restart, `jacod` checks with a leader before it starts a container there.
            Err(UpdateError::Propose(ProposeError::Stopped | ProposeError::NodeRemoved)) => {
                return Err(ProposeError::OutcomeUnknown.user_error());
            }
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Has the leader commit a worker's move. The leader's transaction and its cancellation both delete the move's transfer
/// record, so the call can be repeated until it has a response.
pub(crate) async fn commit_through_leader(
    store: &dyn Store,
    peers: &dyn Peers,
    PlannedMove { volume, to, planned, .. }: &PlannedMove,
) -> Result<(), UserError> {
    let request = v1::CommitMoveRequest {
        volume: volume.clone(),
        destination: to.id.0,
        volumes: planned.volumes.iter().cloned().collect(),
        services: planned.services.iter().map(ToString::to_string).collect(),
    };
    loop {
        let has_ended = peers.commit_move(request.clone()).await.is_ok();
        match store.linearizable_view().await {
            Ok(view) if planned.is_committed(&view) => return Ok(()),
            Ok(_) if has_ended => return Err(MoveError::PlanChanged.into()),
            // As in `resolve_outcome`, the state file protects the source copy.
            Err(ProposeError::Stopped | ProposeError::NodeRemoved) => {
                return Err(ProposeError::OutcomeUnknown.user_error());
            }
            Ok(_) | Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
