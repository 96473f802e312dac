//! Lists the ways to break a simulated cluster on purpose, which show that the checks can fail.

/// What is broken in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Sabotage {
    /// Disks say that a write is durable before it is.
    EarlySync,
    /// Candidates are told that others vote for them who were not asked.
    UncastVotes,
    /// Leaders are told that others have entries that never reached them: they commit with less than a majority.
    MinorityCommits,
    /// What only the leader of a term may do does not say of which term.
    NoTerms,
    /// Reads are of a node's own view, however old.
    StaleReads,
    /// A request is sent again under another request id.
    NewRequestIds,
    /// Watchers lose a change now and then.
    LostChanges,
    /// Nothing stops exclusive containers when the lease ends.
    NoGuard,
    /// Exclusive containers are started by a node's own view, however old, and without a lease.
    NoLease,
    /// A migration is reported as completed while it still runs.
    EarlyResults,
    /// A container that crashes passes its trial.
    BlindTrials,
    /// A move of a volume does not stop its database for the last round.
    NoHold,
    /// A renewed certificate has a new key, which the other nodes have yet to learn.
    NewKeys,
    /// A restart loses the mark of the disk.
    LostMarks,
    /// A server that is put back keeps its newest mark.
    KeptMarks,
}
