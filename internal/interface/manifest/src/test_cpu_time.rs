//! Measures a test by its thread's CPU time, which does not depend on the load of the machine.

use std::time::Duration;

/// A timer that holds the thread's CPU time at the start of a measurement.
pub(crate) struct CpuTimer(Duration);

impl CpuTimer {
    pub(crate) fn start() -> CpuTimer {
        CpuTimer(thread_time())
    }

    /// Returns the CPU time used since [`CpuTimer::start`].
    pub(crate) fn elapsed(&self) -> Duration {
        thread_time() - self.0
    }
}

fn thread_time() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or_default())
}
