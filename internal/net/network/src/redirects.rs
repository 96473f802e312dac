//! Tracks the addresses that each container has resolved, and decides where to redirect them once they are stale. Pure.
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

/// Maximum number of addresses tracked per container. A container that has received more resolves names often, and does
/// not depend on the rest.
const MAX_HELD: usize = 2048;

/// The addresses that this node's containers have resolved, by container ID.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeldAddresses(BTreeMap<String, BTreeMap<Ipv4Addr, Held>>);

/// What an address referred to when a container resolved it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Held {
    name: String,
    service: String,
    index: String,
    /// Whether no other replica may substitute for this one, because the container resolved this specific replica or is
    /// its peer. A dead peer replica must look dead.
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

impl Held {
    fn is_of(&self, target: &Target<'_>) -> bool {
        self.service == target.service.name && self.index == target.replica.index
    }

    fn redirect(&self, client: &Client, address: Ipv4Addr) -> Option<Redirect> {
        let targets = client.resolve(&self.name)?;
        if targets.iter().any(|target| target.address == address) {
            return None;
        }
        // Prefer the replica's replacement, so that a client of three replicas still has three after a rollout.
        let successor = targets.iter().find(|target| self.is_of(target));
        let by_address = || targets.get((u32::from(address) as usize).checked_rem(targets.len())?);
        let stand_in = if self.is_of_one { None } else { by_address() };
        match successor.or(stand_in) {
            Some(target) => Some(Redirect::To(target.address)),
            // A replica on a node that is merely unresponsive is removed from DNS, but may still respond.
            None => client.reverse(address).filter(|owner| !self.is_of(owner)).map(|_| Redirect::Nowhere),
        }
    }
}

impl HeldAddresses {
    /// Records a DNS response. Returns whether it gave the container any new information. Only the latest use of each
    /// address is kept.
    pub(crate) fn note(&mut self, client: &Client, name: &str, targets: &[Target<'_>]) -> bool {
        if client.container.is_empty() {
            return false;
        }
        let mut is_new = false;
        for target in targets.iter().filter(|target| !client.addresses.contains(&target.address)) {
            let known = self.0.get(&client.container).and_then(|held| held.get(&target.address));
            let known = known.filter(|known| known.is_of(target));
            let was_of_one = known.is_some_and(|known| known.is_of_one);
            let is_of_one = was_of_one || target.is_of_one || client.is_replica_of(target.service);
            let name_holds = known.is_some_and(|known| known.name == name || client.resolve(&known.name).is_some());
            if name_holds && was_of_one == is_of_one {
                continue;
            }
            let all = self.0.entry(client.container.clone()).or_default();
            if all.len() < MAX_HELD || all.contains_key(&target.address) {
                let service = target.service.name.clone();
                let index = target.replica.index.clone();
                all.insert(target.address, Held { name: name.to_owned(), service, index, is_of_one });
                is_new = true;
            }
        }
        is_new
    }

    /// Assumes that a container has resolved every service in its networks. Used for containers whose responses were
    /// not recorded.
    pub(crate) fn suppose_all(&mut self, client: &Client) {
        for name in client.service_names() {
            self.note(client, &name, &client.resolve(&name).unwrap_or_default());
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
        let held = self.0.get(&client.container).into_iter().flatten();
        held.filter_map(|(address, held)| Some((*address, held.redirect(client, *address)?))).collect()
    }
}

/// Returns the addresses to which a container's connections must be reset: those on lost nodes, and those of containers
/// that were replaced while their node could not stop them. Otherwise, the old and the new container of a cache would
/// each keep some of the clients.
///
/// `used` are the addresses that the container has resolved or was redirected to.
pub(crate) fn lost_addresses(
    names: &NameTable,
    client: &Client,
    used: impl Iterator<Item = Ipv4Addr>,
) -> BTreeSet<Ipv4Net> {
    let is_in = |blocks: &[Ipv4Net], address: &Ipv4Addr| blocks.iter().any(|block| block.contains(address));
    let is_replaced = |address: &Ipv4Addr| {
        is_in(&names.abandoned, address) && !is_in(&names.lost, address) && client.reverse(*address).is_none()
    };
    let replaced = used.filter(is_replaced).map(Ipv4Net::from);
    names.lost.iter().copied().chain(replaced).collect()
}

/// Whether these redirects would send an address in a DNS response to a target that is not in the response.
pub(crate) fn mislead(redirects: &Redirects, answer: &[Ipv4Addr]) -> bool {
    answer.iter().filter_map(|address| redirects.get(address)).any(|redirect| match redirect {
        Redirect::To(target) => !answer.contains(target),
        Redirect::Nowhere => true,
    })
}
