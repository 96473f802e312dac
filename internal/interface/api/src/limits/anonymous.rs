//! Limits anonymous callers: the call rate per address, and the total size of their in-flight requests.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use jaco_types::{UserError, client_network};
use tokio::time::Instant;

use crate::limits::{AnonymousLimits, over_limit};

/// The maximum number of tracked addresses. A caller with more addresses than this can evade the rate limit.
const MAX_TRACKED_ADDRESSES: usize = 16_384;
/// The first bytes of each request do not count, so that a small request such as a join succeeds even if others send a
/// lot of data.
const EXEMPT_BYTES: usize = 4096;

/// Tracks the resources that anonymous callers use on this node.
pub(crate) struct AnonymousCallers {
    limits: AnonymousLimits,
    /// For each address, when its full burst is available again. An address with no entry has its full burst.
    calls: Mutex<HashMap<IpAddr, Instant>>,
    /// The bytes of their requests that are in memory, excluding the exempt bytes.
    bytes: AtomicUsize,
}

impl AnonymousCallers {
    pub(crate) fn new(limits: AnonymousLimits) -> AnonymousCallers {
        AnonymousCallers { limits, calls: Mutex::default(), bytes: AtomicUsize::new(0) }
    }

    /// Counts an unauthenticated call against the rate limit.
    ///
    /// Errors: `request_too_large` if this address has made too many calls.
    pub(crate) fn count_call(&self, address: IpAddr, now: Instant) -> Result<(), UserError> {
        let address = client_network(address);
        let AnonymousLimits { burst, interval, .. } = self.limits;
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        if calls.len() >= MAX_TRACKED_ADDRESSES && !calls.contains_key(&address) {
            calls.retain(|_, full_at| *full_at > now);
            if calls.len() >= MAX_TRACKED_ADDRESSES {
                calls.clear();
            }
        }
        let full_at = calls.entry(address).or_insert(now);
        let after = (*full_at).max(now) + interval;
        if after > now + interval * burst {
            let text = format!(
                "rate limit exceeded: {address} made {burst} consecutive calls without a valid token; check the \
                 token and retry in a moment"
            );
            return Err(over_limit(text, burst, "calls"));
        }
        *full_at = after;
        Ok(())
    }

    /// Starts counting the bytes of one request.
    pub(crate) fn open_account(self: &Arc<Self>) -> Arc<ByteAccount> {
        Arc::new(ByteAccount { callers: self.clone(), bytes: AtomicUsize::new(0) })
    }

    #[cfg(test)]
    pub(crate) fn bytes_held(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// The bytes that one anonymous request counts against the total until its response is sent.
pub(crate) struct ByteAccount {
    callers: Arc<AnonymousCallers>,
    bytes: AtomicUsize,
}

/// Returns how many bytes of a request count against the limit.
fn counted(bytes: usize) -> usize {
    bytes.saturating_sub(EXEMPT_BYTES)
}

impl ByteAccount {
    /// Counts received bytes.
    ///
    /// Errors: `request_too_large` if the total for all anonymous callers exceeds the limit.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), UserError> {
        // Only one task reads a request, so its count cannot change between the load and the store.
        let before = self.bytes.load(Ordering::Relaxed);
        let added = counted(before + bytes) - counted(before);
        let max = self.callers.limits.bytes;
        let try_add = |total: usize| (added == 0 || total + added <= max).then_some(total + added);
        if self.callers.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, try_add).is_ok() {
            self.bytes.store(before + bytes, Ordering::Relaxed);
            return Ok(());
        }
        let text =
            format!("unauthenticated requests to this node exceed the total limit of {max} bytes; retry in a moment");
        Err(over_limit(text, max, "bytes"))
    }
}

impl Drop for ByteAccount {
    fn drop(&mut self) {
        let held = counted(*self.bytes.get_mut());
        self.callers.bytes.fetch_sub(held, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn callers() -> Arc<AnonymousCallers> {
        let limits = AnonymousLimits {
            request_bytes: 8192,
            bytes: 10_000,
            calls: 4,
            burst: 3,
            interval: Duration::from_secs(1),
        };
        Arc::new(AnonymousCallers::new(limits))
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_has_a_burst_of_calls_and_then_one_at_a_time() {
        let callers = callers();
        let begin = Instant::now();
        let call = |address: &str, millis| {
            callers.count_call(address.parse().unwrap(), begin + Duration::from_millis(millis)).is_ok()
        };
        assert_eq!([(); 4].map(|()| call("2001:db8::1", 0)), [true, true, true, false]);
        assert!(!call("2001:db8::2", 500), "another address of the same host");
        assert!(call("192.0.2.1", 500), "somebody else");
        assert_eq!([(); 2].map(|()| call("2001:db8::1", 1000)), [true, false]);
        assert_eq!([(); 4].map(|()| call("2001:db8::1", 9000)), [true, true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_number_of_tracked_addresses_is_bounded() {
        let callers = callers();
        let now = Instant::now();
        for number in 0..3 * MAX_TRACKED_ADDRESSES {
            callers.count_call(IpAddr::from((number as u32).to_be_bytes()), now).unwrap();
        }
        assert!(callers.calls.lock().unwrap().len() <= MAX_TRACKED_ADDRESSES);
    }

    #[test]
    fn small_requests_succeed_alongside_large_ones() {
        let callers = callers();
        let [large, other, small] = [(); 3].map(|()| callers.open_account());
        large.add(EXEMPT_BYTES + 9000).unwrap();
        assert!(other.add(EXEMPT_BYTES + 2000).is_err());
        small.add(EXEMPT_BYTES).unwrap();
        assert_eq!(callers.bytes_held(), 9000, "what was refused does not count");
        drop(other);
        drop((large, small));
        assert_eq!(callers.bytes_held(), 0);
    }
}
