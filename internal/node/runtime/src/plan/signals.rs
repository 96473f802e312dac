//! Tracks which containers Docker has signaled to stop. Does no I/O.
//!
//! Many processes exit with code 0 on SIGTERM, so the exit code alone does not show whether a job finished its work.

use std::collections::BTreeMap;

use rustix::process::Signal;

use crate::engine::{Container, ContainerEvent};

/// Signals that conventionally ask a process to reload or report its progress.
const NON_TERMINATING_SIGNALS: [Signal; 3] = [Signal::HUP, Signal::USR1, Signal::USR2];

/// The last signals sent to this node's containers, by container ID.
#[derive(Debug, Clone, Default)]
pub struct Signals(BTreeMap<String, LastSignals>);

/// Timestamps on Docker's clock.
#[derive(Debug, Clone, Copy, Default)]
struct LastSignals {
    any_at_ms: Option<u64>,
    terminating_at_ms: Option<u64>,
}

impl Signals {
    /// Records an event. Events may arrive twice, and in any order.
    pub fn record(&mut self, event: &ContainerEvent) {
        let Some(signal) = event.signal else { return };
        let last = self.0.entry(event.container.clone()).or_default();
        last.any_at_ms = last.any_at_ms.max(Some(signal.at_ms));
        if !NON_TERMINATING_SIGNALS.iter().any(|non_terminating| non_terminating.as_raw() == signal.number) {
            last.terminating_at_ms = last.terminating_at_ms.max(Some(signal.at_ms));
        }
    }

    /// Drops the entries of containers that no longer exist.
    pub fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|container, _| exists(container));
    }

    /// Whether a container's last run was signaled to stop. With a custom `stop_signal`, every signal counts as a stop
    /// signal.
    pub(super) fn was_signaled_to_stop(&self, container: &Container, has_custom_stop_signal: bool) -> bool {
        let last = self.0.get(&container.id).copied().unwrap_or_default();
        let at_ms = if has_custom_stop_signal { last.any_at_ms } else { last.terminating_at_ms };
        at_ms.zip(container.started_at_ms).is_some_and(|(at_ms, started_at_ms)| at_ms >= started_at_ms)
    }
}
