//! Prevents a host from running anything while it may be a clone of a node, or a node restored from a snapshot.

use std::time::Duration;

use jaco_consensus::{SelfCheck, StartupAction};
use jaco_runtime::DockerEngine;
use tokio::sync::watch;

use crate::config::Config;

/// The retry delay while Docker is not responding.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A check that takes longer than this is logged.
const SLOW_CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The results of the check whether this host is a clone or was restored from a snapshot.
pub(crate) type Checks = watch::Receiver<SelfCheck>;

/// Waits for a result that satisfies `is_wanted`. Never returns if the store is gone.
pub(crate) async fn until(checks: &mut Checks, is_wanted: impl Fn(&SelfCheck) -> bool) -> SelfCheck {
    let found = checks.wait_for(is_wanted).await.map(|check| check.clone());
    match found {
        Ok(check) => check,
        Err(_closed) => std::future::pending().await,
    }
}

/// Waits until the node may run containers, and returns the result at that point. Never returns if the first result is
/// that the host is a clone. Returns `None` if the host first looks restored from a snapshot, and turns out to be a
/// clone while it catches up.
pub(crate) async fn until_cleared(checks: &mut Checks, config: &Config, cluster_id: &str) -> Option<SelfCheck> {
    let is_finished = |check: &SelfCheck| check.startup_action().is_some();
    if tokio::time::timeout(SLOW_CHECK_TIMEOUT, until(checks, is_finished)).await.is_err() {
        tracing::warn!("this node has {}", jaco_api::UNCONFIRMED_MESSAGE);
    }
    match until(checks, is_finished).await.startup_action()? {
        StartupAction::StopPermanently { original } => {
            tracing::error!("{}", jaco_api::clone_error(&original).message);
            stop_containers(config, cluster_id).await;
            // Remove the kernel's WireGuard interface. It outlives the daemon, and would attract the node's traffic to
            // this host.
            if let Err(error) = jaco_network::remove_from_host(config.engine(), config.helper_socket()).await {
                tracing::warn!(%error, "cannot remove the mesh from this clone; run `jacod clean-network` to remove it");
            }
            std::future::pending().await
        }
        StartupAction::StopUntilCaughtUp => {
            tracing::warn!(
                "this node was restored from a snapshot; it starts no containers until its cluster state is up to date"
            );
            stop_containers(config, cluster_id).await;
            let check = until(checks, |check| *check != SelfCheck::Restored).await;
            (check == SelfCheck::CaughtUp).then_some(check)
        }
        StartupAction::Start => Some(SelfCheck::Passed),
    }
}

/// Stops the cluster's containers, which may have started before any other node responded. Retries until Docker has
/// stopped them.
pub(crate) async fn stop_containers(config: &Config, cluster_id: &str) {
    let engine = DockerEngine::new(config.docker_socket.display().to_string());
    while let Err(error) = jaco_runtime::stop_all(&engine, cluster_id).await {
        tracing::warn!(%error, "cannot stop all containers on this host yet; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
