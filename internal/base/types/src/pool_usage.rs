//! Calculates how much of the container address pools is in use.

use ipnet::Ipv4Net;

use crate::ranges::is_strict_subnet;
use crate::{AddressBlock, ClusterMeta, MeshPeer};

/// How much of the pools is in use, in blocks: the /24 ranges that are assigned to nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolUsage {
    /// The pools, separated by commas.
    pub pools: String,
    /// Blocks that a node owns, or that are unusable because a node's routing table sends them to another network.
    pub used: u32,
    /// The total number of blocks.
    pub total: u32,
}

impl PoolUsage {
    /// Counts the blocks that nodes own, and those that a node's routing table sends to another network.
    pub fn of<'a>(
        cluster: &ClusterMeta,
        blocks: impl Iterator<Item = &'a AddressBlock>,
        peers: impl Iterator<Item = &'a MeshPeer>,
    ) -> Self {
        PoolUsage::from_ranges(
            &Vec::from_iter(cluster.pools()),
            blocks.map(|block| block.cidr).chain(peers.flat_map(|peer| peer.host_routes.iter().copied())),
        )
    }

    fn from_ranges(pools: &[Ipv4Net], ranges: impl IntoIterator<Item = Ipv4Net>) -> Self {
        let blocks = |range: &Ipv4Net| AddressBlock::PREFIX.checked_sub(range.prefix_len()).map_or(0, |bits| 1 << bits);
        let used = ranges.into_iter().filter(|range| pools.iter().any(|pool| is_strict_subnet(*range, *pool)));
        PoolUsage {
            pools: crate::ranges::join(pools.iter().copied()),
            used: Ipv4Net::aggregate(&used.collect()).iter().map(blocks).sum(),
            total: pools.iter().map(blocks).sum(),
        }
    }

    /// Returns a warning once usage reaches 75%. The message names the highest threshold reached: 75% or 90%.
    pub fn warning(&self) -> Option<String> {
        let percent = [90, 75].into_iter().find(|percent| self.used * 100 >= self.total * percent)?;
        Some(format!(
            "{percent} % or more of the address pool {} is in use; once it is full, no node can add a network; \
             delete unused deployments, or add a pool with `jaco cluster set extra_ipam_pools=RANGE`",
            self.pools
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_warns_at_75_and_90_percent() {
        let pool: Ipv4Net = "10.244.0.0/16".parse().unwrap();
        let warning = |blocks| PoolUsage::from_ranges(&[pool], pool.subnets(24).unwrap().take(blocks)).warning();
        let percent = [191, 192, 230, 231, 256].map(|blocks| warning(blocks).map(|text| text[..2].parse().unwrap()));
        assert_eq!(percent, [None, Some(75), Some(75), Some(90), Some(90)]);
        let routes = ["10.244.0.0/17", "10.244.1.0/24", "10.0.0.0/8", "192.168.0.0/16"];
        assert_eq!(PoolUsage::from_ranges(&[pool], routes.map(|route| route.parse().unwrap())).used, 128);
    }
}
