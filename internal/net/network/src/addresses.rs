//! Builds the transactions that allocate and free a node's address ranges. Does no I/O.
//!
//! The *pools* are the ranges of all container addresses. A *block* is a part of a pool that one node owns
//! and divides into subnets, one per network. A node allocates another block when its blocks are full, and frees a
//! block together with its last subnet.
//!
//! Invariants:
//! - a transaction that adds or removes a subnet checks and writes its block, so two such transactions cannot use the
//!   same range;
//! - the records of a node that has left the cluster reserve no addresses.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use jaco_state::{Transaction, View};
use jaco_types::ranges::{is_strict_subnet, overlap};
use jaco_types::{
    Actor, AddressBlock, Claim, ClaimKind, ClusterMeta, MeshPeer, NetworkScope, NetworkSpec, Node, NodeId, Stored,
    Subnet,
};

use crate::error::AddressError;

pub(crate) fn is_member(view: &View, node: NodeId) -> bool {
    view.get::<Node>(&node.to_string()).is_some()
}

/// The cluster's address allocations, as seen by one node.
pub(crate) struct Addresses<'a> {
    view: &'a View,
    cluster: &'a ClusterMeta,
    node: NodeId,
    /// The parts of the pool and of the mesh range that any host routes elsewhere.
    host_routes: BTreeSet<Ipv4Net>,
}

impl<'a> Addresses<'a> {
    pub(crate) fn new(view: &'a View, cluster: &'a ClusterMeta, node: NodeId, local_routes: &[Ipv4Net]) -> Self {
        let peers = view.list::<MeshPeer>().filter(|peer| !peer.host_routes.is_empty());
        let peers = peers.filter(|peer| peer.node != node && is_member(view, peer.node));
        let routes = peers.flat_map(|peer| &peer.host_routes).chain(local_routes).copied();
        let host_routes =
            routes.filter(|route| cluster.ranges().any(|range| is_strict_subnet(*route, range))).collect();
        Addresses { view, cluster, node, host_routes }
    }

    /// Writes the `MeshPeer` record that adds this node to the WireGuard mesh. Returns `None` if its record is up to
    /// date.
    pub(crate) fn join_mesh(
        &self,
        public_key: String,
        port: u16,
        host_routes: Vec<Ipv4Net>,
        always_writes: bool,
    ) -> Result<Option<Transaction>, AddressError> {
        let recorded = self.view.on_node::<MeshPeer>(self.node).next();
        let is_free = |address: &Ipv4Addr| {
            let owner = self.view.get::<MeshPeer>(&address.to_string());
            owner.is_none_or(|owner| !is_member(self.view, owner.node)) && !self.is_routed((*address).into())
        };
        let range = self.cluster.mesh_cidr;
        let address = recorded
            .map(|recorded| recorded.address)
            .or_else(|| range.hosts().find(is_free))
            .ok_or(AddressError::MeshExhausted(range))?;
        let peer = MeshPeer { address, node: self.node, public_key, port, host_routes };
        if recorded == Some(&peer) && !always_writes {
            return Ok(None);
        }
        let mut transaction = Transaction::new(Actor::Runtime);
        self.replace(&mut transaction, peer);
        Ok(Some(transaction))
    }

    /// Allocates the subnet that a network needs on this node. Returns `None` if its record is up to date.
    ///
    /// A recorded range that is no longer usable is replaced. A new range does not overlap any range in `avoid`.
    pub(crate) fn allocate(
        &self,
        scope: &NetworkScope,
        spec: &NetworkSpec,
        avoid: &[Ipv4Net],
    ) -> Result<Option<Transaction>, AddressError> {
        let recorded = self.view.get::<Subnet>(&Subnet::key_of(scope, self.node));
        let recorded_in_pool = recorded.map(|recorded| recorded.cidr).filter(|cidr| self.cluster.is_in_pool(*cidr));
        let Some(cidr) = self.choose_range(spec, recorded_in_pool, avoid) else {
            return match recorded {
                Some(recorded) if recorded_in_pool.is_some() => Ok(self.keep_range(recorded, spec)),
                Some(_) | None => Err(self.exhausted_error(scope)),
            };
        };
        let fixed_gateway = spec.fixed.map(|fixed| fixed.gateway);
        let desired = Subnet {
            fixed_gateway,
            internal: spec.internal,
            ipv6: spec.ipv6,
            ..Subnet::new(scope.clone(), self.node, cidr)
        };
        let block = AddressBlock { cidr: AddressBlock::containing(cidr), node: self.node };

        let needs_block = self.cluster.has_mesh() && spec.fixed.is_none();
        let needs_claim = !self.cluster.has_mesh() && recorded_in_pool != Some(cidr);
        let lacks_block = needs_block && self.owner_of(block.cidr) != Some(self.node);
        if recorded == Some(&desired) && !lacks_block {
            return Ok(None);
        }

        let mut transaction = Transaction::new(Actor::Runtime);
        if let Some(recorded) = recorded {
            let stays_in_block = needs_block && AddressBlock::containing(recorded.cidr) == block.cidr;
            if !stays_in_block {
                self.release_block(&mut transaction, recorded);
            }
            if recorded.cidr != cidr {
                self.release_claim(&mut transaction, recorded);
            }
        }
        if needs_block {
            self.replace(&mut transaction, block);
        }
        if needs_claim {
            self.claim_range(&mut transaction, &desired);
        }
        self.check(&mut transaction, self.cluster);
        self.replace(&mut transaction, desired);
        Ok(Some(transaction))
    }

    /// Frees the subnet of a network whose bridge was removed. Returns `None` if it has no subnet.
    pub(crate) fn free(&self, scope: &NetworkScope) -> Option<Transaction> {
        let subnet = self.view.get::<Subnet>(&Subnet::key_of(scope, self.node))?;
        let mut transaction = Transaction::new(Actor::Runtime);
        self.check(&mut transaction, subnet);
        transaction.delete::<Subnet>(subnet.key());
        if let Some(claim) = self.view.get::<Claim>(&Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string())) {
            transaction.delete::<Claim>(claim.key());
        }
        self.release_block(&mut transaction, subnet);
        Some(transaction)
    }

    /// Returns the static range from the compose file, else the recorded range if it is still usable, else a free
    /// range. Returns `None` if the pool is exhausted.
    fn choose_range(&self, spec: &NetworkSpec, recorded: Option<Ipv4Net>, avoid: &[Ipv4Net]) -> Option<Ipv4Net> {
        if let Some(fixed) = spec.fixed {
            return Some(fixed.subnet);
        }
        if let Some(recorded) = recorded
            && self.may_use(recorded)
            && !overlaps_any(recorded, avoid)
        {
            return Some(recorded);
        }
        self.first_free(avoid)
    }

    /// Keeps the recorded range although it is no longer usable, because the pool has no free range. The other
    /// settings are still updated, because the firewall needs them.
    fn keep_range(&self, recorded: &Subnet, spec: &NetworkSpec) -> Option<Transaction> {
        let desired = Subnet { internal: spec.internal, ipv6: spec.ipv6, ..recorded.clone() };
        if desired == *recorded {
            return None;
        }
        let mut transaction = Transaction::new(Actor::Runtime);
        self.replace(&mut transaction, desired);
        Some(transaction)
    }

    /// Reserves the range with a `Claim` record, for nodes of an older version that do not support blocks. Only a
    /// deployment can own a claim.
    fn claim_range(&self, transaction: &mut Transaction, subnet: &Subnet) {
        let Some(owner) = subnet.scope.deployment.clone() else { return };
        let claim = Claim { kind: ClaimKind::Subnet, key: subnet.cidr.to_string(), owner, detail: String::new() };
        self.replace(transaction, claim);
    }

    /// Deletes the claim on a subnet that the transaction then replaces.
    ///
    /// In every release, the leader allows a node to delete a claim only together with its subnet, and only if no other
    /// node uses that range. The subnet is therefore deleted too. Its replacement is written later, and watchers see
    /// both writes as one change.
    fn release_claim(&self, transaction: &mut Transaction, subnet: &Subnet) {
        let claim = Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string());
        let is_claimed = self.view.get::<Claim>(&claim).is_some();
        let is_shared = self.view.list::<Subnet>().any(|other| other.node != self.node && other.cidr == subnet.cidr);
        if is_claimed && !is_shared {
            transaction.delete::<Subnet>(subnet.key()).delete::<Claim>(claim);
        }
    }

    /// Frees the block that contains a subnet, unless it also contains another subnet.
    fn release_block(&self, transaction: &mut Transaction, subnet: &Subnet) {
        let block = AddressBlock { cidr: AddressBlock::containing(subnet.cidr), node: self.node };
        if self.owner_of(block.cidr) != Some(self.node) {
            return;
        }
        let has_other_subnet =
            self.view.on_node::<Subnet>(self.node).any(|other| other != subnet && block.cidr.contains(&other.cidr));
        if has_other_subnet {
            self.replace(transaction, block);
        } else {
            self.check(transaction, &block);
            transaction.delete::<AddressBlock>(block.key());
        }
    }

    /// Returns the lowest free subnet in a block that this node owns, or else in a block that it can allocate.
    fn first_free(&self, avoid: &[Ipv4Net]) -> Option<Ipv4Net> {
        // Only this node has subnets in the blocks that it may use, so the cost does not grow with the cluster.
        let used: BTreeSet<Ipv4Net> = match self.cluster.has_mesh() {
            true => self.view.on_node::<Subnet>(self.node).map(|subnet| subnet.cidr).collect(),
            false => self.subnets_in(Ipv4Net::default()).map(|subnet| subnet.cidr).collect(),
        };
        let local_blocks = self.view.on_node::<AddressBlock>(self.node).map(|block| block.cidr);
        let preferred = std::iter::once_with(|| self.preferred_blocks()).flatten();
        let ranges = local_blocks.chain(preferred).chain(self.cluster.pools());
        let mut candidates = ranges.filter_map(|range| range.subnets(Subnet::PREFIX).ok()).flatten();
        candidates.find(|cidr| !used.contains(cidr) && !overlaps_any(*cidr, avoid) && self.may_use(*cidr))
    }

    /// Returns this node's share of the blocks when the pool is distributed round-robin. Deploying can make all nodes
    /// allocate a block at the same time. If they all tried the lowest block, only one would succeed per attempt.
    fn preferred_blocks(&self) -> Vec<Ipv4Net> {
        if !self.cluster.has_mesh() {
            return Vec::new();
        }
        let nodes_before = self.view.list::<Node>().filter(|node| node.id < self.node).count();
        let blocks = self.cluster.pools().flat_map(|pool| pool.subnets(AddressBlock::PREFIX)).flatten();
        blocks.skip(nodes_before).step_by(self.view.count::<Node>().max(1)).collect()
    }

    /// Whether a pool range is in a block that this node owns or can allocate, and no host routes it elsewhere.
    fn may_use(&self, cidr: Ipv4Net) -> bool {
        let block = AddressBlock::containing(cidr);
        // In a cluster that predates the mesh, one block can contain subnets of different nodes.
        let is_unshared = || self.subnets_in(block).all(|subnet| subnet.node == self.node);
        let may_own_block = || self.owner_of(block).map_or_else(is_unshared, |owner| owner == self.node);
        self.cluster.is_in_pool(cidr) && !self.is_routed(cidr) && (!self.cluster.has_mesh() || may_own_block())
    }

    fn is_routed(&self, range: Ipv4Net) -> bool {
        self.host_routes.iter().any(|route| overlap(*route, range))
    }

    fn subnets_in(&self, range: Ipv4Net) -> impl Iterator<Item = &Subnet> {
        self.view.list::<Subnet>().filter(move |own| range.contains(&own.cidr) && is_member(self.view, own.node))
    }

    fn owner_of(&self, block: Ipv4Net) -> Option<NodeId> {
        self.view
            .get::<AddressBlock>(&block.to_string())
            .map(|block| block.node)
            .filter(|node| is_member(self.view, *node))
    }

    /// Makes the transaction fail if this record has changed since the view was taken.
    fn check<T: Stored>(&self, transaction: &mut Transaction, record: &T) {
        transaction.check_unchanged::<T>(record.key(), self.view.version::<T>(&record.key()));
    }

    fn replace<T: Stored>(&self, transaction: &mut Transaction, record: T) {
        self.check(transaction, &record);
        transaction.put(record);
    }

    fn exhausted_error(&self, scope: &NetworkScope) -> AddressError {
        let host_routes = self.host_routes.iter().copied().collect();
        AddressError::PoolExhausted {
            pool: jaco_types::ranges::join(self.cluster.pools()),
            scope: scope.clone(),
            host_routes,
        }
    }
}

fn overlaps_any(cidr: Ipv4Net, ranges: &[Ipv4Net]) -> bool {
    ranges.iter().any(|range| overlap(*range, cidr))
}

/// Returns free container addresses in a subnet; for a large static subnet, only some of them. The list starts at a
/// random offset, because clients may still cache an address that was freed before the daemon started.
pub(crate) fn free_addresses(subnet: &Subnet, range: Ipv4Net, used: &BTreeSet<Ipv4Addr>, random: u32) -> Vec<Ipv4Addr> {
    const MAX_CANDIDATES: usize = 256;
    let first = u32::from(range.network());
    let mask = u32::from(range.hostmask());
    let reserved = [subnet.cidr.network(), subnet.gateway(), subnet.cidr.broadcast()];
    let candidates = (0..=mask).map(|step| Ipv4Addr::from(first | (random.wrapping_add(step) & mask)));
    candidates.filter(|address| !reserved.contains(address) && !used.contains(address)).take(MAX_CANDIDATES).collect()
}
