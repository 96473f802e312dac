//! Reconciles the Docker networks on this node with the replicas that need them and with their recorded subnets.
//!
//! This file creates networks. [`reconnect`] moves containers from a network to its replacement, and [`remove`] deletes
//! unused networks.

mod assign;
mod history;
mod orphans;
mod reconnect;
mod remove;
mod request;
mod resolver_files;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ipnet::{Ipv4Net, Ipv6Net};
use jaco_proto::v1::address_request::Change;
use jaco_runtime::engine::Network;
use jaco_runtime::{Engine, NetworkError};
use jaco_state::{Retry, UpdateError, View, update};
use jaco_types::{
    ClusterMeta, ErrorCode, ExternalNetwork, Ipv6Range, NetworkScope, NetworkSpec, NodeId, ReplicaDesired, Subnet,
    label,
};
use tokio::sync::OwnedMutexGuard;

use crate::addresses::Addresses;
use crate::error::BridgeError;
use crate::local::spec_of;
use crate::mesh::config::MTU;
use crate::shared::Shared;
pub(crate) use assign::Assignments;

/// Maximum number of attempts to record a subnet. When the address pool (`ipam_pool`) is nearly full, all nodes may
/// compete for the same free address range.
const MAX_ALLOCATION_ATTEMPTS: u32 = 32;
/// Maximum number of ranges that Docker may reject for one network before the attempt fails.
const MAX_REJECTED_RANGES: usize = 8;
/// How long an address or a `resolv.conf` stays reserved for a container that does not appear. No step in creating or
/// starting a container takes longer.
const RESERVATION_TTL: Duration = Duration::from_secs(200);

pub(crate) struct Bridges {
    shared: Arc<Shared>,
    pub(crate) assignments: Assignments,
    /// Serializes changes to each network, keyed by Docker network name.
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// Serializes subnet allocation, because different networks would compete for the same range.
    allocation_lock: tokio::sync::Mutex<()>,
    /// The networks that were prepared for a one-off container (`jaco run`), and when. No record in the cluster state
    /// refers to such a container.
    one_offs: Mutex<BTreeMap<String, tokio::time::Instant>>,
    /// False in tests with a fake Docker daemon, where every bridge on the host would look orphaned.
    uses_host_engine: bool,
}

/// Returns the networks that a node's replicas need, or `None` while the spec of any replica is missing.
pub(crate) fn needed_networks(view: &View, node: NodeId) -> Option<BTreeMap<NetworkScope, NetworkSpec>> {
    let per_replica: Option<Vec<_>> =
        view.on_node::<ReplicaDesired>(node).map(|replica| replica_networks(view, replica)).collect();
    Some(per_replica?.into_iter().flatten().collect())
}

/// Returns a replica's networks. Their settings come from the active revision, because replicas of all revisions share
/// one bridge.
pub(crate) fn replica_networks(view: &View, replica: &ReplicaDesired) -> Option<Vec<(NetworkScope, NetworkSpec)>> {
    spec_of(view, replica).map(|(spec, service)| service_networks(view, spec, service))
}

pub(crate) fn service_networks(
    view: &View,
    spec: &jaco_types::DeploymentSpec,
    service: &jaco_types::ServiceSpec,
) -> Vec<(NetworkScope, NetworkSpec)> {
    let networks = spec.networks_of(service).into_iter().map(|network| {
        let revisions = view.active_spec(&spec.name).into_iter().chain([spec]);
        let mut settings = revisions.filter_map(|spec| spec.networks.get(&network.key));
        let found = settings.find(|settings| settings.external == network.attachment.external);
        let mut settings = found.cloned().unwrap_or_default();
        let external = network.attachment.external.and_then(|name| view.get::<ExternalNetwork>(name.as_str()));
        if external.is_some_and(|external| external.ipv6) {
            settings.ipv6 = Some(Ipv6Range::DEFAULT);
        }
        (network.scope, settings)
    });
    networks.collect()
}

impl Bridges {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Bridges {
            assignments: Assignments::new(Arc::clone(&shared)),
            shared,
            locks: Mutex::default(),
            allocation_lock: tokio::sync::Mutex::default(),
            one_offs: Mutex::default(),
            uses_host_engine: true,
        }
    }

    /// Creates an instance that never touches the host's bridges.
    #[cfg(test)]
    pub(crate) fn with_fake_engine(shared: Arc<Shared>) -> Self {
        Bridges { uses_host_engine: false, ..Bridges::new(shared) }
    }

    fn engine(&self) -> &dyn Engine {
        self.shared.options.engine.as_ref()
    }

    fn addresses<'a>(&self, view: &'a View, cluster: &'a ClusterMeta) -> Addresses<'a> {
        Addresses::new(
            view,
            view.cluster().unwrap_or(cluster),
            self.shared.options.node,
            &self.shared.local.borrow().host_routes,
        )
    }

    async fn lock(&self, name: &str) -> OwnedMutexGuard<()> {
        let lock = {
            let mut locks = self.locks.lock().unwrap_or_else(PoisonError::into_inner);
            locks.retain(|_, lock| Arc::strong_count(lock) > 1);
            Arc::clone(locks.entry(name.to_owned()).or_default())
        };
        lock.lock_owned().await
    }

    /// Creates, repairs and removes networks one at a time until they match the cluster state. This node's copy of the
    /// cluster state must be up to date.
    pub(crate) async fn repair_all(&self, view: &View, cluster: &ClusterMeta) -> Result<(), NetworkError> {
        let node = self.shared.options.node;
        let Some(needed_networks) = needed_networks(view, node) else { return Ok(()) };
        let listed = self.engine().networks(label::CLUSTER_ID, &cluster.cluster_id).await?;
        let mut found: BTreeMap<String, Network> =
            listed.into_iter().map(|network| (network.name.clone(), network)).collect();
        let nftables = !found.is_empty() && self.engine().uses_nftables().await?;
        let addresses = self.addresses(view, cluster);
        let detached = self.detached(view);
        let mut result = Ok(());
        for (scope, spec) in &needed_networks {
            let is_up_to_date =
                match (found.remove(&scope.engine_name()), view.get::<Subnet>(&Subnet::key_of(scope, node))) {
                    (Some(network), Some(subnet)) => {
                        request::matches(&network, subnet)
                            && request::matches_firewall_backend(&network, nftables)
                            && matches!(addresses.allocate(scope, spec, &[]), Ok(None))
                    }
                    (Some(_), None) => false,
                    // Do not create the network yet: `jaco_runtime` requests it when it creates the first container.
                    (None, _) => true,
                };
            if !is_up_to_date || detached.contains_key(scope) {
                result = result.and(self.ensure(cluster, scope, spec, Some(nftables)).await);
            }
        }
        let recorded = view.on_node::<Subnet>(node).filter(|subnet| !needed_networks.contains_key(&subnet.scope));
        let mut unneeded: BTreeMap<String, Option<&NetworkScope>> =
            found.into_keys().map(|name| (name, None)).collect();
        unneeded.extend(recorded.map(|subnet| (subnet.scope.engine_name(), Some(&subnet.scope))));
        for (name, scope) in unneeded {
            result = result.and(self.remove(cluster, &name, scope).await);
        }
        self.assignments.files.remove_unused(view);
        result.and(self.remove_orphaned_bridges().await)
    }

    /// Ensures that a network has a subnet, exists with that subnet, and has its containers connected. No leader is
    /// needed if the subnet is already recorded.
    ///
    /// `nftables` is whether Docker uses its nftables backend, if the caller has queried that.
    pub(crate) async fn ensure(
        &self,
        cluster: &ClusterMeta,
        scope: &NetworkScope,
        spec: &NetworkSpec,
        nftables: Option<bool>,
    ) -> Result<(), NetworkError> {
        let name = scope.engine_name();
        let _guard = self.lock(&name).await;
        let mut to_reconnect = BTreeMap::new();
        let mut rejected = Vec::new();
        let subnet = loop {
            let found = self.engine().network(&name).await?;
            if found.as_ref().is_some_and(|found| !request::belongs_to(found, cluster, scope)) {
                return Err(BridgeError::ForeignNetwork { name, scope: scope.clone() }.into());
            }
            self.prepare_ipv6(cluster, scope, spec, found.as_ref()).await?;
            let subnet = self.ensure_subnet(cluster, scope, spec, &rejected).await?;
            let is_up_to_date = |found: &Network| {
                request::matches(found, &subnet)
                    && nftables.is_none_or(|nftables| request::matches_firewall_backend(found, nftables))
            };
            if found.as_ref().is_some_and(is_up_to_date) {
                break subnet;
            }
            self.assignments.hold(scope);
            self.empty_and_remove(&name, found, &mut to_reconnect).await?;
            let mtu = self.shared.local.borrow().mtus.values().copied().min().unwrap_or(MTU);
            let network = request::new_network(cluster, &subnet, spec, mtu, self.engine().uses_nftables().await?);
            match self.engine().create_network(network).await {
                Ok(()) => break subnet,
                Err(error) if error.is_overlap() && spec.fixed.is_none() && rejected.len() < MAX_REJECTED_RANGES => {
                    rejected.push(subnet.cidr)
                }
                Err(error) => return Err(error.into()),
            }
        };
        let detached = self.detached(&self.shared.options.store.view()).remove(scope).unwrap_or_default();
        for container in detached.into_iter().chain(self.outside_subnet(&subnet)) {
            to_reconnect.entry(container.id.clone()).or_insert(container);
        }
        let mut result = Ok(());
        for container in to_reconnect.values() {
            result = result.and(self.connect(container, &subnet, spec).await);
        }
        result
    }

    /// Checks that a network can get its IPv6 subnet. This comes before the subnet is recorded, because IPv6 rules
    /// would fail the whole firewall on a host without IPv6, and before running containers lose their network.
    async fn prepare_ipv6(
        &self,
        cluster: &ClusterMeta,
        scope: &NetworkScope,
        spec: &NetworkSpec,
        found: Option<&Network>,
    ) -> Result<(), NetworkError> {
        let Some(range) = spec.ipv6 else { return Ok(()) };
        let is_whole = spec.fixed.is_some() && range != Ipv6Range::DEFAULT;
        let wanted = match spec.fixed {
            Some(_) if is_whole => vec![range.0],
            Some(fixed) => vec![range.subnet(fixed.subnet)],
            None => cluster.pools().map(|pool| range.subnet(pool)).collect(),
        };
        let has_it =
            |own: Ipv6Net| if is_whole { own == range.0 } else { wanted.iter().any(|wanted| wanted.contains(&own)) };
        if found.and_then(|found| found.ipv6_subnet).is_some_and(has_it) {
            return Ok(());
        }
        let failed = |error| BridgeError::Ipv6 { scope: scope.clone(), error };
        for other in self.engine().all_networks().await?.iter().filter(|other| other.name != scope.engine_name()) {
            let Some(taken) = other.ipv6_subnet else { continue };
            // Derived subnets are disjoint, because their IPv4 subnets are.
            let are_derived = !is_whole && other.subnet.is_some_and(|ipv4| range.subnet(ipv4) == taken);
            if !are_derived && wanted.iter().any(|wanted| taken.contains(wanted) || wanted.contains(&taken)) {
                let text = format!("Docker network {} has {taken}; remove it, or choose another subnet", other.name);
                return Err(failed(std::io::Error::other(text)).into());
            }
        }
        if self.uses_host_engine {
            let prepare = |range| crate::ipv6::prepare_host(&self.shared.options.data_dir, range);
            wanted.into_iter().try_for_each(prepare).map_err(failed)?;
        }
        Ok(())
    }

    /// Returns a network's subnet, allocating it first if necessary.
    async fn ensure_subnet(
        &self,
        cluster: &ClusterMeta,
        scope: &NetworkScope,
        spec: &NetworkSpec,
        rejected: &[Ipv4Net],
    ) -> Result<Subnet, NetworkError> {
        let store = &self.shared.options.store;
        let key = Subnet::key_of(scope, self.shared.options.node);
        let is_recorded = matches!(self.addresses(&store.view(), cluster).allocate(scope, spec, rejected), Ok(None));
        if !is_recorded {
            let other_networks =
                self.engine().all_networks().await?.into_iter().filter(|network| network.name != scope.engine_name());
            let avoid: Vec<Ipv4Net> =
                other_networks.filter_map(|network| network.subnet).chain(rejected.iter().copied()).collect();
            let _guard = self.allocation_lock.lock().await;
            if let Some(allocator) = &self.shared.options.allocator {
                let (change, routes) =
                    (Change::Allocate(scope.engine_name()), self.shared.local.borrow().host_routes.clone());
                allocator.request(&**store, change, (&routes, &avoid)).await.map_err(|error| {
                    let is_final = error.code == ErrorCode::SubnetPoolExhausted;
                    if is_final { NetworkError::Failed(error) } else { NetworkError::NotReady(error) }
                })?;
                return Ok(assign::subnet_in(&store.view(), &key)?.clone());
            }
            let retry = Retry { attempts: MAX_ALLOCATION_ATTEMPTS, ..Retry::default() };
            update(store, retry, |view| self.addresses(view, cluster).allocate(scope, spec, &avoid)).await.map_err(
                |error| match error {
                    UpdateError::Plan(error) => BridgeError::Address(error).into(),
                    UpdateError::Propose(error) => NetworkError::NotReady(error.user_error()),
                },
            )?;
        }
        Ok(assign::subnet_in(&store.view(), &key)?.clone())
    }
}
