//! Stops or removes all of a cluster's containers on a host that must not run them.

use std::collections::BTreeSet;

use jaco_types::label;

use crate::container::DEFAULT_GRACE_PERIOD;
use crate::engine::{Engine, EngineError};

/// Stops and removes all of a cluster's containers concurrently, each with its own grace period, and then removes its
/// networks. Volumes are kept, including anonymous ones, as is everything without the cluster's ID.
///
/// An object that no longer exists is not a failure. After a failure, the remaining objects are still removed and the
/// first error is returned. Calling it again resumes the work.
///
/// # Errors
/// Docker did not respond, or failed to remove an object.
pub async fn wipe(engine: &dyn Engine, cluster_id: &str) -> Result<(), EngineError> {
    let containers = engine.list(label::CLUSTER_ID, cluster_id).await?;
    let removals = containers.iter().map(|container| async move {
        // Without the list of anonymous volumes to keep, the removal would delete them.
        let found = engine.inspect(container).await?;
        let kept: BTreeSet<String> =
            found.iter().flat_map(|found| found.kept_volumes().into_values()).cloned().collect();
        // Ignore the result: the removal kills a process that is still running, and reports any failure.
        let _ = stop(engine, container).await;
        engine.remove(container, &kept).await
    });
    let mut first_error = Ok(());
    for removed in futures_util::future::join_all(removals).await {
        keep_first_error(&mut first_error, removed);
    }
    for label in [label::CLUSTER_ID, label::SANDBOX_CLUSTER_ID] {
        for network in engine.networks(label, cluster_id).await? {
            keep_first_error(&mut first_error, engine.remove_network(&network.id).await);
        }
    }
    first_error
}

/// Stops all of a cluster's containers concurrently, each with its own grace period. The containers and their anonymous
/// volumes are kept.
///
/// # Errors
/// Docker did not respond, or failed to stop a container.
pub async fn stop_all(engine: &dyn Engine, cluster_id: &str) -> Result<(), EngineError> {
    let containers = engine.list(label::CLUSTER_ID, cluster_id).await?;
    let mut first_error = Ok(());
    for stopped in futures_util::future::join_all(containers.iter().map(|container| stop(engine, container))).await {
        keep_first_error(&mut first_error, stopped);
    }
    first_error
}

async fn stop(engine: &dyn Engine, container: &str) -> Result<(), EngineError> {
    let found = engine.inspect(container).await.ok().flatten();
    engine.stop(container, found.and_then(|found| found.stop_grace).unwrap_or(DEFAULT_GRACE_PERIOD)).await
}

fn keep_first_error(first_error: &mut Result<(), EngineError>, result: Result<(), EngineError>) {
    match result {
        Err(error) if !error.is_not_found() && first_error.is_ok() => *first_error = Err(error),
        Ok(()) | Err(_) => {}
    }
}

#[cfg(test)]
mod tests;
