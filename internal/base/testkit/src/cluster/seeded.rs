//! Provides the clocks and random numbers for simulations.

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use jaco_consensus::Randomness;
use jaco_state::Clock;
use tokio::time::Instant;

/// Deterministic random numbers from a seed (SplitMix64: Steele, Lea, Flood 2014).
#[derive(Debug)]
pub struct SeededRandomness(AtomicU64);

impl SeededRandomness {
    /// Creates a generator with this seed.
    pub fn new(seed: u64) -> Self {
        SeededRandomness(AtomicU64::new(seed))
    }
}

impl Randomness for SeededRandomness {
    fn next_u64(&self) -> u64 {
        let step = 0x9e37_79b9_7f4a_7c15u64;
        let state = self.0.fetch_add(step, Ordering::Relaxed).wrapping_add(step);
        let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

/// A clock that follows tokio's time, even when that is paused.
#[derive(Debug, Clone, Copy)]
pub struct TokioClock {
    start: Instant,
    wall_ms: u64,
}

impl TokioClock {
    /// Creates a clock at this wall time (milliseconds since the Unix epoch) and monotonic time zero.
    pub fn new(wall_ms: u64) -> Self {
        TokioClock { start: Instant::now(), wall_ms }
    }
}

impl Clock for TokioClock {
    fn now_ms(&self) -> u64 {
        self.wall_ms + u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// A clock like that of a real machine: it drifts slightly from tokio's time, and its wall time can be set forward or
/// backward.
#[derive(Debug)]
pub struct JumpingClock {
    start: Instant,
    wall_ms: u64,
    /// The drift from tokio's time, in parts per million. Negative if the clock is slower.
    drift_ppm: i32,
    jumped_ms: AtomicI64,
}

impl JumpingClock {
    /// Creates a clock at this wall time (see [`TokioClock::new`]). It gains `drift_ppm` seconds per million, or loses
    /// them if negative.
    pub fn new(wall_ms: u64, drift_ppm: i32) -> Self {
        JumpingClock { start: Instant::now(), wall_ms, drift_ppm, jumped_ms: AtomicI64::new(0) }
    }

    /// Moves the wall time by this many milliseconds.
    pub fn jump(&self, by_ms: i64) {
        self.jumped_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Clock for JumpingClock {
    fn now_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.monotonic().as_millis()).unwrap_or(u64::MAX);
        self.wall_ms.saturating_add(elapsed).saturating_add_signed(self.jumped_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        let elapsed = self.start.elapsed();
        let gained = elapsed / 1_000_000 * self.drift_ppm.unsigned_abs();
        if self.drift_ppm < 0 { elapsed.saturating_sub(gained) } else { elapsed.saturating_add(gained) }
    }
}
