//! Enforces per-client rate limits in bounded memory.
//!
//! It uses the generic cell rate algorithm (GCRA), which stores one number per client: the theoretical arrival time, at
//! which the client's full burst is available again.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use jaco_types::{RateLimit, client_network};

/// Maximum number of clients with their own entry.
const MAX_CLIENTS: usize = 100_000;
/// Additional clients share this many entries for each rate-limited activity ([`Subject`]). They remain rate limited,
/// and few of them share an entry with an attacker.
const SHARED_ENTRIES: u64 = 256;
const SWEEP_INTERVAL_MICROS: u64 = 1_000_000;

/// The activity that is rate limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Subject {
    Handshakes,
    PasswordChecks,
    /// Requests to the route with this ID.
    Route(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ClientKey {
    Client(IpAddr),
    Shared(u64),
}

#[derive(Default)]
pub(crate) struct RateLimiter(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    refilled_at: HashMap<(Subject, ClientKey), u64>,
    swept_at: u64,
}

impl RateLimiter {
    /// Counts one use at `now`, in microseconds. If the limit is exceeded, returns how long the client must wait.
    pub(crate) fn try_acquire(
        &self,
        subject: Subject,
        client: IpAddr,
        limit: RateLimit,
        now: u64,
    ) -> Result<(), Duration> {
        self.with_entry(subject, client, now, |until| charge(*until, limit, now).map(|next| *until = next))
    }

    /// Checks the limit without counting a use.
    pub(crate) fn check(&self, subject: Subject, client: IpAddr, limit: RateLimit, now: u64) -> Result<(), Duration> {
        self.with_entry(subject, client, now, |until| charge(*until, limit, now).map(drop))
    }

    fn with_entry<T>(&self, subject: Subject, client: IpAddr, now: u64, work: impl FnOnce(&mut u64) -> T) -> T {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let Entries { refilled_at, swept_at } = &mut *entries;
        if now >= *swept_at + SWEEP_INTERVAL_MICROS {
            refilled_at.retain(|_, until| *until > now);
            refilled_at.shrink_to(2 * refilled_at.len());
            *swept_at = now;
        }
        let mut client_key = ClientKey::Client(client_network(client));
        if refilled_at.len() >= MAX_CLIENTS && !refilled_at.contains_key(&(subject, client_key)) {
            client_key = ClientKey::Shared(refilled_at.hasher().hash_one(client_key) % SHARED_ENTRIES);
        }
        work(refilled_at.entry((subject, client_key)).or_default())
    }
}

/// Returns an entry's value after one more use, or the delay until that use is allowed.
fn charge(refilled_at: u64, limit: RateLimit, now: u64) -> Result<u64, Duration> {
    let cost = 1_000_000 / u64::from(limit.per_second.max(1));
    let next = now.max(refilled_at) + cost;
    let latest = now + cost * u64::from(limit.burst);
    if next <= latest { Ok(next) } else { Err(Duration::from_micros(next - latest)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(rates: &RateLimiter, client: u32, tries: usize, now: u64) -> usize {
        let limit = RateLimit { per_second: 20, burst: 100 };
        (0..tries)
            .filter(|_| rates.try_acquire(Subject::Route(1), client.to_be_bytes().into(), limit, now).is_ok())
            .count()
    }

    #[test]
    fn a_client_gets_its_burst_then_its_rate_and_saves_no_more_than_the_burst() {
        let rates = RateLimiter::default();
        assert_eq!([0, 1, 2, 86_400].map(|second| granted(&rates, 1, 500, second * 1_000_000)), [100, 20, 20, 100]);
    }

    #[test]
    fn many_clients_neither_exhaust_memory_nor_disable_the_limit() {
        let rates = RateLimiter::default();
        let entries = || rates.0.lock().unwrap().refilled_at.len();
        assert!((0..MAX_CLIENTS as u32 + 5000).all(|client| granted(&rates, client, 1, 0) == 1));
        assert!(entries() <= MAX_CLIENTS + SHARED_ENTRIES as usize);
        assert!((1..=100).contains(&granted(&rates, u32::MAX, 500, 0)));
        granted(&rates, 1, 1, 60_000_000);
        assert_eq!(entries(), 1);
    }
}
