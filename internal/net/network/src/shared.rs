//! Defines the options and the state that the control loops share.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_runtime::{Engine, NetworkProblem, NetworkStatus};
use jaco_state::Store;
use jaco_types::{NodeId, PingResults, UnavailablePorts};
use tokio::sync::watch;

use crate::dns::link::ResolverLink;
use crate::helper::Helper;
use crate::local::LocalState;
use crate::replace::replace;

/// The dependencies and settings of a node's networking.
pub struct Options {
    /// The Docker client.
    pub engine: Arc<dyn Engine>,
    /// The cluster state.
    pub store: Arc<dyn Store>,
    /// This node's ID.
    pub node: NodeId,
    /// The daemon's data directory, which holds the WireGuard key, the containers' `resolv.conf` files and their
    /// resolved addresses.
    pub data_dir: PathBuf,
    /// The network helper's socket.
    pub helper_socket: PathBuf,
    /// The mesh UDP port.
    pub mesh_port: u16,
    /// Whether the userspace device uses segmentation offload.
    pub mesh_offload: bool,
    /// Whether published ports are open over IPv6; `None` uses the cluster's default.
    pub serves_ipv6: Option<bool>,
    /// The port on which the resolver listens.
    pub dns_port: u16,
    /// Binds that port for the resolver, unless it is bound already.
    pub bind_dns: Box<dyn Fn() -> io::Result<()> + Send + Sync>,
    /// The connection to the resolver.
    pub resolver: ResolverLink,
    /// Published ports that another process is using.
    pub unavailable_ports: watch::Receiver<UnavailablePorts>,
    /// Receives the results of the mesh pings.
    pub pings: watch::Sender<PingResults>,
    /// On a worker: the leader, which writes its address records.
    pub allocator: Option<Arc<dyn crate::allocator::AddressAllocator>>,
}

pub(crate) struct Shared {
    pub(crate) options: Options,
    pub(crate) helper: Helper,
    pub(crate) local: watch::Sender<LocalState>,
    pub(crate) status: watch::Sender<Option<NetworkStatus>>,
    /// Set after the first attempt to add the accept rules, until which Docker's own chain drops the mesh's packets.
    pub(crate) has_tried_accept_rules: AtomicBool,
}

impl Shared {
    pub(crate) fn new(options: Options) -> Self {
        let helper = Helper { socket: options.helper_socket.clone(), engine: Arc::clone(&options.engine) };
        let local = watch::Sender::new(LocalState { serves_ipv6: options.serves_ipv6, ..LocalState::default() });
        let (status, has_tried_accept_rules) = Default::default();
        Shared { options, helper, local, status, has_tried_accept_rules }
    }

    pub(crate) fn key_file(&self) -> PathBuf {
        self.options.data_dir.join("wg/private.key")
    }

    /// Updates one field of the local state. The control loops are woken only if the value changed.
    pub(crate) fn set_local<T: PartialEq>(&self, field: impl FnOnce(&mut LocalState) -> &mut T, value: T) {
        self.local.send_if_modified(|local| replace(field(local), value));
    }

    /// Reports or clears a problem. Reports are dropped until the first result of applying the firewall
    /// (`NetworkProblem::Isolation`) is reported, because the status is unknown before that.
    pub(crate) fn report(&self, problem: NetworkProblem, reason: Option<&str>) {
        self.status.send_if_modified(|status| {
            let first = (problem == NetworkProblem::Isolation).then(NetworkStatus::default);
            let Some(mut next) = status.clone().or(first) else { return false };
            match reason {
                Some(reason) => next.problems.insert(problem, reason.to_owned()),
                None => next.problems.remove(&problem),
            };
            replace(status, Some(next))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestCluster;

    #[test]
    fn status_is_unknown_until_isolation_is_reported_and_ignores_duplicates() {
        let dir = tempfile::tempdir().unwrap();
        let shared = Shared::new(TestCluster::new(1, "10.244.0.0/16").options(1, dir.path()));
        let mut status = shared.status.subscribe();
        let mut report = |problem, reason| {
            shared.report(problem, reason);
            (status.has_changed().unwrap(), status.borrow_and_update().as_ref().map(|status| status.problems.len()))
        };
        assert_eq!(report(NetworkProblem::Mesh, Some("early")), (false, None));
        assert_eq!(report(NetworkProblem::Isolation, None), (true, Some(0)));
        assert_eq!(report(NetworkProblem::Mesh, Some("down")), (true, Some(1)));
        assert_eq!(report(NetworkProblem::Mesh, Some("down")), (false, Some(1)));
        assert_eq!(report(NetworkProblem::Mesh, None), (true, Some(0)));
    }
}
