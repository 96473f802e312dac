//! Defines one node's image store and its in-memory state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jaco_registry_client::RegistryClient;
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

/// The dependencies and settings of an image store.
pub struct Options {
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// Returns the bytes that images must leave free on a disk of the given size.
    pub reserve: fn(u64) -> u64,
    /// Cleanups run early when less than this percentage of the disk is free.
    pub low_disk_percent: u64,
    /// Docker's directory of registry CA certificates.
    pub certs_d: PathBuf,
    /// The proxies for registry requests.
    pub proxies: jaco_http_client::Proxies,
    /// This node's ID.
    pub node: NodeId,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// Access to the rest of the daemon.
    pub cluster: Arc<dyn Cluster>,
}

/// One node's image store, which can also fetch images from other nodes and registries.
pub struct Images {
    pub(crate) disk: Arc<Disk>,
    pub(crate) low_disk_percent: u64,
    pub(crate) node: NodeId,
    pub(crate) store: Arc<dyn Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cluster: Arc<dyn Cluster>,
    pub(crate) upstreams: RegistryClient,
    /// Read-locked while an image is being received, because no manifest on disk references its first blobs yet.
    /// Write-locked while blobs are deleted.
    pub(crate) arriving: Arc<RwLock<()>>,
    state: Mutex<State>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

/// In-memory state that need not survive a restart.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) transfers: BTreeMap<Digest, Transfer>,
    pub(crate) reservations: BTreeMap<Digest, Reservation>,
    /// The images that were found to be complete, with the cluster's architectures at the time.
    pub(crate) complete: BTreeMap<Digest, BTreeSet<String>>,
    pub(crate) backoffs: BTreeMap<Digest, Backoff>,
    /// The diff IDs that this node has computed, by layer digest.
    pub(crate) diff_ids: BTreeMap<Digest, Digest>,
}

/// Protects an image that an apply is about to reference from cleanup.
#[derive(Clone, Copy)]
pub(crate) struct Reservation {
    /// The log index at which the image was reserved. The reservation ends when a later revision references the image.
    pub(crate) index: u64,
    /// The expiry time, on the monotonic clock.
    pub(crate) until: Duration,
}

/// The delay before the next attempt to replicate an image.
#[derive(Clone, Copy)]
pub(crate) struct Backoff {
    pub(crate) delay: Duration,
    /// The time of the next attempt, on the monotonic clock.
    pub(crate) until: Duration,
}

impl Images {
    /// Opens the store. It creates no directory and opens no port until it is used.
    pub fn new(options: Options) -> Arc<Self> {
        Arc::new(Images {
            disk: Arc::new(Disk::open(&options.data_dir, options.reserve)),
            low_disk_percent: options.low_disk_percent,
            node: options.node,
            store: options.store,
            clock: options.clock,
            cluster: options.cluster,
            upstreams: RegistryClient::new(options.certs_d, options.proxies),
            arriving: Arc::default(),
            state: Mutex::default(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        })
    }

    /// Stops all downloads and loopback registries.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Returns the free bytes on the data directory's disk.
    pub fn free_bytes(&self) -> Option<u64> {
        self.disk.space().ok().map(|(free, _)| free)
    }

    /// Returns the total size of all blobs.
    pub async fn stored_bytes(&self) -> Result<u64, ImageError> {
        self.on_disk(|disk| Ok(disk.list()?.iter().map(|blob| blob.size).sum())).await
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the current time for image expiry, in milliseconds since the Unix epoch.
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
