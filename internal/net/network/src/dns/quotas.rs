//! Limits the resolver's pending queries and connections, per network and in total.
//!
//! The limit applies per network and not per address, because a container can send from any address in its subnet.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use ipnet::Ipv4Net;

/// Maximum number of permits per network.
pub(super) const MAX_PER_NETWORK: usize = 256;
/// Above this total, each network is limited to [`RESERVED_PER_NETWORK`] permits, so that a few networks cannot starve the others.
const OVERLOAD_THRESHOLD: usize = 1024;
const RESERVED_PER_NETWORK: usize = 8;

#[derive(Default)]
pub(super) struct Quotas(Arc<Mutex<HashMap<Ipv4Net, usize>>>);

/// Counts against a network's quota until it is dropped.
pub(super) struct Permit(Arc<Mutex<HashMap<Ipv4Net, usize>>>, Ipv4Net);

impl Quotas {
    pub(super) fn try_acquire(&self, subnet: Ipv4Net) -> Option<Permit> {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let limit =
            if counts.values().sum::<usize>() < OVERLOAD_THRESHOLD { MAX_PER_NETWORK } else { RESERVED_PER_NETWORK };
        let count = counts.entry(subnet).or_default();
        if *count >= limit {
            return None;
        }
        *count += 1;
        Some(Permit(Arc::clone(&self.0), subnet))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.remove(&self.1).filter(|count| *count > 1) {
            counts.insert(self.1, count - 1);
        }
    }
}
