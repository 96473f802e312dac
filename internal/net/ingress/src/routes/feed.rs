//! Renders the routing table whenever the cluster state changes, and caches it on disk. Runs in the daemon.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_identity::EncryptionSecretKey;
use jaco_state::{Store, View, WatchFrom};
use jaco_task::PassLimiter;
use jaco_types::{Component, NodeId, PingResults, ReplicaDesired};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::cache;
use super::renderer::Renderer;
use super::secrets::{Decryptor, TableSecrets};
use super::table::Table;

/// Maximum interval between cache writes while changes keep arriving. The cache is read only at the next startup.
const MAX_CACHE_INTERVAL: Duration = Duration::from_secs(5);

/// A routing table, with the state that it reflects.
#[derive(Debug, Clone, Default)]
pub struct VersionedTable {
    /// Raft log index of the cluster state that the table was rendered from, or `None` for the cached table.
    pub index: Option<u64>,
    /// Keeps its allocation as long as its content is unchanged.
    pub table: Arc<Table>,
}

/// The source of a node's routing tables.
pub struct RouteFeed {
    cache_file: PathBuf,
    cache_key: Option<EncryptionSecretKey>,
    decryptor: Option<Arc<dyn Decryptor>>,
    tables: watch::Sender<Option<VersionedTable>>,
    pings: watch::Sender<PingResults>,
}

impl RouteFeed {
    /// Loads the cached table. `cache_key` encrypts the secrets in the cache, and `decryptor` decrypts those in the
    /// cluster state. Both are `None` while the node is not in a cluster.
    pub fn new(
        cache_file: PathBuf,
        cache_key: Option<EncryptionSecretKey>,
        decryptor: Option<Arc<dyn Decryptor>>,
    ) -> Self {
        let cached = cache::load(&cache_file, cache_key.as_ref()).unwrap_or_else(|error| {
            tracing::warn!(error = &error as &dyn std::error::Error, "ignoring the route cache");
            None
        });
        let tables = watch::Sender::new(cached.map(|table| VersionedTable { index: None, table: Arc::new(table) }));
        RouteFeed { cache_file, cache_key, decryptor, tables, pings: watch::Sender::default() }
    }

    /// Returns the latest table. It is `None` while there is neither a cached table nor a rendered one.
    pub fn tables(&self) -> watch::Receiver<Option<VersionedTable>> {
        self.tables.subscribe()
    }

    /// Returns the sender for the mesh ping results, which the tables use to avoid unresponsive nodes.
    pub fn pings(&self) -> watch::Sender<PingResults> {
        self.pings.clone()
    }

    /// Updates the table whenever the cluster state changes, until `stop` is canceled or the store stops. A change
    /// takes effect within 200 ms, unless thousands of endpoints keep changing. The last table is on disk when this returns.
    ///
    /// The cached table stays active until the store (this node's copy of the cluster state) contains the `ClusterMeta`
    /// record, because the store is not populated before that. After a restart, start this loop only once the store has
    /// caught up with its previous state, because an older view would restore old routes.
    pub async fn run(&self, store: Arc<dyn Store>, local_node: NodeId, stop: CancellationToken) {
        let (tables, to_cache) = watch::channel(Arc::default());
        // Write the cache concurrently, so that a slow disk does not delay the next table.
        tokio::join!(
            stop.run_until_cancelled(self.watch_state(&*store, local_node, tables)),
            self.write_cache_loop(to_cache, &stop)
        );
    }

    async fn watch_state(&self, store: &dyn Store, local_node: NodeId, tables: watch::Sender<Arc<Table>>) {
        let mut watcher = store.watch(WatchFrom::Now);
        let mut limiter = PassLimiter::new(PassLimiter::MAX_ROUTING_INTERVAL);
        // Sending a changed table to the data plane, and compiling it there, costs several times as much as rendering it.
        let mut change_limiter = PassLimiter::for_large_clusters();
        let mut renderer = Renderer::default();
        let mut pings = self.pings.subscribe();
        renderer.pings.clone_from(&pings.borrow());
        // The first event is a snapshot of the entire cluster state, which produces the first table.
        loop {
            tokio::select! {
                event = watcher.next() => match event {
                    Some(event) if event.wakes(Component::Ingress) => {}
                    Some(_) => continue,
                    None => return,
                },
                Ok(()) = pings.changed() => renderer.pings.clone_from(&pings.borrow_and_update()),
            }
            limiter.acquire(store.view().count::<ReplicaDesired>()).await;
            while watcher.try_next().is_some() {}
            if let Some(table) = self.publish(&store.view(), local_node, &mut renderer) {
                let endpoints = table.backends.iter().map(|backend| backend.endpoints.len()).sum();
                tables.send_replace(table);
                change_limiter.acquire(endpoints).await;
            }
        }
    }

    /// Publishes the table for a view, and returns it if it has changed.
    fn publish(&self, view: &View, local_node: NodeId, renderer: &mut Renderer) -> Option<Arc<Table>> {
        view.cluster()?;
        let secrets =
            self.decryptor.as_deref().map(|decryptor| TableSecrets::decrypt(view, decryptor)).unwrap_or_default();
        let table = Table { secrets, ..renderer.render(view, local_node) };
        let previous = self.tables.borrow().as_ref().map(|previous| Arc::clone(&previous.table));
        let unchanged = previous.filter(|previous| **previous == table);
        let is_new = unchanged.is_none();
        let table = unchanged.unwrap_or_else(|| Arc::new(table));
        self.tables.send_replace(Some(VersionedTable { index: Some(view.index()), table: Arc::clone(&table) }));
        is_new.then_some(table)
    }

    async fn write_cache_loop(&self, mut tables: watch::Receiver<Arc<Table>>, stop: &CancellationToken) {
        let mut limiter = PassLimiter::new(MAX_CACHE_INTERVAL);
        while tables.changed().await.is_ok() {
            let replicas = tables.borrow().backends.iter().map(|backend| backend.endpoints.len()).sum();
            stop.run_until_cancelled(limiter.acquire(replicas)).await;
            let table = Arc::clone(&tables.borrow_and_update());
            let (path, key) = (self.cache_file.clone(), self.cache_key.clone());
            let stored = tokio::task::spawn_blocking(move || cache::store(&path, key.as_ref(), &table)).await;
            if let Err(error) = stored.unwrap_or_else(|panic| Err(io::Error::from(panic).into())) {
                tracing::warn!(%error, "failed to cache the routes for the next startup");
            }
        }
    }
}
