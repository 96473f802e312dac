//! Applies the rendered network configuration to this host: DNS, firewall, WireGuard mesh and routes.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use jaco_runtime::{Engine, NetworkProblem};
use jaco_task::SharedPass;
use jaco_types::ClusterMeta;
use tokio::sync::watch;

use crate::dns::table::NameTable;
use crate::error::IsolationError;
use crate::firewall::{Attempts, Firewall, FirewallError, Policy};
use crate::helper::{ContainerRoutes, Helper, Request};
use crate::interfaces::{BRIDGE_PREFIX, MESH, host_routes};
use crate::local::ContainerInstance;
use crate::mesh::config::{MeshConfig, Peer};
use crate::mesh::{DeviceKind, Mesh};
use crate::netlink::Socket;
use crate::render::{Zones, render};
use crate::replace::replace;
use crate::shared::Shared;

/// How long [`Policy::resets_untracked`] stays enabled after a boot. No common conntrack setting expires a connection
/// sooner.
const BOOT_RESET_PERIOD: Duration = Duration::from_secs(300);

pub(crate) struct Host {
    shared: Arc<Shared>,
    drivers: Mutex<Drivers>,
    /// Lets concurrent callers of [`Host::sync`] share one pass. Every container start and stop needs a pass, which
    /// renders the DNS names in all networks of its deployment.
    passes: SharedPass,
    /// Set when the nftables table, or the links and routes, may have been modified. The next pass then reads them from
    /// the kernel.
    pub(crate) check_table: AtomicBool,
    /// Whether the host has booted, and has not yet rewritten its mesh record. The record's new version tells the other
    /// nodes that their idle connections are dead, even if they have not noticed the outage.
    pub(crate) must_announce_boot: AtomicBool,
    pub(crate) check_routes: AtomicBool,
    /// Results of the last pass, for the other control loops.
    pub(crate) names: watch::Sender<Arc<NameTable>>,
    pub(crate) peers: watch::Sender<Vec<Peer>>,
    pub(crate) container_routes: watch::Sender<BTreeMap<ContainerInstance, ContainerRoutes>>,
    pub(crate) has_ipv6: watch::Sender<bool>,
    /// The number of times that the nftables table was restored after another process modified it.
    pub(crate) repairs: watch::Sender<u64>,
}

struct Drivers {
    firewall: Option<Firewall>,
    /// When this daemon detected that the host had just booted.
    booted_at: Option<Instant>,
    mesh: Mesh,
    /// The applied mesh configuration; `None` if the next pass must compare it with the kernel.
    applied: Option<DesiredMesh>,
    zones: Zones,
    is_closed: bool,
}

#[derive(PartialEq)]
struct DesiredMesh {
    /// `None` if there should be no device.
    config: Option<MeshConfig>,
    unreachable: Vec<IpNet>,
}

impl Host {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        let mesh = Mesh::new(shared.key_file(), shared.options.mesh_port, shared.options.mesh_offload);
        Host {
            shared,
            drivers: Mutex::new(Drivers {
                firewall: None,
                booted_at: None,
                mesh,
                applied: None,
                zones: Zones::default(),
                is_closed: false,
            }),
            passes: SharedPass::default(),
            check_table: AtomicBool::new(true),
            must_announce_boot: AtomicBool::new(false),
            check_routes: AtomicBool::new(true),
            names: watch::Sender::default(),
            peers: watch::Sender::default(),
            container_routes: watch::Sender::default(),
            has_ipv6: watch::Sender::default(),
            repairs: watch::Sender::default(),
        }
    }

    fn drivers(&self) -> MutexGuard<'_, Drivers> {
        self.drivers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Syncs the host with the current cluster state and local state. Fails if containers would not be isolated.
    pub(crate) async fn sync(self: &Arc<Self>) -> Result<(), IsolationError> {
        let host = Arc::clone(self);
        let pass = async { tokio::task::spawn_blocking(move || host.pass(&mut host.drivers())).await? };
        let result = self.passes.run(pass).await;
        self.shared.options.resolver.until_served().await;
        result
    }

    fn pass(&self, drivers: &mut Drivers) -> Result<(), IsolationError> {
        let options = &self.shared.options;
        let view = options.store.view();
        if drivers.is_closed {
            return Ok(());
        }
        let Some(cluster) = view.cluster() else { return Ok(()) };
        let report = |result: Result<(), IsolationError>| {
            self.shared.report(NetworkProblem::Isolation, result.as_ref().err().map(ToString::to_string).as_deref());
            result
        };
        if let Err(error) = self.read_routes(drivers, cluster) {
            return report(Err(IsolationError::Routes(error)));
        }
        self.shared.set_local(|local| &mut local.unavailable_ports, options.unavailable_ports.borrow().clone());
        let local = self.shared.local.borrow().clone();
        let rendered = render(&view, cluster, options.node, options.dns_port, &local, &mut drivers.zones);
        let names = Arc::new(rendered.names);
        self.names.send_replace(Arc::clone(&names));
        // Binding the resolver's port also prevents a second daemon on this host from overwriting the first one's table
        // and routes.
        if let Err(error) = (options.bind_dns)() {
            return report(Err(IsolationError::Resolver { port: options.dns_port, error }));
        }
        options.resolver.publish(&names);
        self.has_ipv6.send_if_modified(|has_ipv6| replace(has_ipv6, !rendered.policy.ipv6_ranges.is_empty()));
        let isolated = report(self.apply_firewall(drivers, rendered.policy).map_err(IsolationError::Firewall));
        // Remove the mesh if the firewall could not be applied. Otherwise, remote containers in any network could reach
        // this node's containers.
        let config = if isolated.is_ok() { rendered.mesh } else { None };
        self.apply_mesh(drivers, DesiredMesh { config, unreachable: rendered.unreachable });
        self.container_routes.send_if_modified(|routes| replace(routes, rendered.container_routes));
        isolated
    }

    fn read_routes(&self, drivers: &mut Drivers, cluster: &ClusterMeta) -> io::Result<()> {
        if self.check_routes.swap(false, Ordering::Relaxed) || drivers.applied.is_none() {
            drivers.applied = None;
            match Socket::routing()?.set_bridges_up(BRIDGE_PREFIX) {
                Ok(bridges) if bridges.is_empty() => {}
                Ok(bridges) => tracing::warn!(?bridges, "another process brought bridges down; brought them up again"),
                Err(error) => tracing::warn!(%error, "cannot bring a bridge up"),
            }
            self.shared.set_local(|local| &mut local.host_routes, host_routes(cluster)?);
        }
        Ok(())
    }

    fn apply_firewall(&self, drivers: &mut Drivers, policy: Policy) -> Result<(), FirewallError> {
        let is_first = drivers.firewall.is_none();
        let firewall = drivers.firewall.take().map_or_else(Firewall::open, Ok)?;
        let firewall = drivers.firewall.insert(firewall);
        if is_first && firewall.is_after_boot() {
            drivers.booted_at = Some(Instant::now());
            self.must_announce_boot.store(true, Ordering::Relaxed);
        }
        let resets_unknown = drivers.booted_at.is_some_and(|at| at.elapsed() < BOOT_RESET_PERIOD);
        let has_drifted = self.check_table.swap(false, Ordering::Relaxed) && firewall.has_drifted();
        // After a failure, retry without the reset rule. Another process may have been reloading all rules, or the
        // kernel may lack `nft_reject_inet`.
        if firewall.apply(Policy { resets_untracked: resets_unknown, ..policy.clone() }).is_err() {
            drivers.booted_at = None;
            firewall.apply(policy)?;
        }
        if has_drifted {
            tracing::warn!("restored the nftables table `inet jaco` after another process modified it");
            self.repairs.send_modify(|repairs| *repairs += 1);
        }
        Ok(())
    }

    fn apply_mesh(&self, drivers: &mut Drivers, desired: DesiredMesh) {
        if drivers.applied.as_ref() == Some(&desired) {
            return;
        }
        let problem =
            drivers.mesh.apply(desired.config.as_ref(), &desired.unreachable).err().map(|error| match error.kind() {
                io::ErrorKind::AddrInUse => {
                    format!(
                        "UDP port {} is in use by another process; set wg_port in jacod.yaml",
                        self.shared.options.mesh_port
                    )
                }
                _ => format!("cannot set up the mesh interface {MESH}: {error}"),
            });
        self.shared.report(NetworkProblem::Mesh, problem.as_deref());
        let peers = match &desired.config {
            Some(config) if problem.is_none() => config.peers.clone(),
            Some(_) | None => Vec::new(),
        };
        self.peers.send_if_modified(|current| replace(current, peers));
        drivers.applied = problem.is_none().then_some(desired);
    }

    pub(crate) fn device(&self) -> Option<DeviceKind> {
        self.drivers().mesh.kind()
    }

    pub(crate) fn has_firewalld(&self) -> bool {
        self.drivers().firewall.as_ref().is_some_and(Firewall::has_firewalld)
    }

    pub(crate) fn attempts(&self) -> Option<Vec<Attempts>> {
        self.drivers().firewall.as_ref()?.attempts().ok()
    }

    /// Stops the userspace WireGuard device. All kernel state remains.
    pub(crate) fn close(&self) {
        let mut drivers = self.drivers();
        drivers.is_closed = true;
        drivers.firewall = None;
        drivers.mesh.close();
    }
}

/// Removes the mesh, routes and firewall rules from this host. Any remaining containers are no longer isolated.
pub async fn remove_from_host(engine: Arc<dyn Engine>, helper_socket: PathBuf) -> io::Result<()> {
    let socket = Socket::routing()?;
    socket.delete_link(MESH)?;
    socket.set_routes(&[].into())?;
    Firewall::open()?.remove()?;
    Helper { socket: helper_socket, engine }.call(Request::RemoveAcceptRules).await.map(drop).map_err(io::Error::other)
}
