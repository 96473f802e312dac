//! Tests servers that are cloned or restored from a snapshot, and that ordinary events are mistaken for neither.

mod clones;
mod restored;

use jaco_consensus::{SelfCheck, SelfCheckFinding};
use jaco_testkit::{MemoryDisk, ready_node};
use jaco_types::{ClusterMeta, NodeMark, VolumeCopy};
use tokio::time::sleep;

use super::*;

/// Long enough for a round of queries, an election and a new sequence number.
const SETTLE_DELAY: Duration = Duration::from_secs(6);
/// The sequence number interval. It is short because simulated time costs real time.
const INTERVAL: Duration = Duration::from_secs(15);

/// Starts a cluster with sequence numbers, in which every node has data. Node 1 is the leader.
async fn checked_cluster(voters: u64, learners: u64) -> MemoryCluster {
    at_level(ClusterMeta::SEQUENCE_NUMBERS_LEVEL, voters, learners).await
}

async fn at_level(feature_level: u32, voters: u64, learners: u64) -> MemoryCluster {
    let mut cluster = MemoryCluster::new(SEED);
    cluster.limits.sequence_number_interval = INTERVAL;
    cluster.grow(voters).await.unwrap();
    let first = store(&cluster, 1);
    for id in voters + 1..=voters + learners {
        cluster.open(node(id)).await.unwrap();
        first.add_learner(jaco_testkit::target(node(id))).await.unwrap();
    }
    let mut transaction = Transaction::new("local");
    transaction.put(ClusterMeta { feature_level, ..first.view().cluster().unwrap().clone() });
    for id in 1..=voters + learners {
        let copy =
            VolumeCopy::new("data".to_owned(), node(id), DeploymentName::new("shop").unwrap(), "data".to_owned());
        transaction.put(ready_node(id, &format!("n{id}")).node).put(VolumeCopy { is_written: true, ..copy });
    }
    first.propose(transaction).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    cluster
}

fn store(cluster: &MemoryCluster, machine: u64) -> SeededStore {
    cluster.store(node(machine)).unwrap().clone()
}

fn check(cluster: &MemoryCluster, machine: u64) -> SelfCheck {
    store(cluster, machine).self_check().borrow().clone()
}

async fn becomes(cluster: &MemoryCluster, machine: u64, expected: SelfCheck) {
    let _timed_out = cluster.until("the check", |cluster| check(cluster, machine) == expected).await;
    assert_eq!(check(cluster, machine), expected, "machine {machine}");
}

/// Returns a node's record from the leader's view.
fn record(cluster: &MemoryCluster, id: u64) -> NodeMark {
    let view = cluster.store(cluster.leader().unwrap()).unwrap().view();
    view.get::<NodeMark>(&node(id).to_string()).unwrap().clone()
}

fn image(cluster: &MemoryCluster, machine: u64) -> MemoryDisk {
    cluster.disk(node(machine)).unwrap().image().unwrap()
}

/// Boots a machine from a disk image of the node `id`. A machine with another number has another address.
async fn boot(cluster: &mut MemoryCluster, machine: u64, id: u64, image: MemoryDisk) {
    cluster.crash(node(machine)).await;
    cluster.insert_disk(node(machine), node(id), image);
    cluster.open(node(machine)).await.unwrap();
}

async fn reboot(cluster: &mut MemoryCluster, machine: u64) {
    cluster.crash(node(machine)).await;
    cluster.open(node(machine)).await.unwrap();
}

/// Does what the leader's control loops do when a node reports a new address.
async fn announce(cluster: &MemoryCluster, machine: u64, id: u64) {
    cluster.until("a leader", |cluster| cluster.leader().is_some()).await.unwrap();
    let target = jaco_consensus::RaftTarget { node_id: node(id), ..jaco_testkit::target(node(machine)) };
    cluster.store(cluster.leader().unwrap()).unwrap().add_learner(target).await.unwrap();
}

async fn assert_no_leader(cluster: &MemoryCluster) {
    let elected = cluster.until("a leader", |cluster| cluster.leader().is_some());
    assert!(tokio::time::timeout(2 * SETTLE_DELAY, elected).await.is_err(), "{:?} leads", cluster.leader());
}

/// Waits a long time, and fails if a node considers itself restored or a clone.
async fn assert_no_alarm(cluster: &MemoryCluster) {
    sleep(SETTLE_DELAY).await;
    for (machine, store) in cluster.stores() {
        assert_eq!(check(cluster, machine.0), SelfCheck::Passed, "machine {machine}");
        assert!(store.view().audit().all(|record| record.event != "node_put_back"), "machine {machine}");
    }
}

#[tokio::test(start_paused = true)]
async fn reboots_raise_no_alarm_and_need_only_a_quorum() {
    for (voters, learners) in [(1, 0), (1, 1), (3, 0), (3, 1)] {
        let mut cluster = checked_cluster(voters, learners).await;
        for id in 1..=voters + learners {
            reboot(&mut cluster, id).await;
            assert_no_alarm(&cluster).await;
        }
        shutdown(&mut cluster).await;
        for id in 1..=voters / 2 + 1 {
            cluster.open(node(id)).await.unwrap();
            assert_no_alarm(&cluster).await;
        }
        write(&store(&cluster, 1), "a").await.unwrap();
        for id in voters / 2 + 2..=voters + learners {
            cluster.open(node(id)).await.unwrap();
        }
        assert_no_alarm(&cluster).await;
        agree(&cluster, &["a"]).await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_address_raises_no_alarm() {
    for (voters, learners, moving) in [(1, 0, 1), (1, 1, 1), (1, 1, 2), (3, 0, 1), (3, 0, 3)] {
        let mut cluster = checked_cluster(voters, learners).await;
        cluster.crash(node(moving)).await;
        let disk = image(&cluster, moving);
        boot(&mut cluster, 9, moving, disk).await;
        becomes(&cluster, 9, SelfCheck::Passed).await;
        announce(&cluster, 9, moving).await;
        write_with_retry(&store(&cluster, 9), "a").await;
        assert_no_alarm(&cluster).await;
        agree(&cluster, &["a"]).await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_uncommitted_sequence_number_raises_no_alarm() {
    let mut cluster = checked_cluster(3, 0).await;
    let before = record(&cluster, 3).mark;
    for _ in 0..3 {
        cluster.crash(node(3)).await;
        cluster.network.heal();
        // The node writes its sequence number after this read. The proposal then hits a cut link.
        let network = cluster.network.clone();
        cluster.network.filter(move |from, to, request| {
            if from == node(3) && request.kind() == "read_index" {
                network.cut(from, to);
            }
            jaco_testkit::Delivery::Delivered
        });
        cluster.open(node(3)).await.unwrap();
        assert_no_alarm(&cluster).await;
    }
    cluster.crash(node(3)).await;
    assert_eq!(record(&cluster, 3).mark, before);
    cluster.network.heal();
    cluster.open(node(3)).await.unwrap();
    assert_no_alarm(&cluster).await;
    assert_eq!(record(&cluster, 3).mark.count, before.count + 1);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_node_with_something_to_lose_writes_further_sequence_numbers() {
    let mut cluster = checked_cluster(3, 0).await;
    let mut transaction = Transaction::new("local");
    transaction.delete::<VolumeCopy>(VolumeCopy::key_of("data", node(3)));
    store(&cluster, 1).propose(transaction).await.unwrap();
    sleep(INTERVAL + SETTLE_DELAY).await;
    let counts = |cluster: &MemoryCluster| [2, 3].map(|id| record(cluster, id).mark.count);
    assert_eq!(counts(&cluster), [2, 2], "the store has changed");
    sleep(2 * INTERVAL).await;
    assert_eq!(counts(&cluster), [4, 2]);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_older_nodes_uses_no_sequence_numbers_or_check_requests() {
    let mut cluster = at_level(ClusterMeta::SEQUENCE_NUMBERS_LEVEL - 1, 3, 0).await;
    let queried = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let noted = queried.clone();
    cluster.network.filter(move |_from, _to, request| {
        noted.fetch_or(request.kind() == "check", std::sync::atomic::Ordering::Relaxed);
        jaco_testkit::Delivery::Delivered
    });
    reboot(&mut cluster, 1).await;
    assert_no_alarm(&cluster).await;
    assert_eq!(store(&cluster, 1).view().count::<NodeMark>(), 0);
    assert!(!queried.load(std::sync::atomic::Ordering::Relaxed));
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_node_queries_its_peers_when_it_loses_its_leader() {
    let mut cluster = checked_cluster(3, 0).await;
    cluster.limits.sequence_number_interval = Duration::from_secs(3600);
    for id in 1..=3 {
        reboot(&mut cluster, id).await;
    }
    sleep(SETTLE_DELAY).await;
    let leader = cluster.leader().unwrap();
    let (sender, requesters) = std::sync::mpsc::channel();
    cluster.network.filter(move |from, _to, request| {
        if request.kind() == "check" {
            let _test_ended = sender.send(from);
        }
        jaco_testkit::Delivery::Lost
    });
    for id in 1..=3 {
        cluster.network.cut(node(id), leader);
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(requesters.try_recv(), Ok(leader));
    cluster.crash(leader).await;
    sleep(Duration::from_millis(2500)).await;
    assert_eq!(std::collections::BTreeSet::from_iter(requesters.try_iter().filter(|from| *from != leader)).len(), 2);
}
