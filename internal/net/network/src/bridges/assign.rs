//! Assigns IP addresses and a `resolv.conf` to containers.
//!
//! Docker keeps a statically assigned address, even across restarts, so JACO's DNS resolver can identify a container
//! from its first packet.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use jaco_runtime::Addressing;
use jaco_state::View;
use jaco_types::{DeploymentSpec, NetworkScope, NetworkSpec, ReplicaDesired, Subnet};
use tokio::time::Instant;

use super::RESERVATION_TTL;
use super::history::History;
use super::resolver_files::ResolverFiles;
use crate::addresses::free_addresses;
use crate::error::BridgeError;
use crate::redirects::file;
use crate::shared::Shared;

/// Relative to the data directory.
const HISTORY_FILE: &str = "network/address-history.json";

/// Keyed by network and by the replica or container that receives the address.
type Reservations = BTreeMap<(NetworkScope, String), Reservation>;

struct Reservation {
    address: Ipv4Addr,
    since: Instant,
    /// Whether it lasts until it expires, even if a container is seen with the address.
    is_held: bool,
}

pub(crate) struct Assignments {
    shared: Arc<Shared>,
    /// Addresses that are assigned, but not yet used by any known container.
    reserved: Mutex<Reservations>,
    history: Mutex<History>,
    pub(crate) files: ResolverFiles,
}

/// The replica or container that receives an address.
#[derive(Clone, Copy)]
pub(super) struct Assignee<'a> {
    id: &'a str,
    /// A key that stays the same when a replica is replaced, and across the runs of a job.
    stable_key: &'a str,
}

impl<'a> Assignee<'a> {
    pub(super) fn unique(id: &'a str) -> Self {
        Assignee { id, stable_key: id }
    }
}

pub(super) fn subnet_in<'a>(view: &'a View, key: &str) -> Result<&'a Subnet, BridgeError> {
    view.get(key).ok_or_else(|| BridgeError::SubnetFreed { key: key.to_owned() })
}

impl Assignments {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        let history = Mutex::new(file::read(&shared.options.data_dir.join(HISTORY_FILE)).unwrap_or_default());
        Assignments { files: ResolverFiles::new(Arc::clone(&shared)), shared, reserved: Mutex::default(), history }
    }

    pub(crate) fn assign(&self, replica: &ReplicaDesired, spec: &DeploymentSpec) -> Result<Addressing, BridgeError> {
        let view = self.shared.options.store.view();
        let mut addressing = Addressing::default();
        let Some(service) = spec.services.get(&replica.service) else { return Ok(addressing) };
        let stable_key = format!("{}/{}/{}", replica.deployment, replica.service, replica.index);
        let assignee = Assignee { id: replica.id.as_str(), stable_key: &stable_key };
        for network in spec.networks_of(service) {
            let subnet = subnet_in(&view, &Subnet::key_of(&network.scope, self.shared.options.node))?;
            addressing.resolver.get_or_insert(subnet.gateway());
            addressing.ipv6.extend(subnet.ipv6.map(|range| (network.key.clone(), range)));
            if network.attachment.ipv4_address.is_none() {
                let settings = spec.networks.get(&network.key).cloned().unwrap_or_default();
                addressing.addresses.insert(network.key, self.reserve(&view, assignee, subnet, &settings)?);
            }
        }
        addressing.resolv_conf = self.files.write(&view, spec, service)?.map(|path| path.display().to_string());
        Ok(addressing)
    }

    /// Reserves a free address in the subnet. A retry returns the same address, because the first attempt may have
    /// created a container.
    pub(super) fn reserve(
        &self,
        view: &View,
        assignee: Assignee<'_>,
        subnet: &Subnet,
        settings: &NetworkSpec,
    ) -> Result<Ipv4Addr, BridgeError> {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        let mut used = self.prune_reservations(&mut reserved);
        let key = (subnet.scope.clone(), assignee.id.to_owned());
        let previous =
            reserved.get(&key).map(|reservation| reservation.address).filter(|address| subnet.cidr.contains(address));
        used.extend(reserved.values().map(|reservation| reservation.address));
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
        let free = free_addresses(subnet, range, &used, rand::random());
        let take = || {
            let mut history = self.history.lock().unwrap_or_else(PoisonError::into_inner);
            let taken = history.take(assignee.stable_key, &free);
            if let Err(error) = file::write(&self.shared.options.data_dir.join(HISTORY_FILE), &*history) {
                tracing::debug!(%error, "cannot save the address history; it will be lost when the daemon restarts");
            }
            taken
        };
        let address =
            previous.or_else(take).ok_or_else(|| BridgeError::SubnetFull { scope: subnet.scope.clone(), range })?;
        reserved.insert(key, Reservation { address, since: Instant::now(), is_held: false });
        Ok(address)
    }

    /// Reserves the addresses that containers have in a network, before they are disconnected from it. The list of
    /// containers lags behind Docker, and may still show them without an address after they are reconnected.
    pub(super) fn hold(&self, scope: &NetworkScope) {
        let mut reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner);
        for container in self.shared.local.borrow().containers() {
            if let Some(address) = container.addresses.get(&scope.engine_name()).copied().flatten() {
                let reservation = Reservation { address, since: Instant::now(), is_held: true };
                reserved.insert((scope.clone(), container.id.clone()), reservation);
            }
        }
    }

    /// Releases the reservations for addresses that a container is using.
    pub(crate) fn release_fulfilled_reservations(&self) {
        self.prune_reservations(&mut self.reserved.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Drops fulfilled and expired reservations, and returns the addresses in use.
    fn prune_reservations(&self, reserved: &mut Reservations) -> BTreeSet<Ipv4Addr> {
        let in_use: BTreeSet<Ipv4Addr> = self
            .shared
            .local
            .borrow()
            .containers()
            .flat_map(|container| container.addresses.values().flatten().copied())
            .collect();
        reserved
            .retain(|_, own| (own.is_held || !in_use.contains(&own.address)) && own.since.elapsed() < RESERVATION_TTL);
        in_use
    }
}
