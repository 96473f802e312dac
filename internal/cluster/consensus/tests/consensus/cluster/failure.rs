//! Tests node failures and network partitions.

use std::time::Duration;

use jaco_state::{Leadership, ProposeError, Store};
use jaco_testkit::MemoryCluster;
use jaco_types::NodeId;
use tokio::time::Instant;

use super::{SEED, agree, keys, node, shutdown, write, write_with_retry};

fn all() -> impl Iterator<Item = NodeId> {
    (1..=5).map(node)
}

#[tokio::test(start_paused = true)]
async fn a_lost_leader_is_replaced_and_nothing_acknowledged_is_lost() {
    for size in [3, 5] {
        let mut cluster = MemoryCluster::start(SEED, size).await.unwrap();
        write(cluster.store(node(1)).unwrap(), "a").await.unwrap();
        let begun = Instant::now();
        cluster.crash(node(1)).await;
        let second = cluster.store(node(2)).unwrap().clone();
        write_with_retry(&second, "b").await;
        assert!(begun.elapsed() < Duration::from_secs(2), "{:?}", begun.elapsed());
        cluster.open(node(1)).await.unwrap();
        agree(&cluster, &["a", "b"]).await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn writes_resume_about_a_second_after_leader_loss_and_always_within_two() {
    let mut outages = Vec::new();
    for seed in 1..=41 {
        let mut cluster = MemoryCluster::start(seed, 3).await.unwrap();
        tokio::time::sleep(Duration::from_millis(500 + 7 * seed)).await;
        let begun = Instant::now();
        cluster.crash(node(1)).await;
        write_with_retry(cluster.store(node(2)).unwrap(), "a").await;
        outages.push(begun.elapsed());
        shutdown(&mut cluster).await;
    }
    outages.sort();
    assert!(outages[20] < Duration::from_millis(1_050) && outages[40] < Duration::from_secs(2), "{outages:?}");
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_quorum_neither_acts_nor_acknowledges() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let old = cluster.store(node(1)).unwrap().clone();
    write(&old, "a").await.unwrap();
    cluster.network.isolate(node(1), all());
    cluster.until("it knows", |_| !matches!(old.leadership(), Leadership::Leader { .. })).await.unwrap();
    assert_eq!(write(&old, "lost").await, Err(ProposeError::QuorumLost));
    let begun = Instant::now();
    assert_eq!(old.linearizable_view().await.err(), Some(ProposeError::QuorumLost));
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());

    let second = cluster.store(node(2)).unwrap().clone();
    write_with_retry(&second, "b").await;
    cluster.network.heal();
    agree(&cluster, &["a", "b"]).await;
    cluster.until("it follows", |_| old.status().leader.is_some_and(|leader| leader != node(1))).await.unwrap();
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_in_flight_when_the_quorum_is_lost_has_an_unknown_outcome() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let old = cluster.store(node(1)).unwrap().clone();
    cluster.network.isolate(node(1), all());
    // The lease is still valid, so the proposal is accepted but never confirmed.
    assert_eq!(write(&old, "lost").await, Err(ProposeError::OutcomeUnknown));
    cluster.network.heal();
    let second = cluster.store(node(2)).unwrap().clone();
    write_with_retry(&second, "b").await;
    agree(&cluster, &["b"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_minority_reports_quorum_loss() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let partitioned = cluster.store(node(3)).unwrap().clone();
    cluster.crash(node(1)).await;
    cluster.crash(node(2)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    let begun = Instant::now();
    assert_eq!(write(&partitioned, "lost").await, Err(ProposeError::QuorumLost));
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    let begun = Instant::now();
    assert_eq!(partitioned.linearizable_view().await.err(), Some(ProposeError::QuorumLost));
    assert!(begun.elapsed() < Duration::from_secs(4), "{:?}", begun.elapsed());
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_follower_returning_from_a_partition_does_not_depose_a_healthy_leader() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let leader = cluster.store(node(1)).unwrap().clone();
    let term = leader.status().term;
    for one_way in [false, true] {
        match one_way {
            false => cluster.network.isolate(node(3), all()),
            // Node 3 receives nothing, but its own messages arrive.
            true => [1, 2].into_iter().for_each(|sender| cluster.network.cut(node(sender), node(3))),
        }
        let until = Instant::now() + Duration::from_secs(5);
        while Instant::now() < until {
            write(&leader, "a").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        write(&leader, "b").await.unwrap();
        cluster.network.heal();
        agree(&cluster, &["a", "b"]).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!((leader.status().term, cluster.leader()), (term, Some(node(1))));
    }
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_receives_no_responses_is_replaced() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let old = cluster.store(node(1)).unwrap().clone();
    write(&old, "a").await.unwrap();
    for follower in [2, 3] {
        cluster.network.cut(node(follower), node(1));
    }
    cluster.until("another leads", |cluster| cluster.leader().is_some_and(|leader| leader != node(1))).await.unwrap();
    let leader = cluster.leader().unwrap();
    let leader = cluster.store(leader).unwrap().clone();
    write_with_retry(&leader, "b").await;
    assert_eq!(keys(&old.view()), ["a"]);
    cluster.network.heal();
    agree(&cluster, &["a", "b"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_read_in_flight_fails_when_its_node_stops() {
    let mut cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    let follower = cluster.store(node(2)).unwrap().clone();
    cluster.until("it follows", |_| follower.status().leader == Some(node(1))).await.unwrap();
    cluster.network.cut(node(2), node(1));
    let begun = Instant::now();
    let reading = follower.linearizable_view();
    let stopping = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        follower.halt().await;
    };
    let (read, ()) = tokio::join!(reading, stopping);
    assert_eq!(read.err(), Some(ProposeError::Stopped));
    assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
    shutdown(&mut cluster).await;
}
