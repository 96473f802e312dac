//! Lists the scenarios that a simulated cluster can run between its bootstrap and its recovery.

/// What happens in a run. A situation that random faults rarely produce gets its own scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Run clients and operators under random faults.
    RandomFaults,
    /// Partition a node that runs an exclusive replica.
    ///
    /// The partition lasts until another node runs that replica.
    LongPartition,
    /// Kill the daemon of a node with an exclusive replica.
    ///
    /// The daemon stays down until another node runs that replica.
    DeadDaemon,
    /// Break Docker or the mesh, but not the heartbeats.
    ///
    /// The outages are brief, cluster-wide, long, and flapping.
    FailingNodes,
}
