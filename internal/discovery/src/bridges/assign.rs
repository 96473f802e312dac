//! Gives containers their addresses and their `resolv.conf`.
//!
//! The engine keeps an address that it was given, also over restarts. So the resolver knows a container before its first packet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_runtime::{Addressing, NetworkError, RESOLV_CONF_SUFFIX};
use jaco_state::View;
use jaco_types::{DeploymentSpec, ErrorCode, NetworkSpec, ReplicaDesired, Scope, ServiceSpec, Subnet, UserError};
use tokio::time::Instant;

use crate::addresses::container_address;
use crate::dns::resolv_conf::{self, HostResolver};
use crate::shared::Shared;

/// How long an address stays reserved for a container that does not appear. No step of the runtime takes longer.
const RESERVED_FOR: Duration = Duration::from_secs(200);

/// By scope, and by the replica or container that gets the address.
type Reservations = BTreeMap<(Scope, String), (Ipv4Addr, Instant)>;

pub(crate) struct Assignments {
    shared: Arc<Shared>,
    /// Addresses that are given out, and that no known container has yet.
    reserved: Mutex<Reservations>,
}

pub(super) fn subnet_in<'a>(view: &'a View, key: &str) -> Result<&'a Subnet, NetworkError> {
    view.get(key).ok_or_else(|| {
        NetworkError::NotReady(UserError::new(ErrorCode::Conflict, format!("the subnet {key} was freed meanwhile")))
    })
}

impl Assignments {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Assignments { shared, reserved: Mutex::default() }
    }

    pub(crate) fn assign(&self, replica: &ReplicaDesired, spec: &DeploymentSpec) -> Result<Addressing, NetworkError> {
        let view = self.shared.options.store.view();
        let mut addressing = Addressing::default();
        let Some(service) = spec.services.get(&replica.service) else { return Ok(addressing) };
        for network in spec.networks_of(service).into_iter().filter(|network| network.attachment.ipv4_address.is_none())
        {
            let subnet = subnet_in(&view, &Subnet::key_of(&network.scope, self.shared.options.node))?;
            let settings = spec.networks.get(&network.key).cloned().unwrap_or_default();
            addressing.addresses.insert(network.key, self.reserve(&view, replica.id.as_str(), subnet, &settings)?);
        }
        addressing.resolv_conf = self.write_file(&view, spec, service)?.map(|path| path.display().to_string());
        Ok(addressing)
    }

    /// A free address of the subnet. A repeated attempt gets the same one, because the first may have made a container after all.
    pub(super) fn reserve(
        &self,
        view: &View,
        holder: &str,
        subnet: &Subnet,
        settings: &NetworkSpec,
    ) -> Result<Ipv4Addr, NetworkError> {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        let mut used = self.prune_reservations(&mut reserved);
        let key = (subnet.scope.clone(), holder.to_owned());
        let before = reserved.get(&key).map(|(address, _)| *address).filter(|address| subnet.cidr.contains(address));
        used.extend(reserved.values().map(|(address, _)| *address));
        let services = subnet
            .scope
            .deployment
            .iter()
            .filter_map(|name| view.active_spec(name))
            .flat_map(|spec| spec.services.values());
        used.extend(services.filter_map(|service| service.container.networks.get(&subnet.scope.network)?.ipv4_address));
        let range = settings
            .fixed
            .map(|fixed| fixed.ip_range)
            .filter(|range| subnet.cidr.contains(range))
            .unwrap_or(subnet.cidr);
        let address = before.or_else(|| container_address(subnet, range, &used, rand::random())).ok_or_else(|| {
            let text = format!(
                "network {} has no free address on this node, in {range}; add a node, or run fewer replicas",
                subnet.scope
            );
            NetworkError::Failed(UserError::new(ErrorCode::SubnetPoolExhausted, text))
        })?;
        reserved.insert(key, (address, Instant::now()));
        Ok(address)
    }

    /// Ends the reservations of addresses that a container has now.
    pub(crate) fn release_seen(&self) {
        self.prune_reservations(&mut self.reserved.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Drops fulfilled and expired reservations, and returns the addresses in use.
    fn prune_reservations(&self, reserved: &mut Reservations) -> BTreeSet<Ipv4Addr> {
        let seen: BTreeSet<Ipv4Addr> = self
            .shared
            .local
            .borrow()
            .containers()
            .flat_map(|container| container.addresses.values().flatten().copied())
            .collect();
        reserved.retain(|_, (address, since)| !seen.contains(address) && since.elapsed() < RESERVED_FOR);
        seen
    }

    fn folder(&self) -> PathBuf {
        let folder = self.shared.options.data_dir.join("resolv");
        std::path::absolute(&folder).unwrap_or(folder)
    }

    /// Containers of one deployment with equal settings share a file.
    fn file(&self, deployment: &str, spec_hash: &str) -> PathBuf {
        self.folder().join(format!("{deployment}-{spec_hash}{RESOLV_CONF_SUFFIX}"))
    }

    /// Writes the file of a service's containers; `None` when they have no bridge.
    pub(crate) fn write_file(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        service: &ServiceSpec,
    ) -> Result<Option<PathBuf>, NetworkError> {
        let owner = spec.network_owner(service);
        let subnet = |scope: &Scope| view.get::<Subnet>(&Subnet::key_of(scope, self.shared.options.node));
        let Some(subnet) = spec.networks_of(owner).first().and_then(|network| subnet(&network.scope)) else {
            return Ok(None);
        };
        let path = self.file(spec.name.as_str(), service.hash().as_str());
        resolv_conf::write(&path, &resolv_conf::text(subnet.gateway(), &owner.container, &HostResolver::read()))
            .map_err(|error| {
                let code = if error.kind() == std::io::ErrorKind::StorageFull {
                    ErrorCode::DiskFull
                } else {
                    ErrorCode::Internal
                };
                NetworkError::NotReady(UserError::new(code, format!("{} cannot be written: {error}", path.display())))
            })?;
        Ok(Some(path))
    }

    /// Writes the files of a deployment's containers again, because a gateway may have changed.
    pub(super) fn rewrite_files(&self, view: &View, deployment: &str) {
        let specs: BTreeMap<String, _> = {
            let local = self.shared.local.borrow();
            let containers = local.containers().filter(|container| container.deployment == deployment);
            containers.filter_map(|container| Some((container.resolv_conf.clone()?, container.spec(view)?))).collect()
        };
        for error in specs.into_values().filter_map(|(spec, service)| self.write_file(view, spec, service).err()) {
            tracing::warn!(%error, "containers may ask an old gateway for names until their next start");
        }
    }

    pub(super) fn remove_unused_files(&self) {
        // The folder is listed before the store is read, so that the file of a new replica cannot look unused.
        let files: Vec<PathBuf> =
            std::fs::read_dir(self.folder()).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
        let view = self.shared.options.store.view();
        let desired = view.on_node::<ReplicaDesired>(self.shared.options.node);
        let mut used: BTreeSet<PathBuf> =
            desired.map(|replica| self.file(replica.deployment.as_str(), replica.spec_hash.as_str())).collect();
        used.extend(
            self.shared
                .local
                .borrow()
                .containers()
                .map(|container| self.file(&container.deployment, &container.spec_hash)),
        );
        for error in
            files.iter().filter(|file| !used.contains(*file)).filter_map(|file| std::fs::remove_file(file).err())
        {
            tracing::debug!(%error, "an unused resolv.conf stays");
        }
    }
}
