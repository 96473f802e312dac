//! Lists what can happen to a simulated cluster between its founding and its recovery.

/// What happens in a run. A situation that random faults seldom reach gets a scenario of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Scenario {
    /// Clients and operators work while random faults happen.
    RandomFaults,
    /// A node with an exclusive replica is cut off until another node runs that replica.
    LongPartition,
    /// The daemon of a node with an exclusive replica is killed, and stays down until another node runs that replica.
    DeadDaemon,
    /// Nodes keep sending heartbeats while they lose their engine or the mesh: briefly, all at once, for long, and again and again.
    FailingNodes,
}
