//! Decides whether a container can serve requests. Does no I/O.

use super::MIN_UPTIME_MS;
use crate::engine::{Container, Health, ProcessState};
use crate::now::Now;

/// Whether a container can serve requests: its health check passes, or it has none and started at least a second ago.
pub fn is_serving(container: &Container, now: Now) -> bool {
    container.state == ProcessState::Running
        && match container.health {
            Some(Health::Healthy) => true,
            Some(Health::Starting | Health::Unready | Health::Unhealthy) => false,
            // A start time in the future means that the clock was set back. The true uptime is unknown, so treat the
            // container as serving.
            None => container.started_at_ms.is_some_and(|started| {
                started.saturating_add(MIN_UPTIME_MS) <= now.wall_ms
                    || started > now.wall_ms.saturating_add(MIN_UPTIME_MS)
            }),
        }
}
