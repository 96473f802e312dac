//! Runs the leader's control loops for nodes: failure detection, voter selection, drains and removals.
//!
//! The loops share one session table, which records the nodes' heartbeats. Each loop is a thin wrapper around a pure
//! decision function: [`LivenessPass`] marks unresponsive nodes and publishes node reports, [`MembershipPass`]
//! reconciles Raft membership with the node records, and [`OperationsPass`] performs drains and removals. The loops run
//! on every node, but act only on a leader that has a quorum. Each transaction fails if the leader's term has ended.
//!
//! Invariants: an idle cluster writes nothing; only these loops change Raft membership, one change at a time.

mod decide;
mod level;
mod liveness;
mod members;
mod operations;
mod raft;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Leadership, Store};
use jaco_task::{Backoff, LoopSpec, OnExit, Supervisor, Wake};
use jaco_types::Component;

pub use liveness::LivenessPass;
pub use members::{MembershipPass, MembershipPassError};
pub use operations::OperationsPass;
pub use raft::RaftMembership;

use crate::scaling::ScalingPass;
use crate::sessions::SessionTable;
use crate::wake::wake_on_changes;

/// Interval of the loop that detects unresponsive nodes.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of the membership loop. It is short, because no event reports that a learner has caught up or that a disk is slow.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the loop for drains and removals.
const OPERATIONS_INTERVAL: Duration = Duration::from_secs(5);
/// Interval of the autoscaling and rebalancing loop while no service is autoscaled.
const SCALING_INTERVAL: Duration = Duration::from_secs(3);
/// Interval of the liveness and membership loops on a follower. Becoming the leader wakes them.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(5);

/// Task names, in shutdown order.
pub const LEADER_LOOPS: &[&str] = &["session-confirm", "liveness", "membership", "node-operations", "scaling"];

/// The leader's control loops for nodes, and their shared state. Cheap to clone.
#[derive(Clone)]
pub struct LeaderLoops {
    store: Arc<dyn Store>,
    session_table: SessionTable,
    raft: Arc<dyn RaftMembership>,
}

impl LeaderLoops {
    /// Creates the loops for this node.
    pub fn new(store: Arc<dyn Store>, session_table: SessionTable, raft: Arc<dyn RaftMembership>) -> Self {
        LeaderLoops { store, session_table, raft }
    }

    /// Returns the loop that marks unresponsive nodes; see [`LivenessPass`].
    pub fn liveness(&self) -> LivenessPass {
        LivenessPass::new(Arc::clone(&self.store), self.session_table.clone())
    }

    /// Returns the loop that reconciles Raft membership; see [`MembershipPass`].
    pub fn members(&self) -> MembershipPass {
        MembershipPass::new(Arc::clone(&self.store), self.session_table.clone(), Arc::clone(&self.raft))
    }

    /// Returns the loop that performs drains and removals; see [`OperationsPass`].
    pub fn operations(&self) -> OperationsPass {
        OperationsPass::new(Arc::clone(&self.store), self.session_table.clone(), Arc::clone(&self.raft))
    }

    /// Starts all loops, under the names in [`LEADER_LOOPS`]. Must be called inside a tokio runtime.
    pub fn spawn(&self, supervisor: &Supervisor) {
        let session_table = self.session_table.clone();
        let restart = OnExit::Restart(Backoff::default());
        supervisor.spawn_service("session-confirm", restart, move |context| {
            let session_table = session_table.clone();
            async move { session_table.confirm(context).await }
        });
        // Retry soon: after a short election, liveness checks must resume at once.
        let spec = |name, interval| {
            LoopSpec::new(name, interval).backoff(Backoff::new(Duration::from_millis(100), MEMBERSHIP_INTERVAL))
        };
        let loops = self.clone();
        supervisor.spawn_woken_loop(spec("liveness", LIVENESS_INTERVAL), self.liveness(), move |wake| {
            loops.clone().wake_liveness(wake)
        });
        supervisor.spawn_loop(
            spec("scaling", SCALING_INTERVAL),
            Wake::new(),
            ScalingPass::new(Arc::clone(&self.store), self.session_table.clone()),
        );
        let store = Arc::clone(&self.store);
        let waker = move |wake| wake_on_changes(Arc::clone(&store), wake, Component::Membership);
        supervisor.spawn_woken_loop(spec("membership", MEMBERSHIP_INTERVAL), self.members(), waker.clone());
        supervisor.spawn_woken_loop(spec("node-operations", OPERATIONS_INTERVAL), self.operations(), waker);
    }

    /// Wakes the loop when an unresponsive node sends a heartbeat again, or when this node becomes the leader.
    async fn wake_liveness(self, wake: Wake) {
        let mut leadership_gained = self.store.leadership_gained();
        loop {
            tokio::select! {
                biased;
                Ok(()) = leadership_gained.changed() => {}
                () = self.session_table.wait_for_node_recovery() => {}
            }
            wake.notify();
        }
    }
}

/// Returns the longer interval to use while another node is the leader.
fn follower_interval(store: &dyn Store) -> Option<Duration> {
    matches!(store.leadership(), Leadership::Follower { leader: Some(_) }).then_some(FOLLOWER_INTERVAL)
}
