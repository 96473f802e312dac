//! Keeps a node out of Raft while it may be a clone, or may have been restored from a disk snapshot.
//!
//! Raft assumes that a node remembers its votes and entries, and that it runs on only one machine. A server that is
//! started from a snapshot violates one of these assumptions. To detect that, a node writes a sequence number to its
//! disk and then to the cluster state: a disk that lacks the committed number was restored. [`rules`] contains the
//! decisions, [`Gate`] applies them to every request between nodes, and [`SequenceFile`] persists the result across
//! restarts. See `docs/adr/0024-marks.md` for the rationale.
//!
//! Invariants:
//! - A node counts as restored only on evidence from a cluster node, and as a clone only if another machine responds
//!   with its identity. A missing response never proves either.
//! - A sequence number is on disk, and in the gate, before it is proposed.
//! - A restored node takes part in Raft only from a minimum term and log position (its [`Floor`]), and only after it
//!   has recorded on disk that it was restored.

mod file;
mod gate;
pub(crate) mod rules;
mod transaction;

pub use file::{MemorySequenceFile, SequenceFile, StoredSequence};
pub(crate) use gate::Gate;
pub(crate) use rules::Floor;
pub use rules::has_revertible_data;
pub use transaction::record_sequence_number;
pub(crate) use transaction::update_mark;

/// The result of a node's check of whether it is a clone or was restored from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SelfCheck {
    /// The node is querying the other nodes. It must not start anything yet.
    Pending,
    /// None of the responding nodes has evidence that this node's disk is outdated.
    Passed,
    /// The node has a new address, and no other node has responded for a long time. It may be a clone, so it starts
    /// nothing until one responds.
    Unconfirmed,
    /// The node was restored from a snapshot: it has lost state that it once acknowledged, and is catching up. It must
    /// not start anything yet.
    Restored,
    /// The node was restored from a snapshot, and has caught up since this store was opened.
    CaughtUp,
    /// This machine is a clone: another machine is running as this node. It must never start anything.
    Cloned {
        /// The `host:port` address at which the original responded.
        original: String,
    },
}

impl SelfCheck {
    /// Returns whether the node may open its heartbeat stream (session) to the leader. The leader treats the address in
    /// that stream as the node's address.
    pub fn may_open_session(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::Restored | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unconfirmed | SelfCheck::Cloned { .. } => false,
        }
    }

    /// Returns whether the node may run containers and join the WireGuard mesh.
    pub fn may_run_workloads(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unconfirmed | SelfCheck::Restored | SelfCheck::Cloned { .. } => false,
        }
    }

    /// Returns what the machine must do before it starts its workloads, or `None` until the check has finished.
    pub fn startup_action(&self) -> Option<StartupAction> {
        match self {
            SelfCheck::Pending | SelfCheck::Unconfirmed => None,
            SelfCheck::Passed => Some(StartupAction::Start),
            // The containers date from the snapshot, even if the store caught up before this call.
            SelfCheck::Restored | SelfCheck::CaughtUp => Some(StartupAction::StopUntilCaughtUp),
            SelfCheck::Cloned { original } => Some(StartupAction::StopPermanently { original: original.clone() }),
        }
    }

    /// Returns whether this result requires the node to stop its workloads, which it started when the result was
    /// `initial`.
    pub fn must_stop_workloads(&self, initial: &SelfCheck) -> bool {
        // A restored node may have caught up before the caller sees the result.
        let was_restored_since = *self == SelfCheck::CaughtUp && self != initial;
        !self.may_run_workloads() || was_restored_since
    }

    /// Returns what the node reports about itself with this result.
    pub fn finding(&self) -> Option<SelfCheckFinding> {
        match self {
            SelfCheck::Restored => Some(SelfCheckFinding::Restored),
            SelfCheck::Unconfirmed => Some(SelfCheckFinding::Unconfirmed),
            SelfCheck::Pending | SelfCheck::Passed | SelfCheck::CaughtUp | SelfCheck::Cloned { .. } => None,
        }
    }
}

/// What a machine must do after its self-check has finished. Docker may already have started containers by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartupAction {
    /// Keep the containers and start the workloads.
    Start,
    /// Stop the containers, and start the workloads after catching up.
    StopUntilCaughtUp,
    /// Stop the containers and leave the WireGuard mesh, because the machine is a clone.
    StopPermanently {
        /// The `host:port` address at which the original responded.
        original: String,
    },
}

/// A self-check finding that another machine recently reported about itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SelfCheckFinding {
    /// The node was restored from a snapshot, and has not caught up yet.
    Restored,
    /// A clone of the node is running at this `host:port` address.
    Cloned(String),
    /// The machine has a new address that no other node has confirmed. Only the machine itself can know that.
    Unconfirmed,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcomes() -> [SelfCheck; 6] {
        let cloned = SelfCheck::Cloned { original: "a:7000".to_owned() };
        [
            SelfCheck::Pending,
            SelfCheck::Unconfirmed,
            SelfCheck::Passed,
            SelfCheck::Restored,
            SelfCheck::CaughtUp,
            cloned,
        ]
    }

    #[test]
    fn containers_are_stopped_on_evidence_but_not_for_a_missing_response() {
        let expected = [
            None,
            None,
            Some(StartupAction::Start),
            Some(StartupAction::StopUntilCaughtUp),
            Some(StartupAction::StopUntilCaughtUp),
            Some(StartupAction::StopPermanently { original: "a:7000".to_owned() }),
        ];
        assert_eq!(outcomes().map(|check| check.startup_action()), expected);
    }

    #[test]
    fn workloads_stop_even_if_the_node_caught_up_unnoticed() {
        let after = |initial: &SelfCheck| outcomes().map(|check| check.must_stop_workloads(initial));
        assert_eq!(after(&SelfCheck::Passed), [true, true, false, true, true, true]);
        assert_eq!(after(&SelfCheck::CaughtUp), [true, true, false, true, false, true]);
    }

    #[test]
    fn a_node_reports_itself_while_it_is_unconfirmed_or_restored() {
        let expected = [None, Some(SelfCheckFinding::Unconfirmed), None, Some(SelfCheckFinding::Restored), None, None];
        assert_eq!(outcomes().map(|check| check.finding()), expected);
    }
}
