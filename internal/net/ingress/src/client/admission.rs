//! Limits client connections and memory, both per client and in total.
//!
//! One client may use at most an eighth of the total, and less if other clients already use a lot. Even many greedy
//! clients therefore leave capacity for a new one.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_types::client_network;

/// Returns how much of `total` one client may use, given that `free` remains afterward.
///
/// A lone client may use an eighth. The share shrinks with the square of the free fraction, so it takes hundreds of
/// greedy clients to exhaust the total. With a fixed fraction of the free amount, about sixty would suffice.
fn fair_share(free: usize, total: usize) -> usize {
    // (total / 8) × (free / (total × 7/8))²
    let fair_share = (free as u128).pow(2).saturating_mul(8).checked_div(49 * total as u128).unwrap_or(0);
    usize::try_from(fair_share).unwrap_or(usize::MAX)
}

/// Counts and limits connections per client.
pub(crate) struct ClientLimiter {
    /// Limit across all clients.
    max: u32,
    /// Limit for one client.
    max_per_client: u32,
    counts: Mutex<Counts>,
}

#[derive(Default)]
struct Counts {
    total: u32,
    by_client: HashMap<IpAddr, Client>,
}

#[derive(Default)]
struct Client {
    connections: u32,
    memory: Arc<Budget>,
}

impl ClientLimiter {
    pub(crate) fn new(max: u32, max_per_client: u32) -> Self {
        ClientLimiter { max, max_per_client, counts: Mutex::default() }
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a new connection. Returns `None` if it would exceed a limit.
    pub(crate) fn acquire(self: &Arc<Self>, client: IpAddr) -> Option<ClientGuard> {
        let client = client_network(client);
        let mut counts = self.counts();
        let free = self.max.checked_sub(counts.total + 1)?;
        let client_usage = counts.by_client.get(&client).map_or(0, |client_usage| client_usage.connections);
        if client_usage >= self.max_per_client || client_usage as usize >= fair_share(free as usize, self.max as usize)
        {
            return None;
        }
        counts.total += 1;
        let client_usage = counts.by_client.entry(client).or_default();
        client_usage.connections += 1;
        let memory = Arc::clone(&client_usage.memory);
        Some(ClientGuard { limiter: Arc::clone(self), client, memory })
    }

    fn release(&self, client: IpAddr) {
        let mut counts = self.counts();
        counts.total = counts.total.saturating_sub(1);
        if let Some(client_usage) = counts.by_client.get_mut(&client) {
            client_usage.connections = client_usage.connections.saturating_sub(1);
            if client_usage.connections == 0 {
                counts.by_client.remove(&client);
            }
        }
    }
}

/// Keeps a client connection counted until it is dropped.
pub(crate) struct ClientGuard {
    limiter: Arc<ClientLimiter>,
    client: IpAddr,
    memory: Arc<Budget>,
}

impl ClientGuard {
    /// Returns the memory reserved by all connections of this client.
    pub(crate) fn memory(&self) -> &Budget {
        &self.memory
    }
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.limiter.release(self.client);
    }
}

/// Counts reserved bytes.
#[derive(Default)]
pub(crate) struct Budget(AtomicUsize);

impl Budget {
    /// Reserves bytes for a client, within a total limit of `max` and a per-client limit of `max_per_client`. Returns
    /// false if a limit would be exceeded.
    pub(crate) fn reserve(&self, client: &Budget, bytes: usize, (max, max_per_client): (usize, usize)) -> bool {
        let total = self.add(bytes);
        let client_usage = client.add(bytes);
        let granted =
            max.checked_sub(total).is_some_and(|free| client_usage <= max_per_client.min(fair_share(free, max)));
        if !granted {
            self.release(client, bytes);
        }
        granted
    }

    pub(crate) fn release(&self, client: &Budget, bytes: usize) {
        client.0.fetch_sub(bytes, Relaxed);
        self.0.fetch_sub(bytes, Relaxed);
    }

    fn add(&self, bytes: usize) -> usize {
        self.0.fetch_add(bytes, Relaxed).saturating_add(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// An attacker may well control the 256 networks of an IPv6 /56. A new client must still get connections, and
    /// memory for its requests.
    #[test]
    fn hundreds_of_greedy_clients_leave_capacity_for_another() {
        let (total, limits) = (Budget::default(), (2048 * MIB, 256 * MIB));
        let clients = Arc::new(ClientLimiter::new(32_768, 4096));
        let mut held = Vec::new();
        for number in 0..=u8::MAX {
            let (client, before) = (Budget::default(), held.len());
            while total.reserve(&client, MIB / 16, limits) {}
            held.extend(std::iter::from_fn(|| clients.acquire([192, 0, 2, number].into())));
            if number == 0 {
                assert_eq!((client.0.load(Relaxed), held.len() - before), (256 * MIB, 4096), "alone it has an eighth");
            }
        }
        let new_client = Budget::default();
        assert!(total.reserve(&new_client, MIB / 8, limits), "{} MiB are held", total.0.load(Relaxed) / MIB);
        let connections: Vec<_> = (0..2).map_while(|_| clients.acquire([198, 51, 100, 1].into())).collect();
        assert_eq!(connections.len(), 2, "beside {}", held.len());
    }
}
