//! Simulates entire clusters in one process, with faults derived from a seed.
//!
//! The Raft-backed stores, sessions, membership, the scheduler and volume moves use the real code. Time (tokio's paused
//! clock), the network and disks (from [`jaco_testkit`]), and Docker are simulated. [`run`] performs one run. All its
//! choices derive from the seed, so the same seed and [`Scenario`] produce the same trace.
//!
//! [`Invariant`] lists what is checked. Availability and linearizability are checked at the end of a run, and the other
//! invariants after each step.

mod agent;
mod certificates;
mod client;
mod database;
mod disk;
mod entropy;
mod forged;
mod host;
mod invariant;
pub mod linearizable;
mod membership;
mod model;
mod outcome;
mod random;
mod run;
mod sabotage;
mod scenario;
mod trace;
mod versions;
mod watching;
mod world;

pub use invariant::{Failure, Invariant};
pub use outcome::{Failed, Passed};
pub use run::{elapsed, faults, run};
pub use sabotage::Sabotage;
pub use scenario::Scenario;
