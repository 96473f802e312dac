//! Keeps gaps (markers for missing log lines) in memory until the disk has space for them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::disk::LineBatch;
use crate::shared_disk::SharedDisk;

const MAX_PENDING: usize = 1000;
const RETRY_DELAY: Duration = Duration::from_secs(30);

/// The gaps that are not stored yet. Each batch contains a single gap line.
#[derive(Default)]
pub(crate) struct PendingGaps(watch::Sender<VecDeque<LineBatch>>);

impl PendingGaps {
    /// Queues a gap, or extends a queued gap that has the same source and reason.
    pub(crate) fn add(&self, gap: &LineBatch) {
        let Some(end) = gap.lines.first() else { return };
        let can_merge = |queued: &&mut LineBatch| {
            queued.log_stream == gap.log_stream
                && queued.source == gap.source
                && queued.lines.iter().all(|line| line.text == end.text)
        };
        self.0.send_modify(|pending| {
            if let Some(queued) = pending.iter_mut().find(can_merge) {
                queued.gap_since_ns = queued.gap_since_ns.min(gap.gap_since_ns);
                queued.lines.iter_mut().for_each(|line| line.time_ns = line.time_ns.max(end.time_ns));
            } else if pending.len() < MAX_PENDING {
                pending.push_back(gap.clone());
            }
        });
    }

    pub(crate) async fn store(&self, disk: &SharedDisk) -> Infallible {
        let mut changes = self.0.subscribe();
        loop {
            drop(changes.wait_for(|pending| !pending.is_empty()).await);
            for gap in self.0.send_replace(VecDeque::new()) {
                if disk.append(gap.clone()).await.is_err() {
                    self.add(&gap);
                }
            }
            if !self.0.borrow().is_empty() {
                sleep(RETRY_DELAY).await;
            }
        }
    }
}
