//! Creates staging copies (local copies of volumes that backups read from), and freezes (pauses) their containers while
//! the last changes are copied, so that the copies are crash-consistent (docs/adr/0028).
//!
//! Invariants:
//! - A frozen container stays in routing, is not probed, and does not count as failed.
//! - While a [`Settled`] value exists, no container that mounts its volumes starts or stops.
//! - A file lists the containers of a freeze while they may be paused, so that a restarted daemon can unpause them.
//! - A freeze is valid only if the freezer, the helper container that pauses the others, confirms that it lasted until
//!   the work was done.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_file_copy::{DiskUsage, SyncPass};
use jaco_types::UserError;
use tokio::time::timeout;

use super::interventions::{Intervention, LockMode};
use super::open_volume::OpenVolume;
use super::{Runtime, Shared};
use crate::engine::{Engine, ProcessState};
use crate::error::{FileError, FreezeError};
use crate::files::freezer::{Freezer, FreezerStatus};
use crate::files::helper::Chunks;
use crate::files::staging::StagingCopy;
use crate::files::state_file::create_private_dir;

/// A freezer that has not finished this long after the freeze limit is considered lost.
const FREEZER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long and how often the daemon tries to unpause containers that the freezer left paused.
const UNPAUSE_TIMEOUT: Duration = Duration::from_secs(60);
const UNPAUSE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The containers that a backup has frozen, each with the sequence number of the first inspection after it was
/// unpaused. The result of an earlier inspection may still be in flight at that point.
#[derive(Default)]
pub(crate) struct FrozenContainers {
    thawed_at: Mutex<BTreeMap<String, u64>>,
    /// Held during a freeze. Two backups may share a container, and the first to finish would unpause it while the
    /// other is still copying.
    freeze_lock: tokio::sync::Mutex<()>,
}

impl FrozenContainers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.thawed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a backup had frozen the container when the inspection with this sequence number ran.
    pub(super) fn was_frozen(&self, container: &str, sequence: u64) -> bool {
        self.lock().get(container).is_some_and(|thawed| sequence < *thawed)
    }

    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.lock().retain(|container, _| exists(container));
    }
}

/// A volume with its staging copy. Only one command can use it at a time.
pub struct StagedVolume {
    shared: Arc<Shared>,
    staging: StagingCopy,
    _volume: Option<OpenVolume>,
}

/// Keeps volumes ready for a freeze: no job is running on them, and no container starts or stops on them until it is
/// dropped.
pub struct Settled {
    shared: Arc<Shared>,
    containers: Vec<String>,
    _intervention: Intervention,
}

impl Runtime {
    /// Opens a volume and starts a staging copy of it.
    pub async fn stage_volume(&self, name: &str) -> Result<StagedVolume, UserError> {
        let mut volume = self.open_volume(name).await?;
        let staging = volume.begin_staging().await?;
        Ok(StagedVolume { shared: Arc::clone(&self.shared), staging, _volume: Some(volume) })
    }

    /// Creates an empty volume that is discarded like a staging copy. Waits while one with the same key is in use.
    pub async fn scratch_volume(&self, key: &str) -> Result<StagedVolume, UserError> {
        self.remove_cached_copies().await;
        let staging = self.shared.runner.files.begin_staging(key, None).await?;
        Ok(StagedVolume { shared: Arc::clone(&self.shared), staging, _volume: None })
    }

    /// Deletes the staging copies that are cached for the next backup. Returns whether there were any.
    pub async fn remove_cached_copies(&self) -> bool {
        self.shared.runner.files.remove_cached().await
    }

    /// Waits for the jobs, migrations and one-off containers on these open volumes, and for any steps in progress.
    /// `report` receives progress messages.
    pub async fn settle(&self, names: &[String], report: impl Fn(&str)) -> Result<Settled, UserError> {
        let (_intervention, containers) = self.acquire_write_lock(LockMode::Freeze, names, report).await?;
        Ok(Settled { shared: Arc::clone(&self.shared), containers, _intervention })
    }
}

impl StagedVolume {
    /// Returns the Docker volume name of the copy.
    pub fn name(&self) -> String {
        self.staging.name()
    }

    /// Returns the volume's disk usage, and the free space on the copy's disk.
    pub async fn measure(&mut self) -> Result<DiskUsage, UserError> {
        self.staging.measure().await
    }

    /// Copies the changes since the last call. The first call copies everything.
    pub async fn refresh(&mut self, pass: SyncPass) -> Result<(), UserError> {
        self.staging.refresh(pass).await
    }

    /// Streams the copy as a tar archive.
    pub async fn pack(&mut self) -> Result<Chunks<'_>, UserError> {
        self.staging.pack().await
    }

    /// Fills a scratch volume from a tar archive.
    pub async fn unpack(&mut self, archive: Chunks<'_>) -> Result<(), UserError> {
        self.staging.unpack(archive).await
    }

    /// Caches the copy for the next backup if there is plenty of disk space, and deletes it otherwise.
    pub async fn cache(self) -> Result<(), UserError> {
        self.staging.cache(&self.shared.runner.files, self.shared.clock.monotonic()).await
    }

    /// Deletes the copy.
    pub async fn discard(self) -> Result<(), UserError> {
        self.staging.discard(&self.shared.runner.files).await
    }
}

impl Settled {
    /// Runs the work while the containers are frozen, and aborts it when `limit` is reached.
    pub async fn freeze_for(
        self,
        limit: Duration,
        work: impl Future<Output = Result<(), UserError>>,
    ) -> Result<(), UserError> {
        if self.containers.is_empty() {
            return work.await;
        }
        let shared = &self.shared;
        let engine = &*self.shared.runner.engine;
        let _freeze_lock = shared.frozen.freeze_lock.lock().await;
        shared.thaw_listed().await?;
        let mut freezer = shared.runner.files.start_freezer().await?;
        // A container that a user paused stays paused, and is reported as such.
        let mut running = Vec::new();
        for container in &self.containers {
            if engine.inspect(container).await?.is_some_and(|found| found.state == ProcessState::Running) {
                running.push(container.clone());
            }
        }
        shared.write_frozen_list(&running).map_err(FileError::Io)?;
        let frozen = FrozenMarker::begin(shared, running);
        freezer.freeze(&self.containers, limit).await;
        let outcome = timeout(limit + FREEZER_TIMEOUT, work_while_frozen(&mut freezer, work)).await.ok().flatten();
        drop(freezer);
        if timeout(UNPAUSE_TIMEOUT, join_all(frozen.containers.iter().map(|id| ensure_unpaused(engine, id))))
            .await
            .is_ok()
        {
            // If this fails, the next file maintenance pass retries it.
            drop(shared.thaw_listed().await);
        }
        outcome.unwrap_or(Err(FreezeFailure::FreezerLost)).map_err(|failure| failure.into_error(limit))
    }
}

impl Shared {
    /// Returns the path of the list of frozen containers, or `None` if the runtime has no directory.
    fn frozen_list_path(&self) -> Option<PathBuf> {
        Some(self.runner.files.options.layout.files.join("frozen")).filter(|path| path.is_absolute())
    }

    /// Writes the list. No fsync is needed, because no pause survives a power failure.
    fn write_frozen_list(&self, containers: &[String]) -> std::io::Result<()> {
        let Some(path) = self.frozen_list_path() else { return Ok(()) };
        create_private_dir(&self.runner.files.options.layout.files)?;
        std::fs::write(path, containers.join("\n"))
    }

    /// Unpauses the containers that an earlier freeze left paused, because its daemon and freezer exited or Docker did
    /// not respond in time.
    pub(super) async fn end_leftover_freeze(&self) -> Result<(), UserError> {
        let Ok(_freeze_lock) = self.frozen.freeze_lock.try_lock() else { return Ok(()) };
        self.thaw_listed().await
    }

    /// Unpauses the listed containers. The caller must hold the freeze lock.
    async fn thaw_listed(&self) -> Result<(), UserError> {
        let Some(path) = self.frozen_list_path().filter(|path| path.exists()) else { return Ok(()) };
        let engine = &self.runner.engine;
        for container in std::fs::read_to_string(&path).map_err(FileError::Io)?.lines() {
            if engine.inspect(container).await?.is_some_and(|found| found.state == ProcessState::Paused) {
                engine.unpause(container).await?;
                tracing::warn!(container, "unpaused a container that an interrupted backup had left paused");
            }
        }
        Ok(std::fs::remove_file(path).map_err(FileError::Io)?)
    }
}

/// Marks containers as frozen until it is dropped.
struct FrozenMarker<'a> {
    shared: &'a Shared,
    containers: Vec<String>,
}

impl<'a> FrozenMarker<'a> {
    fn begin(shared: &'a Shared, containers: Vec<String>) -> Self {
        let frozen = FrozenMarker { shared, containers };
        frozen.record_thaw_at(u64::MAX);
        frozen
    }

    fn record_thaw_at(&self, sequence: u64) {
        self.shared.frozen.lock().extend(self.containers.iter().map(|container| (container.clone(), sequence)));
    }
}

impl Drop for FrozenMarker<'_> {
    fn drop(&mut self) {
        self.record_thaw_at(self.shared.runner.sequence.load(Ordering::Relaxed));
    }
}

/// Unpauses a container until Docker reports that it is not paused. The freezer may have crashed, or lost its socket in
/// a Docker restart.
async fn ensure_unpaused(engine: &dyn Engine, container: &str) {
    let mut attempts = tokio::time::interval(UNPAUSE_POLL_INTERVAL);
    loop {
        attempts.tick().await;
        match engine.inspect(container).await {
            Ok(Some(found)) if found.state == ProcessState::Paused => drop(engine.unpause(container).await),
            Ok(_) => return,
            Err(_) => {}
        }
    }
}

enum FreezeFailure {
    TimedOut,
    FreezerLost,
    NotFrozen(String),
    Work(UserError),
}

impl FreezeFailure {
    fn into_error(self, limit: Duration) -> UserError {
        match self {
            FreezeFailure::TimedOut => FreezeError::TimedOut { limit }.into(),
            FreezeFailure::NotFrozen(reason) => FreezeError::NotFrozen(reason).into(),
            FreezeFailure::FreezerLost => FreezeError::FreezerLost.into(),
            FreezeFailure::Work(error) => error,
        }
    }
}

/// Runs the work during the freeze. Returns `None` if the freezer exited without its final status, and so may have left
/// containers paused.
async fn work_while_frozen(
    freezer: &mut Freezer,
    work: impl Future<Output = Result<(), UserError>>,
) -> Option<Result<(), FreezeFailure>> {
    let mut status = freezer.next().await?;
    let mut work_result = None;
    if status == FreezerStatus::Frozen {
        status = tokio::select! {
            early = freezer.next() => early?,
            result = work => {
                work_result = Some(result);
                freezer.thaw().await;
                freezer.next().await?
            }
        };
    }
    match (status, work_result) {
        (FreezerStatus::Thawed, Some(result)) => Some(result.map_err(FreezeFailure::Work)),
        (FreezerStatus::TimedOut, _) => Some(Err(FreezeFailure::TimedOut)),
        (FreezerStatus::Failed(reason), _) => Some(Err(FreezeFailure::NotFrozen(reason))),
        (FreezerStatus::Thawed | FreezerStatus::Frozen, _) => None,
    }
}
