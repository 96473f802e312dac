//! Keeps gaps in memory until the disk has space for them.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

use crate::disk::Printed;
use crate::shared_disk::SharedDisk;

const MOST_WAITING: usize = 1000;
const RETRY: Duration = Duration::from_secs(30);

/// The gaps that are not stored yet. Each batch contains a single gap line.
#[derive(Default)]
pub(crate) struct WaitingGaps(watch::Sender<VecDeque<Printed>>);

impl WaitingGaps {
    /// Queues a gap, or extends a queued gap that has the same source and reason.
    pub(crate) fn add(&self, gap: &Printed) {
        let Some(end) = gap.lines.first() else { return };
        let is_alike = |known: &&mut Printed| {
            known.series == gap.series
                && known.source == gap.source
                && known.lines.iter().all(|line| line.text == end.text)
        };
        self.0.send_modify(|waiting| {
            if let Some(known) = waiting.iter_mut().find(is_alike) {
                known.gap_since_ns = known.gap_since_ns.min(gap.gap_since_ns);
                known.lines.iter_mut().for_each(|line| line.time_ns = line.time_ns.max(end.time_ns));
            } else if waiting.len() < MOST_WAITING {
                waiting.push_back(gap.clone());
            }
        });
    }

    pub(crate) async fn store(&self, disk: &SharedDisk) -> Infallible {
        let mut changes = self.0.subscribe();
        loop {
            drop(changes.wait_for(|waiting| !waiting.is_empty()).await);
            for gap in self.0.send_replace(VecDeque::new()) {
                if disk.append(gap.clone()).await.is_err() {
                    self.add(&gap);
                }
            }
            if !self.0.borrow().is_empty() {
                sleep(RETRY).await;
            }
        }
    }
}
