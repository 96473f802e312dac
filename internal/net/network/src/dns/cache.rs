//! Caches upstream DNS responses until their records expire, in a bounded amount of memory. Pure: the time is an input.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::RData;

/// The memory budget of each of the two generations, and the overhead of an entry in addition to its packets.
const GENERATION_BYTES: usize = 1 << 20;
const ENTRY_OVERHEAD_BYTES: usize = 256;
/// Maximum time that a response is cached, in seconds.
const MAX_TTL: u32 = 300;

/// The upstream servers and the encoded query. Including the servers prevents a container with its own upstreams from
/// poisoning the cache for others.
pub(super) type Key = (Vec<SocketAddr>, Vec<u8>);

struct Entry {
    packet: Vec<u8>,
    stored_at: Instant,
    ttl: Duration,
}

/// A two-generation cache. When the newer generation is full, the older one is dropped.
#[derive(Default)]
pub(super) struct Cache {
    newer: HashMap<Key, Entry>,
    older: HashMap<Key, Entry>,
    newer_bytes: usize,
}

impl Cache {
    /// Returns the cached response, with each record's TTL reduced to its remaining time.
    pub(super) fn get(&self, key: &Key, now: Instant) -> Option<Message> {
        let entry = self.newer.get(key).or_else(|| self.older.get(key))?;
        let age = Some(now.duration_since(entry.stored_at)).filter(|age| *age < entry.ttl)?;
        let mut response = Message::from_vec(&entry.packet).ok()?;
        for record in response.answers.iter_mut().chain(&mut response.authorities).chain(&mut response.additionals) {
            record.decrement_ttl(age.as_secs() as u32);
        }
        Some(response)
    }

    pub(super) fn put(&mut self, key: Key, response: &Message, now: Instant) {
        let ttls = response.all_sections().map(|record| match &record.data {
            RData::SOA(soa) => record.ttl.min(soa.minimum),
            _ => record.ttl,
        });
        let is_cacheable = matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
        let Some((ttl, mut packet)) = ttls.min().filter(|ttl| is_cacheable && *ttl > 0).zip(response.to_vec().ok())
        else {
            return;
        };
        packet.shrink_to_fit();
        if self.newer_bytes > GENERATION_BYTES {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        self.newer_bytes += ENTRY_OVERHEAD_BYTES + key.1.capacity() + packet.len();
        self.newer.insert(key, Entry { packet, stored_at: now, ttl: Duration::from_secs(ttl.min(MAX_TTL).into()) });
    }
}
