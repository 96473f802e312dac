//! Tests that a node restored from a snapshot is detected, catches up, and counts toward no quorum until then.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_leader_notices_a_shorter_log_and_the_node_catches_up() {
    let mut cluster = checked_cluster(3, 0).await;
    let old = image(&cluster, 3);
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    let term = store(&cluster, 1).status().term;
    boot(&mut cluster, 3, 3, old).await;
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    assert_eq!(keys(&store(&cluster, 3).view()), ["a"]);
    assert_eq!(store(&cluster, 1).status().term, term, "it takes no election");
    assert!(record(&cluster, 3).data_waits && !record(&cluster, 2).data_waits);
    assert_eq!(store(&cluster, 1).view().audit().filter(|record| record.event == "node_put_back").count(), 1);
    assert_eq!(store(&cluster, 1).self_check_findings(), []);

    // It is a normal voter again, and a reboot neither repeats the alarm nor ends the wait for its data to be accepted.
    cluster.crash(node(1)).await;
    write_with_retry(&store(&cluster, 3), "b").await;
    reboot(&mut cluster, 3).await;
    sleep(SETTLE_DELAY).await;
    assert_eq!(check(&cluster, 3), SelfCheck::Passed);
    assert!(record(&cluster, 3).data_waits);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_detects_a_restore_under_a_new_leader_and_at_a_new_address() {
    for (id, machine) in [(3, 3), (3, 9), (1, 1), (1, 9)] {
        let mut cluster = checked_cluster(3, 0).await;
        let old = image(&cluster, id);
        sleep(INTERVAL + SETTLE_DELAY).await;
        shutdown(&mut cluster).await;
        for other in (1..=3).filter(|other| *other != id) {
            cluster.open(node(other)).await.unwrap();
        }
        sleep(SETTLE_DELAY).await;
        boot(&mut cluster, machine, id, old).await;
        becomes(&cluster, machine, SelfCheck::Restored).await;
        announce(&cluster, machine, id).await;
        becomes(&cluster, machine, SelfCheck::CaughtUp).await;
        assert!(record(&cluster, id).data_waits);
        shutdown(&mut cluster).await;
    }
}

/// Nodes 1 and 3 have committed a write that node 2 lacks. Without node 1, the other two would elect a leader that
/// never had it.
#[tokio::test(start_paused = true)]
async fn a_restored_node_elects_no_leader_that_lacks_its_lost_entries() {
    let mut cluster = checked_cluster(3, 0).await;
    let old = image(&cluster, 3);
    sleep(INTERVAL + SETTLE_DELAY).await;
    cluster.crash(node(2)).await;
    write(&store(&cluster, 1), "acknowledged").await.unwrap();
    shutdown(&mut cluster).await;
    // It starts first, so that no node can provide evidence during its startup check.
    boot(&mut cluster, 3, 3, old).await;
    becomes(&cluster, 3, SelfCheck::Passed).await;
    cluster.open(node(2)).await.unwrap();
    for _ in 0..2 {
        assert_no_leader(&cluster).await;
        assert_eq!(check(&cluster, 3), SelfCheck::Restored);
        assert_eq!(store(&cluster, 2).self_check_findings(), [(node(3), SelfCheckFinding::Restored)]);
        reboot(&mut cluster, 3).await;
    }
    cluster.open(node(1)).await.unwrap();
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    agree(&cluster, &["acknowledged"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_node_forms_no_quorum_and_remembers_the_restore_across_restarts() {
    let mut cluster = checked_cluster(3, 0).await;
    let old = image(&cluster, 3);
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    cluster.crash(node(2)).await;
    boot(&mut cluster, 3, 3, old).await;
    sleep(SETTLE_DELAY).await;
    assert!(write(&store(&cluster, 1), "b").await.is_err());
    // The evidence of the shorter log existed only in node 1's memory.
    shutdown(&mut cluster).await;
    for id in 1..=3 {
        cluster.open(node(id)).await.unwrap();
    }
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    assert!(record(&cluster, 3).data_waits);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_cluster_whose_servers_are_all_restored_continues_from_the_newest() {
    let mut cluster = checked_cluster(3, 0).await;
    let mut images = Vec::new();
    for (id, key) in [(1, "a"), (2, "b"), (3, "c")] {
        write(&store(&cluster, 1), key).await.unwrap();
        sleep(INTERVAL + SETTLE_DELAY).await;
        images.push((id, image(&cluster, id)));
    }
    write(&store(&cluster, 1), "lost").await.unwrap();
    shutdown(&mut cluster).await;
    for (id, old) in images {
        boot(&mut cluster, id, id, old).await;
    }
    becomes(&cluster, 1, SelfCheck::CaughtUp).await;
    becomes(&cluster, 2, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a", "b", "c"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_learner_of_two_nodes_catches_up() {
    let mut cluster = checked_cluster(1, 1).await;
    let old = image(&cluster, 2);
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    boot(&mut cluster, 2, 2, old).await;
    becomes(&cluster, 2, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_continues_and_leaves_its_learners_newer_state_untouched() {
    let mut cluster = checked_cluster(1, 1).await;
    let old = image(&cluster, 1);
    write(&store(&cluster, 1), "lost").await.unwrap();
    sleep(INTERVAL + SETTLE_DELAY).await;
    boot(&mut cluster, 1, 1, old).await;
    becomes(&cluster, 1, SelfCheck::CaughtUp).await;
    reboot(&mut cluster, 1).await;
    sleep(SETTLE_DELAY).await;
    write(&store(&cluster, 1), "new").await.unwrap();
    sleep(SETTLE_DELAY).await;
    assert_eq!(check(&cluster, 1), SelfCheck::Passed);
    assert!(record(&cluster, 1).data_waits && record(&cluster, 2).is_ahead);
    assert_eq!([1, 2].map(|id| keys(&store(&cluster, id).view())), [["new"], ["lost"]]);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_restored_to_when_it_was_the_only_voter_does_not_elect_itself() {
    let mut cluster = checked_cluster(1, 2).await;
    let old = image(&cluster, 1);
    store(&cluster, 1).change_voters([1, 2, 3].map(node).into()).await.unwrap();
    write(&store(&cluster, 1), "a").await.unwrap();
    sleep(INTERVAL + SETTLE_DELAY).await;
    boot(&mut cluster, 1, 1, old).await;
    becomes(&cluster, 1, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a"]).await;
    assert!(!record(&cluster, 2).is_ahead);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_an_empty_log_learns_which_nodes_to_query() {
    let mut cluster = checked_cluster(3, 0).await;
    for key in ["a", "b"] {
        write(&store(&cluster, 1), key).await.unwrap();
    }
    boot(&mut cluster, 3, 3, MemoryDisk::default()).await;
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a", "b"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_learner_reveals_a_restore_of_the_only_voter_between_sequence_numbers() {
    for responds_late in [false, true] {
        let mut cluster = checked_cluster(1, 1).await;
        let old = image(&cluster, 1);
        write(&store(&cluster, 1), "lost").await.unwrap();
        agree(&cluster, &["lost"]).await;
        if responds_late {
            cluster.network.isolate(node(1), [node(2)]);
        }
        boot(&mut cluster, 1, 1, old).await;
        // These writes make the voter's log the longer one.
        for key in ["new", "newer"] {
            write_with_retry(&store(&cluster, 1), key).await;
        }
        cluster.network.heal();
        becomes(&cluster, 1, SelfCheck::CaughtUp).await;
        sleep(SETTLE_DELAY).await;
        assert!(record(&cluster, 1).data_waits && record(&cluster, 2).is_ahead);
        assert_eq!(keys(&store(&cluster, 1).view()), ["new", "newer"]);
        assert_eq!(keys(&store(&cluster, 2).view()), ["lost"]);
        shutdown(&mut cluster).await;
    }
}

/// The error for a corrupt sequence number file advises deleting it.
#[tokio::test(start_paused = true)]
async fn a_node_that_lost_only_its_sequence_file_recovers_and_excludes_no_other() {
    for (voters, learners) in [(1, 1), (3, 0)] {
        let mut cluster = checked_cluster(voters, learners).await;
        write(&store(&cluster, 1), "a").await.unwrap();
        write(&store(&cluster, 1), "b").await.unwrap();
        let without_file = MemoryDisk { sequence_file: Default::default(), ..image(&cluster, 1) };
        boot(&mut cluster, 1, 1, without_file).await;
        becomes(&cluster, 1, SelfCheck::CaughtUp).await;
        write_with_retry(&store(&cluster, 1), "c").await;
        agree(&cluster, &["a", "b", "c"]).await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_needs_no_learner_after_losing_its_sequence_file() {
    let mut cluster = checked_cluster(1, 1).await;
    write(&store(&cluster, 1), "a").await.unwrap();
    write(&store(&cluster, 1), "b").await.unwrap();
    shutdown(&mut cluster).await;
    let without_file = MemoryDisk { sequence_file: Default::default(), ..image(&cluster, 1) };
    boot(&mut cluster, 1, 1, without_file).await;
    write_with_retry(&store(&cluster, 1), "c").await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_needs_no_response_after_losing_its_sequence_file() {
    let mut cluster = checked_cluster(1, 0).await;
    // It has a record from when the cluster had other nodes.
    let (sequence_number, address) =
        (jaco_types::SequenceNumber { count: 4, id: 1 }, jaco_testkit::target(node(1)).address);
    let mut transaction = Transaction::new("local");
    transaction.put(NodeMark { mark: sequence_number, address, ..NodeMark::initial(node(1)) });
    store(&cluster, 1).propose(transaction).await.unwrap();
    write(&store(&cluster, 1), "a").await.unwrap();
    sleep(SETTLE_DELAY).await;
    cluster.crash(node(1)).await;
    let disk = image(&cluster, 1);
    boot(&mut cluster, 9, 1, disk).await;
    sleep(Duration::from_secs(30)).await;
    assert_no_alarm(&cluster).await;
    write(&store(&cluster, 9), "b").await.unwrap();
    shutdown(&mut cluster).await;
}
