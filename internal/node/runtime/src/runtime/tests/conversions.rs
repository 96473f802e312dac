//! Crashes the daemon at each step of turning replication on and off, while a service writes between any two steps.
//!
//! A step is a call to Docker, a files helper, the storage or the store.

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use jaco_replication::{Action, Connection, Device, Disk, Driver, LocalCopy, Report, Resource, Storage};
use jaco_state::{Commit, ProposeError, Transaction};
use jaco_testkit::{AsStore, StoreWrapper};
use jaco_types::{
    AttachmentId, ClusterMeta, CopyContent, Mount, Pair, PairMember, PairState, ReplicatedVolume, ReplicationPhase,
    VolumeCopy, VolumeName,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::write_locks::VOLUME;
use super::*;
use crate::engine::Volume;
use crate::engine::fake::State;

const LINK: AttachmentId = AttachmentId(7);
const IN_SYNC: Pair = Pair {
    primary: PairMember { node: NODE, content: CopyContent::Intact },
    standby: PairMember { node: NodeId(8), content: CopyContent::Intact },
    state: PairState::InSync(LINK),
};
const SERVING: Device = Device {
    attachment: AttachmentId(1),
    is_reset: false,
    link: Some(LINK),
    is_promoted: true,
    connection: Connection::Connected,
    disk: Disk::UpToDate,
    peer_disk: Disk::UpToDate,
    is_suspended: false,
    is_mounted: true,
};

/// Everything that survives a crash of the daemon.
struct Host {
    dir: tempfile::TempDir,
    clock: Arc<TokioClock>,
    bench: Bench,
    engine: Arc<FakeEngine>,
    state: Mutex<HostState>,
}

#[derive(Default)]
struct HostState {
    /// The daemon has crashed if this is zero.
    steps_left: usize,
    /// The service appends one byte for each write.
    acknowledged_writes: u64,
    /// The first time that the service found another number of writes.
    violation: Option<String>,
    /// A transaction that was in flight during a crash. It arrives at the worst time, when the service writes again.
    delayed: Option<Transaction>,
    device: Option<Device>,
    metadata: Option<String>,
}

impl Host {
    /// Returns a host whose service has written to a plain volume.
    async fn new() -> Arc<Host> {
        // The files helper syncs the whole file system.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let clock = TokioClock::start();
        let (bench, engine) = (Bench::new(clock.clone(), "c1", "10.244.0.0/16"), FakeEngine::new(clock.clone()));
        let host = Arc::new(Host { dir, clock, bench, engine, state: Mutex::default() });
        host.connect_engine();
        let cluster = host.bench.store.view().cluster().unwrap().clone();
        host.put(ClusterMeta { feature_level: ClusterMeta::REPLICATION_LEVEL, ..cluster });
        let (mut web, source) = (testing::service("image"), VolumeName::new("data").unwrap());
        let mount = Mount::Volume { source, target: "/data".into(), read_only: false, nocopy: false, subpath: None };
        web.container.mounts.push(mount);
        let replicas = vec![testing::desired("shop", "web", &web)];
        host.bench.want(testing::deployment("shop", [("web", web)]), 1, replicas);
        assert!(host.run_daemon(usize::MAX, |_| true).await);
        host
    }

    fn connect_engine(self: &Arc<Self>) {
        let (mut engine, root) = (self.engine.state(), self.dir.path().join("volumes"));
        engine.images.push("image".to_owned());
        engine.volume_root = Some(root.clone());
        let host = Arc::downgrade(self);
        engine.before_call = Some(Arc::new(move |engine| host.upgrade().unwrap().step_with(engine)));
        let (host, start_helper) = (Arc::downgrade(self), helpers::below(root));
        engine.helper = Some(Box::new(move |volume| {
            let host = host.upgrade().unwrap();
            let mountpoint = host.directory(volume).display().to_string();
            let mut helper = start_helper(&mut Volume { mountpoint, ..volume.clone() });
            helper.output = helper.output.inspect(move |_| host.step()).boxed();
            helper
        }));
    }

    fn state(&self) -> MutexGuard<'_, HostState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn put(&self, record: impl jaco_types::Stored) {
        self.bench.store.commit(Transaction::new("test").put(record).clone()).unwrap();
    }

    fn record(&self) -> ReplicatedVolume {
        self.bench.store.view().get::<ReplicatedVolume>("0").unwrap().clone()
    }

    fn replicated_directory(&self) -> PathBuf {
        self.dir.path().join("replicated")
    }

    /// Returns the directory that a container on this volume would see.
    fn directory(&self, volume: &Volume) -> PathBuf {
        if volume.link_target().is_none() {
            fs::create_dir_all(&volume.mountpoint).unwrap();
            return PathBuf::from(&volume.mountpoint);
        }
        let is_mounted = self.state().device.is_some_and(|device| device.is_mounted);
        if is_mounted { self.replicated_directory() } else { self.dir.path().join("unmounted") }
    }

    fn is_serving(engine: &State) -> bool {
        engine.containers.values().any(|container| container.name == "shop-web-0" && container.is_up())
    }

    fn write_if_serving(&self, engine: &State) {
        if !Host::is_serving(engine) {
            return;
        }
        let path = self.directory(&engine.volumes[VOLUME]).join("rows");
        let (found, mut state) = (fs::read(&path).unwrap_or_default(), self.state());
        if found.len() as u64 != state.acknowledged_writes || fs::write(&path, [&found[..], b"."].concat()).is_err() {
            let text = format!("{} has {} of {} writes", path.display(), found.len(), state.acknowledged_writes);
            state.violation.get_or_insert(text);
        }
        state.acknowledged_writes += 1;
        if let Some(transaction) = state.delayed.take() {
            let _conflict = self.bench.store.commit(transaction);
        }
    }

    fn step(&self) {
        self.step_with(&self.engine.state());
    }

    /// Unwinding ends the calling task without running its error handling.
    fn step_with(&self, engine: &State) {
        self.write_if_serving(engine);
        let mut state = self.state();
        state.steps_left = state.steps_left.saturating_sub(1);
        if state.steps_left == 0 {
            std::panic::resume_unwind(Box::new("crash"));
        }
    }

    /// Runs a daemon until it crashes, or until the service runs and `is_done` holds. Returns whether it got that far.
    async fn run_daemon(self: &Arc<Self>, steps: usize, is_done: impl Fn(&State) -> bool) -> bool {
        self.state().steps_left = steps;
        let store = Arc::new(AsStore(Connected(Arc::clone(self))));
        let mut options = Options { clock: self.clock.clone(), ..Options::for_test(self.engine.clone(), store, NODE) };
        options.files.layout.files = self.dir.path().join("files");
        options.files.storage = Some(Arc::new(Connected(Arc::clone(self))));
        let (runtime, mut tasks) = (Arc::new(Runtime::new(options)), JoinSet::new());
        let reconciler = Arc::clone(&runtime);
        tasks.spawn(async move { reconciler.run(CancellationToken::new(), Default::default()).await });
        let replication = Arc::clone(&runtime);
        tasks.spawn(async move { replication.run_replication().await });
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        let has_finished = loop {
            sleep(Duration::from_millis(100)).await;
            let engine = self.engine.state();
            self.write_if_serving(&engine);
            let state = self.state();
            assert_eq!(state.violation, None);
            if state.steps_left == 0 || (Host::is_serving(&engine) && is_done(&engine)) {
                break state.steps_left > 0;
            }
            assert!(tokio::time::Instant::now() < deadline, "stuck: {:?}", runtime.replication_status());
        };
        self.state().steps_left = 0;
        tasks.shutdown().await;
        sleep(Duration::from_millis(100)).await;
        // Helpers exit with the daemon.
        self.engine.state().containers.retain(|_, container| container.label(label::HELPER).is_empty());
        has_finished
    }

    /// Makes the change that an apply would, and restarts the daemon after each of `crashes`, which are numbers of
    /// steps. Returns whether it crashed at all.
    async fn convert(self: &Arc<Self>, phase: ReplicationPhase, crashes: impl Iterator<Item = usize>) -> bool {
        let is_enabling = phase == ReplicationPhase::Enabling;
        if is_enabling {
            fs::create_dir(self.replicated_directory()).unwrap();
            self.state().device = Some(SERVING);
        }
        let copy = VolumeCopy::new(VOLUME.into(), NODE, "shop".parse().unwrap(), "data".into());
        self.put(ReplicatedVolume { phase, ..ReplicatedVolume::new(0, &copy, 1 << 30, IN_SYNC) });
        let is_done = |engine: &State| {
            let are_links = Vec::from_iter(engine.volumes.values().map(|volume| volume.link_target().is_some()));
            let record = self.record();
            let has_ended = if is_enabling { record.holds_data() } else { record.cleared_by.contains(&NODE) };
            has_ended && are_links == [is_enabling]
        };
        let mut has_crashed = false;
        for steps in crashes.chain([usize::MAX]) {
            if self.run_daemon(steps, is_done).await {
                break;
            }
            has_crashed = true;
        }
        assert_eq!(self.replicated_directory().exists(), is_enabling);
        has_crashed
    }
}

/// The daemon's connection to the store and the storage.
struct Connected(Arc<Host>);

impl Connected {
    fn step<T: Send + 'static>(&self, effect: impl FnOnce(&mut HostState) -> T) -> BoxFuture<'static, io::Result<T>> {
        self.0.step();
        let value = effect(&mut self.0.state());
        Box::pin(async { Ok(value) })
    }
}

impl StoreWrapper for Connected {
    fn inner(&self) -> &dyn Store {
        &*self.0.bench.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        if self.0.state().steps_left == 1 && format!("{transaction:?}").contains("ReplicatedVolume") {
            self.0.state().delayed = Some(transaction.clone());
        }
        self.0.step();
        self.inner().propose(transaction)
    }
}

impl Driver for Connected {
    fn observe<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        Box::pin(async { Ok(self.0.state().device.map_or(LocalCopy::Detached, LocalCopy::Attached)) })
    }

    fn perform<'a>(&'a self, _: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        self.step(|state| match (action, &mut state.device) {
            (Action::Disconnect, Some(device)) => device.connection = Connection::StandAlone,
            (Action::Unmount, Some(device)) => device.is_mounted = false,
            (Action::Detach, device) => *device = None,
            _ => state.violation = Some(format!("unexpected {action:?}")),
        })
    }

    fn flush<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

impl Storage for Connected {
    fn probe(&self) -> BoxFuture<'_, io::Result<u64>> {
        Box::pin(async { Ok(u64::MAX) })
    }

    fn maintain<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<Report>> {
        Box::pin(async { Ok(Report { exists: self.0.replicated_directory().exists(), ..Report::default() }) })
    }

    fn read_metadata<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<Option<String>>> {
        self.step(|state| state.metadata.clone())
    }

    fn write_metadata<'a>(&'a self, _: &'a Resource, metadata: String) -> BoxFuture<'a, io::Result<()>> {
        self.step(|state| state.metadata = Some(metadata))
    }

    fn delete<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        self.step(|_| drop(fs::remove_dir_all(self.0.replicated_directory())))
    }

    fn detach_all(&self) -> BoxFuture<'_, io::Result<()>> {
        unreachable!("the host does not shut down")
    }
}

async fn crash_at_each_step(phase: ReplicationPhase) {
    for step in 1.. {
        println!("crashing at step {step}");
        let host = Host::new().await;
        if phase == ReplicationPhase::Disabling {
            host.convert(ReplicationPhase::Enabling, std::iter::empty()).await;
        }
        if !host.convert(phase, [step].into_iter()).await {
            assert!(step > 30, "only {step} steps were counted");
            return;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn turning_replication_on_survives_a_crash_at_each_step() {
    crash_at_each_step(ReplicationPhase::Enabling).await;
}

#[tokio::test(start_paused = true)]
async fn turning_replication_off_survives_a_crash_at_each_step() {
    crash_at_each_step(ReplicationPhase::Disabling).await;
}

#[tokio::test(start_paused = true)]
async fn conversions_survive_crashes_during_their_recovery() {
    let host = Host::new().await;
    assert!(host.convert(ReplicationPhase::Enabling, 1..).await);
    assert!(host.convert(ReplicationPhase::Disabling, 1..).await);
}
