//! Keeps a node out of Raft while it may be a clone, or may have been restored from a disk snapshot.
//!
//! Raft assumes that a node remembers its votes and entries, and that it runs on only one machine. A server that is
//! started from a snapshot violates one of these assumptions. To detect that, a node writes a sequence number to its
//! disk and then to the cluster state. [`rules`] contains the decisions, [`Gate`] applies them to every request, and
//! [`MarkFile`] persists the result across restarts. See `docs/adr/0024-marks.md` for the rationale.
//!
//! Invariants:
//! - A node counts as restored only on evidence from a cluster node, and as a clone only if another machine responds
//!   with its identity. A missing response never proves either.
//! - A sequence number is on disk, and in the gate, before it is proposed.
//! - A restored node takes part in Raft only above its [`Floor`], and only after it has recorded on disk that it was
//!   restored.

mod file;
mod gate;
pub(crate) mod rules;

pub use file::MemoryMark;
pub(crate) use file::{MarkFile, StoredMark};
pub(crate) use gate::Gate;
pub(crate) use rules::Floor;

/// The result of a node's check of whether it is a clone or was restored from a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SelfCheck {
    /// The node is querying the other nodes. It must not start anything yet.
    Pending,
    /// No node that responded knows a newer state of this node than its disk has.
    Passed,
    /// The node has a new address, and no other node has responded for a long time. It may be a clone, so it starts
    /// nothing until one responds.
    Unanswered,
    /// The node was restored from a snapshot: it has lost state that it once acknowledged, and is catching up. It must
    /// not start anything yet.
    PutBack,
    /// The node was restored from a snapshot, and has caught up since this store was opened.
    CaughtUp,
    /// This machine is a clone: another machine is running as this node. It must never start anything.
    Copy {
        /// The `host:port` address at which the original responded.
        original: String,
    },
}

impl SelfCheck {
    /// Returns whether the node may open a session. The leader treats the session's address as the node's address.
    pub fn may_announce(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::PutBack | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unanswered | SelfCheck::Copy { .. } => false,
        }
    }

    /// Returns whether the node may run containers and the mesh.
    pub fn may_work(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unanswered | SelfCheck::PutBack | SelfCheck::Copy { .. } => false,
        }
    }

    /// Returns what the machine must do before it starts its workloads, or `None` until the check has finished.
    pub fn clearance(&self) -> Option<Clearance> {
        match self {
            SelfCheck::Pending | SelfCheck::Unanswered => None,
            SelfCheck::Passed => Some(Clearance::Work),
            // The containers date from the snapshot, even if the store caught up before this call.
            SelfCheck::PutBack | SelfCheck::CaughtUp => Some(Clearance::StopUntilCaughtUp),
            SelfCheck::Copy { original } => Some(Clearance::StopForGood { original: original.clone() }),
        }
    }

    /// Returns whether a node that started its workloads with the result `first` must stop them with this result.
    pub fn must_give_up(&self, first: &SelfCheck) -> bool {
        // A restored node may have caught up before the caller sees the result.
        let was_put_back_since = *self == SelfCheck::CaughtUp && self != first;
        !self.may_work() || was_put_back_since
    }

    /// Returns what the node reports about itself with this result.
    pub fn sighting(&self) -> Option<Sighting> {
        match self {
            SelfCheck::PutBack => Some(Sighting::PutBack),
            SelfCheck::Unanswered => Some(Sighting::Unconfirmed),
            SelfCheck::Pending | SelfCheck::Passed | SelfCheck::CaughtUp | SelfCheck::Copy { .. } => None,
        }
    }
}

/// What a machine must do after its self-check has finished. Docker may already have started containers by then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Clearance {
    /// Keep the containers and start the workloads.
    Work,
    /// Stop the containers, and start the workloads after catching up.
    StopUntilCaughtUp,
    /// Stop the containers and leave the mesh, because the machine is a clone.
    StopForGood {
        /// The `host:port` address at which the original responded.
        original: String,
    },
}

/// A self-check finding that another machine recently reported about itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sighting {
    /// The node was restored from a snapshot, and has not caught up yet.
    PutBack,
    /// A clone of the node is running at this `host:port` address.
    Copy(String),
    /// The machine has a new address that no other node has confirmed. Only the machine itself can know that.
    Unconfirmed,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcomes() -> [SelfCheck; 6] {
        let copy = SelfCheck::Copy { original: "a:7000".to_owned() };
        [SelfCheck::Pending, SelfCheck::Unanswered, SelfCheck::Passed, SelfCheck::PutBack, SelfCheck::CaughtUp, copy]
    }

    #[test]
    fn containers_are_stopped_on_evidence_and_never_for_silence() {
        let expected = [
            None,
            None,
            Some(Clearance::Work),
            Some(Clearance::StopUntilCaughtUp),
            Some(Clearance::StopUntilCaughtUp),
            Some(Clearance::StopForGood { original: "a:7000".to_owned() }),
        ];
        assert_eq!(outcomes().map(|check| check.clearance()), expected);
    }

    #[test]
    fn work_is_given_up_also_if_the_node_has_caught_up_unseen() {
        let after = |first: &SelfCheck| outcomes().map(|check| check.must_give_up(first));
        assert_eq!(after(&SelfCheck::Passed), [true, true, false, true, true, true]);
        assert_eq!(after(&SelfCheck::CaughtUp), [true, true, false, true, false, true]);
    }

    #[test]
    fn a_node_reports_itself_while_it_is_unconfirmed_or_put_back() {
        let expected = [None, Some(Sighting::Unconfirmed), None, Some(Sighting::PutBack), None, None];
        assert_eq!(outcomes().map(|check| check.sighting()), expected);
    }
}
