//! Tests that a `jacod` that is killed at random moments keeps all acknowledged changes, and no half ones.
//!
//! `JACO_CRASH_ROUNDS` sets the number of kills (40, and 300 in `make soak`), `JACO_SEED` their moments.

mod book;
mod rollout;
mod writers;

use jaco_lab::{Case, cases, seed};

use crate::support::node::NodeWithoutDocker;

/// Random moments: xorshift64 (Marsaglia 2003), enough to spread kills and small enough to have no dependency.
pub(crate) struct Moments(u64);

impl Moments {
    pub(crate) fn new() -> Self {
        // From 0 the generator would never get away.
        Moments(seed().max(1))
    }

    /// A number below `bound`.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

pub(crate) const CASES: &[Case<NodeWithoutDocker>] = cases![
    writers::acknowledged_changes_survive_kills,
    rollout::a_kill_during_an_apply_leaves_the_old_or_the_new_revision,
];
