//! Simulates whole clusters in one process, with faults that follow from a seed.
//!
//! Stores over raft, sessions, membership, the scheduler and the moves of volumes are the real code. Time (tokio's, paused), the network and the disks of
//! [`jaco_testkit`], and the nodes' engines are simulated. [`run`] makes one run. Its choices follow from the seed alone, so the same seed
//! gives the same trace in the same [`Scenario`].
//!
//! [`Invariant`] lists what is checked. Availability and linearizability are checked at the end of a run, the others
//! after each step.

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
