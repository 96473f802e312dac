//! Tests that a `jacod` that is killed at random times keeps all acknowledged changes, and no partial ones.
//!
//! `JACO_CRASH_ROUNDS` sets the number of kills (40 by default, 300 in `make soak`), and `JACO_SEED` their timing.

mod model;
mod rollout;
mod writers;

use jaco_lab::{Case, cases, seed};

use crate::support::node::NodeWithoutDocker;

/// Generates random kill times with xorshift64 (Marsaglia 2003), which is good enough for that and needs no dependency.
pub(crate) struct Xorshift(u64);

impl Xorshift {
    pub(crate) fn new() -> Self {
        // The generator would be stuck at 0.
        Xorshift(seed().max(1))
    }

    /// Returns a random number below `bound`.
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
