//! Tests sessions, liveness and membership with several in-memory nodes in one process, on simulated time.
// Test code: it may panic.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

#[path = "sessions/lab.rs"]
mod lab;

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_scheduler::exclusive::{MayStart, may_start};
use jaco_scheduler::{LeaseTerms, intent};
use jaco_state::{Retry, Store, Transaction, View, update};
use jaco_types::{ExclusiveSlot, Node, NodeId, NodeOperationKind, NodeState, NodeStatus, ReplicaId, Tombstone};
use tokio::time::Instant;

use lab::{Lab, hostname_of};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_writes_nothing_and_every_node_holds_a_lease() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    tokio::time::sleep(5 * SECOND).await;
    let before = lab.status(1).last_index;
    for _ in 0..60 {
        tokio::time::sleep(SECOND).await;
        for id in 1..=3 {
            assert!(lab.lease_left(id) > 4 * SECOND, "node {id} has {:?} left", lab.lease_left(id));
        }
    }
    assert_eq!(lab.status(1).last_index, before, "heartbeats leave nothing in the log");
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_heartbeats_of_all_nodes_are_confirmed_together_whenever_their_sessions_began() {
    let mut lab = Lab::start(3).await;
    for id in [4, 5] {
        tokio::time::sleep(SECOND / 3).await;
        lab.join(id).await;
    }
    tokio::time::sleep(10 * SECOND).await;
    let leases = lab.table(lab.leader().unwrap()).facts().leases.unwrap();
    let times = Vec::from_iter(leases.leased_at.into_values());
    assert_eq!(times, [times[0]; 5]);
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_dead_node_is_unreachable_then_down_and_comes_back_as_joining() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    lab.partition(3, true, true);
    let cut = Instant::now();
    lab.until("unreachable", |lab| lab.state(3) == Some(NodeState::Unreachable)).await;
    assert!(cut.elapsed() >= 2 * SECOND && cut.elapsed() < 5 * SECOND, "{:?}", cut.elapsed());
    lab.until("down", |lab| lab.state(3) == Some(NodeState::Down)).await;
    assert!(cut.elapsed() >= 9 * SECOND && cut.elapsed() < 12 * SECOND, "{:?}", cut.elapsed());
    assert_eq!(lab.state(2), Some(NodeState::Ready));
    lab.partition(3, false, false);
    lab.until("it is heard again", |lab| lab.state(3) == Some(NodeState::Joining)).await;
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_returning_node_is_seen_within_a_second_and_catches_up_on_the_next_stream() {
    // Unlike TCP, this network does not retransmit. A stream opened during the partition takes 2.4 s to fail, followed
    // by Raft's backoff.
    let next_stream = Duration::from_millis(2_400 + 300);
    let mut lab = Lab::start(3).await;
    // Until it has applied the node records, a node has no address to connect to.
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    for tenths in [150, 153, 156, 159, 162] {
        lab.isolate(3);
        tokio::time::sleep(SECOND / 10 * tenths).await;
        assert_eq!(lab.state(3), Some(NodeState::Down));
        lab.heal();
        tokio::time::sleep(SECOND).await;
        assert_eq!(lab.state(3), Some(NodeState::Joining), "{tenths}");
        tokio::time::sleep(next_stream - SECOND).await;
        assert_eq!(lab.status(3).applied_index, lab.status(1).applied_index, "{tenths}");
    }
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_election_keeps_surviving_nodes_ready_and_their_leases_valid() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let leader = lab.leader().unwrap();
    let from = lab.status(leader).last_index;
    lab.crash(leader).await;
    let others: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let crashed = Instant::now();
    lab.until("another one leads", |lab| lab.leader().is_some()).await;
    while crashed.elapsed() < 8 * SECOND {
        for id in &others {
            assert!(lab.lease_left(*id) > Duration::ZERO, "node {id} lost its lease after {:?}", crashed.elapsed());
            assert_eq!(lab.state(*id), Some(NodeState::Ready));
        }
        tokio::time::sleep(SECOND / 10).await;
    }
    lab.until("the dead one is down", |lab| lab.state(leader) == Some(NodeState::Down)).await;
    // The new leader knows how long the old one has been unresponsive, so the old one gets no more time than any other
    // node.
    assert!(
        crashed.elapsed() >= 10 * SECOND - SECOND / 2 && crashed.elapsed() < 11 * SECOND,
        "{:?}",
        crashed.elapsed()
    );
    assert!(lab.status(others[0]).last_index > from);
    for id in &others {
        assert_eq!(lab.state(*id), Some(NodeState::Ready));
    }
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_responsive_deposed_leader_is_not_down_before_its_session_times_out() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let leader = lab.leader().unwrap();
    // The leader is partitioned during an election. After that, only its sessions are blocked.
    lab.isolate(leader);
    lab.until("another one leads", |lab| lab.leader().is_some_and(|now| now != leader)).await;
    let elected = Instant::now();
    lab.heal();
    lab.partition(leader, true, true);
    while elected.elapsed() < 11 * SECOND {
        assert_ne!(lab.state(leader), Some(NodeState::Down), "{:?} after the election", elected.elapsed());
        tokio::time::sleep(SECOND / 10).await;
    }
    lab.until("down", |lab| lab.state(leader) == Some(NodeState::Down)).await;
    assert!(elected.elapsed() < 13 * SECOND, "{:?}", elected.elapsed());
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_receives_no_responses_goes_down_despite_its_heartbeats() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let leader = lab.leader().unwrap();
    let follower = (1..=3).find(|id| *id != leader).unwrap();
    lab.partition(follower, false, true);
    lab.until("down", |lab| lab.state(follower) == Some(NodeState::Down)).await;
    assert_eq!(lab.lease_left(follower), Duration::ZERO);
    lab.shutdown().await;
}

/// The core of fencing: whichever direction is partitioned, no other node may start the replica before the owner must
/// have stopped it.
#[tokio::test(start_paused = true)]
async fn no_other_node_may_start_before_the_lease_and_the_time_to_stop_have_ended() {
    for (up, down) in [(true, true), (true, false), (false, true)] {
        let mut lab = Lab::start(3).await;
        lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
        let leader = lab.leader().unwrap();
        let (owner, successor) = ((1..=3).find(|id| *id != leader).unwrap(), leader);
        let replica = ReplicaId::new("db-main-0").unwrap();
        let slot = ExclusiveSlot { replica, owner: NodeId(owner), epoch: 1, stop_within: None, released: false };
        lab.partition(owner, up, down);
        let terms = LeaseTerms::default();
        let allowed = loop {
            let facts = lab.table(successor).facts();
            assert!(facts.leases.is_some(), "the leader knows its leases");
            if may_start(Some(&slot), NodeId(successor), &facts) == MayStart::Now {
                break facts.now;
            }
            tokio::time::sleep(SECOND / 20).await;
        };
        let ended = lab.lease(owner).unwrap().until + terms.grace;
        assert!(allowed > ended, "allowed at {allowed:?}, stopped for certain at {ended:?} ({up}, {down})");
        assert!(allowed < ended + 6 * SECOND, "and not for ever: {allowed:?} after {ended:?} ({up}, {down})");
        lab.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_from_its_own_election() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let owner = lab.leader().unwrap();
    let replica = ReplicaId::new("db-main-0").unwrap();
    let slot = ExclusiveSlot { replica, owner: NodeId(owner), epoch: 1, stop_within: None, released: false };
    lab.isolate(owner);
    let terms = LeaseTerms::default();
    lab.until("another one leads", |lab| lab.leader().is_some_and(|leader| leader != owner)).await;
    let leader = lab.leader().unwrap();
    let allowed = loop {
        let facts = lab.table(leader).facts();
        if may_start(Some(&slot), NodeId(leader), &facts) == MayStart::Now {
            break facts.now;
        }
        tokio::time::sleep(SECOND / 20).await;
    };
    let ended = lab.lease(owner).unwrap().until + terms.grace;
    assert!(allowed > ended, "allowed at {allowed:?}, stopped for certain at {ended:?}");
    assert!(allowed < ended + 10 * SECOND);
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn raft_follows_the_records_as_nodes_come_and_go() {
    let mut lab = Lab::start(1).await;
    for id in 2..=5 {
        lab.join(id).await;
    }
    lab.until("five voters", |lab| lab.status(1).voters.len() == 5).await;
    // Retry like the real command, since the leader may be writing the node's first report to its record.
    let remove = async |id: u64| {
        let plan = |view: &View| {
            intent::request_node_operation(view, &hostname_of(id), NodeOperationKind::Remove, false, 5, "local")
                .map(Some)
        };
        update(lab.store(1), Retry::seeded(1), plan).await.unwrap();
    };
    remove(4).await;
    lab.until("it is gone", |lab| lab.store(1).view().get::<Tombstone>(&NodeId(4).to_string()).is_some()).await;
    assert!(lab.status(1).members.iter().all(|member| member.node_id != NodeId(4)));
    lab.until("three voters of four", |lab| lab.status(1).voters.len() == 3).await;
    lab.until("the removed one is told", |lab| lab.was_removed(4)).await;
    // Remove the leader. It transfers leadership first, and the new leader completes the operation.
    let leader = lab.leader().unwrap();
    remove(leader).await;
    let rest = (1..=5).find(|id| *id != leader && *id != 4).unwrap();
    lab.until("the leader is gone", |lab| {
        lab.store(rest).view().get::<Tombstone>(&NodeId(leader).to_string()).is_some()
    })
    .await;
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn addresses_and_clocks_are_published_once() {
    let mut lab = Lab::start(2).await;
    lab.until("all hold a lease", |lab| (1..=2).all(|id| lab.lease_left(id) > SECOND)).await;
    lab.change_identity(2, |identity| identity.address = "192.0.2.77".to_owned());
    lab.shift_clock(2, 5_000);
    lab.reconnect(2);
    lab.until("the address is published", |lab| {
        let view = lab.store(1).view();
        view.get::<Node>(&NodeId(2).to_string()).is_some_and(|node| node.address == "192.0.2.77")
    })
    .await;
    let details = |lab: &Lab| -> BTreeMap<String, String> {
        let view = lab.store(1).view();
        view.get::<NodeStatus>(&NodeId(2).to_string()).map(|status| status.details.clone()).unwrap_or_default()
    };
    lab.until("the skew is a condition", |lab| details(lab).contains_key("clock_skew")).await;
    let index = lab.status(1).last_index;
    tokio::time::sleep(20 * SECOND).await;
    assert_eq!(lab.status(1).last_index, index);
    lab.shift_clock(2, 0);
    lab.until("and ends", |lab| !details(lab).contains_key("clock_skew")).await;
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_slow_disk_hands_over() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let leader = lab.leader().unwrap();
    lab.set_sync(leader, Duration::from_millis(700));
    lab.until("another one leads", |lab| lab.leader().is_some_and(|now| now != leader)).await;
    tokio::time::sleep(30 * SECOND).await;
    assert_ne!(lab.leader(), Some(leader), "it does not get it back while it is slow");
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_with_a_hung_disk_hands_over_and_is_down_until_the_disk_responds() {
    let mut lab = Lab::start(3).await;
    lab.until("all hold a lease", |lab| (1..=3).all(|id| lab.lease_left(id) > SECOND)).await;
    let hung = lab.leader().unwrap();
    let status = |lab: &Lab| lab.store(hung % 3 + 1).view().get::<NodeStatus>(&NodeId(hung).to_string()).cloned();
    lab.set_disk_hung(hung, true);
    tokio::time::sleep(20 * SECOND).await;
    for _ in 0..60 {
        let status = status(&lab).unwrap();
        assert!(status.state == NodeState::Down && status.details.contains_key("disk_hung"), "{status:?}");
        tokio::time::sleep(SECOND).await;
    }
    assert_eq!(lab.lease_left(hung), Duration::ZERO);

    lab.set_disk_hung(hung, false);
    lab.until("it is back", |lab| status(lab).is_some_and(|own| !own.is_unresponsive() && own.is_healthy())).await;
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_joined_and_never_reported_is_removed_after_ten_minutes() {
    let mut lab = Lab::start(1).await;
    let mut transaction = Transaction::new("system");
    transaction.put(lab::node(9));
    transaction.put(NodeStatus {
        id: NodeId(9),
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    lab.store(1).propose(transaction).await.unwrap();
    tokio::time::sleep(590 * SECOND).await;
    let is_member = |lab: &Lab| lab.store(1).view().get::<Node>(&NodeId(9).to_string()).is_some();
    assert!(is_member(&lab));
    tokio::time::sleep(15 * SECOND).await;
    assert!(!is_member(&lab));
    lab.until("and raft forgets it", |lab| lab.status(1).members.len() == 1).await;
    lab.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_removed_while_it_was_away_learns_of_it_when_it_is_back() {
    let mut lab = Lab::start(4).await;
    lab.until("all hold a lease", |lab| (1..=4).all(|id| lab.lease_left(id) > SECOND)).await;
    let leader = lab.leader().unwrap();
    let away = (1..=4).find(|id| *id != leader).unwrap();
    lab.isolate(away);
    lab.until("down", |lab| lab.state(away) == Some(NodeState::Down)).await;
    let view = lab.store(leader).view();
    let remove =
        intent::request_node_operation(&view, &hostname_of(away), NodeOperationKind::Remove, true, 5, "local").unwrap();
    lab.store(leader).propose(remove).await.unwrap();
    lab.until("it is gone", |lab| lab.store(leader).view().get::<Tombstone>(&NodeId(away).to_string()).is_some()).await;
    assert!(!lab.was_removed(away));
    lab.heal();
    lab.until("it is told", |lab| lab.was_removed(away)).await;
    lab.shutdown().await;
}
