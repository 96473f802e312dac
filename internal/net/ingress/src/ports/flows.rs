//! Tracks a node's UDP flows, and decides which flow to evict when there are too many. Does no I/O.
//!
//! The source address of a datagram may be spoofed, so unconfirmed flows are evicted first. A flow is confirmed once
//! its client sends another datagram after a response, like an assured conntrack entry. A sender with a spoofed address
//! never sees the response, and can only guess.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};

use jaco_types::client_network;

#[cfg(test)]
mod tests;

/// The destination address with the published port, and the client address.
pub(super) type FlowKey = (SocketAddr, SocketAddr);

/// An active flow's position in the eviction order is updated at most once per interval, so that frequent datagrams are
/// cheap.
const RERANK_INTERVAL_MS: u64 = 1000;

/// The eviction order: unconfirmed flows before confirmed ones, then least recently used first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_confirmed: bool,
    used_ms: u64,
    /// Breaks ties between flows that were last used at the same time.
    sequence: u64,
}

/// All flows of a node, each with a caller-defined value.
pub(super) struct FlowTable<T> {
    max: usize,
    max_per_client: usize,
    flows: HashMap<FlowKey, (Rank, T)>,
    ranked: BTreeMap<Rank, FlowKey>,
    ranked_by_client: HashMap<IpAddr, BTreeMap<Rank, FlowKey>>,
    last_sequence: u64,
}

impl<T> FlowTable<T> {
    pub(super) fn new(max: usize, max_per_client: usize) -> Self {
        FlowTable {
            max,
            max_per_client,
            flows: HashMap::new(),
            ranked: BTreeMap::new(),
            ranked_by_client: HashMap::new(),
            last_sequence: 0,
        }
    }

    /// Finds the flow of a client that just sent a datagram, and records its use. `responded` returns whether the
    /// client has already received a response.
    pub(super) fn touch(&mut self, key: &FlowKey, now_ms: u64, responded: impl FnOnce(&T) -> bool) -> Option<&T> {
        let (rank, flow) = self.flows.get(key)?;
        let is_confirmed = rank.is_confirmed || responded(flow);
        if is_confirmed != rank.is_confirmed || now_ms >= rank.used_ms + RERANK_INTERVAL_MS {
            let (before, flow) = self.unrank(key)?;
            self.rank(*key, Rank { is_confirmed, used_ms: now_ms, ..before }, flow);
        }
        self.flows.get(key).map(|(_, flow)| flow)
    }

    /// Adds a new flow. Returns the flow that was evicted for it, if the per-client or total limit was reached.
    pub(super) fn add(&mut self, key: FlowKey, now_ms: u64, flow: T) -> Option<T> {
        let client_flows = self.ranked_by_client.get(&client_network(key.1.ip()));
        let evicted = match client_flows.filter(|flows| flows.len() >= self.max_per_client) {
            Some(flows) => flows.first_key_value(),
            None if self.flows.len() >= self.max => self.ranked.first_key_value(),
            None => None,
        };
        let evicted = evicted.map(|(_, key)| *key).and_then(|key| self.unrank(&key));
        self.last_sequence += 1;
        self.rank(key, Rank { is_confirmed: false, used_ms: now_ms, sequence: self.last_sequence }, flow);
        evicted.map(|(_, flow)| flow)
    }

    /// Removes a flow. `is_same` returns whether it is the flow that the caller means, because a newer flow may have
    /// reused the key.
    pub(super) fn remove(&mut self, key: &FlowKey, is_same: impl FnOnce(&T) -> bool) {
        if self.flows.get(key).is_some_and(|(_, flow)| is_same(flow)) {
            self.unrank(key);
        }
    }

    fn rank(&mut self, key: FlowKey, rank: Rank, flow: T) {
        self.ranked.insert(rank, key);
        self.ranked_by_client.entry(client_network(key.1.ip())).or_default().insert(rank, key);
        self.flows.insert(key, (rank, flow));
    }

    fn unrank(&mut self, key: &FlowKey) -> Option<(Rank, T)> {
        let (rank, flow) = self.flows.remove(key)?;
        self.ranked.remove(&rank);
        let client = client_network(key.1.ip());
        if let Some(client_flows) = self.ranked_by_client.get_mut(&client) {
            client_flows.remove(&rank);
            if client_flows.is_empty() {
                self.ranked_by_client.remove(&client);
            }
        }
        Some((rank, flow))
    }
}
