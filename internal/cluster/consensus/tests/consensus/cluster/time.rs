//! Tests cluster time with wrong clocks.

use std::time::Duration;

use jaco_testkit::MemoryCluster;

use super::{SEED, node, shutdown, write, write_with_retry};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The time on every clock at the start of a test, in milliseconds.
const START_MS: u64 = 1_000_000;
const HOUR: u64 = 3_600_000;

#[tokio::test(start_paused = true)]
async fn a_leader_60_days_ahead_leaves_no_trace_in_the_clusters_time() {
    let mut cluster = MemoryCluster::new(SEED);
    cluster.ahead.insert(node(2), 60 * DAY);
    cluster.grow(3).await.unwrap();
    let first = cluster.store(node(1)).unwrap().clone();
    let before = write(&first, "before").await.unwrap().time_ms;
    first.transfer_leadership(node(2)).await.unwrap();
    cluster.until("the wrong clock leads", |cluster| cluster.leader() == Some(node(2))).await.unwrap();
    let wrong = cluster.store(node(2)).unwrap().clone();
    let mut last = before;
    for second in 0..30 {
        let stamp = write(&wrong, &format!("{second:02}")).await.unwrap().time_ms;
        assert!((last..START_MS + HOUR).contains(&stamp), "{stamp} follows {last}");
        last = stamp;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    assert!(last - before >= 28_000, "time goes on: {} ms in 29 s", last - before);
    wrong.transfer_leadership(node(3)).await.unwrap();
    let after = write_with_retry(cluster.store(node(3)).unwrap(), "after").await.time_ms;
    assert!((last..START_MS + HOUR).contains(&after), "{after}");
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn cluster_time_catches_up_after_a_long_outage_of_all_nodes() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let before = write(cluster.store(node(1)).unwrap(), "before").await.unwrap().time_ms;
    for id in 1..=3 {
        cluster.crash(node(id)).await;
    }
    // Node 2's clock stood still, as if it had no battery.
    cluster.ahead.extend([1, 3].map(|id| (node(id), 30 * DAY)));
    for id in 1..=3 {
        cluster.open(node(id)).await.unwrap();
    }
    cluster.until("somebody leads", |cluster| cluster.leader().is_some()).await.unwrap();
    let store = cluster.store(node(2)).unwrap().clone();
    let after = write_with_retry(&store, "after").await.time_ms;
    assert!(after - before >= 30 * 24 * HOUR, "the first change after it is stamped right: {before}, {after}");
    shutdown(&mut cluster).await;
}
