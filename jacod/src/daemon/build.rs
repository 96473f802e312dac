//! Builds the components of one cycle (one run of the daemon between membership changes) in stages, each of which
//! depends only on earlier stages.

mod api;
mod base;
mod cluster;
mod frontend;
mod monitoring;
mod node;

use std::sync::Arc;

use self::base::Membership;
use self::node::NodeParts;
use super::cycle::Cycle;
use super::parts::Parts;
use super::process::Process;
use crate::floating_ips::LocalHost;
use crate::metrics::CommitLatency;
use crate::trust::Trust;

/// Connects to the data plane, opens the store, and wires up all other components.
pub(super) async fn build(process: &Process) -> anyhow::Result<Cycle> {
    let config = process.config.clone();
    let node_id = jaco_identity::load_or_create_node_id(&config.data_dir, rand::random())?;
    let trust = Trust::load(&config.data_dir)?;
    let frontend = frontend::start(process, node_id, trust.as_ref()).await?;

    let membership = trust.map(|trust| Membership::new(node_id, trust)).transpose()?;
    let commits = CommitLatency::new();
    let base = base::open(config, node_id, membership.as_ref(), &commits).await?;
    let node = node::build(base, frontend, membership.as_ref(), &process.sockets)?;

    // The problem detector depends on the sandboxes, and the alerts depend on the detector, so the detector is built
    // between the two.
    let sandboxes = membership.as_ref().map(|membership| cluster::sandboxes(&node, membership)).transpose()?;
    let monitoring = monitoring::build(&node, sandboxes.clone(), commits);
    let host = LocalHost { sockets: Arc::clone(&process.sockets), data_plane: Arc::clone(&node.frontend.data_plane) };
    let cluster = match membership.zip(sandboxes) {
        Some((membership, sandboxes)) => {
            Some(cluster::build(&node, membership, sandboxes, &monitoring.detector, host)?)
        }
        None => None,
    };

    let NodeParts { base, frontend, data, workload, control_plane } = node;
    let control_socket = process.control.try_clone()?;
    let listeners = process.listeners.try_clone()?;
    let parts = Parts { base, control_plane, workload, data, frontend, monitoring, cluster, control_socket, listeners };
    let api = api::build(&parts, &process.logging);
    Ok(Cycle { parts, api })
}
