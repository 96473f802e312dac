//! Tests that a node restored from a snapshot is detected, catches up, and counts toward no quorum until then.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_leader_notices_a_shorter_log_and_the_node_catches_up() {
    let mut cluster = marked(3, 0).await;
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
    assert_eq!(store(&cluster, 1).sightings(), []);

    // It is a normal voter again, and a reboot neither repeats the alarm nor ends the wait for its data to be accepted.
    cluster.crash(node(1)).await;
    write_again(&store(&cluster, 3), "b").await;
    reboot(&mut cluster, 3).await;
    sleep(LONG).await;
    assert_eq!(check(&cluster, 3), SelfCheck::Passed);
    assert!(record(&cluster, 3).data_waits);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_cluster_notices_it_under_a_new_leader_and_at_a_new_address() {
    for (id, machine) in [(3, 3), (3, 9), (1, 1), (1, 9)] {
        let mut cluster = marked(3, 0).await;
        let old = image(&cluster, id);
        sleep(INTERVAL + LONG).await;
        shutdown(&mut cluster).await;
        for other in (1..=3).filter(|other| *other != id) {
            cluster.open(node(other)).await.unwrap();
        }
        sleep(LONG).await;
        boot(&mut cluster, machine, id, old).await;
        becomes(&cluster, machine, SelfCheck::PutBack).await;
        announce(&cluster, machine, id).await;
        becomes(&cluster, machine, SelfCheck::CaughtUp).await;
        assert!(record(&cluster, id).data_waits);
        shutdown(&mut cluster).await;
    }
}

/// Nodes 1 and 3 have committed a write that node 2 lacks. Without node 1, the other two would elect a leader that
/// never had it.
#[tokio::test(start_paused = true)]
async fn it_elects_no_leader_that_lacks_what_it_has_forgotten() {
    let mut cluster = marked(3, 0).await;
    let old = image(&cluster, 3);
    sleep(INTERVAL + LONG).await;
    cluster.crash(node(2)).await;
    write(&store(&cluster, 1), "acknowledged").await.unwrap();
    shutdown(&mut cluster).await;
    // It starts first, so that no node can provide evidence during its startup check.
    boot(&mut cluster, 3, 3, old).await;
    becomes(&cluster, 3, SelfCheck::Passed).await;
    cluster.open(node(2)).await.unwrap();
    for _ in 0..2 {
        assert_no_leader(&cluster).await;
        assert_eq!(check(&cluster, 3), SelfCheck::PutBack);
        assert_eq!(store(&cluster, 2).sightings(), [(node(3), Sighting::PutBack)]);
        reboot(&mut cluster, 3).await;
    }
    cluster.open(node(1)).await.unwrap();
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    agree(&cluster, &["acknowledged"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn it_gives_a_leader_no_majority_and_remembers_that_without_the_witness() {
    let mut cluster = marked(3, 0).await;
    let old = image(&cluster, 3);
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    cluster.crash(node(2)).await;
    boot(&mut cluster, 3, 3, old).await;
    sleep(LONG).await;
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
async fn a_cluster_whose_servers_are_all_put_back_goes_on_from_the_newest() {
    let mut cluster = marked(3, 0).await;
    let mut images = Vec::new();
    for (id, key) in [(1, "a"), (2, "b"), (3, "c")] {
        write(&store(&cluster, 1), key).await.unwrap();
        sleep(INTERVAL + LONG).await;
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
    let mut cluster = marked(1, 1).await;
    let old = image(&cluster, 2);
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    boot(&mut cluster, 2, 2, old).await;
    becomes(&cluster, 2, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_goes_on_and_leaves_the_newer_state_of_its_learner_alone() {
    let mut cluster = marked(1, 1).await;
    let old = image(&cluster, 1);
    write(&store(&cluster, 1), "lost").await.unwrap();
    sleep(INTERVAL + LONG).await;
    boot(&mut cluster, 1, 1, old).await;
    becomes(&cluster, 1, SelfCheck::CaughtUp).await;
    reboot(&mut cluster, 1).await;
    sleep(LONG).await;
    write(&store(&cluster, 1), "new").await.unwrap();
    sleep(LONG).await;
    assert_eq!(check(&cluster, 1), SelfCheck::Passed);
    assert!(record(&cluster, 1).data_waits && record(&cluster, 2).is_ahead);
    assert_eq!([1, 2].map(|id| keys(&store(&cluster, id).view())), [["new"], ["lost"]]);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_the_only_voter_then_does_not_elect_itself_now() {
    let mut cluster = marked(1, 2).await;
    let old = image(&cluster, 1);
    store(&cluster, 1).change_voters([1, 2, 3].map(node).into()).await.unwrap();
    write(&store(&cluster, 1), "a").await.unwrap();
    sleep(INTERVAL + LONG).await;
    boot(&mut cluster, 1, 1, old).await;
    becomes(&cluster, 1, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a"]).await;
    assert!(!record(&cluster, 2).is_ahead);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_with_an_empty_log_learns_which_nodes_to_ask() {
    let mut cluster = marked(3, 0).await;
    for key in ["a", "b"] {
        write(&store(&cluster, 1), key).await.unwrap();
    }
    boot(&mut cluster, 3, 3, MemoryDisk::default()).await;
    becomes(&cluster, 3, SelfCheck::CaughtUp).await;
    agree(&cluster, &["a", "b"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_learner_tells_the_only_voter_of_a_step_back_between_two_marks() {
    for answers_late in [false, true] {
        let mut cluster = marked(1, 1).await;
        let old = image(&cluster, 1);
        write(&store(&cluster, 1), "lost").await.unwrap();
        agree(&cluster, &["lost"]).await;
        if answers_late {
            cluster.network.isolate(node(1), [node(2)]);
        }
        boot(&mut cluster, 1, 1, old).await;
        // These writes make the voter's log the longer one.
        for key in ["new", "newer"] {
            write_again(&store(&cluster, 1), key).await;
        }
        cluster.network.heal();
        becomes(&cluster, 1, SelfCheck::CaughtUp).await;
        sleep(LONG).await;
        assert!(record(&cluster, 1).data_waits && record(&cluster, 2).is_ahead);
        assert_eq!(keys(&store(&cluster, 1).view()), ["new", "newer"]);
        assert_eq!(keys(&store(&cluster, 2).view()), ["lost"]);
        shutdown(&mut cluster).await;
    }
}

/// The error for a corrupt sequence number file advises deleting it.
#[tokio::test(start_paused = true)]
async fn a_node_that_has_lost_only_its_mark_comes_back_and_leaves_out_no_other() {
    for (voters, learners) in [(1, 1), (3, 0)] {
        let mut cluster = marked(voters, learners).await;
        write(&store(&cluster, 1), "a").await.unwrap();
        write(&store(&cluster, 1), "b").await.unwrap();
        let unmarked = MemoryDisk { mark: Default::default(), ..image(&cluster, 1) };
        boot(&mut cluster, 1, 1, unmarked).await;
        becomes(&cluster, 1, SelfCheck::CaughtUp).await;
        write_again(&store(&cluster, 1), "c").await;
        agree(&cluster, &["a", "b", "c"]).await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_needs_no_learner_when_it_has_lost_its_mark() {
    let mut cluster = marked(1, 1).await;
    write(&store(&cluster, 1), "a").await.unwrap();
    write(&store(&cluster, 1), "b").await.unwrap();
    shutdown(&mut cluster).await;
    let unmarked = MemoryDisk { mark: Default::default(), ..image(&cluster, 1) };
    boot(&mut cluster, 1, 1, unmarked).await;
    write_again(&store(&cluster, 1), "c").await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_single_node_needs_no_answer_when_it_has_lost_its_mark() {
    let mut cluster = marked(1, 0).await;
    // It has a record from when the cluster had other nodes.
    let (mark, address) = (jaco_types::Mark { count: 4, id: 1 }, jaco_testkit::target(node(1)).address);
    let mut transaction = Transaction::new("local");
    transaction.put(NodeMark { mark, address, ..NodeMark::unmarked(node(1)) });
    store(&cluster, 1).propose(transaction).await.unwrap();
    write(&store(&cluster, 1), "a").await.unwrap();
    sleep(LONG).await;
    cluster.crash(node(1)).await;
    let disk = image(&cluster, 1);
    boot(&mut cluster, 9, 1, disk).await;
    sleep(Duration::from_secs(30)).await;
    assert_no_alarm(&cluster).await;
    write(&store(&cluster, 9), "b").await.unwrap();
    shutdown(&mut cluster).await;
}
