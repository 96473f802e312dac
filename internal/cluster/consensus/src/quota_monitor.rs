//! Logs a warning when the cluster state is close to its size quota, and logs when usage has dropped again.

use std::sync::atomic::{AtomicBool, Ordering};

use jaco_state::View;
use jaco_types::StoreUsage;

/// The usage, in percent of the quota, below which the warning clears. The warning fires at a higher usage
/// (hysteresis), so that a store near the threshold does not warn on every change.
const WARNING_CLEAR_PERCENT: u64 = 75;

/// The store's size quota, and whether its warning is active.
#[derive(Debug)]
pub(crate) struct QuotaMonitor {
    quota: u64,
    warned: AtomicBool,
}

impl QuotaMonitor {
    /// Creates a monitor for a quota in bytes.
    pub(crate) fn new(quota: u64) -> Self {
        QuotaMonitor { quota, warned: AtomicBool::new(false) }
    }

    /// Returns the size of the store in this view, and its quota.
    pub(crate) fn usage(&self, view: &View) -> StoreUsage {
        StoreUsage { bytes: view.record_bytes(), quota: self.quota }
    }

    /// Checks a new view. Must be cheap, because it is called for every published view.
    pub(crate) fn check(&self, view: &View) {
        let usage = self.usage(view);
        let warned = self.warned.load(Ordering::Relaxed);
        if usage.is_nearly_full() && !warned {
            tracing::warn!(
                store = %usage,
                "the cluster state is close to its size quota; once the quota is exceeded, applying deployments and \
                 issuing tokens will fail. Delete unused deployments, or increase store_quota in jacod.yaml"
            );
            self.warned.store(true, Ordering::Relaxed);
        } else if warned && usage.percent() < WARNING_CLEAR_PERCENT {
            tracing::info!(store = %usage, "the cluster state is no longer close to its size quota");
            self.warned.store(false, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{claim, empty_store};
    use jaco_types::{Claim, ClaimKind, Stored};

    use super::*;

    #[test]
    fn the_warning_begins_at_80_percent_and_ends_below_75() {
        let store = empty_store();
        let full = |records: u32| {
            let fill = |transaction: &mut jaco_state::Transaction| {
                for number in 0..100 {
                    let claim = claim(ClaimKind::Port, &format!("{number:03}"), "web");
                    if number < records {
                        transaction.put(claim);
                    } else {
                        transaction.delete::<Claim>(claim.key());
                    }
                }
            };
            store.write(fill).unwrap();
            store.view()
        };
        let monitor = QuotaMonitor::new(full(100).record_bytes());
        let steps = [(79, false), (80, true), (78, true), (74, false), (79, false), (100, true)];
        for (records, expected) in steps {
            monitor.check(&full(records));
            assert_eq!(monitor.warned.load(Ordering::Relaxed), expected, "at {records} %");
        }
    }
}
