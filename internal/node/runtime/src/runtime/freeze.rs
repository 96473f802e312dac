//! Creates staging copies of volumes, and freezes their containers while the last changes are copied (docs/adr/0028).
//!
//! Invariants:
//! - A frozen container stays in routing, is not probed, and does not count as failed.
//! - While the volumes are settled, no container that mounts them starts or stops.
//! - A file lists the containers of a freeze while they may be paused, so that a restarted daemon can unpause them.
//! - A freeze is valid only if the freezer confirms that it lasted until the work was done.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use jaco_file_copy::{Room, Round};
use jaco_types::UserError;
use tokio::time::timeout;

use super::interventions::{Intervention, Way};
use super::open_volume::OpenVolume;
use super::{Runtime, Shared};
use crate::engine::{Engine, ProcessState};
use crate::error::{FileError, FreezeError};
use crate::files::freezer::{Freezer, Said};
use crate::files::helper::Pieces;
use crate::files::ledger::make_private;
use crate::files::staged::Staged;

/// A freezer that has not finished this long after the freeze limit is considered lost.
const FREEZER_PATIENCE: Duration = Duration::from_secs(10);
/// How long and how often the daemon tries to unpause containers that the freezer left paused.
const ENGINE_PATIENCE: Duration = Duration::from_secs(60);
const ENGINE_POLL: Duration = Duration::from_millis(200);

/// The containers that a backup has frozen, each with the sequence number of the first inspection after it was
/// unpaused. The result of an earlier inspection may still be in flight at that point.
#[derive(Default)]
pub(crate) struct FrozenContainers {
    thawed_at: Mutex<BTreeMap<String, u64>>,
    /// Held during a freeze. Two backups may share a container, and the first to finish would unpause it while the
    /// other is still copying.
    turn: tokio::sync::Mutex<()>,
}

impl FrozenContainers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.thawed_at.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a paused state that the inspection with this sequence number found was caused by a backup.
    pub(super) fn has(&self, container: &str, sequence: u64) -> bool {
        self.lock().get(container).is_some_and(|thawed| sequence < *thawed)
    }

    pub(super) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.lock().retain(|container, _| exists(container));
    }
}

/// A volume with its staging copy. Only one command can use it at a time.
pub struct StagedVolume {
    shared: Arc<Shared>,
    staged: Staged,
    _volume: Option<OpenVolume>,
}

/// A guard for volumes on which no job is running, and on which no container starts or stops until it is dropped.
pub struct Settled {
    shared: Arc<Shared>,
    containers: Vec<String>,
    _intervention: Intervention,
}

impl Runtime {
    /// Opens a volume and starts a staging copy of it.
    pub async fn stage_volume(&self, name: &str) -> Result<StagedVolume, UserError> {
        let mut volume = self.open_volume(name).await?;
        let staged = volume.begin_staged().await?;
        Ok(StagedVolume { shared: Arc::clone(&self.shared), staged, _volume: Some(volume) })
    }

    /// Creates an empty volume that is discarded like a staging copy. Waits while one with the same key is in use.
    pub async fn scratch_volume(&self, key: &str) -> Result<StagedVolume, UserError> {
        self.remove_cached_copies().await;
        let staged = self.shared.runner.files.begin_staged(key, None).await?;
        Ok(StagedVolume { shared: Arc::clone(&self.shared), staged, _volume: None })
    }

    /// Deletes the staging copies that are cached for the next backup. Returns whether there were any.
    pub async fn remove_cached_copies(&self) -> bool {
        self.shared.runner.files.remove_cached().await
    }

    /// Waits for the jobs, migrations and one-off containers on these open volumes, and for any steps in progress.
    /// `report` receives progress messages.
    pub async fn settle(&self, names: &[String], report: impl Fn(&str)) -> Result<Settled, UserError> {
        let (_intervention, containers) = self.hold_by(Way::Freeze, names, report).await?;
        Ok(Settled { shared: Arc::clone(&self.shared), containers, _intervention })
    }
}

impl StagedVolume {
    /// Returns the Docker volume name of the copy.
    pub fn name(&self) -> String {
        self.staged.name()
    }

    /// Returns the volume's disk usage, and the free space on the copy's disk.
    pub async fn measure(&mut self) -> Result<Room, UserError> {
        self.staged.measure().await
    }

    /// Copies the changes since the last call. The first call copies everything.
    pub async fn refresh(&mut self, round: Round) -> Result<(), UserError> {
        self.staged.refresh(round).await
    }

    /// Streams the copy as a tar archive.
    pub async fn pack(&mut self) -> Result<Pieces<'_>, UserError> {
        self.staged.pack().await
    }

    /// Caches the copy for the next backup if there is plenty of disk space, and deletes it otherwise.
    pub async fn cache(self) -> Result<(), UserError> {
        self.staged.cache(&self.shared.runner.files, self.shared.clock.monotonic()).await
    }

    /// Deletes the copy.
    pub async fn discard(self) -> Result<(), UserError> {
        self.staged.discard(&self.shared.runner.files).await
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
        let _turn = shared.frozen.turn.lock().await;
        shared.thaw_listed().await?;
        let mut freezer = shared.runner.files.start_freezer().await?;
        // A container that a user paused stays paused, and is reported as such.
        let mut running = Vec::new();
        for container in &self.containers {
            if engine.inspect(container).await?.is_some_and(|found| found.state == ProcessState::Running) {
                running.push(container.clone());
            }
        }
        shared.list_frozen(&running).map_err(FileError::Io)?;
        let frozen = Frozen::begin(shared, running);
        freezer.freeze(&self.containers, limit).await;
        let ended = timeout(limit + FREEZER_PATIENCE, work_while_frozen(&mut freezer, work)).await.ok().flatten();
        drop(freezer);
        if timeout(ENGINE_PATIENCE, join_all(frozen.containers.iter().map(|id| see_thawed(engine, id)))).await.is_ok() {
            // If this fails, the next file maintenance pass retries it.
            drop(shared.thaw_listed().await);
        }
        ended.unwrap_or(Err(Failure::FreezerLost)).map_err(|failure| failure.into_error(limit))
    }
}

impl Shared {
    /// Returns the path of the list of frozen containers, or `None` if the runtime has no directory.
    fn frozen_list(&self) -> Option<PathBuf> {
        Some(self.runner.files.options.layout.files.join("frozen")).filter(|path| path.is_absolute())
    }

    /// Writes the list. No fsync is needed, because no pause survives a power failure.
    fn list_frozen(&self, containers: &[String]) -> std::io::Result<()> {
        let Some(path) = self.frozen_list() else { return Ok(()) };
        make_private(&self.runner.files.options.layout.files)?;
        std::fs::write(path, containers.join("\n"))
    }

    /// Ends a freeze that neither its daemon nor its freezer ended, because they exited or Docker did not respond in
    /// time.
    pub(super) async fn end_left_freeze(&self) -> Result<(), UserError> {
        let Ok(_turn) = self.frozen.turn.try_lock() else { return Ok(()) };
        self.thaw_listed().await
    }

    /// Unpauses the listed containers. The caller must hold the freeze lock.
    async fn thaw_listed(&self) -> Result<(), UserError> {
        let Some(path) = self.frozen_list().filter(|path| path.exists()) else { return Ok(()) };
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
struct Frozen<'a> {
    shared: &'a Shared,
    containers: Vec<String>,
}

impl<'a> Frozen<'a> {
    fn begin(shared: &'a Shared, containers: Vec<String>) -> Self {
        let frozen = Frozen { shared, containers };
        frozen.note_thaw_at(u64::MAX);
        frozen
    }

    fn note_thaw_at(&self, sequence: u64) {
        self.shared.frozen.lock().extend(self.containers.iter().map(|container| (container.clone(), sequence)));
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.note_thaw_at(self.shared.runner.sequence.load(Ordering::Relaxed));
    }
}

/// Unpauses a container until Docker reports that it is not paused. The freezer may have crashed, or lost its socket in
/// a Docker restart.
async fn see_thawed(engine: &dyn Engine, container: &str) {
    let mut attempts = tokio::time::interval(ENGINE_POLL);
    loop {
        attempts.tick().await;
        match engine.inspect(container).await {
            Ok(Some(found)) if found.state == ProcessState::Paused => drop(engine.unpause(container).await),
            Ok(_) => return,
            Err(_) => {}
        }
    }
}

enum Failure {
    Late,
    FreezerLost,
    NotFrozen(String),
    OfWork(UserError),
}

impl Failure {
    fn into_error(self, limit: Duration) -> UserError {
        match self {
            Failure::Late => FreezeError::Late { limit }.into(),
            Failure::NotFrozen(reason) => FreezeError::NotFrozen(reason).into(),
            Failure::FreezerLost => FreezeError::FreezerLost.into(),
            Failure::OfWork(error) => error,
        }
    }
}

/// Runs the work during the freeze. Returns `None` if the freezer exited without its final status, and so may have left
/// containers paused.
async fn work_while_frozen(
    freezer: &mut Freezer,
    work: impl Future<Output = Result<(), UserError>>,
) -> Option<Result<(), Failure>> {
    let mut said = freezer.next().await?;
    let mut worked = None;
    if said == Said::Frozen {
        said = tokio::select! {
            early = freezer.next() => early?,
            result = work => {
                worked = Some(result);
                freezer.thaw().await;
                freezer.next().await?
            }
        };
    }
    match (said, worked) {
        (Said::Thawed, Some(result)) => Some(result.map_err(Failure::OfWork)),
        (Said::Late, _) => Some(Err(Failure::Late)),
        (Said::Failed(reason), _) => Some(Err(Failure::NotFrozen(reason))),
        (Said::Thawed | Said::Frozen, _) => None,
    }
}
