//! Gives the `jaco volume` commands access to this node's volumes and containers, through `jaco_runtime`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jaco_proto::v1;
use jaco_runtime::{ComposeUse, ListedVolume, Runtime};
use jaco_types::{DataOwner, DeploymentName, DeploymentSpec, ReplicaIndex, ServiceName};
use jaco_volumes::{Call, ChunkStream, Disk, DiskUsage, OpenVolume, Settled, Staged, SyncPass, VolumeLock};

pub(crate) struct LocalDisk(pub(crate) Arc<Runtime>);

struct LocalVolume(jaco_runtime::OpenVolume);

struct LocalStaged(jaco_runtime::StagedVolume);

struct LocalSettled(jaco_runtime::Settled);

impl Disk for LocalDisk {
    fn list(&self) -> Call<'_, Vec<v1::Volume>> {
        Box::pin(async { Ok(self.0.volumes().await?.into_iter().map(describe).collect()) })
    }

    fn replication_space(&self) -> Call<'_, u64> {
        Box::pin(self.0.replication_support())
    }

    fn compose_volumes<'a>(&'a self, project: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        let describe = |found: jaco_runtime::ComposeVolume| {
            let project = project.to_owned();
            let name = found.name;
            let is_in_use = found.is_in_use;
            let volume = v1::ComposeVolume { project, name, is_in_use, ..Default::default() };
            match found.used_as {
                ComposeUse::Named(key) => v1::ComposeVolume { key, ..volume },
                ComposeUse::Anonymous { service, number, path } => {
                    v1::ComposeVolume { service, number, path, ..volume }
                }
            }
        };
        Box::pin(async move { Ok(self.0.compose_volumes(project).await?.into_iter().map(describe).collect()) })
    }

    fn compose_project_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>> {
        Box::pin(self.0.compose_project_of(name))
    }

    fn compose_projects_from<'a>(&'a self, dir: &'a str) -> Call<'a, BTreeSet<String>> {
        Box::pin(self.0.compose_projects_from(dir))
    }

    fn compose_volumes_with_key<'a>(&'a self, key: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        let describe = |(name, project)| v1::ComposeVolume { project, name, key: key.to_owned(), ..Default::default() };
        Box::pin(async move { Ok(self.0.compose_volumes_with_key(key).await?.into_iter().map(describe).collect()) })
    }

    fn copy_from_compose<'a>(&'a self, source: &'a v1::ComposeVolume, name: &'a str) -> Call<'a, ()> {
        Box::pin(async move {
            let deployment = DeploymentName::new(&source.deployment)?;
            let mut owner = None;
            if source.key.is_empty() {
                let service = ServiceName::new(&source.service)?;
                let index = ReplicaIndex::Index(source.number);
                owner = Some(DataOwner::of_volume(service, index, &source.path));
            }
            self.0.copy_from_compose((&source.project, &source.name), name, &deployment, owner).await
        })
    }

    fn deployment_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>> {
        Box::pin(self.0.deployment_of_volume(name))
    }

    fn open<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        Box::pin(async { Ok(Box::new(LocalVolume(self.0.open_volume(name).await?)) as Box<dyn OpenVolume>) })
    }

    fn wait_until_free<'a>(&'a self, name: &'a str, report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, ()> {
        Box::pin(self.0.until_volume_is_free(name, report))
    }

    fn open_for_move<'a>(&'a self, spec: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        Box::pin(async { Ok(Box::new(LocalVolume(self.0.open_for_move(spec, name).await?)) as Box<dyn OpenVolume>) })
    }

    fn open_for_restore<'a>(&'a self, spec: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        Box::pin(async { Ok(Box::new(LocalVolume(self.0.open_for_restore(spec, name).await?)) as Box<dyn OpenVolume>) })
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        Box::pin(self.0.remove_volume(name))
    }

    fn lock_volumes<'a>(&'a self, names: &'a [String], report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock> {
        Box::pin(async move { Ok(Box::new(self.0.write_lock(names, report).await?) as VolumeLock) })
    }

    fn stage<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn Staged>> {
        Box::pin(async { Ok(Box::new(LocalStaged(self.0.stage_volume(name).await?)) as Box<dyn Staged>) })
    }

    fn remove_cached_copies(&self) -> Call<'_, bool> {
        Box::pin(async { Ok(self.0.remove_cached_copies().await) })
    }

    fn scratch<'a>(&'a self, key: &'a str) -> Call<'a, Box<dyn Staged>> {
        Box::pin(async { Ok(Box::new(LocalStaged(self.0.scratch_volume(key).await?)) as Box<dyn Staged>) })
    }

    fn settle<'a>(&'a self, names: &'a [String], report: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>> {
        Box::pin(async move { Ok(Box::new(LocalSettled(self.0.settle(names, report).await?)) as Box<dyn Settled>) })
    }

    fn run_pre_backup<'a>(&'a self, names: &'a [String]) -> Call<'a, bool> {
        Box::pin(self.0.run_pre_backup(names))
    }
}

fn describe(ListedVolume { volume, preserved_files: kept_files, bytes }: ListedVolume) -> v1::Volume {
    let (deployment, source) = volume.qualified_name();
    let deployment = deployment.to_owned();
    let source = source.to_owned();
    v1::Volume {
        replaced_at_ms: volume.replaced_at_ms().unwrap_or(0),
        engine_name: volume.name,
        deployment,
        source,
        mountpoint: volume.mountpoint,
        kept_files,
        bytes,
        ..Default::default()
    }
}

impl OpenVolume for LocalVolume {
    fn measure(&mut self) -> Call<'_, DiskUsage> {
        Box::pin(self.0.measure())
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        Box::pin(self.0.pack())
    }

    fn save_content(&mut self) -> Call<'_, ()> {
        Box::pin(self.0.save_content())
    }

    fn restore<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(self.0.restore(archive))
    }

    fn begin_fill(&mut self) -> Call<'_, bool> {
        Box::pin(self.0.begin_fill())
    }

    fn end_fill(&mut self) -> Call<'_, ()> {
        Box::pin(self.0.end_fill())
    }

    fn changes(&mut self) -> Call<'_, ChunkStream<'_>> {
        Box::pin(self.0.changes())
    }

    fn receive<'a>(&'a mut self, changes: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(self.0.receive(changes))
    }

    fn hand_over(&mut self) -> Call<'_, Vec<u8>> {
        Box::pin(self.0.hand_over())
    }

    fn take_over<'a>(&'a mut self, manifest: &'a [u8]) -> Call<'a, ()> {
        Box::pin(self.0.take_over(manifest))
    }
}

impl Staged for LocalStaged {
    fn name(&self) -> String {
        self.0.name()
    }

    fn measure(&mut self) -> Call<'_, DiskUsage> {
        Box::pin(self.0.measure())
    }

    fn refresh(&mut self, pass: SyncPass) -> Call<'_, ()> {
        Box::pin(self.0.refresh(pass))
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        Box::pin(self.0.pack())
    }

    fn unpack<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(self.0.unpack(archive))
    }

    fn discard(self: Box<Self>) -> Call<'static, ()> {
        Box::pin(self.0.discard())
    }

    fn cache(self: Box<Self>) -> Call<'static, ()> {
        Box::pin(self.0.cache())
    }
}

impl Settled for LocalSettled {
    fn freeze_for<'a>(self: Box<Self>, timeout: Duration, work: Call<'a, ()>) -> Call<'a, ()> {
        Box::pin(self.0.freeze_for(timeout, work))
    }
}
