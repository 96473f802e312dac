//! Tracks the addresses that each container has resolved, and decides where to redirect them once they are stale.
//! Does no I/O.
//!
//! Applications such as nginx resolve a name once and cache its addresses forever. `docs/adr/0027-redirects.md`
//! explains the design.

pub(crate) mod file;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use crate::dns::table::{Client, NameTable, Target};

/// Maximum number of addresses tracked per container. A container that exceeds it evidently resolves names often, and
/// needs no redirects for the additional addresses.
const MAX_TRACKED_ADDRESSES: usize = 2048;

/// The addresses that this node's containers have resolved, by container ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedAddresses(BTreeMap<String, BTreeMap<Ipv4Addr, Resolution>>);

/// What an address referred to when a container resolved it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Resolution {
    name: String,
    service: String,
    index: String,
    /// Whether the address is pinned to this replica, so that no other may substitute for it. This applies if the
    /// container resolved the name of this specific replica. It also applies if the container belongs to the same
    /// service, because it must notice when its peer fails.
    is_of_one: bool,
}

/// Where connections to a stale address are redirected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Redirect {
    To(Ipv4Addr),
    /// Drop the packets: the name currently has no address, and the stale address belongs to another replica.
    Nowhere,
}

/// One container's redirects, by stale address.
pub(crate) type Redirects = BTreeMap<Ipv4Addr, Redirect>;

impl Resolution {
    fn refers_to(&self, target: &Target<'_>) -> bool {
        self.service == target.service.name && self.index == target.replica.index
    }

    fn redirect(&self, client: &Client, address: Ipv4Addr) -> Option<Redirect> {
        let targets = client.resolve(&self.name)?;
        if targets.iter().any(|target| target.address == address) {
            return None;
        }
        // Prefer the replica's replacement, so that a client of three replicas still has three after a rollout.
        let replacement = targets.iter().find(|target| self.refers_to(target));
        let by_address = || targets.get((u32::from(address) as usize).checked_rem(targets.len())?);
        let substitute = if self.is_of_one { None } else { by_address() };
        match replacement.or(substitute) {
            Some(target) => Some(Redirect::To(target.address)),
            // Drop packets only if another replica now has the address. A replica on a node that is merely unresponsive
            // is removed from DNS, but may still respond.
            None => client.reverse(address.into()).filter(|owner| !self.refers_to(owner)).map(|_| Redirect::Nowhere),
        }
    }
}

impl ResolvedAddresses {
    /// Records a DNS response. Returns whether it gave the container any new information. Only the latest use of each
    /// address is kept.
    pub(crate) fn record(&mut self, client: &Client, name: &str, targets: &[Target<'_>]) -> bool {
        if client.container.is_empty() {
            return false;
        }
        let mut is_new = false;
        for target in targets.iter().filter(|target| !client.addresses.contains(&target.address)) {
            let previous = self.0.get(&client.container).and_then(|resolved| resolved.get(&target.address));
            let previous = previous.filter(|previous| previous.refers_to(target));
            let was_pinned = previous.is_some_and(|previous| previous.is_of_one);
            let is_pinned = was_pinned || target.is_replica_name || client.is_replica_of(target.service);
            let name_resolves =
                previous.is_some_and(|previous| previous.name == name || client.resolve(&previous.name).is_some());
            if name_resolves && was_pinned == is_pinned {
                continue;
            }
            let entries = self.0.entry(client.container.clone()).or_default();
            if entries.len() < MAX_TRACKED_ADDRESSES || entries.contains_key(&target.address) {
                let service = target.service.name.clone();
                let index = target.replica.index.clone();
                entries
                    .insert(target.address, Resolution { name: name.to_owned(), service, index, is_of_one: is_pinned });
                is_new = true;
            }
        }
        is_new
    }

    /// Adds the entries of a newer copy, which replace those for the same address. Returns whether anything changed.
    pub(crate) fn merge(&mut self, newer: ResolvedAddresses) -> bool {
        let mut has_changed = false;
        for (container, entries) in newer.0 {
            let known = self.0.entry(container).or_default();
            for (address, resolution) in entries {
                has_changed |= known.insert(address, resolution.clone()) != Some(resolution);
            }
        }
        has_changed
    }

    /// Assumes that a container has resolved every service in its networks. Used for containers whose responses were
    /// not recorded.
    pub(crate) fn assume_all_resolved(&mut self, client: &Client) {
        for name in client.service_names() {
            self.record(client, &name, &client.resolve(&name).unwrap_or_default());
        }
    }

    /// Drops the containers that no longer exist. Returns whether there were any.
    pub(crate) fn retain(&mut self, exists: impl Fn(&str) -> bool) -> bool {
        let before = self.0.len();
        self.0.retain(|container, _| exists(container));
        self.0.len() < before
    }

    /// Returns the redirects that a container currently needs.
    pub(crate) fn redirects(&self, client: &Client) -> Redirects {
        let resolved = self.0.get(&client.container).into_iter().flatten();
        resolved.filter_map(|(address, resolved)| Some((*address, resolved.redirect(client, *address)?))).collect()
    }
}

/// Returns the addresses to which a container's connections must be reset: those on
/// [lost](jaco_types::Reachability::Lost) nodes, and those of containers that were replaced while their node could not
/// stop them. Otherwise, the old and the new container of a cache would each keep some of the clients.
///
/// `used` are the addresses that the container has resolved or was redirected to.
pub(crate) fn lost_addresses(
    names: &NameTable,
    client: &Client,
    used: impl Iterator<Item = Ipv4Addr>,
) -> BTreeSet<Ipv4Net> {
    let is_in = |blocks: &[Ipv4Net], address: &Ipv4Addr| blocks.iter().any(|block| block.contains(address));
    let is_replaced = |address: &Ipv4Addr| {
        is_in(&names.abandoned, address) && !is_in(&names.lost, address) && client.reverse((*address).into()).is_none()
    };
    let replaced = used.filter(is_replaced).map(Ipv4Net::from);
    names.lost.iter().copied().chain(replaced).collect()
}

/// Whether these redirects would send an address in a DNS response to a target that is not in the response.
pub(crate) fn misroutes(redirects: &Redirects, response: &[Ipv4Addr]) -> bool {
    response.iter().filter_map(|address| redirects.get(address)).any(|redirect| match redirect {
        Redirect::To(target) => !response.contains(target),
        Redirect::Nowhere => true,
    })
}
