//! Validates a change to the cluster's extra address pools.

use std::net::IpAddr;

use ipnet::Ipv4Net;
use jaco_state::View;
use jaco_types::ranges::{SANDBOX_RANGES, overlap};
use jaco_types::{AddressBlock, ClusterMeta, FloatingIp};

use super::networks::used_ranges;

const MAX_EXTRA_POOLS: usize = 16;
/// The same sizes as for `ipam_pool`.
const PREFIX_LENGTHS: std::ops::RangeInclusive<u8> = 8..=20;

/// Why the extra address pools cannot be changed.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs)]
pub enum PoolError {
    #[error("some nodes do not support extra address pools; upgrade all nodes first")]
    UpgradePending,
    #[error("{0:.40?} is not a private IPv4 network of size /8 to /20, such as 10.248.0.0/14")]
    Invalid(String),
    #[error("{0} has host bits set; use {network}", network = .0.trunc())]
    HostBits(Ipv4Net),
    #[error("a cluster can have at most {MAX_EXTRA_POOLS} extra address pools")]
    TooMany,
    #[error("{pool} overlaps {range}, which is {owner}; choose a different range")]
    Overlap { pool: Ipv4Net, range: Ipv4Net, owner: String },
    #[error("{0} is in use and cannot be removed; list it together with the new pools, separated by commas")]
    InUse(Ipv4Net),
}

/// Parses the complete, comma-separated list of extra pools, and checks those that it adds or removes.
pub fn extra_pools(view: &View, cluster: &ClusterMeta, list: &str) -> Result<Vec<Ipv4Net>, PoolError> {
    let texts = list.split(',').map(str::trim).filter(|text| !text.is_empty());
    let pools = texts.map(parse).collect::<Result<Vec<_>, _>>()?;
    if !pools.is_empty() && cluster.feature_level < ClusterMeta::EXTRA_POOLS_LEVEL {
        return Err(PoolError::UpgradePending);
    }
    if pools.len() > MAX_EXTRA_POOLS {
        return Err(PoolError::TooMany);
    }
    let mut removed = cluster.extra_ipam_pools.iter().filter(|pool| !pools.contains(pool));
    if let Some(pool) = removed.find(|pool| view.list::<AddressBlock>().any(|block| pool.contains(&block.cidr))) {
        return Err(PoolError::InUse(*pool));
    }
    let unavailable = unavailable_ranges(view, cluster);
    for (position, pool) in pools.iter().copied().enumerate() {
        let listed = pools[..position].iter().map(|other| (*other, "also in this list".to_owned()));
        let is_new = !cluster.extra_ipam_pools.contains(&pool);
        let mut taken = listed.chain(unavailable.iter().filter(|_| is_new).cloned());
        if let Some((range, owner)) = taken.find(|(range, _)| overlap(*range, pool)) {
            return Err(PoolError::Overlap { pool, range, owner });
        }
    }
    Ok(pools)
}

fn parse(text: &str) -> Result<Ipv4Net, PoolError> {
    // The nodes report their routes only to private ranges, so no other range is known to be free.
    let is_private = |pool: &Ipv4Net| pool.network().is_private() && pool.broadcast().is_private();
    let is_valid = |pool: &Ipv4Net| PREFIX_LENGTHS.contains(&pool.prefix_len()) && is_private(pool);
    let pool = text.parse().ok().filter(is_valid).ok_or_else(|| PoolError::Invalid(text.to_owned()))?;
    if pool.trunc() == pool { Ok(pool) } else { Err(PoolError::HostBits(pool)) }
}

fn unavailable_ranges(view: &View, cluster: &ClusterMeta) -> Vec<(Ipv4Net, String)> {
    let mut ranges = vec![(cluster.ipam_pool, "the cluster's ipam_pool".to_owned())];
    ranges.extend(used_ranges(view, cluster).into_iter().map(|(range, owner)| (range, owner.to_string())));
    ranges.extend(SANDBOX_RANGES.map(|range| (range, "reserved for sandboxes".to_owned())));
    for ip in view.list::<FloatingIp>() {
        if let IpAddr::V4(address) = ip.address {
            ranges.push((address.into(), "a floating IP".to_owned()));
        }
    }
    ranges
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_meta, cluster_store};
    use jaco_types::{MeshPeer, NodeId};

    use super::*;

    #[test]
    fn a_pool_must_be_free_and_stays_while_it_is_in_use() {
        let store = cluster_store(&["a"]);
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let (address, host_routes) = ([10, 245, 0, 1].into(), vec![net("10.9.1.0/24"), net("10.80.9.0/24")]);
        let peer = MeshPeer { address, node: NodeId(1), public_key: String::new(), port: 1, host_routes };
        store.write(|all| _ = all.put(peer).put(AddressBlock { cidr: net("10.80.1.0/24"), node: NodeId(1) })).unwrap();
        let extra_ipam_pools = vec![net("10.80.0.0/16"), net("10.81.0.0/16")];
        let cluster = ClusterMeta { feature_level: ClusterMeta::EXTRA_POOLS_LEVEL, extra_ipam_pools, ..cluster_meta() };
        let outcome = |cluster: &ClusterMeta, list: &str| {
            extra_pools(&store.view(), cluster, list).map_or_else(|error| error.to_string(), jaco_types::ranges::join)
        };
        for (list, expected) in [
            (" 10.80.0.0/16, 10.16.0.0/12,", "10.80.0.0/16,10.16.0.0/12"),
            ("100.64.0.0/12", "not a private IPv4 network"),
            ("10.81.0.0/16", "10.80.0.0/16 is in use"),
            ("", "10.80.0.0/16 is in use"),
            ("10.80.0.0/16,10.80.0.0/16", "also in this list"),
            ("10.80.0.0/16,10.244.16.0/20", "ipam_pool"),
            ("10.80.0.0/16,10.245.0.0/16", "mesh_cidr"),
            ("10.80.0.0/16,10.242.0.0/16", "sandboxes"),
            ("10.80.0.0/16,10.9.0.0/16", "overlaps 10.9.1.0/24, which is a network on host a"),
            ("10.1.0.1/16", "has host bits set; use 10.1.0.0/16"),
            ("10.1.0.0/24", "not a private IPv4 network"),
            ("172.0.0.0/8", "not a private IPv4 network"),
            ("fd00::/16", "not a private IPv4 network"),
            (&"10.80.0.0/16,".repeat(17), "at most 16"),
        ] {
            assert!(outcome(&cluster, list).contains(expected), "{list}: {}", outcome(&cluster, list));
        }
        let older = ClusterMeta { feature_level: 7, ..cluster_meta() };
        assert!(outcome(&older, "10.81.0.0/16").contains("upgrade all nodes"));
    }
}
