//! Updates the routing table when the cluster state changes, and caches it on disk.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Store, View, WatchFrom};
use jaco_task::PassLimiter;
use jaco_types::{Component, NodeId, ReplicaDesired};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::Ingress;
use crate::routes::cache;
use crate::routes::renderer::Renderer;
use crate::routes::secrets::TableSecrets;
use crate::routes::table::Table;

/// Maximum interval between cache writes while changes keep arriving. The cache is read only at the next startup.
const MAX_CACHE_INTERVAL: Duration = Duration::from_secs(1);

impl Ingress {
    /// Updates the table whenever the cluster state changes, until `stop` is canceled or the store stops. A change
    /// takes effect within 200 ms. The last table is on disk when this returns.
    ///
    /// The cached table stays active until the store (this node's copy of the cluster state) contains the `ClusterMeta`
    /// record, because the store is not populated before that. After a restart, start this loop only once the store has
    /// caught up with its previous state, because an older view would restore old routes.
    pub async fn route_loop(&self, store: Arc<dyn Store>, local_node: NodeId, stop: CancellationToken) {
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
        let mut renderer = Renderer::default();
        let mut pings = self.shared.pings.subscribe();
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
            if let Some(table) = self.apply_view(&store.view(), local_node, &mut renderer) {
                tables.send_replace(Arc::new(table));
            }
        }
    }

    /// Activates the table for a view, and returns it if it has changed.
    fn apply_view(&self, view: &View, local_node: NodeId, renderer: &mut Renderer) -> Option<Table> {
        view.cluster()?;
        let secrets =
            self.decryptor.as_deref().map(|decryptor| TableSecrets::decrypt(view, decryptor)).unwrap_or_default();
        let table = Table { secrets, ..renderer.render(view, local_node) };
        let is_new = self.apply(&table);
        self.applied_index.send_replace(view.index());
        is_new.then_some(table)
    }

    async fn write_cache_loop(&self, mut tables: watch::Receiver<Arc<Table>>, stop: &CancellationToken) {
        let Some(path) = &self.cache_file else { return };
        let mut limiter = PassLimiter::new(MAX_CACHE_INTERVAL);
        while tables.changed().await.is_ok() {
            let replicas = tables.borrow().backends.iter().map(|backend| backend.endpoints.len()).sum();
            stop.run_until_cancelled(limiter.acquire(replicas)).await;
            let table = Arc::clone(&tables.borrow_and_update());
            let (path, key) = (path.clone(), self.cache_key.clone());
            let stored = tokio::task::spawn_blocking(move || cache::store(&path, key.as_ref(), &table)).await;
            if let Err(error) = stored.unwrap_or_else(|panic| Err(io::Error::from(panic).into())) {
                tracing::warn!(%error, "failed to cache the routes for the next startup");
            }
        }
    }
}
