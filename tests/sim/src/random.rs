//! Generates the random choices of a run from its seed.

use std::time::Duration;

use jaco_consensus::Randomness;
use jaco_testkit::SeededRandomness;

/// A deterministic random sequence.
#[derive(Debug)]
pub(crate) struct Random(SeededRandomness);

impl Random {
    /// Creates the sequence for this seed.
    pub(crate) fn new(seed: u64) -> Self {
        Random(SeededRandomness::new(seed))
    }

    /// Returns a separate sequence for one component, so that its choices do not depend on when other components draw
    /// numbers.
    pub(crate) fn split(&self) -> Random {
        Random::new(self.next())
    }

    /// Returns 64 random bits.
    pub(crate) fn next(&self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `0..bound`, or 0 if the bound is 0.
    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.next().checked_rem(bound).unwrap_or(0)
    }

    /// Returns true with this probability, in percent.
    pub(crate) fn percent(&self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub(crate) fn pick<T: Clone>(&self, from: &[T]) -> Option<T> {
        let index = usize::try_from(self.below(from.len() as u64)).ok()?;
        from.get(index).cloned()
    }

    /// Returns a duration from `min` to `max` milliseconds.
    pub(crate) fn millis(&self, min: u64, max: u64) -> Duration {
        Duration::from_millis(min + self.below(max.saturating_sub(min) + 1))
    }

    /// Returns a number from `-max` to `max`.
    pub(crate) fn around_zero(&self, max: u32) -> i64 {
        self.below(2 * u64::from(max) + 1).cast_signed() - i64::from(max)
    }

    /// Returns a uniformly distributed number in `0.0..1.0`.
    pub(crate) fn fraction(&self) -> f64 {
        (self.next() >> 40) as f64 / f64::from(1u32 << 24)
    }

    /// Returns a token for a request ID.
    pub(crate) fn token(&self) -> [u8; 16] {
        (u128::from(self.next()) << 64 | u128::from(self.next())).to_be_bytes()
    }
}
