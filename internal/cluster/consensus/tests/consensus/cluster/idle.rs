//! Tests what the nodes of an idle cluster send, and that being idle delays nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_consensus::Timing;
use jaco_state::Store;
use jaco_testkit::{MemoryCluster, target};
use jaco_types::NodeId;
use tokio::time::{Instant, sleep};

use super::{SEED, node};

const SECOND: Duration = Duration::from_secs(1);

/// Makes the leader read for ten seconds. Returns the number of heartbeats sent to a node, and the longest gap between
/// two.
async fn heartbeats_for(cluster: &MemoryCluster, receiver: NodeId, between_reads: Duration) -> (usize, Duration) {
    let leader = cluster.store(node(1)).unwrap();
    sleep(2 * SECOND).await;
    let begun = Instant::now();
    let mut sent = BTreeSet::new();
    let mut next_read = begun;
    let mut polls = tokio::time::interval(SECOND / 50);
    while polls.tick().await < begun + 10 * SECOND {
        if Instant::now() >= next_read {
            next_read += between_reads;
            leader.linearizable_view().await.unwrap();
        }
        let member = leader.status().members.into_iter().find(|member| member.node_id == receiver).unwrap();
        sent.insert(Instant::now() - member.since_response.unwrap());
    }
    let sent = Vec::from_iter(sent.split_off(&begun));
    (sent.len(), sent.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_read_every_second_replaces_every_fourth_heartbeat() {
    let cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    assert_eq!(heartbeats_for(&cluster, node(2), SECOND).await, (40, Timing::default().heartbeat));
}

#[tokio::test(start_paused = true)]
async fn a_learner_gets_its_heartbeats_however_often_the_leader_reads() {
    for voters in [1, 3] {
        let mut cluster = MemoryCluster::start(SEED, voters).await.unwrap();
        cluster.open(node(4)).await.unwrap();
        cluster.store(node(1)).unwrap().add_learner(target(node(4))).await.unwrap();
        let (count, longest_gap) = heartbeats_for(&cluster, node(4), SECOND / 10).await;
        assert!(count >= 38, "{count} heartbeats with {voters} voters");
        assert!(longest_gap <= Timing::default().heartbeat, "{longest_gap:?} with {voters} voters");
    }
}

#[tokio::test(start_paused = true)]
async fn an_election_counts_as_quorum_contact_when_it_happens_not_when_queried() {
    let cluster = MemoryCluster::start(SEED, 3).await.unwrap();
    cluster.store(node(1)).unwrap().transfer_leadership(node(2)).await.unwrap();
    sleep(4 * SECOND).await;
    let since = cluster.store(node(3)).unwrap().since_quorum_contact();
    assert!(since > 3 * SECOND, "{since:?}");
}
