//! Implements `jacod recover`, which makes this node the only member of its cluster after a permanent quorum loss.
//!
//! The node gives the cluster a new incarnation ID. The old nodes still have the previous ID, so they are rejected
//! until they rejoin. The daemon must be stopped.

use std::path::PathBuf;

use jaco_controlplane::Recovery;
use jaco_state::{Clock, SystemClock};
use jaco_types::{ErrorCode, UserError};
use serde::Serialize;

use crate::config::Config;

/// Printed before the recovery, and as the reason why `--yes` is required.
const WARNING: &str = "this node becomes the only member of the cluster: anything that only the other nodes have is \
                       lost, and those nodes are rejected until they rejoin; if they are still running, they and this \
                       node continue as separate clusters";

/// The flags of `jacod recover`.
#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArguments {
    /// Confirm that the quorum is permanently lost.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Confirm that all other nodes are off, so exclusive replicas may start.
    ///
    /// The other nodes must stay off until they rejoin the cluster.
    #[arg(long)]
    pub(crate) old_nodes_are_off: bool,
    /// Print the result or error to stdout as one JSON object.
    #[arg(long, hide = true)]
    pub(crate) json: bool,
}

/// A recovered cluster.
#[derive(Debug, Serialize)]
pub(crate) struct Recovered {
    data_dir: PathBuf,
    cluster_id: String,
    /// This node's last Raft log index before the recovery.
    state_index: u64,
    hostname: String,
    /// The hostnames of the other nodes that were members before the recovery.
    old_nodes: Vec<String>,
}

impl std::fmt::Display for Recovered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Recovered { data_dir, cluster_id, state_index, hostname, old_nodes } = self;
        let old = if old_nodes.is_empty() { "none".to_owned() } else { old_nodes.join(", ") };
        write!(f, "recovered cluster {cluster_id} at index {state_index} in {} on {hostname}", data_dir.display())?;
        write!(f, "\nnodes that must rejoin with an empty data directory: {old}")?;
        write!(f, "\nnext: systemctl start jaco")
    }
}

/// Recovers the cluster. Blocks.
///
/// # Errors
/// Returns `usage` without `--yes`, and the errors of [`Recovery::run`].
pub(crate) fn run(arguments: &RecoverArguments, config: &Config) -> Result<Recovered, UserError> {
    if !arguments.yes {
        return Err(UserError::new(ErrorCode::Usage, format!("{WARNING}; pass --yes to confirm")));
    }
    let recovery = Recovery {
        data_dir: &config.data_dir,
        feature_level: config.feature_level,
        now_ms: SystemClock::new().now_ms(),
        old_nodes_are_off: arguments.old_nodes_are_off,
    };
    let recovered = recovery.run(|| {
        if !arguments.json {
            crate::report(&format!("Warning: {WARNING}"));
        }
    })?;
    Ok(Recovered {
        data_dir: config.data_dir.clone(),
        cluster_id: recovered.cluster_id,
        state_index: recovered.state_index,
        hostname: recovered.hostname.to_string(),
        old_nodes: recovered.old_nodes.iter().map(ToString::to_string).collect(),
    })
}
