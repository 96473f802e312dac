//! Keeps the engine's networks on this node in line with the replicas that need them, and with their recorded subnets.

mod assign;
mod history;
mod left;
mod request;
mod resolver_files;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_runtime::engine::Network;
use jaco_runtime::{Engine, NetworkError, container};
use jaco_state::{Retry, UpdateError, View, commit, update};
use jaco_types::{ClusterMeta, NetworkSpec, NodeId, ReplicaDesired, Scope, Subnet, label};
use tokio::sync::OwnedMutexGuard;

use crate::addresses::Addresses;
use crate::error::BridgeError;
use crate::local::{LocalContainer, ipv4, spec_of};
use crate::mesh::config::MTU;
use crate::shared::Shared;
pub(crate) use assign::Assignments;
use assign::Holder;

/// Attempts to record a subnet. All nodes may want the same free block at once.
const ATTEMPTS: u32 = 32;
/// Ranges that the engine may refuse for one network before the attempt fails.
const REFUSALS: usize = 8;
/// How long an address or a `resolv.conf` stays reserved for a container that does not appear. No step of the runtime takes longer.
const RESERVED_FOR: Duration = Duration::from_secs(200);

pub(crate) struct Bridges {
    shared: Arc<Shared>,
    pub(crate) assignments: Assignments,
    /// One change at a time for each network, by its engine name.
    locks: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    /// The networks that were prepared for a one-off container, which no record names, and when.
    one_offs: Mutex<BTreeMap<String, tokio::time::Instant>>,
    /// Beside a stand-in for the engine, every bridge of the machine would count as left behind.
    has_hosts_engine: bool,
}

/// The networks that the replicas of a node need; `None` while the spec of one is missing.
pub(crate) fn needed(view: &View, node: NodeId) -> Option<BTreeMap<Scope, NetworkSpec>> {
    let of_replicas: Option<Vec<_>> =
        view.on_node::<ReplicaDesired>(node).map(|replica| needed_by(view, replica)).collect();
    Some(of_replicas?.into_iter().flatten().collect())
}

/// The networks of a replica. Their settings are those of the active revision, because replicas of all revisions share one bridge.
pub(crate) fn needed_by(view: &View, replica: &ReplicaDesired) -> Option<Vec<(Scope, NetworkSpec)>> {
    let (spec, service) = spec_of(view, replica)?;
    let networks = spec.networks_of(service).into_iter().map(|network| {
        let revisions = view.active_spec(&spec.name).into_iter().chain([spec]);
        let mut settings = revisions.filter_map(|spec| spec.networks.get(&network.key));
        (
            network.scope,
            settings.find(|settings| settings.external == network.attachment.external).cloned().unwrap_or_default(),
        )
    });
    Some(networks.collect())
}

fn is_outside(address: Option<Ipv4Addr>, subnet: &Subnet) -> bool {
    address.is_some_and(|address| !subnet.cidr.contains(&address))
}

async fn in_kernel<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, NetworkError> {
    let result = tokio::task::spawn_blocking(call).await.unwrap_or_else(|error| Err(io::Error::other(error)));
    result.map_err(|error| BridgeError::LeftBridges(error).into())
}

impl Bridges {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Bridges {
            assignments: Assignments::new(Arc::clone(&shared)),
            shared,
            locks: Mutex::default(),
            one_offs: Mutex::default(),
            has_hosts_engine: true,
        }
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

    /// Compares all networks in both directions, and repairs one after the other. The store must have caught up.
    pub(crate) async fn repair_all(&self, view: &View, cluster: &ClusterMeta) -> Result<(), NetworkError> {
        let node = self.shared.options.node;
        let Some(needed) = needed(view, node) else { return Ok(()) };
        let listed = self.engine().networks(label::CLUSTER_ID, &cluster.cluster_id).await?;
        let mut found: BTreeMap<String, Network> =
            listed.into_iter().map(|network| (network.name.clone(), network)).collect();
        let nftables = !found.is_empty() && self.engine().uses_nftables().await?;
        let addresses = self.addresses(view, cluster);
        let detached = self.detached(view);
        let mut result = Ok(());
        for (scope, spec) in &needed {
            let is_right = match (found.remove(&scope.engine_name()), view.get::<Subnet>(&Subnet::key_of(scope, node)))
            {
                (Some(network), Some(subnet)) => {
                    request::matches(&network, subnet)
                        && request::suits_firewall(&network, nftables)
                        && matches!(addresses.take(scope, spec, &[]), Ok(None))
                }
                (Some(_), None) => false,
                // The runtime asks for the network when it creates the first container.
                (None, _) => true,
            };
            if !is_right || detached.contains_key(scope) {
                result = result.and(self.ensure(cluster, scope, spec, Some(nftables)).await);
            }
        }
        let recorded = view.on_node::<Subnet>(node).filter(|subnet| !needed.contains_key(&subnet.scope));
        let mut unneeded: BTreeMap<String, Option<&Scope>> = found.into_keys().map(|name| (name, None)).collect();
        unneeded.extend(recorded.map(|subnet| (subnet.scope.engine_name(), Some(&subnet.scope))));
        for (name, scope) in unneeded {
            result = result.and(self.remove(cluster, &name, scope).await);
        }
        self.assignments.files.remove_unused(view);
        result.and(self.remove_left_bridges().await)
    }

    /// Makes sure that a network has a subnet, exists with it, and has its containers. Needs no leader when the subnet is recorded.
    ///
    /// `nftables` tells the engine's kind of firewall, if the caller has asked for it.
    pub(crate) async fn ensure(
        &self,
        cluster: &ClusterMeta,
        scope: &Scope,
        spec: &NetworkSpec,
        nftables: Option<bool>,
    ) -> Result<(), NetworkError> {
        let name = scope.engine_name();
        let _one_at_a_time = self.lock(&name).await;
        let mut to_reconnect = BTreeMap::new();
        let mut refused = Vec::new();
        let subnet = loop {
            let found = self.engine().network(&name).await?;
            if found.as_ref().is_some_and(|found| !request::belongs_to(found, cluster, scope)) {
                return Err(BridgeError::ForeignNetwork { name, scope: scope.clone() }.into());
            }
            let subnet = self.record(cluster, scope, spec, &refused).await?;
            let is_right = |found: &Network| {
                request::matches(found, &subnet)
                    && nftables.is_none_or(|nftables| request::suits_firewall(found, nftables))
            };
            if found.as_ref().is_some_and(is_right) {
                break subnet;
            }
            self.empty_and_remove(&name, found, &mut to_reconnect).await?;
            let mtu = self.shared.local.borrow().mtus.values().copied().min().unwrap_or(MTU);
            let network = request::new_network(cluster, &subnet, spec, mtu, self.engine().uses_nftables().await?);
            match self.engine().create_network(network).await {
                Ok(()) => break subnet,
                Err(error) if error.is_overlap() && spec.fixed.is_none() && refused.len() < REFUSALS => {
                    refused.push(subnet.cidr)
                }
                Err(error) => return Err(error.into()),
            }
        };
        let detached = self.detached(&self.shared.options.store.view()).remove(scope).unwrap_or_default();
        for container in detached.into_iter().chain(self.misplaced(&subnet)) {
            to_reconnect.entry(container.id.clone()).or_insert(container);
        }
        let mut result = Ok(());
        for container in to_reconnect.values() {
            result = result.and(self.connect(container, &subnet, spec).await);
        }
        result
    }

    /// Removes the bridges that neither a record nor a network of the engine has.
    async fn remove_left_bridges(&self) -> Result<(), NetworkError> {
        if !self.has_hosts_engine {
            return Ok(());
        }
        let mut bridges = in_kernel(left::routed).await?;
        // A subnet is recorded before its bridge is made. So a view taken now has that of a network which the engine does not list yet.
        for subnet in self.shared.options.store.view().on_node::<Subnet>(self.shared.options.node) {
            bridges.remove(&subnet.scope.bridge_name());
        }
        if bridges.is_empty() {
            return Ok(());
        }
        let networks = self.engine().all_networks().await?;
        bridges.retain(|bridge| !networks.iter().any(|network| request::has_bridge(network, bridge)));
        in_kernel(move || left::delete(&bridges)).await
    }

    /// The subnet of a network, which is recorded first if necessary.
    async fn record(
        &self,
        cluster: &ClusterMeta,
        scope: &Scope,
        spec: &NetworkSpec,
        refused: &[Ipv4Net],
    ) -> Result<Subnet, NetworkError> {
        let store = &self.shared.options.store;
        let key = Subnet::key_of(scope, self.shared.options.node);
        let is_recorded = matches!(self.addresses(&store.view(), cluster).take(scope, spec, refused), Ok(None));
        if !is_recorded {
            let others =
                self.engine().all_networks().await?.into_iter().filter(|network| network.name != scope.engine_name());
            let avoid: Vec<Ipv4Net> =
                others.filter_map(|network| network.subnet).chain(refused.iter().copied()).collect();
            let retry = Retry { attempts: ATTEMPTS, ..Retry::default() };
            update(store, retry, |view| self.addresses(view, cluster).take(scope, spec, &avoid)).await.map_err(
                |error| match error {
                    UpdateError::Plan(error) => BridgeError::Address(error).into(),
                    UpdateError::Propose(error) => NetworkError::NotReady(error.user_error()),
                },
            )?;
        }
        Ok(assign::subnet_in(&store.view(), &key)?.clone())
    }

    /// Takes all containers out of a network, adds them to `to_reconnect`, and removes the network. Containers are taken out of a missing
    /// network too, because the engine would look for its old id when they start.
    async fn empty_and_remove(
        &self,
        name: &str,
        found: Option<Network>,
        to_reconnect: &mut BTreeMap<String, LocalContainer>,
    ) -> Result<(), NetworkError> {
        let inside: Vec<LocalContainer> = self
            .shared
            .local
            .borrow()
            .containers()
            .filter(|container| container.addresses.contains_key(name))
            .cloned()
            .collect();
        for container in inside {
            // A container that stays in the network makes its removal fail below.
            if let Err(error) = self.engine().disconnect(name, &container.id).await {
                tracing::debug!(network = name, replica = container.replica, %error, "a container was not disconnected");
            }
            to_reconnect.insert(container.id.clone(), container);
        }
        let Some(found) = found else { return Ok(()) };
        tracing::info!(
            network = name,
            containers = to_reconnect.len(),
            "a network is made again; its containers keep running"
        );
        // A container that an operator has attached by hand would block the removal, and leave ours without their network.
        for container in found.containers.iter().filter(|id| !to_reconnect.contains_key(*id)) {
            let outcome = self.engine().disconnect(name, container).await;
            tracing::warn!(network = name, container, ?outcome, "a foreign container is taken out of the network");
        }
        self.engine().remove_network(&found.id).await.inspect_err(|_| self.announce_reconnection())?;
        Ok(())
    }

    /// The running containers that lack a network of their spec, as after a crash between disconnecting and connecting.
    pub(crate) fn detached(&self, view: &View) -> BTreeMap<Scope, Vec<LocalContainer>> {
        let mut detached: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for container in self.shared.local.borrow().containers().filter(|container| container.run.is_some()) {
            let networks = container.spec(view).map(|(spec, service)| spec.networks_of(service)).unwrap_or_default();
            for network in
                networks.into_iter().filter(|network| !container.addresses.contains_key(&network.scope.engine_name()))
            {
                detached.entry(network.scope).or_default().push(container.clone());
            }
        }
        detached
    }

    /// The containers whose address in a network is not in its subnet, so that the engine refuses to start them. The network was made
    /// again while they were being created.
    fn misplaced(&self, subnet: &Subnet) -> Vec<LocalContainer> {
        let name = subnet.scope.engine_name();
        let local = self.shared.local.borrow();
        let is_misplaced =
            |container: &&LocalContainer| is_outside(container.addresses.get(&name).copied().flatten(), subnet);
        local.containers().filter(is_misplaced).cloned().collect()
    }

    /// Connects an existing container, with its old address if the subnet still has it.
    async fn connect(
        &self,
        container: &LocalContainer,
        subnet: &Subnet,
        settings: &NetworkSpec,
    ) -> Result<(), NetworkError> {
        let name = subnet.scope.engine_name();
        let Some(found) = self.engine().inspect(&container.id).await? else { return Ok(()) };
        if let Some(address) = found.networks.get(&name) {
            if !is_outside(address.and_then(ipv4), subnet) {
                return Ok(());
            }
            self.engine().disconnect(&name, &container.id).await?;
        }
        let view = self.shared.options.store.view();
        let networks = container.spec(&view).map(|(spec, service)| spec.networks_of(service)).unwrap_or_default();
        let attachment = networks
            .into_iter()
            .find(|network| network.scope == subnet.scope)
            .map(|network| network.attachment)
            .unwrap_or_default();
        let known: Option<Ipv4Addr> = attachment.ipv4_address.or(container.addresses.get(&name).copied().flatten());
        let address = match known.filter(|address| subnet.cidr.contains(address) && *address != subnet.gateway()) {
            Some(address) => address,
            None => self.assignments.reserve(&view, Holder::unique(&container.id), subnet, settings)?,
        };
        let endpoint = container::endpoint(&container.service, &attachment.aliases, Some(address));
        let connected = self.engine().connect(&name, &container.id, endpoint).await;
        self.announce_reconnection();
        self.assignments.files.rewrite(&view, &container.deployment);
        Ok(connected?)
    }

    /// Has the runtime inspect its containers again.
    pub(crate) fn announce_reconnection(&self) {
        self.shared.status.send_modify(|status| status.iter_mut().for_each(|status| status.reconnections += 1));
    }

    /// The engine names of the networks that containers are in.
    pub(crate) fn in_use(&self) -> BTreeSet<String> {
        const UNTIL_CREATED: Duration = Duration::from_secs(60);
        let mut one_offs = self.one_offs.lock().unwrap_or_else(PoisonError::into_inner);
        one_offs.retain(|_, since| since.elapsed() < UNTIL_CREATED);
        self.shared
            .local
            .borrow()
            .containers()
            .flat_map(|container| container.addresses.keys())
            .chain(one_offs.keys())
            .cloned()
            .collect()
    }

    /// Keeps a network until the one-off container that needs it exists.
    pub(crate) fn keep_for_one_off(&self, scope: &Scope) {
        self.one_offs
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(scope.engine_name(), tokio::time::Instant::now());
    }

    /// Removes a network that no replica needs and no container is in, and then its record.
    async fn remove(&self, cluster: &ClusterMeta, name: &str, scope: Option<&Scope>) -> Result<(), NetworkError> {
        let store = &self.shared.options.store;
        let node = self.shared.options.node;
        let _one_at_a_time = self.lock(name).await;
        // Two scopes can have one engine name, one after the other: `a_b/c` and `a/b_c`.
        let is_meant = |needed: &Scope| scope.map_or(needed.engine_name() == name, |scope| scope == needed);
        if self.in_use().contains(name) {
            return Ok(());
        }
        let may_be_needed = needed(&store.view(), node).is_none_or(|needed| needed.keys().any(is_meant));
        if may_be_needed {
            return Ok(());
        }
        if let Some(found) = self.engine().network(name).await? {
            let is_of_cluster = found.labels.get(label::CLUSTER_ID) == Some(&cluster.cluster_id);
            let is_of_scope = scope.is_none_or(|scope| request::belongs_to(&found, cluster, scope));
            if is_of_cluster && is_of_scope {
                self.engine().remove_network(&found.id).await?;
            }
        }
        while let Some(transaction) = scope.and_then(|scope| self.addresses(&store.view(), cluster).free(scope)) {
            commit(store, transaction).await.map_err(|error| NetworkError::NotReady(error.user_error()))?;
        }
        Ok(())
    }
}
