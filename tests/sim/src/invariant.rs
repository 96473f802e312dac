//! Lists the invariants that a run checks, so that a failure can name the one that was violated.

use std::fmt;

use clap::ValueEnum;

/// A rule that holds in every run of a correct cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Invariant {
    /// No term has two leaders, and every entry comes from an elected leader.
    OneLeaderPerTerm,
    /// All nodes have the same committed history, and the same state at the same index.
    OneHistory,
    /// Cluster time and record versions only increase.
    TimeAndVersionsGrow,
    /// Every acknowledged transaction is in the history exactly once, at the index reported to its client.
    CommittedOnce,
    /// A leader's decision carries its term, and is committed in that term.
    DecidedInTerm,
    /// Watchers miss no change.
    NoMissedChange,
    /// No join token admits two nodes, and no port or route has two owners.
    OneOwner,
    /// No exclusive replica runs on two nodes at the same time.
    ExclusiveRunsOnce,
    /// No two migrations run at the same time, and no container of a version starts before its migration has completed.
    MigratedOnceAndFirst,
    /// No version whose containers crash becomes the last stable revision.
    BaselineHasRun,
    /// Wherever the database runs, it has every row that it has written.
    NoRowLost,
    /// No replica is evicted for a brief or cluster-wide fault, or moved back and forth. Stateful and exclusive
    /// replicas never leave a node whose Docker daemon is down.
    NoHarmfulEviction,
    /// No node leaves unless it was removed.
    NoUnaskedLeave,
    /// A server that was restored from a snapshot or cloned detects that before it starts anything, and a clone neither
    /// votes nor accepts entries.
    OldDiskIsNoticed,
    /// No other server considers itself restored from a snapshot or cloned.
    NoFalseAlarm,
    /// Without faults, the nodes form a cluster that accepts writes, and a good version replaces all others.
    Available,
    /// The histories of concurrent clients are linearizable.
    Linearizable,
}

impl Invariant {
    /// Returns the failure for a violation of this invariant.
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
    /// The violated invariant; `None` for a panic or an error that the simulation does not expect.
    pub invariant: Option<Invariant>,
    /// A description of the failure.
    pub what: String,
}

impl Failure {
    /// Returns a failure that violates no named invariant.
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
