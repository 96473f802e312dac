//! Upgrades the nodes of a cluster one at a time, with the leader last.
//!
//! Each node checks its own upgrade and rolls back on its own, so a cluster upgrade can be interrupted and restarted: a
//! node that already runs the release responds immediately.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{
    ClusterStatusRequest, ClusterStatusResponse, GetUpgradeRequest, RequestUpgradeRequest, Upgrade, UpgradeOutcome,
};
use jaco_types::{ErrorCode, UpgradeState, UserError};

use crate::error::ClusterError;
use crate::status::is_operational;

/// How long to wait for all nodes to be ready.
const READY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The API calls that a cluster upgrade makes.
pub trait Cluster {
    /// Returns the nodes and the leader.
    fn members(&self) -> impl Future<Output = Result<ClusterStatusResponse, UserError>>;

    /// Asks a node to upgrade itself.
    fn request(&self, request: RequestUpgradeRequest) -> impl Future<Output = Result<(), UserError>>;

    /// Returns the latest upgrade of any node.
    fn latest_upgrade(&self) -> impl Future<Output = Result<Option<Upgrade>, UserError>>;
}

impl Cluster for Client {
    async fn members(&self) -> Result<ClusterStatusResponse, UserError> {
        self.cluster_status(ClusterStatusRequest {}, Deadline::after(READ_TIMEOUT)).await
    }

    async fn request(&self, request: RequestUpgradeRequest) -> Result<(), UserError> {
        self.request_upgrade(request, Deadline::after(WRITE_TIMEOUT)).await.map(drop)
    }

    async fn latest_upgrade(&self) -> Result<Option<Upgrade>, UserError> {
        Ok(self.get_upgrade(GetUpgradeRequest {}, Deadline::after(READ_TIMEOUT)).await?.upgrade)
    }
}

/// A rolling upgrade of all nodes. Call [`ClusterUpgrade::upgrade`] for each [`ClusterUpgrade::next_node`].
pub struct ClusterUpgrade<'a, C> {
    cluster: &'a C,
    url: &'a str,
    allow_downgrade: bool,
    /// The nodes that already run the release.
    done: BTreeSet<String>,
}

impl<'a, C: Cluster> ClusterUpgrade<'a, C> {
    /// Creates a cluster upgrade. `url` points to the release directory or to its tarball.
    pub fn new(cluster: &'a C, url: &'a str, allow_downgrade: bool) -> Self {
        ClusterUpgrade { cluster, url, allow_downgrade, done: BTreeSet::new() }
    }

    /// Waits until all nodes are ready, and returns the next one to upgrade. The leader comes last, so that the cluster
    /// needs only one election.
    ///
    /// # Errors
    /// See [`wait_until_all_ready`].
    pub async fn next_node(&self) -> Result<Option<String>, ClusterError> {
        let members = wait_until_all_ready(self.cluster, READY_TIMEOUT).await?;
        let is_leader = |hostname: &String| members.leader.as_ref() == Some(hostname);
        let remaining =
            members.nodes.iter().map(|node| &node.hostname).filter(|hostname| !self.done.contains(*hostname));
        Ok(remaining.min_by_key(|hostname| (is_leader(hostname), *hostname)).cloned())
    }

    /// Asks a node to upgrade itself, and waits for its result. Calls `on_wait` before each poll interval.
    ///
    /// # Errors
    /// [`ClusterError::AtNode`].
    pub async fn upgrade(
        &mut self,
        hostname: &str,
        deadline: Deadline,
        on_wait: impl FnMut(),
    ) -> Result<UpgradeOutcome, ClusterError> {
        let outcome = self.request_and_wait(hostname, deadline, on_wait).await.map_err(|cause| {
            let is_first = self.done.is_empty();
            ClusterError::AtNode { hostname: hostname.to_owned(), is_first, cause: Box::new(cause) }
        })?;
        self.done.insert(hostname.to_owned());
        Ok(outcome)
    }

    async fn request_and_wait(
        &self,
        hostname: &str,
        deadline: Deadline,
        mut on_wait: impl FnMut(),
    ) -> Result<UpgradeOutcome, ClusterError> {
        let id = rand::random();
        let request = RequestUpgradeRequest {
            id,
            hostname: hostname.to_owned(),
            url: self.url.to_owned(),
            allow_downgrade: self.allow_downgrade,
        };
        self.cluster.request(request).await?;
        while !deadline.has_passed() {
            on_wait();
            tokio::time::sleep(POLL_INTERVAL).await;
            let upgrade = match self.cluster.latest_upgrade().await {
                Ok(Some(upgrade)) if upgrade.id == id => upgrade,
                Ok(Some(_) | None) => return Err(ClusterError::Superseded),
                // The node that serves these calls also restarts when it is upgraded.
                Err(error) if error.code.retryable() || error.code == ErrorCode::Internal => continue,
                Err(error) => return Err(error.into()),
            };
            let outcome = upgrade.outcome.unwrap_or_default();
            match UpgradeState::parse(&upgrade.state) {
                Some(UpgradeState::Succeeded) => return Ok(outcome),
                Some(UpgradeState::Failed) => return Err(reported_failure(outcome).into()),
                Some(UpgradeState::Requested | UpgradeState::Running) | None => {}
            }
        }
        Err(ClusterError::TimedOut)
    }
}

/// Converts a failed outcome to an error. A newer node may report a code that this version does not recognize.
fn reported_failure(outcome: UpgradeOutcome) -> UserError {
    UserError::new(ErrorCode::parse(&outcome.code).unwrap_or(ErrorCode::UpgradeFailed), outcome.message)
}

/// Waits until every node is ready. If one node is already unavailable, restarting another could break the quorum.
///
/// # Errors
/// [`ClusterError::NotReady`] after `timeout`, [`ClusterError::NoCluster`], or the error of the API call.
pub async fn wait_until_all_ready(
    cluster: &impl Cluster,
    timeout: Duration,
) -> Result<ClusterStatusResponse, ClusterError> {
    let deadline = Deadline::after(timeout);
    loop {
        let members = cluster.members().await?;
        if !members.initialized {
            return Err(ClusterError::NoCluster);
        }
        let Some(unready) = members.nodes.iter().find(|node| !is_operational(node.status())) else {
            return Ok(members);
        };
        if deadline.has_passed() {
            return Err(ClusterError::NotReady { hostname: unready.hostname.clone() });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
