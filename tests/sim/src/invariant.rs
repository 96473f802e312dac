//! Names the invariants that a run checks, so that a failure says which of them was violated.

use std::fmt;

use clap::ValueEnum;

/// A rule that holds in every run of a correct cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Invariant {
    /// No term has two leaders, and every entry comes from an elected one.
    OneLeaderPerTerm,
    /// All nodes have the same committed history, and the same state at the same index.
    OneHistory,
    /// Cluster time and the versions of records only grow.
    TimeAndVersionsGrow,
    /// Every acknowledged transaction is in the history exactly once, at the index that its client was told.
    CommittedOnce,
    /// A decision of a leader names its term, and is committed in that term.
    DecidedInTerm,
    /// Watchers miss no change.
    NoMissedChange,
    /// No join token admits two nodes, and no port or route has two owners.
    OneOwner,
    /// No exclusive replica runs on two nodes at a time.
    ExclusiveRunsOnce,
    /// No two migrations run at a time, and no container of a version starts before its migration has ended.
    MigratedOnceAndFirst,
    /// No version whose containers crash becomes the baseline.
    BaselineHasRun,
    /// Wherever the database runs, it has every row that it has written.
    NoRowLost,
    /// No replica moves for a short or a shared fault, or back and forth, and neither data nor an exclusive replica leaves a node without its engine.
    NoHarmfulEviction,
    /// No node leaves unless it was removed.
    NoUnaskedLeave,
    /// A server that was put back or copied finds that out before it starts anything, and a copy takes no vote and no entry.
    OldDiskIsNoticed,
    /// No other server takes itself for put back or a copy.
    NoFalseAlarm,
    /// Without faults, the nodes form a cluster that accepts writes, and a good version replaces all others.
    Available,
    /// The histories of concurrent clients are linearizable.
    Linearizable,
}

impl Invariant {
    /// The failure of a run that violates this invariant.
    pub(crate) fn violated(self, what: impl Into<String>) -> Failure {
        Failure { invariant: Some(self), what: what.into() }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}

/// Why a run failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// `None` for a failure that no check looks for: a panic, or an error that the simulation does not expect.
    pub invariant: Option<Invariant>,
    /// What was found.
    pub what: String,
}

impl Failure {
    /// A failure that violates no named invariant.
    pub(crate) fn unexpected(what: impl fmt::Display) -> Self {
        Failure { invariant: None, what: what.to_string() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.invariant {
            Some(invariant) => write!(f, "violates {invariant}: {}", self.what),
            None => write!(f, "failed: {}", self.what),
        }
    }
}
