//! Limits the queries that confirm an unknown node's cluster membership, and caches the results.
//!
//! An attacker who can sign certificates can connect as any number of fake nodes. These must neither exhaust memory nor
//! delay the query about a real node, which may be the new leader. Concurrent queries are therefore limited per source
//! address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_types::{NodeId, client_network};
use tokio::time::Instant;

/// Maximum number of concurrent queries.
const MAX_QUERIES: usize = 64;
/// Maximum number of concurrent queries per source address. A real node has few calls in flight, and retries a rejected
/// one.
const MAX_QUERIES_PER_ADDRESS: usize = 4;
/// Maximum number of cached negative results. Confirmations are always cached, since the cluster size bounds their
/// number.
const MAX_CACHED_REJECTIONS: usize = 64;
/// How long a result is cached. Negative results expire quickly, because the node may have just joined.
const CONFIRMED_TTL: Duration = Duration::from_secs(60);
const NOT_CONFIRMED_TTL: Duration = Duration::from_secs(1);

/// A node's identity in its certificate: its ID and the SHA-256 of its key.
pub(super) type NodeKey = (NodeId, String);

/// This node's in-flight queries and cached results.
#[derive(Default)]
pub(super) struct Queries {
    results: Mutex<BTreeMap<NodeKey, CachedResult>>,
    /// The source address of the node behind each in-flight query.
    in_flight: Mutex<Vec<IpAddr>>,
}

#[derive(Debug, Clone, Copy)]
struct CachedResult {
    confirmed: bool,
    expires_at: Instant,
}

impl Queries {
    /// Returns whether a node connecting from `address` is confirmed, using a cached result or else `query`. If a limit
    /// is reached, the query is skipped and the node is not confirmed.
    pub(super) async fn confirm(&self, node: NodeKey, address: IpAddr, query: impl Future<Output = bool>) -> bool {
        if let Some(result) = self.results().get(&node) {
            return result.confirmed;
        }
        let Some(_in_flight) = self.begin(client_network(address)) else { return false };
        let confirmed = query.await;
        let mut results = self.results();
        // Only negative results are limited: anonymous callers can cause any number of them, whereas the cluster size
        // bounds confirmations.
        let rejections = results.values().filter(|result| !result.confirmed).count();
        if confirmed || rejections < MAX_CACHED_REJECTIONS {
            if !confirmed {
                tracing::warn!(node = %node.0, %address, "rejected an unknown node: no known node confirms that it is a cluster member");
            }
            let ttl = if confirmed { CONFIRMED_TTL } else { NOT_CONFIRMED_TTL };
            results.insert(node, CachedResult { confirmed, expires_at: Instant::now() + ttl });
        }
        confirmed
    }

    /// Locks the cache and evicts expired results.
    fn results(&self) -> MutexGuard<'_, BTreeMap<NodeKey, CachedResult>> {
        let mut results = self.results.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        results.retain(|_, result| result.expires_at > now);
        results
    }

    fn in_flight(&self) -> MutexGuard<'_, Vec<IpAddr>> {
        self.in_flight.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a query as in flight until the returned guard is dropped. Returns `None` if a limit is reached.
    fn begin(&self, address: IpAddr) -> Option<InFlight<'_>> {
        let mut in_flight = self.in_flight();
        let address_queries = in_flight.iter().filter(|caller| **caller == address).count();
        if in_flight.len() >= MAX_QUERIES || address_queries >= MAX_QUERIES_PER_ADDRESS {
            return None;
        }
        in_flight.push(address);
        Some(InFlight { queries: self, address })
    }
}

/// Guard for an in-flight query.
struct InFlight<'a> {
    queries: &'a Queries,
    address: IpAddr,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.queries.in_flight();
        if let Some(position) = in_flight.iter().position(|address| *address == self.address) {
            in_flight.swap_remove(position);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt;

    use super::*;

    const LEADER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn fake_node(number: u32) -> NodeKey {
        (NodeId(u64::from(number)), "ab".repeat(32))
    }

    /// Starts queries that never complete for `nodes` fake nodes, each connecting from the address that `from` returns.
    /// Returns the queries in flight.
    fn flood(queries: &Queries, nodes: u32, from: impl Fn(u32) -> IpAddr) -> Vec<impl Future<Output = bool>> {
        let confirm = |number| Box::pin(queries.confirm(fake_node(number), from(number), pending()));
        (0..nodes)
            .map(confirm)
            .filter_map(|mut query| query.as_mut().now_or_never().is_none().then_some(query))
            .collect()
    }

    #[test]
    fn a_flood_from_one_address_does_not_delay_the_query_for_a_real_node() {
        let queries = Queries::default();
        for attacker in ["198.51.100.7", "2001:db8::"] {
            let attacker: IpAddr = attacker.parse().unwrap();
            // An IPv6 host has a whole /64 of addresses.
            let from = |number: u32| match attacker {
                IpAddr::V4(_) => attacker,
                IpAddr::V6(address) => IpAddr::from((address.to_bits() + u128::from(number)).to_be_bytes()),
            };
            let in_flight = flood(&queries, 1000, from);
            assert_eq!(in_flight.len(), MAX_QUERIES_PER_ADDRESS, "from {attacker}");
            let leader = (NodeId(5000), attacker.to_string());
            assert_eq!(queries.confirm(leader, LEADER, ready(true)).now_or_never(), Some(true), "beside {attacker}");
        }
        assert_eq!(queries.in_flight().len(), 0, "a question that was given up makes room");
    }

    #[test]
    fn a_flood_from_many_addresses_is_capped_at_max_queries() {
        let queries = Queries::default();
        let in_flight = flood(&queries, 1000, |number| IpAddr::from(number.to_be_bytes()));
        assert_eq!((in_flight.len(), queries.in_flight().len()), (MAX_QUERIES, MAX_QUERIES));
    }

    #[tokio::test(start_paused = true)]
    async fn results_for_fake_nodes_are_bounded_and_evict_no_real_node() {
        let queries = Queries::default();
        for number in 0..1000 {
            assert!(!queries.confirm(fake_node(number), LEADER, ready(false)).await);
        }
        assert_eq!(queries.results().len(), MAX_CACHED_REJECTIONS);
        let leader = (NodeId(5000), "cd".repeat(32));
        assert!(queries.confirm(leader.clone(), LEADER, ready(true)).await);
        assert!(queries.confirm(leader.clone(), LEADER, ready(false)).await, "the answer is remembered");
        tokio::time::advance(NOT_CONFIRMED_TTL).await;
        assert_eq!(queries.results().len(), 1, "a made-up node may have joined since");
        tokio::time::advance(CONFIRMED_TTL).await;
        assert!(!queries.confirm(leader, LEADER, ready(false)).await, "it may have been removed since");
    }
}
