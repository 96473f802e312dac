//! Moves running containers from a network that is being recreated to its replacement, without stopping them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use jaco_runtime::engine::Network;
use jaco_runtime::{NetworkError, container};
use jaco_state::View;
use jaco_types::{NetworkScope, NetworkSpec, Subnet};

use super::Bridges;
use super::assign::Assignee;
use crate::local::{LocalContainer, ipv4};

impl Bridges {
    /// Disconnects all containers from a network, adds them to `to_reconnect`, and removes the network. Containers are
    /// disconnected even if the network is missing, because Docker would look for its old ID when they start.
    pub(super) async fn empty_and_remove(
        &self,
        name: &str,
        found: Option<Network>,
        to_reconnect: &mut BTreeMap<String, LocalContainer>,
    ) -> Result<(), NetworkError> {
        let attached: Vec<LocalContainer> = self
            .shared
            .local
            .borrow()
            .containers()
            .filter(|container| container.addresses.contains_key(name))
            .cloned()
            .collect();
        for container in attached {
            // If a container stays connected, removing the network fails below.
            if let Err(error) = self.engine().disconnect(name, &container.id).await {
                tracing::debug!(network = name, replica = container.replica, %error, "cannot disconnect a container from the network");
            }
            to_reconnect.insert(container.id.clone(), container);
        }
        let Some(found) = found else { return Ok(()) };
        tracing::info!(
            network = name,
            containers = to_reconnect.len(),
            "recreating a network; its containers keep running"
        );
        // Also disconnect containers that were attached manually. They would block the removal and leave JACO's
        // containers without their network.
        for container in found.containers.iter().filter(|id| !to_reconnect.contains_key(*id)) {
            let outcome = self.engine().disconnect(name, container).await;
            tracing::warn!(
                network = name,
                container,
                ?outcome,
                "disconnecting a manually attached container from the network"
            );
        }
        self.engine().remove_network(&found.id).await.inspect_err(|_| self.notify_reconnection())?;
        Ok(())
    }

    /// Returns the running containers that are missing a network from their spec, for example after a crash between
    /// disconnecting and reconnecting.
    pub(crate) fn detached(&self, view: &View) -> BTreeMap<NetworkScope, Vec<LocalContainer>> {
        let mut detached: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for container in self.shared.local.borrow().containers().filter(|container| container.instance.is_some()) {
            let networks = container.spec(view).map(|(spec, service)| spec.networks_of(service)).unwrap_or_default();
            for network in
                networks.into_iter().filter(|network| !container.addresses.contains_key(&network.scope.engine_name()))
            {
                detached.entry(network.scope).or_default().push(container.clone());
            }
        }
        detached
    }

    /// Returns the containers whose address is outside the network's subnet, which Docker cannot start. This happens if
    /// the network is recreated while they are being created.
    pub(super) fn outside_subnet(&self, subnet: &Subnet) -> Vec<LocalContainer> {
        let name = subnet.scope.engine_name();
        let local = self.shared.local.borrow();
        let is_misplaced =
            |container: &&LocalContainer| is_outside(container.addresses.get(&name).copied().flatten(), subnet);
        local.containers().filter(is_misplaced).cloned().collect()
    }

    /// Connects an existing container, keeping its old address if that is still in the subnet.
    pub(super) async fn connect(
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
        let previous: Option<Ipv4Addr> = attachment.ipv4_address.or(container.addresses.get(&name).copied().flatten());
        let address = match previous.filter(|address| subnet.cidr.contains(address) && *address != subnet.gateway()) {
            Some(address) => address,
            None => self.assignments.reserve(&view, Assignee::unique(&container.id), subnet, settings)?,
        };
        let endpoint = container::endpoint(&container.service, &attachment, Some(address), subnet.ipv6);
        let connected = self.engine().connect(&name, &container.id, endpoint).await;
        self.notify_reconnection();
        self.assignments.files.rewrite(&view, &container.deployment);
        Ok(connected?)
    }

    /// Makes `jaco_runtime` inspect its containers again.
    pub(crate) fn notify_reconnection(&self) {
        self.shared.status.send_modify(|status| status.iter_mut().for_each(|status| status.reconnections += 1));
    }
}

fn is_outside(address: Option<Ipv4Addr>, subnet: &Subnet) -> bool {
    address.is_some_and(|address| !subnet.cidr.contains(&address))
}
