//! Waits until the daemon is ready again after its node has created, joined or left a cluster.
//!
//! The daemon restarts all its subsystems at that point, and may be briefly unresponsive.

use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{ClusterStatusRequest, ClusterStatusResponse};
use jaco_types::{ErrorCode, UserError};

use crate::invocation::Invocation;
use crate::text::duration;

/// The delay between requests.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits until the daemon belongs to a cluster, and returns the cluster status.
///
/// Fails with `wait_timeout` at the deadline.
pub async fn until_initialized(
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<ClusterStatusResponse, UserError> {
    until(true, invocation, deadline).await
}

/// Waits until the daemon no longer belongs to a cluster.
///
/// Fails with `wait_timeout` at the deadline.
pub async fn until_uninitialized(invocation: &Invocation<'_>, deadline: Deadline) -> Result<(), UserError> {
    until(false, invocation, deadline).await.map(drop)
}

async fn until(
    initialized: bool,
    invocation: &Invocation<'_>,
    deadline: Deadline,
) -> Result<ClusterStatusResponse, UserError> {
    let goal = if initialized { "as a cluster member" } else { "without a cluster" };
    let poll = async {
        loop {
            if let Ok(client) = invocation.connect_locally().await
                && let Ok(status) =
                    client.cluster_status(ClusterStatusRequest {}, Deadline::after(REQUEST_TIMEOUT)).await
                && status.initialized == initialized
            {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    deadline.limit(poll).await.ok_or_else(|| {
        UserError::new(
            ErrorCode::WaitTimeout,
            format!(
                "the daemon did not restart {goal} within {}; check its log and `jaco cluster status`",
                duration(deadline.timeout())
            ),
        )
    })
}
