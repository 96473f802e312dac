//! Keeps a node out of raft while its disk may be an earlier state, or a copy, of the disk that the cluster knows.
//!
//! Raft trusts a node to remember its votes and entries, and to run on one machine. A server that is made from a snapshot breaks either
//! promise. [`rules`] has the decisions, [`Gate`] applies them to every request, and [`MarkFile`] keeps the outcome over restarts.
//! `docs/adr/0024-marks.md` has the reasons.
//!
//! Invariants:
//! - Only evidence from a node of the cluster makes a node count as put back, and only an answer of another machine makes it a copy.
//!   Silence never does.
//! - A mark is on disk, and in the gate, before it is proposed.
//! - A node that was put back takes part in raft only above its [`Floor`], and only after its disk says that it was put back.

mod file;
mod gate;
pub(crate) mod rules;

pub use file::MemoryMark;
pub(crate) use file::{MarkFile, StoredMark};
pub(crate) use gate::Gate;
pub(crate) use rules::Floor;

/// What a node has found out about its own disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SelfCheck {
    /// It is asking the other nodes. It must start nothing yet.
    Pending,
    /// No node that has answered knows more of it than it does.
    Passed,
    /// It has a new address, and no other node has answered for a long time. It may be a copy, so it starts nothing until one does.
    Unanswered,
    /// It knows less than it once acknowledged, and is catching up. It must start nothing yet.
    PutBack,
    /// It was put back, and has caught up since this store was opened.
    CaughtUp,
    /// Another machine runs as this node. This one must start nothing, for good.
    Copy {
        /// Where that machine has answered, `host:port`.
        original: String,
    },
}

impl SelfCheck {
    /// Whether the node may open a session. The leader takes the address in it for that of the node.
    pub fn may_announce(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::PutBack | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unanswered | SelfCheck::Copy { .. } => false,
        }
    }

    /// Whether the node may run containers and the mesh.
    pub fn may_work(&self) -> bool {
        match self {
            SelfCheck::Passed | SelfCheck::CaughtUp => true,
            SelfCheck::Pending | SelfCheck::Unanswered | SelfCheck::PutBack | SelfCheck::Copy { .. } => false,
        }
    }
}

/// What another machine has lately told this node about itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sighting {
    /// The node was put back, and has not caught up yet.
    PutBack,
    /// A copy of the node runs at this address, `host:port`.
    Copy(String),
    /// The machine has a new address, which no other node has confirmed. Only the machine itself can know that.
    Unconfirmed,
}
