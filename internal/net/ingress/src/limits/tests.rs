use std::time::Duration;

use super::Limits;

const KIB: usize = 1024;

#[test]
fn a_request_reserves_what_it_may_hold() {
    let limits = Limits::default();
    let plain = 2 * limits.chunk_bytes;
    for (head, body, bytes) in [
        (0, Some(0), plain),
        (500, Some(0), plain + 500),
        (500, Some(1000), plain + 1500),
        (0, Some(u64::MAX), plain + 160 * KIB),
        (0, None, plain + 160 * KIB),
    ] {
        assert_eq!(limits.memory_of(head, body), bytes, "{head} {body:?}");
    }
    // There is enough memory for a plain request on every connection, both per client and in total.
    assert!(limits.connections_per_client as usize * plain <= limits.memory_per_client);
    assert!(limits.connections as usize * plain <= limits.memory);
}

#[test]
fn a_slow_network_is_distinguished_from_a_client_that_does_not_read() {
    let limits = Limits::default();
    let minute = Duration::from_secs(60);
    for (sent, is_slow) in [(0, false), (2 * 1024, false), (60 * 1024, true), (3 << 20, true), (4 << 20, false)] {
        assert_eq!(limits.is_slow_network(minute, sent), is_slow, "{sent}");
    }
}
