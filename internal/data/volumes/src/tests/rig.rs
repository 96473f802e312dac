//! Builds two nodes with in-memory volumes, and a database that continuously appends to both volumes of its service.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use jaco_scheduler::intent::{self, data_nodes};
use jaco_state::{BoxFuture, MemoryStore, ProposeError, Transaction, View};
use jaco_testkit::{
    AsStore, StoreWrapper, cluster_store, deployed, deployment_name, deployment_spec, service, service_name,
};
use jaco_types::{ClusterMeta, DeploymentSpec, ErrorCode, Mount, Node, VolumeCopy, VolumeName, Writer};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::*;

pub(super) const OLD: NodeId = NodeId(1);
pub(super) const NEW: NodeId = NodeId(2);
pub(super) const NAMES: [&str; 2] = ["jaco_shop_data", "jaco_shop_wal"];
/// The initial size of each volume.
pub(super) const FIRST_BYTES: usize = 40;
const CHUNK_SIZE: usize = 16;
/// The latency of each message, and the interval between database writes.
const TICK: Duration = Duration::from_millis(20);

#[derive(Default)]
pub(super) struct DiskState {
    pub(super) volumes: BTreeMap<String, Vec<u8>>,
    pub(super) saved_contents: Vec<Vec<u8>>,
    pub(super) of_compose: Vec<v1::ComposeVolume>,
    pub(super) listed: Vec<v1::Volume>,
    pub(super) free_bytes: u64,
    /// The number of active locks, followed by the total so far.
    pub(super) locks: u32,
    pub(super) stops: u32,
    /// The number of staging copies that were not discarded.
    pub(super) staged: u32,
    pub(super) job_ends_in: Duration,
    /// Volumes that a move has started but not completed.
    incomplete: Vec<String>,
    /// Volumes that a command has open.
    pub(super) open: Vec<String>,
}

#[derive(Clone, Default)]
pub(super) struct MemoryDisk(Arc<Mutex<DiskState>>);

impl MemoryDisk {
    pub(super) fn lock(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap()
    }

    fn volume(&self, name: &str) -> Call<'static, Box<dyn OpenVolume>> {
        self.lock().open.push(name.to_owned());
        done(Box::new(MemoryVolume { disk: self.clone(), name: name.to_owned(), sent: 0 }))
    }
}

fn done<'a, T: Send + 'a>(value: T) -> Call<'a, T> {
    Box::pin(async { Ok(value) })
}

struct MemoryLock(MemoryDisk);

impl Drop for MemoryLock {
    fn drop(&mut self) {
        self.0.lock().locks -= 1;
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> Call<'_, Vec<v1::Volume>> {
        done(self.lock().listed.clone())
    }

    fn compose_volumes<'a>(&'a self, project: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        done(self.lock().of_compose.iter().filter(|volume| volume.project == project).cloned().collect())
    }

    fn compose_project_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>> {
        done(self.lock().of_compose.iter().find(|volume| volume.name == name).map(|volume| volume.project.clone()))
    }

    /// Each project is in `/srv/PROJECT`.
    fn compose_projects_from<'a>(&'a self, dir: &'a str) -> Call<'a, std::collections::BTreeSet<String>> {
        done(dir.strip_prefix("/srv/").map(str::to_owned).into_iter().collect())
    }

    fn compose_volumes_with_key<'a>(&'a self, key: &'a str) -> Call<'a, Vec<v1::ComposeVolume>> {
        done(self.lock().of_compose.iter().filter(|volume| volume.key == key).cloned().collect())
    }

    fn copy_from_compose<'a>(&'a self, _: &'a v1::ComposeVolume, _: &'a str) -> Call<'a, ()> {
        Box::pin(async { Err(UserError::new(ErrorCode::VolumeNotFound, "there is none")) })
    }

    fn deployment_of<'a>(&'a self, name: &'a str) -> Call<'a, Option<String>> {
        done(self.lock().listed.iter().find(|volume| volume.engine_name == name).map(|found| found.deployment.clone()))
    }

    fn open<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        if !self.lock().volumes.contains_key(name) {
            return Box::pin(async { Err(UserError::new(ErrorCode::VolumeNotFound, "there is none")) });
        }
        self.volume(name)
    }

    fn wait_until_free<'a>(&'a self, name: &'a str, _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, ()> {
        Box::pin(async move {
            while self.lock().open.iter().any(|open| open == name) {
                sleep(TICK).await;
            }
            Ok(())
        })
    }

    fn open_for_move<'a>(&'a self, _: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        self.lock().volumes.insert(name.to_owned(), Vec::new());
        self.lock().incomplete.push(name.to_owned());
        self.volume(name)
    }

    fn open_for_restore<'a>(&'a self, _: &'a DeploymentSpec, name: &'a str) -> Call<'a, Box<dyn OpenVolume>> {
        self.volume(name)
    }

    fn remove<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.lock().volumes.remove(name);
        done(())
    }

    fn lock_volumes<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, VolumeLock> {
        let mut state = self.lock();
        (state.locks, state.stops) = (state.locks + 1, state.stops + 1);
        done(Box::new(MemoryLock(self.clone())))
    }

    fn stage<'a>(&'a self, name: &'a str) -> Call<'a, Box<dyn Staged>> {
        Box::pin(async move {
            self.open(name).await?;
            self.lock().staged += 1;
            Ok(Box::new(MemoryStaged { disk: self.clone(), name: name.to_owned(), copy: Vec::new() })
                as Box<dyn Staged>)
        })
    }

    fn scratch<'a>(&'a self, _: &'a str) -> Call<'a, Box<dyn Staged>> {
        unreachable!("no command on a volume needs one")
    }

    fn settle<'a>(&'a self, _: &'a [String], _: &'a (dyn Fn(&str) + Sync)) -> Call<'a, Box<dyn Settled>> {
        let job = std::mem::take(&mut self.lock().job_ends_in);
        Box::pin(async move {
            sleep(job).await;
            Ok(Box::new(self.clone()) as Box<dyn Settled>)
        })
    }

    fn run_pre_backup<'a>(&'a self, _: &'a [String]) -> Call<'a, bool> {
        done(false)
    }
}

impl Settled for MemoryDisk {
    fn freeze_for<'a>(self: Box<Self>, limit: Duration, work: Call<'a, ()>) -> Call<'a, ()> {
        self.lock().locks += 1;
        let frozen = MemoryLock(*self);
        Box::pin(async move {
            let _frozen = frozen;
            tokio::time::timeout(limit, work).await.map_err(|_| UserError::new(ErrorCode::CopyFailed, "late"))?
        })
    }
}

struct MemoryStaged {
    disk: MemoryDisk,
    name: String,
    copy: Vec<u8>,
}

impl Staged for MemoryStaged {
    fn unpack<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            self.copy = futures_util::TryStreamExt::try_collect::<Vec<_>>(archive).await?.concat();
            Ok(())
        })
    }

    fn name(&self) -> String {
        format!("staged-{}", self.name)
    }

    fn measure(&mut self) -> Call<'_, DiskUsage> {
        let disk = self.disk.lock();
        done(DiskUsage {
            used_bytes: disk.volumes[&self.name].len() as u64,
            free_bytes: disk.free_bytes,
            is_empty: false,
        })
    }

    /// Copies four times as fast as the database writes.
    fn refresh(&mut self, _: SyncPass) -> Call<'_, ()> {
        let content = self.disk.lock().volumes[&self.name].clone();
        Box::pin(async move {
            sleep(TICK / 4 * u32::try_from(content.len() - self.copy.len()).unwrap()).await;
            self.copy = content;
            Ok(())
        })
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        done(stream::iter(self.copy.chunks(CHUNK_SIZE)).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).boxed())
    }

    fn discard(self: Box<Self>) -> Call<'static, ()> {
        self.disk.lock().staged -= 1;
        done(())
    }
}

struct MemoryVolume {
    disk: MemoryDisk,
    name: String,
    /// The database only appends, so the changes are the bytes from this offset on.
    sent: usize,
}

impl Drop for MemoryVolume {
    fn drop(&mut self) {
        self.disk.lock().open.retain(|name| *name != self.name);
    }
}

impl OpenVolume for MemoryVolume {
    fn measure(&mut self) -> Call<'_, DiskUsage> {
        let disk = self.disk.lock();
        done(DiskUsage {
            used_bytes: disk.volumes[&self.name].len() as u64,
            free_bytes: disk.free_bytes,
            is_empty: false,
        })
    }

    fn pack(&mut self) -> Call<'_, ChunkStream<'_>> {
        self.changes()
    }

    fn save_content(&mut self) -> Call<'_, ()> {
        let mut disk = self.disk.lock();
        assert_eq!(disk.locks, 1, "a copy of a running database is of no use");
        let content = disk.volumes[&self.name].clone();
        disk.saved_contents.push(content);
        done(())
    }

    fn restore<'a>(&'a mut self, archive: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            let chunks: Vec<Bytes> = archive.try_collect().await?;
            self.disk.lock().volumes.insert(self.name.clone(), chunks.concat());
            Ok(())
        })
    }

    fn begin_fill(&mut self) -> Call<'_, bool> {
        done(false)
    }

    fn end_fill(&mut self) -> Call<'_, ()> {
        done(())
    }

    fn changes(&mut self) -> Call<'_, ChunkStream<'_>> {
        let content = self.disk.lock().volumes[&self.name].clone();
        let changes = &content[std::mem::replace(&mut self.sent, content.len())..];
        let chunks: Vec<_> = changes.chunks(CHUNK_SIZE).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        done(stream::iter(chunks).boxed())
    }

    fn receive<'a>(&'a mut self, mut changes: ChunkStream<'a>) -> Call<'a, ()> {
        Box::pin(async move {
            while let Some(chunk) = changes.try_next().await? {
                self.disk.lock().volumes.get_mut(&self.name).unwrap().extend(chunk);
            }
            Ok(())
        })
    }

    fn hand_over(&mut self) -> Call<'_, Vec<u8>> {
        done(self.name.clone().into_bytes())
    }

    fn take_over<'a>(&'a mut self, state_file: &'a [u8]) -> Call<'a, ()> {
        self.disk.lock().incomplete.retain(|name| name.as_bytes() != state_file);
        done(())
    }
}

/// Forwards messages until a set number of them has passed, counted across both directions and all calls.
struct Link {
    to: Option<Volumes>,
    messages_left: Arc<AtomicU64>,
}

/// Forwards the messages that come before the interruption.
fn forward<T: Send + 'static>(messages: BoxStream<'static, T>, left: &Arc<AtomicU64>) -> BoxStream<'static, T> {
    let left = Arc::clone(left);
    let passing = messages.take_while(move |_| {
        let passes = left.try_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).is_ok();
        async move {
            sleep(TICK).await;
            passes
        }
    });
    passing.boxed()
}

impl Peers for Link {
    fn receive<'a>(
        &'a self,
        _: &'a Node,
        messages: BoxStream<'static, v1::ReceiveVolumeRequest>,
    ) -> Call<'a, CallResponses<v1::ReceiveVolumeResponse>> {
        let responses = self.to.as_ref().unwrap().receive(forward(messages, &self.messages_left));
        done(forward(responses, &self.messages_left))
    }
}

/// What happens to the next proposal.
#[derive(Debug, Clone, Copy)]
pub(super) enum Commit {
    Prompt,
    /// The proposal takes a second. Like a real one, it proceeds even if its proposer stops waiting.
    Slow,
    /// The proposal is committed, but the proposer does not learn the outcome.
    ResponseLost,
    /// The outcome is unknown, and there is no leader for ten seconds. The proposal reaches the log after this many
    /// seconds.
    ArrivesAfter(u64),
}

struct FlakyStore {
    store: Arc<MemoryStore>,
    commit: Arc<Mutex<Commit>>,
    has_leader: Arc<AtomicBool>,
    in_flight: Mutex<JoinSet<()>>,
}

impl FlakyStore {
    fn after(&self, seconds: u64, work: impl FnOnce() + Send + 'static) {
        self.in_flight.lock().unwrap().spawn(async move {
            sleep(Duration::from_secs(seconds)).await;
            work();
        });
    }
}

impl StoreWrapper for FlakyStore {
    fn inner(&self) -> &dyn Store {
        &*self.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<jaco_state::Commit, ProposeError>> {
        let (store, (sender, result)) = (Arc::clone(&self.store), tokio::sync::oneshot::channel());
        let commit = move || drop(sender.send(store.commit(transaction)));
        let fate = std::mem::replace(&mut *self.commit.lock().unwrap(), Commit::Prompt);
        match fate {
            Commit::Prompt | Commit::ResponseLost => commit(),
            Commit::Slow => self.after(1, commit),
            Commit::ArrivesAfter(seconds) => {
                let has_leader = Arc::clone(&self.has_leader);
                has_leader.store(false, Ordering::Relaxed);
                self.after(10, move || has_leader.store(true, Ordering::Relaxed));
                self.after(seconds, commit);
            }
        }
        let gets_response = matches!(fate, Commit::Prompt | Commit::Slow);
        Box::pin(async move { if gets_response { result.await.unwrap() } else { Err(ProposeError::OutcomeUnknown) } })
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async {
            if self.has_leader.load(Ordering::Relaxed) { Ok(self.store.view()) } else { Err(ProposeError::NoLeader) }
        })
    }
}

pub(super) struct Rig {
    pub(super) old: Volumes,
    pub(super) messages_left: Arc<AtomicU64>,
    pub(super) commit: Arc<Mutex<Commit>>,
    pub(super) store: Arc<MemoryStore>,
    disks: BTreeMap<NodeId, MemoryDisk>,
    /// Everything that the database has acknowledged.
    written: Arc<Mutex<Vec<u8>>>,
    _database: JoinSet<()>,
}

fn shop() -> DeploymentSpec {
    let (mut db, keys) = (service("db:1", 1), ["data", "wal"].map(|key| VolumeName::new(key).unwrap()));
    db.container.mounts.extend(keys.clone().map(|source| Mount::Volume {
        target: format!("/{source}"),
        source,
        read_only: false,
        nocopy: false,
        subpath: None,
    }));
    DeploymentSpec {
        volumes: keys.map(|key| (key, Default::default())).into(),
        ..deployment_spec("shop", [("db", db)])
    }
}

fn data_node(store: &MemoryStore) -> NodeId {
    data_nodes(&store.view(), &shop(), &service_name("db"), &VolumeName::new("data").unwrap())[0]
}

impl Rig {
    pub(super) fn new() -> Rig {
        let (cluster, deployed) = (cluster_store(&["old", "new"]), deployed(shop()));
        let meta = ClusterMeta {
            feature_level: ClusterMeta::VOLUME_COPIES_LEVEL,
            ..cluster.store.view().cluster().unwrap().clone()
        };
        let fill = |transaction: &mut Transaction| {
            transaction.put(meta).put(deployed.deployment).put(deployed.revision).put(deployed.counter);
            for key in shop().volumes.keys() {
                let writers =
                    [Writer { deployment: deployment_name("shop"), service: service_name("db"), number: 0 }].into();
                transaction.put(VolumeCopy { writers, is_written: true, ..VolumeCopy::of_spec(&shop(), key, OLD) });
            }
        };
        cluster.write(fill).unwrap();
        let (store, commit) = (cluster.store, Arc::new(Mutex::new(Commit::Prompt)));
        let disks: BTreeMap<NodeId, MemoryDisk> = [OLD, NEW].map(|node| (node, MemoryDisk::default())).into();
        let written = Arc::new(Mutex::new(vec![0; FIRST_BYTES]));
        disks[&OLD].lock().volumes = NAMES.map(|name| (name.to_owned(), vec![0; FIRST_BYTES])).into();
        disks[&NEW].lock().free_bytes = u64::MAX;
        let messages_left = Arc::new(AtomicU64::new(u64::MAX));
        let link = |to| Arc::new(Link { to, messages_left: Arc::clone(&messages_left) });
        let new = Volumes::new(NEW, store.clone(), Arc::new(disks[&NEW].clone()), link(None));
        let has_leader = Arc::new(AtomicBool::new(true));
        let flaky =
            FlakyStore { store: store.clone(), commit: commit.clone(), has_leader, in_flight: Mutex::default() };
        let old = Volumes::new(OLD, Arc::new(AsStore(flaky)), Arc::new(disks[&OLD].clone()), link(Some(new)));
        let mut database = JoinSet::new();
        database.spawn(write_forever(store.clone(), disks.clone(), written.clone()));
        Rig { old, messages_left, commit, store, disks, written, _database: database }
    }

    pub(super) fn start<const N: usize>(
        &self,
        verb: Verb,
        archive: [Result<Bytes, UserError>; N],
    ) -> CallResponses<v1::VolumeEvent> {
        self.old.start(
            Command { volume: NAMES[0].to_owned(), verb, identity: "local".to_owned() },
            stream::iter(archive).boxed(),
        )
    }

    pub(super) fn disk(&self, node: NodeId) -> &MemoryDisk {
        &self.disks[&node]
    }

    pub(super) fn data_node(&self) -> NodeId {
        data_node(&self.store)
    }

    /// Deletes a volume on the source node, and records whether it ever had data.
    pub(super) fn lose(&self, name: &str, is_written: bool) {
        self.disk(OLD).lock().volumes.remove(name);
        let copy = VolumeCopy { is_written, ..self.store.view().copy_on(name, OLD).unwrap().clone() };
        self.store.commit(Transaction::new("test").put(copy).clone()).unwrap();
    }

    pub(super) fn delete_deployment(&self) {
        self.store
            .commit(intent::delete(&self.store.view(), &deployment_name("shop"), "local").unwrap().transaction)
            .unwrap();
    }

    /// Asserts that the cluster state places the data on this node, the database runs there, and both volumes contain
    /// every write.
    pub(super) async fn assert_intact_on(&self, node: NodeId) {
        let before = self.written.lock().unwrap().len();
        sleep(TICK * 5).await;
        let (disk, written) = (self.disk(node).lock(), self.written.lock().unwrap());
        assert_eq!(self.data_node(), node);
        assert!(written.len() > before, "the database is still stopped");
        assert!(
            disk.incomplete.is_empty() && NAMES.iter().all(|name| disk.volumes[*name] == *written),
            "writes are lost"
        );
    }
}

/// Simulates the database on the node that has its data, except while that node's volumes are locked.
async fn write_forever(store: Arc<MemoryStore>, disks: BTreeMap<NodeId, MemoryDisk>, written: Arc<Mutex<Vec<u8>>>) {
    for row in (1..=u8::MAX).cycle() {
        sleep(TICK).await;
        let mut disk = disks[&data_node(&store)].lock();
        if disk.locks == 0 {
            disk.volumes.values_mut().for_each(|volume| volume.push(row));
            written.lock().unwrap().push(row);
        }
    }
}
