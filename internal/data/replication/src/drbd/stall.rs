//! Measures for how long the disk of a copy has completed no I/O.
//!
//! DRBD waits forever for a local disk that hangs. Its `disk-timeout` is no remedy, because the kernel panics if the disk
//! completes an aborted request later. The node stops its heartbeats instead, which lets the standby take over.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::status::{self, PROC_DRBD};
use crate::driver::MINORS;

/// A disk that completes nothing for this long has failed. One that is merely busy keeps completing requests.
pub const MAX_STALL: Duration = Duration::from_secs(20);

/// Compares consecutive samples of DRBD's counters. Needs neither root nor the helper, which may hang with the disk.
#[derive(Debug, Default)]
pub struct StallMeter {
    /// For each device that waits for its disk: the I/O that it has completed, and since when that has not changed.
    waiting: Mutex<BTreeMap<u32, (u64, Instant)>>,
}

impl StallMeter {
    /// Returns the longest current stall of this node's copies. Does not block.
    pub fn sample(&self) -> Duration {
        self.update(&std::fs::read_to_string(PROC_DRBD).unwrap_or_default(), Instant::now())
    }

    fn update(&self, text: &str, now: Instant) -> Duration {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let own = status::waiting_for_disk(text).filter(|(minor, _)| MINORS.contains(minor));
        let current = BTreeMap::from_iter(own.map(|(minor, completed)| {
            let unchanged = waiting.get(&minor).filter(|(before, _)| *before == completed);
            (minor, unchanged.copied().unwrap_or((completed, now)))
        }));
        *waiting = current;
        waiting.values().map(|(_, since)| now - *since).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the stall in seconds after each sample. The samples are ten seconds apart.
    fn stalls<const N: usize>(device: &str, counters: [&str; N]) -> [u64; N] {
        let (meter, mut now) = (StallMeter::default(), Instant::now());
        counters.map(|counters| {
            now += Duration::from_secs(10);
            let text = format!("version: 8.4.11\n\n{device} ro:Primary/Secondary\n    ns:9 {counters} ap:1 oos:0\n");
            meter.update(&text, now).as_secs()
        })
    }

    const HUNG: &str = "dw:4 dr:8 al:1 bm:0 lo:2 pe:0";

    #[test]
    fn a_disk_is_stalled_until_it_completes_a_request() {
        for next in ["dw:8 dr:8 al:1 bm:0 lo:2 pe:0", "dw:4 dr:9 al:1 bm:0 lo:2 pe:0"] {
            assert_eq!(stalls("100000: cs:Connected", [HUNG, HUNG, HUNG, next, next]), [0, 10, 20, 0, 10]);
        }
    }

    #[test]
    fn an_idle_disk_and_the_device_of_another_program_are_not_stalled() {
        assert_eq!(stalls("100000: cs:Connected", ["dw:4 dr:8 al:1 bm:0 lo:0 pe:0"; 2]), [0, 0]);
        assert_eq!(stalls(" 0: cs:Connected", [HUNG; 2]), [0, 0]);
    }

    #[test]
    fn a_wait_for_the_connected_peer_is_not_blamed_on_the_local_disk() {
        let unconfirmed = ["dw:4 dr:8 al:1 bm:0 lo:2 pe:1"; 2];
        assert_eq!(stalls("100000: cs:Connected", unconfirmed), [0, 0]);
        assert_eq!(stalls("100000: cs:NetworkFailure", unconfirmed), [0, 10]);
    }
}
