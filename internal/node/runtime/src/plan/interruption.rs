//! Tracks when a container was found stopped, for the timeouts in [`super::start_order`]. Does no I/O.

use super::Facts;
use crate::engine::Container;

/// A container that was found stopped after the daemon or Docker restarted. Times are monotonic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Interruption {
    pub(super) found_at: u64,
    /// When the local cluster state caught up with a leader.
    pub(super) caught_up_at: Option<u64>,
}

impl Interruption {
    /// Returns the interruption of a replica with this container, given its value in the previous plan.
    pub(super) fn advance(before: Option<Self>, container: Option<&Container>, facts: &Facts<'_>) -> Option<Self> {
        container.filter(|container| !container.is_up() && container.started_at_ms.is_some())?;
        let now = facts.now.mono_ms;
        let found = if facts.was_watched { before? } else { Interruption { found_at: now, caught_up_at: None } };
        Some(Interruption { caught_up_at: found.caught_up_at.or(facts.caught_up.then_some(now)), ..found })
    }
}
