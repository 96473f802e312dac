//! Reads a container's cluster, replica and epoch (the fencing token of an exclusive replica) from its labels.

use jaco_state::Store;
use jaco_types::{ReplicaId, label};

use crate::engine::{Container, Engine, EngineError};

/// Whether the container exists and is labeled with this cluster's ID.
pub(crate) async fn belongs_to_cluster(
    engine: &dyn Engine,
    store: &dyn Store,
    container: &str,
) -> Result<bool, EngineError> {
    let Some(cluster_id) = store.view().cluster().map(|cluster| cluster.cluster_id.clone()) else { return Ok(false) };
    let found = engine.inspect(container).await?;
    Ok(found.is_some_and(|found| found.label(label::CLUSTER_ID) == cluster_id))
}

/// Returns the replica that a container belongs to.
pub(crate) fn replica_of(container: &Container) -> Option<ReplicaId> {
    ReplicaId::new(container.label(label::REPLICA_ID)).ok()
}

/// Returns the epoch in which an exclusive container was created, or `None` for any other container.
pub(crate) fn epoch_of(container: &Container) -> Option<&str> {
    container.labels.get(label::EPOCH).map(String::as_str)
}
