//! Tracks whether a daemon's responses may be stale because it has lost contact with a quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_proto::STALE_HEADER;
use tonic::metadata::MetadataMap;

/// How stale the daemon's last response may be. Clones share the value.
#[derive(Debug, Clone, Default)]
pub struct Staleness(Arc<AtomicU64>);

impl Staleness {
    /// Returns how long the daemon had been without a quorum when it last responded, or `None` if it had a quorum or
    /// the response does not depend on one.
    pub fn get(&self) -> Option<Duration> {
        let millis = self.0.load(Ordering::Relaxed);
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    /// Records the staleness header of a response.
    pub(crate) fn record(&self, headers: &MetadataMap) {
        let millis =
            headers.get(STALE_HEADER).and_then(|value| value.to_str().ok()).map(|text| text.parse().unwrap_or(1));
        self.set(millis);
    }

    pub(crate) fn set(&self, millis: Option<u64>) {
        self.0.store(millis.unwrap_or(0), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_response_wins() {
        let staleness = Staleness::default();
        let mut headers = MetadataMap::new();
        assert_eq!(staleness.get(), None);
        headers.insert(STALE_HEADER, "14000".parse().unwrap());
        staleness.record(&headers);
        assert_eq!(staleness.get(), Some(Duration::from_secs(14)));
        headers.insert(STALE_HEADER, "of a newer daemon".parse().unwrap());
        staleness.record(&headers);
        assert!(staleness.get().is_some(), "it is old, for whatever time");
        staleness.record(&MetadataMap::new());
        assert_eq!(staleness.get(), None);
    }
}
