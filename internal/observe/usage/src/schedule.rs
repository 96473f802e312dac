//! Decides when a node takes samples, and when it measures which volumes. Does no I/O.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use jaco_types::VolumeCopy;

use crate::ring::SAMPLE_MS;

/// The interval between measurements while there is no new volume.
const VOLUME_INTERVAL: Duration = Duration::from_mins(15);
/// A measurement visits every file, so the cooldown after it is this multiple of its duration.
const COOLDOWN_FACTOR: u32 = 500;
const MAX_COOLDOWN: Duration = Duration::from_hours(24);

/// Returns the end of the next slot (10 s interval) to sample, in milliseconds since the Unix epoch. It is never before
/// `now_ms`.
///
/// A slot that is about to end is skipped, because a timer that fired slightly early would otherwise sample it twice.
pub fn next_sample_ms(now_ms: u64) -> u64 {
    (now_ms + SAMPLE_MS / 10).next_multiple_of(SAMPLE_MS)
}

/// Returns whether the size of this node's copy of a volume is recorded. Only a volume with current data is measured.
pub fn is_measured(copy: &VolumeCopy) -> bool {
    copy.is_written && !copy.is_superseded() && !copy.is_file() && !copy.is_host_path()
}

/// Decides when a node's volumes are measured.
#[derive(Debug, Default)]
pub struct VolumeSchedule {
    /// The volumes at the last poll, by Docker volume name.
    seen: BTreeSet<String>,
    /// The volumes that the last measurement covered.
    measured: BTreeSet<String>,
    measured_at: Option<Instant>,
}

impl VolumeSchedule {
    /// The delay before each [`poll`](VolumeSchedule::poll).
    pub const POLL_INTERVAL: Duration = Duration::from_secs(10);

    /// Records the node's copies, and returns whether to start a measurement.
    pub fn poll<'a>(&mut self, copies: impl IntoIterator<Item = &'a VolumeCopy>, now: Instant) -> bool {
        let present: BTreeSet<String> =
            copies.into_iter().filter(|copy| is_measured(copy)).map(|copy| copy.volume.clone()).collect();
        // Wait for a second poll: a volume counts as written before its container starts, which is too early to measure
        // its first size.
        let seen_twice: BTreeSet<String> = present.intersection(&self.seen).cloned().collect();
        self.seen = present;

        let has_new = !seen_twice.is_subset(&self.measured);
        let is_due = self.measured_at.is_none_or(|at| now >= at + VOLUME_INTERVAL);
        let should_start = has_new || (is_due && !seen_twice.is_empty());
        if should_start {
            self.measured = seen_twice;
            self.measured_at = Some(now);
        }
        should_start
    }

    /// Returns the cooldown after a measurement that took this long. Not even a new volume is measured during it.
    pub fn cooldown_after(duration: Duration) -> Duration {
        duration.saturating_mul(COOLDOWN_FACTOR).min(MAX_COOLDOWN)
    }
}

#[cfg(test)]
mod tests {
    use jaco_testkit::{deployment_name, service_name};
    use jaco_types::{CopyKind, DataOwner, NodeId, OwnedData, ReplicaIndex};

    use super::*;

    fn written(name: &str) -> VolumeCopy {
        let copy = VolumeCopy::new(name.to_owned(), NodeId(1), deployment_name("shop"), name.to_owned());
        VolumeCopy { is_written: true, ..copy }
    }

    /// Polls every 10 s for 2000 s, and returns the seconds at which a measurement starts.
    fn measurements(copies_at: impl Fn(u64) -> Vec<VolumeCopy>) -> Vec<u64> {
        let start = Instant::now();
        let mut schedule = VolumeSchedule::default();
        let seconds = (0..2000_u64).step_by(10);
        seconds.filter(|second| schedule.poll(&copies_at(*second), start + Duration::from_secs(*second))).collect()
    }

    #[test]
    fn a_timer_that_is_a_little_early_does_not_sample_a_slot_twice() {
        assert_eq!([10_000, 19_000, 19_001, 19_999].map(next_sample_ms), [20_000, 20_000, 30_000, 30_000]);
    }

    #[test]
    fn only_valid_volumes_with_data_are_measured() {
        let unnamed = |data| {
            let owner = DataOwner { service: service_name("db"), index: ReplicaIndex::Index(0).into(), data };
            VolumeCopy { kind: CopyKind::Unnamed(owner), ..written("data") }
        };
        assert!(is_measured(&written("data")));
        assert!(is_measured(&unnamed(OwnedData::AnonymousVolume("/data".into()))));
        for copy in [
            VolumeCopy { is_written: false, ..written("data") },
            written("data").superseded(),
            unnamed(OwnedData::File("./data".into())),
            VolumeCopy::of_host_path("/srv/data", NodeId(1), deployment_name("shop")),
        ] {
            assert!(!is_measured(&copy), "{copy:?}");
        }
    }

    #[test]
    fn a_volume_is_measured_at_the_second_poll_and_then_every_15_minutes() {
        assert_eq!(measurements(|_| vec![written("a")]), [10, 910, 1810]);
    }

    #[test]
    fn a_new_volume_does_not_wait_for_the_next_measurement() {
        let copies = |second: u64| if second < 100 { vec![written("a")] } else { vec![written("a"), written("b")] };
        assert_eq!(measurements(copies), [10, 110, 1010, 1910]);
    }

    #[test]
    fn a_node_without_a_current_volume_measures_nothing() {
        let copies = |second: u64| if second < 100 { vec![written("a")] } else { vec![written("a").superseded()] };
        assert_eq!(measurements(copies), [10]);
    }

    #[test]
    fn the_cooldown_grows_with_the_measurement_time_up_to_a_day() {
        let cooldowns =
            [20, 2_000, 600_000].map(|took_ms| VolumeSchedule::cooldown_after(Duration::from_millis(took_ms)));
        assert_eq!(cooldowns.map(|cooldown| cooldown.as_secs()), [10, 1_000, 86_400]);
    }
}
