//! Lists the ways to deliberately break a simulated cluster, which prove that the checks can fail.

/// The mechanism that is broken in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Sabotage {
    /// Disks report writes as durable too early.
    EarlySync,
    /// Candidates receive votes that no node cast.
    UncastVotes,
    /// Leaders commit without a quorum.
    ///
    /// They receive acknowledgments for entries that never reached the followers.
    MinorityCommits,
    /// Leader decisions do not carry their term.
    NoTerms,
    /// Reads use the node's local, possibly stale view.
    StaleReads,
    /// Retries use a new request ID.
    NewRequestIds,
    /// Watchers occasionally lose a change.
    LostChanges,
    /// Exclusive containers outlive their lease.
    NoGuard,
    /// Exclusive containers start without a lease.
    ///
    /// They start based on the node's local view, however stale it is.
    NoLease,
    /// Running migrations are reported as completed.
    EarlyResults,
    /// Crashing containers pass health verification.
    BlindTrials,
    /// A volume move does not stop the database.
    ///
    /// The database keeps writing during the final sync pass.
    NoHold,
    /// Renewed certificates use a key unknown to other nodes.
    NewKeys,
    /// A restart loses the disk's sequence number.
    LostMarks,
    /// A restored server keeps its latest sequence number.
    KeptMarks,
}
