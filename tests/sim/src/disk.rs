//! Provides the real volume move code with the database volume on a simulated host, and with connections to the other
//! hosts.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1;
use jaco_types::{DeploymentSpec, ErrorCode, Node, NodeId, UserError};
use jaco_volumes::{
    Call, CallResponses, ChunkStream, Disk, DiskUsage, OpenVolume, Peers, Settled, Staged, VolumeLock, interrupted,
};

use crate::database::{Phase, Volume};
use crate::random::Random;
use crate::sabotage::Sabotage;
use crate::versions::Workload;
use crate::world::World;

/// Rows per message.
const CHUNK_ROWS: usize = 128;

/// One daemon's in-memory volume state, which is lost when the daemon exits.
#[derive(Default)]
pub(crate) struct Daemon {
    /// Command tasks outlive a simulated daemon, but must have no effect after it exits.
    has_exited: AtomicBool,
    is_open: AtomicBool,
    is_locked: AtomicBool,
}

impl Daemon {
    pub(crate) fn end(&self) {
        self.has_exited.store(true, Ordering::Relaxed);
    }

    /// Whether a command holds the lock that keeps the database stopped.
    pub(crate) fn is_locked(&self) -> bool {
        self.is_locked.load(Ordering::Relaxed)
    }

    fn is_running(&self) -> bool {
        !self.has_exited.load(Ordering::Relaxed)
    }
}

/// The disk and the connections of one daemon.
#[derive(Clone)]
pub(crate) struct HostDisk {
    pub(crate) world: Arc<World>,
    pub(crate) node: NodeId,
    pub(crate) daemon: Arc<Daemon>,
    pub(crate) random: Arc<Random>,
}

fn unsupported<'a, T>(code: ErrorCode) -> Call<'a, T> {
    Box::pin(async move { Err(UserError::new(code, "not supported by the simulated disk")) })
}

impl HostDisk {
    /// Simulates I/O latency, and fails once the daemon has exited.
    async fn work(&self) -> Result<(), UserError> {
        tokio::time::sleep(self.random.millis(1, 60)).await;
        if self.daemon.is_running() { Ok(()) } else { Err(interrupted("the daemon exited")) }
    }

    async fn with_volume<T>(&self, act: impl FnOnce(&mut Volume) -> T) -> Result<T, UserError> {
        self.work().await?;
        let acted = self.world.database.lock().volumes.get_mut(&self.node).map(act);
        acted.ok_or_else(|| UserError::new(ErrorCode::VolumeNotFound, "the host has no volume"))
    }

    fn lock(&self) -> Result<Box<dyn OpenVolume>, UserError> {
        if self.daemon.is_open.swap(true, Ordering::Relaxed) {
            return Err(UserError::new(ErrorCode::Conflict, "another command locks the volume"));
        }
        Ok(Box::new(Opened { disk: self.clone(), sent: 0 }))
    }

    /// Delivers messages over the simulated network. The stream ends when a message is lost or either daemon exits.
    fn deliver<T: Send + 'static>(
        &self,
        (from, to): (NodeId, NodeId),
        messages: BoxStream<'static, T>,
    ) -> BoxStream<'static, T> {
        let disk = self.clone();
        let arrives = move |_: &T| {
            let disk = disk.clone();
            async move { disk.world.network.pass(from, to).await && disk.daemon.is_running() }
        };
        messages.take_while(arrives).boxed()
    }
}

struct LockGuard(Arc<Daemon>);

impl Drop for LockGuard {
    fn drop(&mut self) {
        self.0.is_locked.store(false, Ordering::Relaxed);
    }
}

impl Disk for HostDisk {
    fn deployment_of<'a>(&'a self, _: &'a str) -> Call<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn open<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        Box::pin(async { self.with_volume(|_| ()).await.and_then(|()| self.lock()) })
    }

    fn open_for_move<'a>(&'a self, _: &'a DeploymentSpec, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        Box::pin(async {
            self.work().await?;
            let (opened, mut data) = (self.lock()?, self.world.database.lock());
            if data.volumes.get(&self.node).is_some_and(|volume| volume.phase == Phase::InUse) {
                return Err(UserError::new(ErrorCode::Conflict, "the host has earlier data"));
            }
            data.volumes.insert(self.node, Volume { rows: Vec::new(), phase: Phase::Receiving });
            Ok(opened)
        })
    }

    fn lock_volumes<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock> {
        Box::pin(async {
            self.daemon.is_locked.store(!self.world.is_broken(Sabotage::NoHold), Ordering::Relaxed);
            let guard: VolumeLock = Box::new(LockGuard(self.daemon.clone()));
            while self.daemon.is_locked() && self.world.hosts_running(Workload::Database).contains(&self.node) {
                self.work().await?;
            }
            Ok(guard)
        })
    }

    // The operator only moves the volume.

    fn list(&self) -> Call<'_, Vec<v1::Volume>> {
        unsupported(ErrorCode::Internal)
    }

    fn compose_volumes<'a>(&'a self, _: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        unsupported(ErrorCode::Internal)
    }

    fn compose_project_of<'a>(&'a self, _: &'a str) -> Call<'a, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    fn compose_projects_from<'a>(&'a self, _: &'a str) -> Call<'a, std::collections::BTreeSet<String>> {
        unsupported(ErrorCode::Internal)
    }

    fn compose_volumes_with_key<'a>(&'a self, _: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        unsupported(ErrorCode::Internal)
    }

    fn copy_from_compose<'a>(&'a self, _: &'a v1::ComposeVolume, _: &'a str) -> Call<'a, ()> {
        unsupported(ErrorCode::Internal)
    }

    fn open_for_restore<'a>(&'a self, _: &'a DeploymentSpec, _: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        unsupported(ErrorCode::Internal)
    }

    fn remove<'a>(&'a self, _: &'a str) -> Call<'a, ()> {
        unsupported(ErrorCode::Internal)
    }

    fn scratch<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn Staged>> {
        unsupported(ErrorCode::Internal)
    }

    fn stage<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn Staged>> {
        unsupported(ErrorCode::Internal)
    }

    fn settle<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>> {
        unsupported(ErrorCode::Internal)
    }

    fn run_pre_backup<'a>(&'a self, _: &'a [String]) -> Call<'a, bool> {
        unsupported(ErrorCode::Internal)
    }
}

struct Opened {
    disk: HostDisk,
    /// Number of rows sent. The database only appends, so the changes are all later rows.
    sent: usize,
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.disk.daemon.is_open.store(false, Ordering::Relaxed);
    }
}

impl OpenVolume for Opened {
    fn measure(&mut self) -> Call<'_, DiskUsage> {
        let usage = |volume: &mut Volume| DiskUsage {
            used_bytes: volume.rows.len() as u64,
            free_bytes: 1 << 30,
            is_empty: false,
        };
        Box::pin(self.disk.with_volume(usage))
    }

    fn changes(&mut self) -> Call<'_, ChunkStream<'_>> {
        Box::pin(async {
            let rows = self.disk.with_volume(|volume| volume.rows.clone()).await?;
            let new = rows.get(std::mem::replace(&mut self.sent, rows.len())..).unwrap_or_default();
            Ok(stream::iter(Vec::from_iter(new.chunks(CHUNK_ROWS).map(|piece| Ok(Bytes::copy_from_slice(piece)))))
                .boxed())
        })
    }

    fn receive<'a>(&'a mut self, mut changes: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            while let Some(piece) = changes.try_next().await? {
                self.disk.with_volume(|volume| volume.rows.extend(piece)).await?;
            }
            Ok(())
        })
    }

    fn hand_over(&mut self) -> Call<'_, Vec<u8>> {
        Box::pin(async { self.disk.with_volume(|volume| volume.phase = Phase::Moved).await.map(|()| Vec::new()) })
    }

    fn take_over<'a>(&'a mut self, _: &'a [u8]) -> Call<'a, ()> {
        Box::pin(self.disk.with_volume(|volume| volume.phase = Phase::Moved))
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        unsupported(ErrorCode::Internal)
    }

    fn begin_fill(&mut self) -> Call<'_, bool> {
        Box::pin(async { Ok(false) })
    }

    fn end_fill(&mut self) -> Call<'_, ()> {
        Box::pin(async { Ok(()) })
    }

    fn save_content(&mut self) -> Call<'_, ()> {
        unsupported(ErrorCode::Internal)
    }

    fn restore<'a>(&'a mut self, _: ChunkStream<'a>) -> Call<'a, ()> {
        unsupported(ErrorCode::Internal)
    }
}

impl Peers for HostDisk {
    fn receive<'a>(
        &'a self,
        node: &'a Node,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, CallResponses<v1::ReceiveVolumeResponse>> {
        Box::pin(async {
            let other = self.world.member(node.id).ok_or_else(|| interrupted("the node is not running"))?;
            let responses = other.volumes.receive(self.deliver((self.node, node.id), messages));
            Ok(self.deliver((node.id, self.node), responses))
        })
    }
}
