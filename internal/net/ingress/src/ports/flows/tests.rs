use std::net::IpAddr;

use super::{FlowKey, FlowTable, RERANK_INTERVAL_MS};

const NONE: [u16; 0] = [];

fn key(client: &str, port: u16) -> FlowKey {
    (([192, 0, 2, 1], 53).into(), (client.parse::<IpAddr>().unwrap(), port).into())
}

/// A table in which each flow's value is its client port.
struct Flows(FlowTable<u16>);

impl Flows {
    /// Adds flows in this order, one per millisecond, and returns the evicted flows.
    fn add(&mut self, client: &str, ports: std::ops::Range<u16>) -> Vec<u16> {
        ports.filter_map(|port| self.0.add(key(client, port), u64::from(port), port)).collect()
    }

    fn touch(&mut self, client: &str, port: u16, now_ms: u64, responded: bool) {
        assert_eq!(self.0.touch(&key(client, port), now_ms, |_| responded), Some(&port));
    }
}

#[test]
fn oldest_flow_is_evicted_unless_it_is_proven_or_in_use() {
    let mut flows = Flows(FlowTable::new(4, 4));
    assert_eq!(flows.add("10.0.0.1", 1..5), NONE);
    flows.touch("10.0.0.1", 1, 5, true);
    flows.touch("10.0.0.1", 2, RERANK_INTERVAL_MS * 2, false);
    assert_eq!(flows.add("10.0.0.2", 5..8), [3, 4, 5]);
    // Once all flows are proven, the flow that has been idle the longest is evicted.
    flows.touch("10.0.0.1", 2, RERANK_INTERVAL_MS * 2, true);
    flows.touch("10.0.0.2", 6, 10, true);
    flows.touch("10.0.0.2", 7, 11, true);
    assert_eq!(flows.add("10.0.0.3", 8..10), [1, 8]);
}

#[test]
fn client_over_its_limit_evicts_its_own_flows() {
    let mut flows = Flows(FlowTable::new(100, 3));
    assert_eq!(flows.add("10.0.0.1", 1..4), NONE);
    assert_eq!(flows.add("10.0.0.2", 4..6), NONE);
    assert_eq!(flows.add("10.0.0.1", 6..8), [1, 2]);
    // All addresses of an IPv6 /64 are one client.
    assert_eq!(flows.add("2001:db8::1", 10..12), NONE);
    assert_eq!(flows.add("2001:db8::2:1", 12..14), [10]);
    assert_eq!(flows.add("2001:db8:0:1::1", 14..16), NONE);
}

#[test]
fn a_removed_flow_leaves_nothing_behind() {
    let mut flows = Flows(FlowTable::new(2, 2));
    flows.add("10.0.0.1", 1..3);
    flows.0.remove(&key("10.0.0.1", 1), |flow| *flow != 1);
    assert_eq!(flows.0.flows.len(), 2, "another flow was meant");
    flows.0.remove(&key("10.0.0.1", 1), |flow| *flow == 1);
    assert_eq!(flows.add("10.0.0.1", 3..4), NONE);
    for port in 2..4 {
        flows.0.remove(&key("10.0.0.1", port), |_| true);
    }
    assert!(flows.0.flows.is_empty() && flows.0.ranked.is_empty() && flows.0.ranked_by_client.is_empty());
    assert_eq!(flows.0.touch(&key("10.0.0.1", 2), 9, |_| true), None);
}
