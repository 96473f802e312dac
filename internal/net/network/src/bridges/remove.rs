//! Removes unused networks, frees their subnets, and deletes orphaned Docker bridges.

use std::collections::BTreeSet;
use std::io;
use std::sync::PoisonError;
use std::time::Duration;

use jaco_proto::v1::address_request::Change;
use jaco_runtime::NetworkError;
use jaco_state::commit;
use jaco_types::{ClusterMeta, NetworkScope, Subnet, label};

use super::{Bridges, needed_networks, orphans, request};
use crate::error::BridgeError;

impl Bridges {
    /// Returns the Docker names of the networks that containers are using.
    pub(crate) fn in_use(&self) -> BTreeSet<String> {
        const ONE_OFF_TTL: Duration = Duration::from_secs(60);
        let mut one_offs = self.one_offs.lock().unwrap_or_else(PoisonError::into_inner);
        one_offs.retain(|_, since| since.elapsed() < ONE_OFF_TTL);
        self.shared
            .local
            .borrow()
            .containers()
            .flat_map(|container| container.addresses.keys())
            .chain(one_offs.keys())
            .cloned()
            .collect()
    }

    /// Keeps a network until the one-off container (`jaco run`) that needs it exists.
    pub(crate) fn keep_for_one_off(&self, scope: &NetworkScope) {
        self.one_offs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(scope.engine_name(), tokio::time::Instant::now());
    }

    /// Removes a network that no replica needs and no container uses, and then its subnet record.
    pub(super) async fn remove(
        &self,
        cluster: &ClusterMeta,
        name: &str,
        scope: Option<&NetworkScope>,
    ) -> Result<(), NetworkError> {
        let store = &self.shared.options.store;
        let node = self.shared.options.node;
        let _guard = self.lock(name).await;
        // Two networks can have the same Docker name at different times: `a_b/c` and `a/b_c`.
        let is_same_network =
            |needed: &NetworkScope| scope.map_or(needed.engine_name() == name, |scope| scope == needed);
        if self.in_use().contains(name) {
            return Ok(());
        }
        let may_be_needed =
            needed_networks(&store.view(), node).is_none_or(|needed| needed.keys().any(is_same_network));
        if may_be_needed {
            return Ok(());
        }
        if let Some(found) = self.engine().network(name).await? {
            let belongs_to_cluster = found.labels.get(label::CLUSTER_ID) == Some(&cluster.cluster_id);
            let belongs_to_network = scope.is_none_or(|scope| request::belongs_to(&found, cluster, scope));
            if belongs_to_cluster && belongs_to_network {
                self.engine().remove_network(&found.id).await?;
            }
        }
        if let Some((allocator, scope)) = self.shared.options.allocator.as_ref().zip(scope) {
            let change = Change::Free(scope.engine_name());
            return allocator.request(&**store, change, (&[], &[])).await.map_err(NetworkError::NotReady);
        }
        while let Some(transaction) = scope.and_then(|scope| self.addresses(&store.view(), cluster).free(scope)) {
            commit(store, transaction).await.map_err(|error| NetworkError::NotReady(error.user_error()))?;
        }
        Ok(())
    }

    /// Removes the bridges that belong to neither a subnet record nor a Docker network.
    pub(super) async fn remove_orphaned_bridges(&self) -> Result<(), NetworkError> {
        if !self.uses_host_engine {
            return Ok(());
        }
        let mut bridges = run_blocking(orphans::routed_bridges).await?;
        // A subnet is recorded before its bridge is created, so the current cluster state includes networks that Docker
        // does not list yet.
        for subnet in self.shared.options.store.view().on_node::<Subnet>(self.shared.options.node) {
            bridges.remove(&subnet.scope.bridge_name());
        }
        if bridges.is_empty() {
            return Ok(());
        }
        let networks = self.engine().all_networks().await?;
        bridges.retain(|bridge| !networks.iter().any(|network| request::has_bridge(network, bridge)));
        run_blocking(move || orphans::delete(&bridges)).await
    }
}

async fn run_blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, NetworkError> {
    let result = tokio::task::spawn_blocking(call).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    result.map_err(|error| BridgeError::OrphanedBridges(error).into())
}
