//! Describes how a run ended.

use crate::invariant::Failure;

/// A run without a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passed {
    /// A hash of everything that happened.
    pub trace_hash: u64,
    /// Events of the trace.
    pub events: u64,
    /// Entries of the committed history.
    pub entries: u64,
    /// Operations on registers.
    pub operations: u64,
    /// Registers whose history was too long to decide.
    pub undecided: u64,
    /// Batches of changes that watchers received.
    pub watched: u64,
    /// Starts of exclusive containers.
    pub exclusive_starts: u64,
    /// Migrations that have ended.
    pub migrations: u64,
    /// Changeovers that were aborted.
    pub aborts: u64,
    /// Spares that were started.
    pub spares: u64,
    /// Replicas that have moved to another node.
    pub moves: u64,
    /// Moves of a volume that were reported as done.
    pub volume_moves: u64,
    /// Servers that were put back to a snapshot.
    pub put_back: u64,
    /// Servers that were copied.
    pub copied: u64,
    /// Nodes that have ever belonged to the cluster.
    pub joined: u64,
    /// Elections that were won.
    pub terms: u64,
}

impl std::fmt::Display for Passed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Passed {
            trace_hash, events, entries, operations, undecided, watched, exclusive_starts, joined, terms, ..
        } = self;
        let Passed { migrations, aborts, spares, moves, volume_moves, put_back, copied, .. } = self;
        write!(
            f,
            "trace={trace_hash:016x} events={events} entries={entries} operations={operations} undecided={undecided} watched={watched} \
             exclusive_starts={exclusive_starts} migrations={migrations} aborts={aborts} spares={spares} moves={moves} \
             volume_moves={volume_moves} put_back={put_back} copied={copied} joined={joined} terms={terms}"
        )
    }
}

/// A run with a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// The seed, which repeats the run.
    pub seed: u64,
    /// The first fault that was found.
    pub failure: Failure,
    /// A hash of everything that happened.
    pub trace_hash: u64,
    /// The last events, oldest first.
    pub trace: Vec<String>,
}

impl std::fmt::Display for Failed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for event in &self.trace {
            writeln!(f, "{event}")?;
        }
        writeln!(f, "seed {} {}", self.seed, self.failure)?;
        write!(f, "trace {:016x}", self.trace_hash)
    }
}
