//! Compares a file scan with a naive search through the same lines.

use std::collections::BTreeMap;
use std::sync::Arc;

use jaco_proto::v1;
use jaco_types::{LogLine, LogStream};
use proptest::prelude::*;

use crate::block::{Entry, Source, State};
use crate::disk::LogStreamId;
use crate::log_stream::LogStreamFiles;
use crate::query::Query;
use crate::scan::{Scan, Unread};

/// The replica, the timestamp, and whether the line contains the search text.
type Line = (u8, u64, bool);

fn scan(writes: &[(Vec<Line>, bool)], request: &v1::NodeLogSearch) -> Vec<u64> {
    let dir = tempfile::tempdir().unwrap();
    let (mut log_stream, mut numbers) = (LogStreamFiles::open(dir.path().to_owned(), 1 << 20).unwrap(), 1..);
    for (lines, closes) in writes {
        let entry = |(&(replica, time_ms, has_text), number): (&Line, u64)| {
            let source = Arc::new(Source { replica: format!("r{replica}"), revision: 1, host: "a".into() });
            Entry::new(
                number,
                &source,
                LogLine { time_ns: time_ms * 1_000_000, stream: LogStream::Stdout, text: has_text.to_string() },
            )
        };
        log_stream.append(&Vec::from_iter(lines.iter().zip(&mut numbers).map(entry)), State::default()).unwrap();
        log_stream.close_before(if *closes { u64::MAX } else { 0 }).unwrap();
    }
    let name = Arc::new(LogStreamId::parse("shop@web@1").unwrap());
    // The second scan knows which replicas each segment has.
    let [first, second] = [(); 2].map(|()| {
        let unread = log_stream.parts().unwrap().into_iter().map(|part| Unread::part(&name, part)).collect();
        let (mut scan, mut found) = (Scan::new(Arc::new(Query::new(request).unwrap()), unread), Vec::new());
        while !scan.is_done() {
            found.extend(scan.step().unwrap().into_iter().map(|(_, entry)| entry.number));
        }
        found
    });
    assert_eq!(first, second);
    first
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// Replicas 0 and 1 are current, and replicas 2 and 3 are former ones.
    #[test]
    fn a_scan_returns_the_matching_lines_in_chronological_order(
        writes in prop::collection::vec((prop::collection::vec((0..4u8, 1..40u64, any::<bool>()), 1..8), any::<bool>()), 0..12),
        (from_ms, until_ms, tail) in (0..20u64, 20..50u64, prop::option::of(0..6u32)),
        (needs_text, includes_removed) in any::<(bool, bool)>(),
    ) {
        let text = if needs_text { "true".into() } else { String::new() };
        let search = v1::LogSearch { from_ms: Some(from_ms), until_ms: Some(until_ms), text, includes_removed, ..Default::default() };
        let replicas = ["r0", "r1"].map(|replica| (replica.to_owned(), "web".to_owned())).into();
        let request = v1::NodeLogSearch { search: Some(search), tail, replicas, ..Default::default() };

        let mut expected = Vec::from_iter(writes.iter().flat_map(|(lines, _)| lines).zip(1u64..));
        expected.retain(|((_, time_ms, has_text), _)| (from_ms..until_ms).contains(time_ms) && (*has_text || !needs_text));
        expected.sort_by_key(|((_, time_ms, _), number)| std::cmp::Reverse((*time_ms, *number)));
        if let Some(tail) = tail {
            let mut counts = BTreeMap::new();
            expected.retain(|((replica, ..), _)| {
                let count = counts.entry(*replica.min(&2)).or_insert(0);
                *count += 1;
                *count <= tail && (*replica < 2 || includes_removed)
            });
        }
        prop_assert_eq!(scan(&writes, &request), Vec::from_iter(expected.into_iter().rev().map(|(_, number)| number)));
    }
}
