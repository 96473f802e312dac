//! Cleans up a node that was removed from its cluster: removes its containers and moves its state aside.

use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_controlplane::move_aside;
use jaco_runtime::DockerEngine;

use crate::config::Config;

/// The retry delay while Docker is not responding.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// If Docker keeps failing for longer, the containers are left to the operator. A container that is slow to stop is not
/// a failure.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(60);

/// Removes the cluster's containers from this node and moves its state aside.
///
/// # Errors
/// Fails if files cannot be moved. A Docker failure is only logged, and the containers remain.
pub(crate) async fn wipe(config: &Config, cluster_id: &str, now_ms: u64) -> anyhow::Result<()> {
    // As long as a container may remain, keep the firewall rules, and the container list of `jacod guard`, which stops
    // exclusive replicas.
    if remove_containers(config, cluster_id).await {
        crate::replication::detach_all(config).await;
        if let Err(error) = crate::fencing::guard_dir(config).write(&jaco_guard::GuardSpec::default()) {
            tracing::warn!(%error, "cannot clear the lease and container list of the watchdog (`jacod guard`)");
        }
        if let Err(error) = jaco_network::remove_from_host(config.engine(), config.helper_socket()).await {
            tracing::warn!(%error, "cannot remove the cluster's firewall rules or routes; run `jacod clean-network` to remove them");
        }
    }
    // The directory does not exist if no container had secrets.
    drop(std::fs::remove_dir_all(crate::files::layout(config).secrets));
    let data_dir = config.data_dir.clone();
    let moved = tokio::task::spawn_blocking(move || move_aside(&data_dir, now_ms));
    let kept = moved.await?.context("cannot move aside the state of the cluster that this node left")?;
    if let Some(path) = kept {
        tracing::warn!(path = %path.display(), "keeping the state of the cluster that this node left for 7 days");
    }
    Ok(())
}

/// Returns whether all containers were removed. A stop signal waits for this, because a daemon that is never restarted
/// would leave them running.
async fn remove_containers(config: &Config, cluster_id: &str) -> bool {
    let engine = DockerEngine::new(config.docker_socket.display().to_string());
    let mut failing_since = None;
    while let Err(error) = jaco_runtime::wipe(&engine, cluster_id).await {
        tracing::warn!(%error, "cannot remove all containers of the cluster that this node left yet");
        if failing_since.get_or_insert_with(Instant::now).elapsed() >= REMOVAL_TIMEOUT {
            tracing::error!(
                cluster_id,
                "containers of the cluster that this node left remain; manually remove the containers labeled with \
                 this cluster ID"
            );
            return false;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    true
}
