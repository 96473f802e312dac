//! Describes the outcome of a run.

use crate::invariant::Failure;

/// The statistics of a run that passed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Passed {
    /// A hash of the entire trace.
    pub trace_hash: u64,
    /// Events in the trace.
    pub events: u64,
    /// Entries in the committed history.
    pub entries: u64,
    /// Operations on registers.
    pub operations: u64,
    /// Registers whose history was too long to decide.
    pub undecided: u64,
    /// Batches of changes that watchers received.
    pub watched: u64,
    /// Starts of exclusive containers.
    pub exclusive_starts: u64,
    /// Migrations that completed.
    pub migrations: u64,
    /// Deployment updates that were aborted.
    pub aborts: u64,
    /// Standby replicas that were started.
    pub spares: u64,
    /// Replicas that were rescheduled to another node.
    pub moves: u64,
    /// Volume moves that were reported as completed.
    pub volume_moves: u64,
    /// Servers that were restored from a snapshot.
    pub put_back: u64,
    /// Servers that were cloned.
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

/// A run that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// The seed, which reproduces the run.
    pub seed: u64,
    /// The first failure that was detected.
    pub failure: Failure,
    /// A hash of the entire trace.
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
