//! Detects a disk that has stopped completing the I/O of a copy.
//!
//! DRBD waits forever for its local disk. Its `disk-timeout` is no remedy, because the kernel panics if the disk
//! completes an aborted request later. The node reports the hang in its heartbeats instead.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::status::{self, DiskWait, PROC_DRBD};
use crate::driver::MINORS;

/// A disk that is merely busy keeps completing requests.
const DISK_TIMEOUT: Duration = Duration::from_secs(20);
/// The peer's disk may be the one that hangs. Such a peer is dropped earlier.
const TIMEOUT_WITH_PENDING_PEER: Duration = Duration::from_secs(80);

/// Compares consecutive samples of DRBD's counters. Needs neither root nor the helper, which may hang with the disk.
#[derive(Debug, Default)]
pub struct HangDetector {
    /// The devices that wait for their disks, by minor.
    waiting: Mutex<BTreeMap<u32, Waiting>>,
}

#[derive(Debug, Clone, Copy)]
struct Waiting {
    counters: DiskWait,
    /// Since when the counters have not changed.
    since: Instant,
}

impl Waiting {
    fn is_hung(self, now: Instant) -> bool {
        now - self.since >= if self.counters.is_peer_pending { TIMEOUT_WITH_PENDING_PEER } else { DISK_TIMEOUT }
    }

    /// Only a completed request ends a hang. The takeover that follows one changes what the peer has pending.
    fn continues(self, counters: DiskWait, now: Instant) -> bool {
        self.counters == counters || (self.is_hung(now) && self.counters.completed == counters.completed)
    }
}

impl HangDetector {
    /// Takes a sample, and returns whether the disk of one of this node's copies hangs. Does not block.
    pub fn is_disk_hung(&self) -> bool {
        self.update(&std::fs::read_to_string(PROC_DRBD).unwrap_or_default(), Instant::now())
    }

    fn update(&self, text: &str, now: Instant) -> bool {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let own = status::disk_waits(text).filter(|(minor, _)| MINORS.contains(minor));
        let current = BTreeMap::from_iter(own.map(|(minor, counters)| {
            let unchanged = waiting.get(&minor).filter(|before| before.continues(counters, now));
            (minor, unchanged.copied().unwrap_or(Waiting { counters, since: now }))
        }));
        *waiting = current;
        waiting.values().any(|device| device.is_hung(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STUCK: &str = "dw:4 dr:8 al:1 bm:0 lo:2 pe:0";
    const UNCONFIRMED: &str = "dw:4 dr:8 al:1 bm:0 lo:2 pe:1";

    /// Returns the seconds at which the disk counts as hung. The samples are ten seconds apart.
    fn hung_at(device: &str, samples: &[&str]) -> Vec<u64> {
        let (detector, start) = (HangDetector::default(), Instant::now());
        let is_hung = |(counters, second): &(&&str, u64)| {
            let text = format!("version: 8.4.11\n\n{device} ro:Primary/Secondary\n    ns:9 {counters} ap:1 oos:0\n");
            detector.update(&text, start + Duration::from_secs(*second))
        };
        samples.iter().zip((0..).step_by(10)).filter(is_hung).map(|(_, second)| second).collect()
    }

    #[test]
    fn a_disk_hangs_until_it_completes_a_request() {
        for next in ["dw:8 dr:8 al:1 bm:0 lo:2 pe:0", "dw:4 dr:9 al:1 bm:0 lo:2 pe:0"] {
            assert_eq!(hung_at("100000: cs:Connected", &[STUCK, STUCK, STUCK, STUCK, next, next]), [20, 30]);
        }
    }

    #[test]
    fn a_hang_does_not_end_when_the_peer_stops_waiting() {
        let samples = [[UNCONFIRMED; 9].as_slice(), &[STUCK; 2]].concat();
        assert_eq!(hung_at("100000: cs:Connected", &samples), [80, 90, 100]);
    }

    #[test]
    fn an_idle_disk_and_the_device_of_another_program_do_not_count() {
        assert!(hung_at("100000: cs:Connected", &["dw:4 dr:8 al:1 bm:0 lo:0 pe:0"; 9]).is_empty());
        assert!(hung_at(" 0: cs:Connected", &[STUCK; 9]).is_empty());
    }

    #[test]
    fn a_wait_for_the_peer_is_blamed_on_the_local_disk_only_after_the_peer_would_have_been_dropped() {
        assert_eq!(hung_at("100000: cs:VerifyS", &[UNCONFIRMED; 9]), [80]);
        assert_eq!(hung_at("100000: cs:NetworkFailure", &[UNCONFIRMED; 3]), [20]);
        assert!(hung_at("100000: cs:Connected", &[UNCONFIRMED, UNCONFIRMED, UNCONFIRMED, STUCK]).is_empty());
    }
}
