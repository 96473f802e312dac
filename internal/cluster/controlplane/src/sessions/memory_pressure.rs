//! Detects that a node is thrashing, from the kernel's pressure stall information (PSI).
//!
//! Without swap, a machine that runs out of memory drops the pages of running programs and reads them back, and can do
//! so for minutes before the OOM killer acts. Its containers then respond too slowly to be of use, while the node still
//! sends heartbeats and responds to pings.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::HostSampler;

/// The cgroup files come first, because `/proc` shows the whole machine to a node that itself runs in a container.
const PSI_FILES: [&str; 3] =
    ["/sys/fs/cgroup/memory.pressure", "/sys/fs/cgroup/unified/memory.pressure", "/proc/pressure/memory"];
/// The percentage of the last 10 s in which some process waited for memory.
const STALL_THRESHOLD_PERCENT: f64 = 20.0;
/// Stalls also come from a container that thrashes within its own memory limit, which says nothing about the node.
const UTILIZATION_THRESHOLD: f64 = 0.9;
/// Without traffic, usage falls a little even if the node is still short of memory.
const RECOVERY_UTILIZATION: f64 = 0.8;
/// The stalls end when traffic moves to other nodes, and would resume as soon as it returns.
const RECOVERY_PERIOD: Duration = Duration::from_mins(5);

/// Tracks whether this node is under memory pressure.
#[derive(Debug, Default)]
pub struct MemoryPressure {
    last_stall: Mutex<Option<Instant>>,
}

impl MemoryPressure {
    /// Returns whether the node is under memory pressure. Always false on a kernel without PSI.
    pub fn sample(&self) -> bool {
        let psi = PSI_FILES.iter().find_map(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
        self.update(&psi, || HostSampler::memory().map(|(_, utilization)| utilization), Instant::now())
    }

    fn update(&self, psi: &str, utilization: impl FnOnce() -> Option<f64>, now: Instant) -> bool {
        let mut last_stall = self.last_stall.lock().unwrap_or_else(PoisonError::into_inner);
        let is_stalling = stall_percent(psi).is_some_and(|percent| percent >= STALL_THRESHOLD_PERCENT);
        let threshold = if last_stall.is_some() { RECOVERY_UTILIZATION } else { UTILIZATION_THRESHOLD };
        *last_stall = if is_stalling { Some(now) } else { *last_stall }
            .filter(|at| now.duration_since(*at) < RECOVERY_PERIOD)
            .filter(|_| utilization().is_some_and(|used| used >= threshold));
        last_stall.is_some()
    }
}

fn stall_percent(psi: &str) -> Option<f64> {
    psi.strip_prefix("some avg10=")?.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_pressure_needs_stalls_and_full_memory_and_outlasts_the_stalls() {
        let (pressure, start) = (MemoryPressure::default(), Instant::now());
        for (second, stall_percent, utilization, expected, case) in [
            (0, 19.0, 0.99, false, "full, but working"),
            (1, 80.0, 0.85, false, "one container at its own limit"),
            (2, 20.0, 0.9, true, "thrashing"),
            (301, 0.0, 0.85, true, "almost as full, without traffic"),
            (302, 0.0, 0.95, false, "no stall for five minutes"),
            (303, 50.0, 0.95, true, "thrashing again"),
            (304, 45.0, 0.6, false, "memory was freed"),
            (305, 10.0, 0.95, false, "the earlier stall is forgotten"),
        ] {
            let psi = format!("some avg10={stall_percent:.2} avg60=99.00 avg300=99.00 total=1\nfull avg10=0.00");
            let now = start + Duration::from_secs(second);
            assert_eq!(pressure.update(&psi, || Some(utilization), now), expected, "{case}");
        }
        assert!(!pressure.update("", || Some(1.0), start + Duration::from_hours(1)), "a kernel without PSI");
    }
}
