//! Fakes a node's disk, with volumes stored as bytes in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_proto::v1;
use jaco_types::{DeploymentSpec, ErrorCode, UserError};
use jaco_volumes::{Call, ChunkStream, Disk, DiskUsage, OpenVolume, Settled, Staged, SyncPass, VolumeLock};
use tokio::time::sleep;

#[derive(Default)]
pub(super) struct DiskState {
    /// Includes the staging copies, whose names start with `staged-`.
    pub(super) volumes: BTreeMap<String, Vec<u8>>,
    /// The creating deployment of each volume that has a label.
    pub(super) labels: BTreeMap<String, String>,
    /// Volumes that were created for a restore and are not complete yet.
    pub(super) incomplete: BTreeSet<String>,
    pub(super) saved_contents: Vec<Vec<u8>>,
    pub(super) is_full: bool,
    /// The number of active locks and freezes, followed by the totals of each.
    pub(super) active_pauses: u32,
    pub(super) stops: u32,
    pub(super) freezes: u32,
    /// The number of `pre_backup` calls.
    pub(super) dumps: u32,
    /// The duration of each sync pass of a staging copy, and the delay before its freeze starts.
    pub(super) delay: Duration,
    /// The durations of the upcoming waits for jobs.
    pub(super) jobs: std::collections::VecDeque<Duration>,
}

#[derive(Clone, Default)]
pub(super) struct MemoryDisk(Arc<Mutex<DiskState>>);

pub(super) fn done<'a, T: Send + 'a>(value: T) -> Call<'a, T> {
    Box::pin(async { Ok(value) })
}

impl MemoryDisk {
    pub(super) fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap()
    }

    pub(super) fn with_content(&self) -> Vec<String> {
        let disk = self.lock();
        disk.volumes
            .keys()
            .filter(|name| !name.starts_with("staged-") && !disk.incomplete.contains(*name))
            .cloned()
            .collect()
    }

    fn usage(&self, name: &str) -> Call<'static, DiskUsage> {
        let disk = self.lock();
        let used_bytes = disk.volumes.get(name).map_or(0, Vec::len) as u64;
        done(DiskUsage { used_bytes, free_bytes: if disk.is_full { 0 } else { u64::MAX }, is_empty: false })
    }

    fn volume(&self, name: &str) -> Volume {
        Volume { disk: self.clone(), name: name.to_owned() }
    }

    fn pause_services(&self) -> PauseGuard {
        self.lock().active_pauses += 1;
        PauseGuard(self.clone())
    }
}

struct PauseGuard(MemoryDisk);

impl Drop for PauseGuard {
    fn drop(&mut self) {
        self.0.lock().active_pauses -= 1;
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> Call<'_, Vec<v1::Volume>> {
        let listed = |engine_name: String| {
            let deployment = self.lock().labels.get(&engine_name).cloned().unwrap_or_default();
            let source = engine_name.rsplit('_').next().unwrap().to_owned();
            v1::Volume { engine_name, deployment, source, ..Default::default() }
        };
        done(self.with_content().into_iter().map(listed).collect())
    }

    fn deployment_of<'a>(&'a self, _: &'a str) -> Call<'a, Option<String>> {
        done(None)
    }

    fn open<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        assert!(self.lock().volumes.contains_key(name), "{name}");
        done(Box::new(self.volume(name)))
    }

    fn open_for_restore<'a>(&'a self, spec: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        if !self.lock().volumes.contains_key(name) {
            self.lock().incomplete.insert(name.to_owned());
            self.lock().labels.insert(name.to_owned(), spec.name.to_string());
        }
        done(Box::new(self.volume(name)))
    }

    fn lock_volumes<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock> {
        self.lock().stops += 1;
        done(Box::new(self.pause_services()))
    }

    fn stage<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn Staged>> {
        self.scratch(name)
    }

    fn scratch<'a>(&'a self, key: &'a str) -> Call<'a, Box<dyn Staged>> {
        self.lock().volumes.insert(format!("staged-{key}"), Vec::new());
        done(Box::new(self.volume(key)))
    }

    fn settle<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>> {
        let job = self.lock().jobs.pop_front().unwrap_or_default();
        Box::pin(async move {
            sleep(job).await;
            Ok(Box::new(self.clone()) as Box<dyn Settled>)
        })
    }

    fn run_pre_backup<'a>(&'a self, _: &'a [String]) -> Call<'a, bool> {
        self.lock().dumps += 1;
        done(false)
    }

    fn compose_volumes<'a>(&'a self, _: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        unreachable!()
    }

    fn copy_from_compose<'a>(&'a self, _: &'a v1::ComposeVolume, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }

    fn compose_project_of<'a>(&'a self, _: &'a str) -> Call<'a, Option<String>> {
        unreachable!()
    }

    fn compose_projects_from<'a>(&'a self, _: &'a str) -> Call<'a, BTreeSet<String>> {
        unreachable!()
    }

    fn compose_volumes_with_key<'a>(&'a self, _: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        unreachable!()
    }

    fn open_for_move<'a>(&'a self, _: &'a DeploymentSpec, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        unreachable!()
    }

    fn remove<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unreachable!()
    }
}

impl Settled for MemoryDisk {
    fn freeze_for<'a>(self: Box<Self>, limit: Duration, work: Call<'a, ()>) -> Call<'a, ()> {
        Box::pin(async move {
            let delay = self.lock().delay;
            sleep(delay).await;
            self.lock().freezes += 1;
            let _frozen = self.pause_services();
            let late = |_| UserError::new(ErrorCode::CopyFailed, "late").with("freeze_limit_ms", limit.as_millis());
            tokio::time::timeout(limit, work).await.map_err(late)?
        })
    }
}

/// A volume or its staging copy.
struct Volume {
    disk: MemoryDisk,
    name: String,
}

impl Staged for Volume {
    fn name(&self) -> String {
        format!("staged-{}", self.name)
    }

    fn measure(&mut self) -> Call<'_, DiskUsage> {
        let has_source = self.disk.lock().volumes.contains_key(&self.name);
        self.disk.usage(&if has_source { self.name.clone() } else { self.name() })
    }

    fn refresh(&mut self, _: SyncPass) -> Call<'_, ()> {
        Box::pin(async move {
            let (content, delay) = {
                let disk = self.disk.lock();
                (disk.volumes[&self.name].clone(), disk.delay)
            };
            sleep(delay).await;
            self.disk.lock().volumes.insert(self.name(), content);
            Ok(())
        })
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        done(stream::iter([Ok(Bytes::from(self.disk.lock().volumes[&self.name()].clone()))]).boxed())
    }

    fn unpack<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            let chunks: Vec<Bytes> = futures_util::TryStreamExt::try_collect(archive).await?;
            self.disk.lock().volumes.insert(self.name(), chunks.concat());
            Ok(())
        })
    }

    fn discard(self: Box<Self>) -> Call<'static, ()> {
        self.disk.lock().volumes.remove(&self.name());
        done(())
    }
}

impl OpenVolume for Volume {
    fn measure(&mut self) -> Call<'_, DiskUsage> {
        self.disk.usage(&self.name)
    }

    fn save_content(&mut self) -> Call<'_, ()> {
        let mut disk = self.disk.lock();
        let content = disk.volumes[&self.name].clone();
        disk.saved_contents.push(content);
        done(())
    }

    fn restore<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            let delay = self.disk.lock().delay;
            sleep(delay).await;
            let chunks: Vec<Bytes> = archive.try_collect().await?;
            let mut disk = self.disk.lock();
            assert_eq!(disk.active_pauses, 1, "its services are running");
            disk.volumes.insert(self.name.clone(), chunks.concat());
            Ok(())
        })
    }

    fn begin_fill(&mut self) -> Call<'_, bool> {
        done(self.disk.lock().incomplete.contains(&self.name))
    }

    fn end_fill(&mut self) -> Call<'_, ()> {
        self.disk.lock().incomplete.remove(&self.name);
        done(())
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        done(stream::iter([Ok(Bytes::from(self.disk.lock().volumes[&self.name].clone()))]).boxed())
    }

    fn changes(&mut self) -> Call<'_, ChunkStream<'_>> {
        unreachable!()
    }

    fn receive<'a>(&'a mut self, _: ChunkStream<'a>) -> Call<'a, ()> {
        unreachable!()
    }

    fn hand_over(&mut self) -> Call<'_, Vec<u8>> {
        unreachable!()
    }

    fn take_over<'a>(&'a mut self, _: &'a [u8]) -> Call<'a, ()> {
        unreachable!()
    }
}
