//! Holds the state of one node's image store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jaco_registry_client::OriginClient;
use jaco_state::{Clock, Store};
use jaco_types::NodeId;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::cluster::Cluster;
use crate::digest::Digest;
use crate::disk::{Disk, blocking};
use crate::error::ImageError;
use crate::transfer::Transfer;

/// The parts and settings of an image store.
pub struct Options {
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The bytes that no image may take, for a disk of this size.
    pub reserve: fn(u64) -> u64,
    /// Cleanups do not wait when less than this share of the disk is free.
    pub short_below_percent: u64,
    /// The engine's folder with the authorities of registries.
    pub certs_d: PathBuf,
    /// The proxies for registry requests.
    pub proxies: jaco_http_client::Proxies,
    /// This node.
    pub node: NodeId,
    /// The store of the cluster.
    pub store: Arc<dyn Store>,
    /// Time.
    pub clock: Arc<dyn Clock>,
    /// The rest of the daemon.
    pub cluster: Arc<dyn Cluster>,
}

/// The images of the cluster, as one node reaches them.
pub struct Images {
    pub(crate) disk: Arc<Disk>,
    pub(crate) short_below_percent: u64,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) origins: OriginClient,
    /// Read while an image arrives, whose first blobs belong to no manifest on the disk yet. Written while blobs are deleted.
    pub(crate) arriving: Arc<RwLock<()>>,
    memory: Mutex<Memory>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// What a restart may forget.
#[derive(Default)]
pub(crate) struct Memory {
    pub(crate) transfers: BTreeMap<Digest, Transfer>,
    pub(crate) promises: BTreeMap<Digest, Promise>,
    /// The images that were found whole, with the architectures of that time.
    pub(crate) whole: BTreeMap<Digest, BTreeSet<String>>,
    pub(crate) pauses: BTreeMap<Digest, Pause>,
    /// The diff ids that this node has computed, by the digests of their layers.
    pub(crate) diff_ids: BTreeMap<Digest, Digest>,
}

/// Keeps an image that an apply is about to name.
#[derive(Clone, Copy)]
pub(crate) struct Promise {
    /// The log index when it was given. It ends when a later revision names the image.
    pub(crate) index: u64,
    /// On the monotonic clock.
    pub(crate) until: Duration,
}

/// The time until the next attempt to make a copy.
#[derive(Clone, Copy)]
pub(crate) struct Pause {
    pub(crate) length: Duration,
    /// On the monotonic clock.
    pub(crate) until: Duration,
}

impl Images {
    /// Opens the store. It makes no folder and opens no port before it is used.
    pub fn new(options: Options) -> Arc<Self> {
        Arc::new(Images {
            disk: Arc::new(Disk::open(&options.data_dir, options.reserve)),
            short_below_percent: options.short_below_percent,
            node: options.node,
            store: options.store,
            clock: options.clock,
            cluster: options.cluster,
            origins: OriginClient::new(options.certs_d, options.proxies),
            arriving: Arc::default(),
            memory: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        })
    }

    /// Ends all downloads and registries.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// The bytes that are free on the disk of the data directory.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.space().ok().map(|(free, _)| free)
    }

    /// The bytes of all blobs.
    pub async fn stored_bytes(&self) -> Result<u64, ImageError> {
        self.on_disk(|disk| Ok(disk.list()?.iter().map(|blob| blob.size).sum())).await
    }

    pub(crate) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The time by which images age, in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    pub(crate) fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.now_ms())
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    pub(crate) async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Arc<Disk>) -> Result<T, ImageError> + Send + 'static,
    ) -> Result<T, ImageError> {
        let disk = Arc::clone(&self.disk);
        blocking(move || work(&disk)).await
    }
}
