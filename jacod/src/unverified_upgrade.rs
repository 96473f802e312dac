//! Prevents a late rollback of an upgrade whose process was killed during the health check.
//!
//! The upgrade leaves a marker, which makes the next start of the unit restore the previous release. Ten minutes later,
//! the leader releases the abandoned upgrade lock and may raise the feature level, which that release cannot read.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

/// Longer than the post-upgrade health check.
const VERIFIED_AFTER: Duration = Duration::from_secs(120);

/// Removes the marker once this daemon has run long enough. A marker that appears later belongs to the next upgrade.
pub(crate) async fn expire(marker: &Path) -> Infallible {
    if marker.is_dir() {
        tokio::time::sleep(VERIFIED_AFTER).await;
        if std::fs::remove_dir(marker).is_ok() {
            tracing::warn!("the upgrade process exited during its health check; keeping this version");
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_marker_that_predates_the_daemon_expires() {
        let directory = tempfile::tempdir().unwrap();
        let marker = directory.path().join("marker");
        let mut old_daemon = Box::pin(expire(&marker));
        timeout(Duration::from_secs(1), &mut old_daemon).await.unwrap_err();
        std::fs::create_dir(&marker).unwrap();
        timeout(VERIFIED_AFTER * 2, old_daemon).await.unwrap_err();
        timeout(VERIFIED_AFTER / 2, expire(&marker)).await.unwrap_err();
        assert!(marker.exists());
        timeout(VERIFIED_AFTER * 2, expire(&marker)).await.unwrap_err();
        assert!(!marker.exists());
    }
}
