//! Measures the MTU of the way to each node, and reports nodes that the leader hears but the mesh does not reach.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use jaco_runtime::NetworkProblem;
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{Node, NodeId, NodeStatus};
use tokio::time::Instant;

use crate::error::LoopError;
use crate::host::Host;
use crate::mesh::config::Peer;
use crate::probe::{self, Path};
use crate::shared::Shared;

/// Silence after which a node is reported. By then the leader has noticed a node that is away altogether.
const PATIENCE: Duration = Duration::from_secs(6);
/// Maximum number of nodes that the report names.
const NAMED: usize = 5;

pub(super) struct Pass {
    shared: Arc<Shared>,
    host: Arc<Host>,
    silent_since: BTreeMap<NodeId, Instant>,
}

impl Pass {
    pub(super) fn new(shared: Arc<Shared>, host: Arc<Host>) -> Self {
        Pass { shared, host, silent_since: BTreeMap::new() }
    }

    /// Takes note of the ways that were measured. Fails while a node is silent, so that it is measured again soon.
    fn conclude(&mut self, peers: &[Peer], paths: &BTreeMap<Ipv4Addr, Path>) -> Result<(), LoopError> {
        let mtus = peers.iter().map(|peer| (peer.node, paths.get(&peer.address).map_or(peer.mtu, |path| path.mtu)));
        self.shared.set_local(|local| &mut local.mtus, mtus.collect());
        self.report(&peers.iter().filter(|peer| !paths.contains_key(&peer.address)).collect::<Vec<_>>());
        if self.silent_since.is_empty() { Ok(()) } else { Err(LoopError::SilentPeer) }
    }

    fn report(&mut self, unanswered: &[&Peer]) {
        let view = self.shared.options.store.view();
        let is_heard =
            |peer: &&&Peer| !view.get::<NodeStatus>(&peer.node.to_string()).is_none_or(NodeStatus::is_silent);
        let since = |node| self.silent_since.get(&node).copied().unwrap_or_else(Instant::now);
        self.silent_since = unanswered.iter().filter(is_heard).map(|peer| (peer.node, since(peer.node))).collect();
        let overdue = unanswered
            .iter()
            .filter(|peer| self.silent_since.get(&peer.node).is_some_and(|since| since.elapsed() >= PATIENCE));
        let name = |peer: &&Peer| {
            Some(format!("{} (UDP {})", view.get::<Node>(&peer.node.to_string())?.hostname, peer.endpoint))
        };
        let names = overdue.filter_map(name).take(NAMED).collect::<Vec<_>>().join(", ");
        let reason = format!(
            "no answer through the mesh from {names}; open that port between the nodes, and run `jaco doctor` there"
        );
        self.shared.report(NetworkProblem::MeshPeers, (!names.is_empty()).then_some(&reason));
    }
}

impl LoopBody for Pass {
    type Error = LoopError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), LoopError> {
        let peers = self.host.peers.borrow().clone();
        let measured = peers.clone();
        let measuring = tokio::task::spawn_blocking(move || probe::measure(&measured));
        let Some(paths) = context.shutdown.run_until_cancelled(measuring).await else { return Ok(()) };
        let paths = paths.unwrap_or_else(|error| Err(error.into())).map_err(LoopError::Probe)?;
        self.conclude(&peers, &paths)
    }
}
