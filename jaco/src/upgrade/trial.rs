//! Restarts the daemon through systemd, and judges whether it works.

use std::io;
use std::time::Duration;

use jaco_client::{Deadline, FAILED_STATUS};
use jaco_proto::v1::{ClusterStatusRequest, NodeState, NodeStatusRequest};
use jaco_types::UserError;
use tokio::process::Command;
use tokio::time::Instant;

use crate::invocation::Invocation;
use crate::programs;
use crate::systemd::{UNIT, property, systemctl};

/// Time in which the new daemon must have passed its trial.
const TRIAL: Duration = Duration::from_secs(60);
/// Time for which it must work without a break. The store still has the state that its predecessor reported, and the leader needs 3 s to
/// notice a silence.
const STEADY: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The answers of this node's daemon about itself.
pub(super) struct DaemonStatus {
    pub(super) version: String,
    /// That of its cluster, if it has one.
    pub(super) feature_level: Option<u32>,
    /// It has a majority, and the cluster lists it with this version as a node that works.
    is_ready: bool,
}

impl DaemonStatus {
    /// `None`, with a warning, for a daemon that does not answer. The upgrade may be what repairs it.
    pub(super) async fn ask_patiently(invocation: &Invocation<'_>) -> Option<DaemonStatus> {
        let deadline = Deadline::after(CALL_LIMIT);
        loop {
            match DaemonStatus::ask(invocation).await {
                Ok(status) => return Some(status),
                Err(_) if !deadline.has_passed() => tokio::time::sleep(PAUSE).await,
                Err(error) => {
                    invocation.warn(&format!("going on without the cluster's turn: {}", error.message));
                    return None;
                }
            }
        }
    }

    pub(super) async fn ask(invocation: &Invocation<'_>) -> Result<DaemonStatus, UserError> {
        let client = invocation.connect_locally().await?;
        let own = client.node_status(NodeStatusRequest::default(), Deadline::after(CALL_LIMIT)).await?;
        let cluster = client.cluster_status(ClusterStatusRequest {}, Deadline::after(CALL_LIMIT)).await?;
        // The leader writes the version into the node's record, and so shows that it hears this very daemon.
        // No record has the name of a machine that was renamed after its join.
        let mut records = cluster.nodes.iter().filter(|node| node.hostname == own.hostname);
        let is_listed = records.all(|node| node.version == own.version);
        Ok(DaemonStatus {
            is_ready: cluster.quorum && is_listed && works(own.status()),
            feature_level: cluster.initialized.then_some(cluster.feature_level),
            version: own.version,
        })
    }
}

/// Whether a node in this state is heard and runs its containers.
pub fn works(state: NodeState) -> bool {
    match state {
        NodeState::Ready | NodeState::Draining | NodeState::DrainTimeout => true,
        NodeState::Unspecified
        | NodeState::Joining
        | NodeState::IsolationUnavailable
        | NodeState::Unreachable
        | NodeState::Down => false,
    }
}

/// Restarts the daemon, and waits until it works as well as the one `before`. The error is the reason why it does not.
pub(super) async fn restart_and_watch(
    invocation: &Invocation<'_>,
    version: &str,
    before: Option<&DaemonStatus>,
) -> Result<(), String> {
    let mut lacks = "it does not answer".to_owned();
    let trial = async {
        if restart().await.is_err() {
            return Err(cause().await);
        }
        let (process, mut steady_since) = (property(UNIT, "InvocationID").await, Instant::now());
        while steady_since.elapsed() < STEADY {
            tokio::time::sleep(PAUSE).await;
            if property(UNIT, "ActiveState").await != "active" || property(UNIT, "InvocationID").await != process {
                return Err(cause().await);
            }
            lacks = match DaemonStatus::ask(invocation).await {
                Ok(daemon) if daemon.version != version => {
                    return Err(format!("{UNIT} runs another jacod, {}", daemon.version));
                }
                Ok(daemon) if daemon.is_ready || !before.is_some_and(|before| before.is_ready) => continue,
                Ok(_) => "its node is not ready".to_owned(),
                Err(error) => error.message,
            };
            steady_since = Instant::now();
        }
        Ok(())
    };
    if let Ok(judged) = tokio::time::timeout(TRIAL, trial).await {
        return judged;
    }
    // A daemon that hangs would also hold up its own stop.
    systemctl(&["kill", "--signal=KILL", "--kill-who=main", UNIT]).await.ok();
    Err(format!("after {} s {lacks}", TRIAL.as_secs()))
}

/// Starts the daemon that has come back. Returns the version that it reports.
pub(super) async fn restart_previous(invocation: &Invocation<'_>) -> io::Result<String> {
    // The first try may meet a start of the broken daemon that systemd has begun by itself.
    if restart().await.is_err() && restart().await.is_err() {
        return Err(io::Error::other(cause().await));
    }
    DaemonStatus::ask(invocation).await.map(|daemon| daemon.version).map_err(|error| io::Error::other(error.message))
}

/// A restart keeps the sockets that systemd holds for the daemon; a stop and a start would close them.
async fn restart() -> io::Result<()> {
    systemctl(&["daemon-reload"]).await?;
    programs::output(Command::new("systemctl").args(["restart", UNIT]), TRIAL).await.map(drop)
}

/// The reason that a failed daemon has left with systemd.
async fn cause() -> String {
    let status = property(UNIT, "StatusText").await;
    status.strip_prefix(FAILED_STATUS).unwrap_or("its process has ended").to_owned()
}
