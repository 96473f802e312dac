use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_state::Clock;
use jaco_types::NodeId;

use super::{Clocks, ClusterTime};

#[derive(Default)]
struct ManualClock {
    wall: AtomicU64,
    monotonic: AtomicU64,
}

impl ManualClock {
    fn set(&self, wall: u64, monotonic: u64) {
        self.wall.store(wall, Ordering::Relaxed);
        self.monotonic.store(monotonic, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn now_ms(&self) -> u64 {
        self.wall.load(Ordering::Relaxed)
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.monotonic.load(Ordering::Relaxed))
    }
}

#[test]
fn a_single_voter_follows_its_wall_clock_no_faster_than_the_monotonic_clock() {
    let clock = Arc::new(ManualClock::default());
    let time = ClusterTime::new(clock.clone());
    // (wall, monotonic, term, applied) -> stamp
    let steps = [
        ((1_000_000, 0, 1, 0), 1_000_000, "the first stamp is wall time"),
        ((1_000_250, 250, 1, 1_000_000), 1_000_250, "both clocks agree"),
        ((400_000, 300, 1, 1_000_250), 1_000_250, "the wall clock was set back"),
        ((9_000_000, 400, 1, 1_000_250), 1_000_400, "the wall clock was set forward"),
        ((9_000_000, 400, 1, 1_000_700), 1_000_700, "an entry of another leader had a later stamp"),
        ((9_000_000, 500, 2, 1_000_700), 9_000_000, "a new term starts at wall time again"),
        ((8_000_000, 600, 3, 9_000_000), 9_000_000, "but never before what was applied"),
        ((9_000_050, 650, 3, 9_000_000), 9_000_050, "and goes on from there"),
    ];
    for ((wall, monotonic, term, applied), expected, why) in steps {
        clock.set(wall, monotonic);
        assert_eq!(time.stamp(term, applied, &[]), expected, "{why}");
    }
}

const DAY: u64 = 24 * 3_600_000;

/// This node's wall clock, and those of the other voters.
type WallClocks<'a> = (u64, &'a [Option<u64>]);

#[test]
fn no_clock_alone_moves_the_time_of_several_voters() {
    let clock = Arc::new(ManualClock::default());
    let time = ClusterTime::new(clock.clone());
    let now = 1_000 * DAY;
    // (own clock, clocks of the other voters) -> stamp
    let steps: [(WallClocks<'_>, u64, &str); 8] = [
        ((now + 60 * DAY, &[Some(now), Some(now + 2)]), now + 2, "the leader is ahead"),
        ((now - 60 * DAY, &[Some(now + 10), Some(now + 12)]), now + 10, "the leader is behind"),
        ((now + 20, &[Some(now + 60 * DAY), Some(now + 21)]), now + 21, "a follower is ahead"),
        ((now + 30, &[None, Some(now + 31)]), now + 30, "a follower is away"),
        ((now + 60 * DAY, &[Some(now + 40)]), now + 40, "of two, both count"),
        ((now + 50, &[Some(now), Some(now + 1)]), now + 40, "a majority was set back: time waits for it"),
        ((now + DAY, &[Some(now + DAY), None, Some(now + DAY), None]), now + DAY, "the majority really is later"),
        ((now, &[Some(now), Some(now)]), now + DAY, "it never goes back"),
    ];
    for (step, ((own, other_clocks), expected, why)) in (1..).zip(steps) {
        clock.set(own, step);
        assert_eq!(time.stamp(step, 0, other_clocks), expected, "{why}");
    }
}

#[test]
fn the_leader_uses_its_own_clock_while_those_of_the_other_voters_are_unknown() {
    let clock = Arc::new(ManualClock::default());
    let time = ClusterTime::new(clock.clone());
    clock.set(DAY, 0);
    assert_eq!(time.stamp(1, 5, &[None, None]), DAY);
    clock.set(9 * DAY, 10);
    assert_eq!(time.stamp(1, 5, &[None, None]), DAY + 10);
}

#[tokio::test(start_paused = true)]
async fn the_clock_of_an_unresponsive_node_keeps_advancing() {
    let clocks = Clocks::default();
    clocks.update(NodeId(2), 5_000);
    clocks.update(NodeId(3), 0);
    tokio::time::advance(Duration::from_secs(2)).await;
    assert_eq!(clocks.now([2, 3, 4].map(NodeId).into_iter()), [Some(7_000), None, None]);
}
