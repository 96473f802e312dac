//! Exposes the runtime (the part of `jacod` that runs this node's containers) to the rest of the daemon: its options,
//! its control loop, and access to exec, resource usage and counters.

mod compose;
mod engine_events;
mod exec;
mod freeze;
mod hang_up;
mod interventions;
mod job;
mod late_pins;
mod one_off;
mod open_volume;
mod pre_backup;
mod reconciler;
mod relevance;
mod replication;
mod report;
mod sandboxes;
mod shutdown;
#[cfg(test)]
mod tests;
mod volumes;
mod write_locks;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use jaco_state::{Clock, Store, SystemClock};
use jaco_task::{CancellationToken, TaskHeartbeat};
use jaco_types::{DeploymentName, ServiceName};
use jaco_types::{NodeId, ReplicaObserved, ServiceSpec, UserError};
use tokio::sync::{Semaphore, watch};

use crate::act::StepRunner;
use crate::engine::{Engine, EngineError};
use crate::files::data_mounts::DataMounts;
use crate::files::{FileOptions, Files};
use crate::images::{ImageOptions, NodeImages};
use crate::lease::{Exclusive, StartGate};
use crate::network::Networks;
use crate::port_probe::{self, PortProbe};
use crate::probe::attempt::{self, CheckRunner};
use crate::progress::{ProgressTable, Stats};
use crate::pull::Pulls;
use crate::specs::{NoDecryption, SpecDecryptor};
use crate::stored_logs::{NoStoredLogs, StoredLogs};
use crate::traffic::{NoTraffic, Traffic};
use crate::usage::{HostCountersFn, NodeUsage, UsageMeter, UsagePeriod};

pub use compose::{ComposeUse, ComposeVolume};
pub use exec::{ExecHandle, Execution};
pub use freeze::{Settled, StagedVolume};
pub use hang_up::HangUp;
pub use interventions::Intervention;
pub use open_volume::OpenVolume;
pub use replication::{ConversionProgress, CopyStatus};
pub use volumes::ListedVolume;

/// The dependencies and settings of a runtime.
pub struct Options {
    /// The Docker client.
    pub engine: Arc<dyn Engine>,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// The networks of this node.
    pub networks: Arc<dyn Networks>,
    /// This node.
    pub node: NodeId,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Decrypts the specs that are stored encrypted in the cluster state.
    pub specs: Arc<dyn SpecDecryptor>,
    /// Drains the requests to a container before it is stopped.
    pub traffic: Arc<dyn Traffic>,
    /// Stores container logs.
    pub logs: Arc<dyn StoredLogs>,
    /// The timeout for draining in-flight requests before a stop.
    pub drain_timeout: Duration,
    /// The duration of health verification for a service with no health check and no `monitor`.
    pub default_monitor: Duration,
    /// Checks the ports of a container during health verification.
    pub probe_port: PortProbe,
    /// Runs probe checks.
    pub check_runner: CheckRunner,
    /// The maximum number of concurrent container creations and starts.
    pub max_concurrent_starts: usize,
    /// The interval between full container listings when nothing else happens.
    pub resync_interval: Duration,
    /// The minimum average interval between replica status reports to the cluster state. Short bursts are allowed.
    pub report_interval: Duration,
    /// The components that exclusive replicas need. If `None`, this node never starts an exclusive replica.
    pub exclusive: Option<Exclusive>,
    /// Host paths that any deployment may bind mount on this node, normalized by [`jaco_types::node_path`].
    pub allowed_binds: BTreeSet<String>,
    /// Reads the resource usage of the entire host.
    pub host_counters: HostCountersFn,
    /// Project files and secrets.
    pub files: FileOptions,
    /// The image store.
    pub images: ImageOptions,
}

impl Options {
    /// Returns the default settings: 8 concurrent starts, a full listing every 30 s, five reports per second, and 10 s
    /// to drain in-flight requests.
    pub fn new(engine: Arc<dyn Engine>, store: Arc<dyn Store>, networks: Arc<dyn Networks>, node: NodeId) -> Self {
        Options {
            engine,
            store,
            networks,
            node,
            clock: Arc::new(SystemClock::new()),
            specs: Arc::new(NoDecryption),
            traffic: Arc::new(NoTraffic),
            logs: Arc::new(NoStoredLogs),
            drain_timeout: Duration::from_secs(10),
            probe_port: port_probe::tcp(),
            check_runner: attempt::network_check_runner(),
            max_concurrent_starts: 8,
            default_monitor: Duration::from_secs(10),
            resync_interval: Duration::from_secs(30),
            report_interval: Duration::from_millis(200),
            exclusive: None,
            allowed_binds: BTreeSet::new(),
            host_counters: || None,
            files: FileOptions::default(),
            images: ImageOptions::default(),
        }
    }
}

/// Why the control loop exited unexpectedly. The supervisor restarts it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// One of its tasks panicked.
    #[error("a task of the container reconciler failed: {0}")]
    TaskFailed(String),
    /// The state store stopped before the runtime was asked to stop.
    #[error("the cluster state store stopped")]
    StoreStopped,
}

/// The state that the control loop and its tasks share.
pub(crate) struct Shared {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) node: NodeId,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) runner: StepRunner,
    pub(crate) pulls: Pulls,
    images: Arc<NodeImages>,
    pub(crate) resync_interval: Duration,
    default_monitor: Duration,
    pub(crate) report_interval: Duration,
    pub(crate) exclusive: Option<Exclusive>,
    pub(crate) reconciled: AtomicBool,
    check_runner: CheckRunner,
    host_counters: HostCountersFn,
    usage: UsageMeter,
    interventions: watch::Sender<interventions::Interventions>,
    frozen: freeze::FrozenContainers,
    shutdown: watch::Sender<shutdown::Shutdown>,
    replication: replication::Replication,
    /// The daemon-managed directories that containers mount, or `None` until all containers are known.
    mounted_directories: watch::Sender<Option<BTreeSet<std::path::PathBuf>>>,
    /// The containers' anonymous volumes and writable file mounts, or `None` until all containers are known.
    all_mounts: watch::Sender<Option<Vec<DataMounts>>>,
}

impl Shared {
    /// Whether the container exists and is labeled with this cluster's ID.
    async fn belongs_to_cluster(&self, container: &str) -> Result<bool, EngineError> {
        crate::labels::belongs_to_cluster(&*self.runner.engine, &*self.store, container).await
    }
}

/// Runs the containers of this node.
pub struct Runtime {
    shared: Arc<Shared>,
}

impl Runtime {
    /// Creates a runtime. Nothing runs until [`Runtime::run`] is called.
    pub fn new(options: Options) -> Self {
        let files = Files {
            options: options.files,
            engine: Arc::clone(&options.engine),
            store: Arc::clone(&options.store),
            specs: Arc::clone(&options.specs),
            node: options.node,
            write_locks: Default::default(),
            command_locks: Default::default(),
            pre_backups: Default::default(),
            has_listed_volumes: Default::default(),
            compose_projects: Default::default(),
            uptime_hours: Default::default(),
            cached_copies: Default::default(),
            gates: Default::default(),
        };
        let runner = StepRunner {
            files,
            engine: Arc::clone(&options.engine),
            networks: options.networks,
            start_gate: StartGate::new(Arc::clone(&options.store), options.node, options.exclusive.clone()),
            specs: options.specs,
            traffic: options.traffic,
            logs: options.logs,
            drain_timeout: options.drain_timeout,
            probe_port: options.probe_port,
            start_permits: Semaphore::new(options.max_concurrent_starts.max(1)),
            progress: ProgressTable::default(),
            stats: Arc::new(Stats::default()),
            sequence: AtomicU64::new(1),
            allowed_binds: options.allowed_binds,
        };
        let images =
            NodeImages::new(options.images, options.engine, Arc::clone(&options.store), Arc::clone(&options.clock));
        let images = Arc::new(images);
        Runtime {
            shared: Arc::new(Shared {
                store: options.store,
                node: options.node,
                clock: options.clock,
                runner,
                pulls: Pulls::new(Arc::clone(&images)),
                images,
                resync_interval: options.resync_interval,
                default_monitor: options.default_monitor,
                report_interval: options.report_interval,
                exclusive: options.exclusive,
                reconciled: AtomicBool::new(false),
                host_counters: options.host_counters,
                check_runner: options.check_runner,
                usage: UsageMeter::default(),
                interventions: watch::Sender::default(),
                frozen: freeze::FrozenContainers::default(),
                shutdown: watch::Sender::default(),
                replication: replication::Replication::default(),
                mounted_directories: watch::Sender::default(),
                all_mounts: watch::Sender::default(),
            }),
        }
    }

    /// Reconciles this node's containers until `stop` is canceled or an error occurs. The containers keep running
    /// afterward, and the next call adopts them. Must not run concurrently with itself. `heartbeat` beats at least once per
    /// resync interval.
    pub async fn run(&self, stop: CancellationToken, heartbeat: TaskHeartbeat) -> Result<(), RuntimeError> {
        reconciler::Reconciler::new(Arc::clone(&self.shared)).run(stop, heartbeat).await
    }

    /// Whether, as of the last pass, Docker responds and no undesired container is running on this node. Heartbeats
    /// report this.
    pub fn is_reconciled(&self) -> bool {
        self.shared.reconciled.load(Ordering::Relaxed)
    }

    /// Returns the replica state on this node that is displayed but never committed.
    pub fn progress(&self) -> ProgressTable {
        self.shared.runner.progress.clone()
    }

    /// Returns the Docker client. Callers must use it only on this cluster's containers.
    pub fn engine(&self) -> &dyn Engine {
        &*self.shared.runner.engine
    }

    /// Ensures that a service's image is on this node.
    pub async fn pull(&self, names: (&DeploymentName, &ServiceName), service: &ServiceSpec) -> Result<(), UserError> {
        let pulled = self.shared.ensure_image(names, service, |_| (), || ());
        Ok(pulled.await?)
    }

    /// Resolves a tag in its registry, using the cluster's credentials. The error is a message for users.
    pub async fn look_up_image(&self, tag: &str) -> Result<jaco_types::ImageInfo, String> {
        crate::pull::look_up(self.engine(), tag, self.shared.runner.specs.registry_auth(tag)).await
    }

    /// Pushes a local image to the image store and takes ownership of it, so that the cleanup removes it when no
    /// revision needs it. The error is a message for users.
    pub async fn store_image(&self, reference: &str) -> Result<jaco_types::ImageInfo, String> {
        self.shared.images.store_image(reference).await.map_err(|error| error.to_string())
    }

    /// Pushes the pinned images that Docker pulls directly to the image store. Never returns.
    pub async fn store_pulled_images(&self) {
        loop {
            self.shared.images.store_pulled().await;
            self.shared.images.push_pending.notified().await;
        }
    }

    /// Removes the images that JACO added to Docker and that no retained revision needs, and returns their names.
    pub async fn clean_up_images(&self, cleanup: jaco_image_store::Cleanup) -> Result<Vec<String>, UserError> {
        self.shared.images.clean_up(cleanup).await
    }

    /// Unpauses the containers that an interrupted backup left paused, updates the secrets of running containers,
    /// deletes the files of removed containers, and reports written volumes.
    pub async fn maintain_files(&self) -> Result<(), UserError> {
        let shared = &self.shared;
        let is_mounted = |path: &std::path::Path| {
            !shared.interventions.borrow().one_offs.is_empty()
                || shared
                    .mounted_directories
                    .borrow()
                    .as_ref()
                    .is_none_or(|mounted_directories| mounted_directories.contains(path))
        };
        let files = &shared.runner.files;
        let thawed = shared.end_leftover_freeze().await;
        let result = thawed.and(files.refresh_secrets().await).and(files.remove_unused(is_mounted).await);
        let all_mounts = shared.all_mounts.borrow().clone().unwrap_or_default();
        result
            .and(files.report_all_mounts(&all_mounts).await)
            .and(files.report_volumes().await)
            .and(files.record_host_paths().await)
    }

    /// Measures the anonymous volumes that no running container mounts, and deletes the empty ones that no replica
    /// needs. Also deletes the old data kept after a restore once it expires, and staging copies that no backup will
    /// use.
    pub async fn maintain_idle_volumes(&self) -> Result<(), UserError> {
        let Some(all_mounts) = self.shared.all_mounts.borrow().clone() else { return Ok(()) };
        let files = &self.shared.runner.files;
        files.evict_stale_copies(self.shared.clock.monotonic());
        let result = files.remove_leftover_staging().await.and(files.measure_idle(&all_mounts).await);
        result.and(files.remove_expired(self.shared.clock.monotonic()).await)
    }

    /// Removes helper containers that were never started.
    pub async fn remove_abandoned_helpers(&self) -> Result<(), UserError> {
        self.shared.runner.files.remove_abandoned_helpers(self.shared.clock.now_ms()).await
    }

    /// Starts a helper container, and returns its standard input and output. It exits when its input closes.
    pub async fn start_tool(
        &self,
        tool: crate::files::tool::Tool,
    ) -> Result<(crate::engine::ExecInput, crate::files::helper::Chunks<'static>), UserError> {
        self.shared.runner.files.start_tool(tool).await
    }

    /// Writes this node's [`jaco_types::HostPaths`], if they have changed.
    pub async fn report_host_paths(&self) -> Result<(), UserError> {
        self.shared.runner.files.report_host_paths().await
    }

    /// Returns the counters for metrics.
    pub fn stats(&self) -> Arc<Stats> {
        Arc::clone(&self.shared.runner.stats)
    }

    /// Returns the current resource usage of this node and its containers. Takes up to a few seconds if there is no
    /// recent measurement.
    pub async fn usage(&self) -> NodeUsage {
        self.shared.usage.measure(&self.shared.runner.engine, self.shared.host_counters, &self.local_containers()).await
    }

    /// Returns the resource usage since the last call with this period.
    pub async fn usage_in(&self, period: &mut UsagePeriod) -> NodeUsage {
        period.end(&self.shared.runner.engine, self.shared.host_counters, &self.local_containers()).await
    }

    /// Returns the container of each replica on this node. Finished replicas are skipped, to avoid pointless Docker
    /// calls.
    fn local_containers(&self) -> std::collections::BTreeMap<jaco_types::ReplicaId, String> {
        let view = self.shared.store.view();
        let local_replicas = view.on_node::<ReplicaObserved>(self.shared.node).filter(|replica| !replica.has_ended());
        local_replicas.filter_map(|replica| Some((replica.id.clone(), replica.container_id.clone()?))).collect()
    }
}
