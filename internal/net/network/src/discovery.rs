//! Exposes this node's networking to `jaco_runtime`, which runs the containers, and to the rest of the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use jaco_runtime::engine::Container;
use jaco_runtime::{Addressing, NetworkError, NetworkStatus, Networks};
use jaco_state::{BoxFuture, WatchFrom};
use jaco_task::Supervisor;
use jaco_types::{DeploymentSpec, Egress, Forwarding, NodeId, PublishedPort, ReplicaDesired, UserError};
use tokio::sync::watch;

use crate::bridges::{Bridges, replica_networks};
use crate::callers::{self, Callers};
use crate::error::{BridgeError, MeshError};
use crate::firewall::conntrack;
use crate::helper::{Outcome, Request, Task};
use crate::host::Host;
use crate::local::{LocalContainer, ipv6_address};
use crate::mesh::DeviceKind;
use crate::probe::{self, Path};
use crate::redirector::Redirector;
use crate::sandboxes::{self, SandboxNetwork};
use crate::shared::{Options, Shared};

/// Maximum number of nodes whose throughput [`Discovery::check_mesh`] measures, one at a time.
const MAX_SPEED_TESTS: usize = 32;
/// How long to wait for this node's copy of the cluster state to show that a stopping container no longer receives
/// traffic. Without a leader, the wait always times out.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);
const CONNECTION_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The networking subsystem of this node.
pub struct Discovery {
    shared: Arc<Shared>,
    host: Arc<Host>,
    bridges: Arc<Bridges>,
    redirector: Arc<Redirector>,
    /// Serializes mesh checks, because each one puts load on the links.
    check_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while sandbox bridges are created or removed.
    sandbox_bridges: tokio::sync::Mutex<()>,
}

/// The result of a mesh check.
#[derive(Debug, Clone)]
pub struct MeshCheck {
    /// The WireGuard implementation, or `None` while there is no device.
    pub device: Option<DeviceKind>,
    /// The nodes that responded.
    pub responded: BTreeMap<NodeId, PeerCheck>,
}

/// The measured mesh path to one node.
#[derive(Debug, Clone, Copy)]
pub struct PeerCheck {
    /// The MTU and round-trip time.
    pub path: Path,
    /// A lower bound on the throughput, if it was measured.
    pub bits_per_second: Option<u64>,
}

impl Discovery {
    /// Returns the network for sandboxes with this egress policy, after its firewall rules have been applied.
    pub async fn sandbox_network(&self, egress: &Egress) -> Result<SandboxNetwork, UserError> {
        let _guard = self.sandbox_bridges.lock().await;
        let network = sandboxes::ensure(&self.shared, &self.shared.options.store.view(), egress).await?;
        self.host.sync().await?;
        Ok(network)
    }

    /// Removes the sandbox networks that have no containers, except those for the egress policies in `keep`.
    pub async fn remove_sandbox_networks(&self, keep: &BTreeSet<Egress>) -> Result<(), UserError> {
        let _guard = self.sandbox_bridges.lock().await;
        Ok(sandboxes::remove_unused(&self.shared, &self.shared.options.store.view(), keep).await?)
    }

    /// Creates the components. Nothing runs until [`Discovery::spawn`] is called.
    pub fn new(options: Options) -> Self {
        let shared = Arc::new(Shared::new(options));
        let host = Arc::new(Host::new(Arc::clone(&shared)));
        let bridges = Arc::new(Bridges::new(Arc::clone(&shared)));
        let redirector = Arc::new(Redirector::new(Arc::clone(&shared), host.names.subscribe()));
        Discovery { shared, host, bridges, redirector, check_lock: Arc::default(), sandbox_bridges: Default::default() }
    }

    /// Starts the control loops, under names that match [`crate::NETWORK_LOOPS`].
    pub fn spawn(&self, supervisor: &Supervisor) {
        crate::loops::spawn(supervisor, &self.shared, &self.host, &self.bridges, &self.redirector);
    }

    /// Stops routing traffic from this node to a container that is about to stop, wherever it runs. Returns once no DNS
    /// name, kernel-forwarded port or cached address on this node points to it.
    pub async fn withdraw(&self, container: &str) {
        let store = &self.shared.options.store;
        let mut watcher = store.watch(WatchFrom::Now);
        let removed_from_dns =
            async { while callers::is_in_dns(&store.view(), container) && watcher.next().await.is_some() {} };
        let _elapsed = tokio::time::timeout(WITHDRAWAL_TIMEOUT, removed_from_dns).await;
        // The control loops report any failures.
        if self.host.sync().await.is_ok() {
            drop(self.redirector.apply().await);
        }
    }

    /// Waits until the kernel forwards no connection to a withdrawn container on this node, or until the timeout.
    pub async fn await_direct_clients(&self, container: &str, timeout: Duration) {
        let view = self.shared.options.store.view();
        let Some(found) = self.shared.local.borrow().containers().find(|found| found.id == container).cloned() else {
            return;
        };
        let is_direct = |port: &PublishedPort| port.binding.forwarding != Forwarding::Proxy;
        let Some((spec, service)) = found.spec(&view).filter(|(_, service)| service.ports.iter().any(is_direct)) else {
            return;
        };
        let ipv6 = spec.networks_of(service).into_iter().filter_map(|network| {
            let ipv4 = (*found.addresses.get(&network.scope.engine_name())?)?;
            ipv6_address(&view, self.shared.options.node, &network, ipv4)
        });
        let addresses: Arc<[_]> = found.addresses.values().flatten().map(|ipv4| (*ipv4).into()).chain(ipv6).collect();
        let drained = async {
            // conntrack events would need a subscription for every flow on the host.
            let mut polls = tokio::time::interval(CONNECTION_POLL_INTERVAL);
            loop {
                polls.tick().await;
                let addresses = Arc::clone(&addresses);
                let check = tokio::task::spawn_blocking(move || conntrack::has_connections_to(&addresses));
                if !matches!(check.await, Ok(Ok(true))) {
                    return;
                }
            }
        };
        let _elapsed = tokio::time::timeout(timeout, drained).await;
    }

    /// Waits briefly for other containers to close their connections to a container on this node that is about to stop.
    pub async fn await_callers(&self, container: &str) {
        let view = self.shared.options.store.view();
        let found = self.shared.local.borrow().containers().find(|found| found.id == container).cloned();
        let Some(cluster) = view.cluster() else { return };
        let Some(callers) = found.and_then(|found| Callers::of(&view, &found)) else { return };
        let cluster_id = cluster.cluster_id.clone();
        let container = container.to_owned();
        let request = Request::InContainer { cluster_id, container, last_namespace: None, task: Task::Await(callers) };
        if let Err(error) = self.shared.helper.call(request).await {
            tracing::debug!(
                reason = error.to_string(),
                "cannot check a container's open connections; stopping it anyway"
            );
        }
    }

    /// Stops the userspace WireGuard device, which outlives the control loops so that in-flight requests can finish.
    /// Blocks briefly.
    pub fn close(&self) {
        self.host.close();
    }

    /// Measures the mesh path to every other node. `quick` skips the throughput test.
    pub async fn check_mesh(&self, quick: bool) -> Result<MeshCheck, UserError> {
        let host = Arc::clone(&self.host);
        let guard = Arc::clone(&self.check_lock).lock_owned().await;
        let check = move || -> std::io::Result<MeshCheck> {
            let _guard = guard;
            let peers = host.peers.borrow().clone();
            let paths = probe::measure(&peers)?;
            let mut responded = BTreeMap::new();
            for (peer, path) in peers.iter().filter_map(|peer| Some((peer, *paths.get(&peer.address)?))) {
                let bits_per_second = (!quick && responded.len() < MAX_SPEED_TESTS)
                    .then(|| probe::measure_throughput(peer.address, path.mtu))
                    .transpose()?;
                responded.insert(peer.node, PeerCheck { path, bits_per_second });
            }
            Ok(MeshCheck { device: host.device(), responded })
        };
        let checked = tokio::task::spawn_blocking(check).await.unwrap_or_else(|error| Err(error.into()));
        Ok(checked.map_err(MeshError::Check)?)
    }

    /// Tests connectivity from the network namespace of a container on this node: connects to a TCP port, or pings if
    /// there is no port.
    pub async fn try_connection(
        &self,
        container: String,
        address: Ipv4Addr,
        port: Option<u16>,
    ) -> Result<Outcome, UserError> {
        let cluster_id =
            self.shared.options.store.view().cluster().map(|cluster| cluster.cluster_id.clone()).unwrap_or_default();
        let request =
            Request::InContainer { cluster_id, container, last_namespace: None, task: Task::Try { address, port } };
        Ok(self.shared.helper.call(request).await?)
    }
}

impl Networks for Discovery {
    fn prepare<'a>(
        &'a self,
        replica: &'a ReplicaDesired,
        spec: &'a DeploymentSpec,
    ) -> BoxFuture<'a, Result<(), NetworkError>> {
        Box::pin(async move {
            let store = &self.shared.options.store;
            let view = store.view();
            let (Some(cluster), Some(networks), Some(service)) =
                (view.cluster(), replica_networks(&view, replica), spec.services.get(&replica.service))
            else {
                return Err(BridgeError::RevisionGone.into());
            };
            for (scope, settings) in &networks {
                // Generation 0 identifies a one-off container (`jaco run`).
                if replica.generation == 0 {
                    self.bridges.keep_for_one_off(scope);
                }
                self.bridges.ensure(cluster, scope, settings, None).await?;
            }
            self.bridges.assignments.files.write(&store.view(), spec, service)?;
            self.host.sync().await.map_err(|error| NetworkError::NotReady(error.into()))
        })
    }

    fn assign(&self, replica: &ReplicaDesired, spec: &DeploymentSpec) -> Result<Addressing, NetworkError> {
        Ok(self.bridges.assignments.assign(replica, spec)?)
    }

    fn sync_containers(&self, containers: &BTreeMap<String, Container>) {
        self.shared
            .set_local(|local| &mut local.containers, Some(containers.values().map(LocalContainer::from).collect()));
        self.bridges.assignments.release_fulfilled_reservations();
    }

    fn status(&self) -> watch::Receiver<Option<NetworkStatus>> {
        self.shared.status.subscribe()
    }
}
