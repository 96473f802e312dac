//! Makes requests idempotent: a retry returns the original reply and has no second effect.
//!
//! At log index `n`, the table holds the commits above the horizon, which is `n - REQUEST_WINDOW`. A request ID
//! contains a base index, which the client saw applied before its first attempt, and which is thus always lower than
//! the index of the commit. A request whose base index is at or above the horizon is therefore either in the table or
//! was never committed. An older request is rejected, because the store can no longer determine whether it was
//! committed.

use bytes::Bytes;
use imbl::OrdMap;

use crate::transaction::Commit;

/// The number of log indexes for which committed request IDs are retained.
pub const REQUEST_WINDOW: u64 = 65_536;

/// A commit that carried a request ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedRequest {
    pub(crate) index: u64,
    pub(crate) time_ms: u64,
    pub(crate) token: [u8; 16],
    pub(crate) reply: Bytes,
}

/// The committed requests, indexed by token and by log index. Both maps hold the same requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct RequestTable {
    by_index: OrdMap<u64, CommittedRequest>,
    by_token: OrdMap<[u8; 16], u64>,
}

/// Returns the index at or below which commits expire once `index` is applied.
pub(crate) fn horizon(index: u64) -> u64 {
    index.saturating_sub(REQUEST_WINDOW)
}

impl RequestTable {
    /// Returns the original commit of this request, if it is still retained.
    pub(crate) fn find(&self, token: &[u8; 16]) -> Option<Commit> {
        let request = self.by_token.get(token).and_then(|index| self.by_index.get(index))?;
        Some(Commit { index: request.index, time_ms: request.time_ms, reply: request.reply.clone(), repeated: true })
    }

    pub(crate) fn insert(&mut self, request: CommittedRequest) {
        self.by_token.insert(request.token, request.index);
        self.by_index.insert(request.index, request);
    }

    /// Removes the commits at or below the horizon of this index.
    pub(crate) fn trim(&mut self, index: u64) {
        let horizon = horizon(index);
        while let Some((oldest, token)) = self.by_index.get_min().map(|(index, request)| (*index, request.token)) {
            if oldest > horizon {
                return;
            }
            self.by_index.remove(&oldest);
            self.by_token.remove(&token);
        }
    }

    pub(crate) fn contains(&self, token: &[u8; 16]) -> bool {
        self.by_token.contains_key(token)
    }

    /// Returns the log index of the newest retained commit.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.by_index.get_max().map(|(index, _)| *index)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_index.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &CommittedRequest> {
        self.by_index.values()
    }
}

#[cfg(test)]
mod tests;
