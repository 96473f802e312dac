//! Tracks misses (queries for a service that has no address), so that the name is not retried under a search domain.
//! Does no I/O.
//!
//! After an empty response for `db`, the C library tries `db.corp.example`, which a wildcard record may resolve to any
//! host. Only the preceding miss distinguishes this retry from a query that an application sends deliberately.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// The queries of one lookup arrive in quick succession.
const LOOKUP_WINDOW: Duration = Duration::from_secs(2);
/// Maximum number of misses to track.
const MAX_MISSES: usize = 4096;

/// Recent misses, by source address and name.
#[derive(Debug, Default)]
pub(super) struct Misses(HashMap<(Ipv4Addr, String), Instant>);

impl Misses {
    pub(super) fn record(&mut self, source: Ipv4Addr, name: String, now: Instant) {
        if self.0.len() >= MAX_MISSES {
            self.0.retain(|_, at| now.duration_since(*at) < LOOKUP_WINDOW);
        }
        if self.0.len() < MAX_MISSES {
            self.0.insert((source, name), now);
        }
    }

    /// Whether `name` is a recently missed name followed by a search domain.
    pub(super) fn is_search_retry(&self, source: Ipv4Addr, name: &str, search: &[String], now: Instant) -> bool {
        search.iter().any(|domain| {
            let domain = domain.trim_end_matches('.').to_ascii_lowercase();
            let missed = name.strip_suffix(&domain).and_then(|rest| rest.strip_suffix('.'));
            let at = missed.and_then(|missed| self.0.get(&(source, missed.to_owned())));
            at.is_some_and(|at| now.duration_since(*at) < LOOKUP_WINDOW)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_domains_are_blocked_only_within_the_same_lookup() {
        let (mut misses, now, client) = (Misses::default(), Instant::now(), Ipv4Addr::new(10, 0, 0, 2));
        misses.record(client, "db".to_owned(), now);
        let search = ["lan".to_owned(), "Corp.Test.".to_owned()];
        let is_continued = |source, name, now| misses.is_search_retry(source, name, &search, now);
        assert!(is_continued(client, "db.lan", now) && is_continued(client, "db.corp.test", now));
        assert!(!is_continued(client, "db.example.org", now) && !is_continued(client, "web.lan", now));
        assert!(
            !is_continued(Ipv4Addr::new(10, 0, 0, 3), "db.lan", now)
                && !is_continued(client, "db.lan", now + LOOKUP_WINDOW)
        );
    }
}
