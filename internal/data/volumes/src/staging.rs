//! Creates crash-consistent staging copies of volumes: copies on the node's own disk, from which a backup is read.
//! Incremental sync passes run while the services are running, and the final pass runs while their containers are
//! frozen (paused; docs/adr/0028).

use std::time::Duration;

use futures_util::future::try_join_all;
use jaco_file_copy::{DiskUsage, SyncPass};
use jaco_types::UserError;
use tokio::time::Instant;

use crate::error::FreezeError;
use crate::node::{Disk, Settled, Staged};
use crate::sync_passes::{LivePasses, SHORT_PASS_DURATION};

/// Maximum number of restarts of the sync passes after a job has changed the volumes. Jobs may run back to back
/// indefinitely.
const MAX_CATCH_UPS: usize = 2;

type Report<'a> = &'a (dyn Fn(&str) + Sync);

/// The staging copies of a set of volumes. They are usable only after [`Staging::freeze`] has succeeded.
#[derive(Default)]
pub struct Staging {
    names: Vec<String>,
    copies: Vec<Box<dyn Staged>>,
}

impl Staging {
    /// The maximum number of volumes. Each needs two helper containers.
    pub const MAX_VOLUMES: usize = 64;

    /// Opens the volumes and runs `pre_backup`. Returns the disk usage of each volume.
    ///
    /// Errors: `disk_full` if the node lacks the disk space for the copies.
    pub async fn begin(
        &mut self,
        disk: &dyn Disk,
        names: &[String],
        report: Report<'_>,
    ) -> Result<Vec<u64>, UserError> {
        self.names = names.to_vec();
        for name in names {
            self.copies.push(disk.stage(name).await?);
        }
        report("preparing the services");
        disk.run_pre_backup(names).await?;
        let mut usages = self.measure().await?;
        if check_disk_space(&usages).is_err() && disk.remove_cached_copies().await? {
            usages = self.measure().await?;
        }
        check_disk_space(&usages)?;
        Ok(usages.iter().map(|usage| usage.used_bytes).collect())
    }

    /// Brings the copies as nearly up to date as possible while the services are running, and then settles the
    /// volumes: waits for their jobs, and prevents containers from starting or stopping on them.
    pub async fn catch_up(&mut self, disk: &dyn Disk, report: Report<'_>) -> Result<Box<dyn Settled>, UserError> {
        let mut catch_ups = 0;
        loop {
            report("creating a staging copy while services are running");
            let mut passes = LivePasses::default();
            while passes.need_another() {
                let started = Instant::now();
                self.refresh(SyncPass::Live).await?;
                passes.record(started.elapsed());
            }
            let started = Instant::now();
            let settled = disk.settle(&self.names, report).await?;
            if started.elapsed() < SHORT_PASS_DURATION || catch_ups == MAX_CATCH_UPS {
                return Ok(settled);
            }
            catch_ups += 1;
        }
    }

    /// Runs the final pass in a freeze that lasts until `afterwards` completes. Returns the duration of both.
    pub async fn freeze(
        &mut self,
        settled: Box<dyn Settled>,
        limit: Duration,
        afterwards: impl Future<Output = Result<(), UserError>> + Send,
        report: Report<'_>,
    ) -> Result<Duration, UserError> {
        report("copying the last changes while services are frozen");
        let mut duration = Duration::ZERO;
        let work = async {
            let started = Instant::now();
            self.refresh(SyncPass::Last).await?;
            afterwards.await?;
            duration = started.elapsed();
            Ok(())
        };
        settled.freeze_for(limit, Box::pin(work)).await?;
        Ok(duration)
    }

    /// Returns the copies, in the same order as the volume names.
    pub fn copies(&mut self) -> &mut [Box<dyn Staged>] {
        &mut self.copies
    }

    /// Deletes the copies.
    pub async fn discard(self) {
        for copy in self.copies {
            // The backup is complete regardless, and the node retries a failed cleanup on its own.
            drop(copy.discard().await);
        }
    }

    /// Keeps the copies for the next backup, if the node has ample disk space.
    pub async fn cache(self) {
        for copy in self.copies {
            // If this fails, the node deletes the copy.
            drop(copy.cache().await);
        }
    }

    async fn measure(&mut self) -> Result<Vec<DiskUsage>, UserError> {
        try_join_all(self.copies.iter_mut().map(|copy| copy.measure())).await
    }

    async fn refresh(&mut self, pass: SyncPass) -> Result<(), UserError> {
        try_join_all(self.copies.iter_mut().map(|copy| copy.refresh(pass))).await.map(drop)
    }
}

/// Checks the free disk space, because a full disk would break the node's other services.
fn check_disk_space(usages: &[DiskUsage]) -> Result<(), FreezeError> {
    let needed_bytes = DiskUsage::needed_for(usages.iter().map(|usage| usage.used_bytes).sum());
    let free_bytes = usages.iter().map(|usage| usage.free_bytes).min().unwrap_or(0);
    if needed_bytes > free_bytes {
        return Err(FreezeError::InsufficientSpace { needed_bytes, free_bytes });
    }
    Ok(())
}
