//! Tests that a node identity runs on only one machine.

use super::*;

/// The clone's machine.
const CLONE: u64 = 9;

fn clone_of(machine: u64) -> SelfCheck {
    SelfCheck::Cloned { original: jaco_testkit::target(node(machine)).address }
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_a_running_node_is_detected_at_startup_and_disturbs_nothing() {
    for (voters, learners, id) in [(1, 0, 1), (1, 1, 1), (1, 1, 2), (3, 0, 1), (3, 0, 2)] {
        let mut cluster = checked_cluster(voters, learners).await;
        let (disk, term) = (image(&cluster, id), store(&cluster, 1).status().term);
        boot(&mut cluster, CLONE, id, disk).await;
        let first =
            store(&cluster, CLONE).self_check().wait_for(|check| *check != SelfCheck::Pending).await.unwrap().clone();
        assert_eq!(first, clone_of(id));
        sleep(SETTLE_DELAY).await;
        write(&store(&cluster, id), "a").await.unwrap();
        assert!(write(&store(&cluster, CLONE), "b").await.is_err());
        assert_eq!((check(&cluster, id), store(&cluster, 1).status().term), (SelfCheck::Passed, term));
        let finding = (node(id), SelfCheckFinding::Cloned(jaco_testkit::target(node(CLONE)).address));
        assert_eq!(store(&cluster, 1).self_check_findings(), [finding]);
        cluster.crash(node(CLONE)).await;
        agree(&cluster, &["a"]).await;
        cluster
            .until("the copy is forgotten", |cluster| store(cluster, 1).self_check_findings().is_empty())
            .await
            .unwrap();
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_clone_stays_a_clone_while_its_original_is_off_and_forms_no_quorum() {
    let mut cluster = checked_cluster(3, 0).await;
    let disk = image(&cluster, 2);
    boot(&mut cluster, CLONE, 2, disk).await;
    becomes(&cluster, CLONE, clone_of(2)).await;
    cluster.crash(node(2)).await;
    cluster.crash(node(1)).await;
    reboot(&mut cluster, CLONE).await;
    assert_no_leader(&cluster).await;
    assert_eq!(check(&cluster, CLONE), clone_of(2));

    // With the original's address, the clone replaces it.
    cluster.crash(node(CLONE)).await;
    let disk = image(&cluster, CLONE);
    boot(&mut cluster, 2, 2, disk).await;
    sleep(SETTLE_DELAY).await;
    write(&store(&cluster, 2), "a").await.unwrap();
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_isolated_clone_starts_nothing_and_is_later_detected_through_any_node() {
    let mut cluster = checked_cluster(3, 0).await;
    cluster.network.isolate(node(CLONE), [1, 2, 3].map(node));
    let disk = image(&cluster, 2);
    boot(&mut cluster, CLONE, 2, disk).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(check(&cluster, CLONE), SelfCheck::Pending);
    becomes(&cluster, CLONE, SelfCheck::Unconfirmed).await;
    sleep(Duration::from_secs(600)).await;
    assert!(!check(&cluster, CLONE).may_run_workloads());
    cluster.network.heal();
    cluster.network.isolate(node(CLONE), [1, 2].map(node));
    becomes(&cluster, CLONE, clone_of(2)).await;
    cluster.crash(node(CLONE)).await;
    cluster.crash(node(1)).await;
    write_with_retry(&store(&cluster, 3), "a").await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_at_a_new_address_works_as_soon_as_one_other_node_is_back() {
    let mut cluster = checked_cluster(3, 0).await;
    shutdown(&mut cluster).await;
    let disk = image(&cluster, 2);
    boot(&mut cluster, 9, 2, disk).await;
    sleep(Duration::from_secs(20)).await;
    becomes(&cluster, 9, SelfCheck::Unconfirmed).await;
    cluster.open(node(3)).await.unwrap();
    becomes(&cluster, 9, SelfCheck::Passed).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_original_that_returns_after_its_clone_took_over_counts_as_the_clone() {
    for was_running in [false, true] {
        let mut cluster = checked_cluster(3, 0).await;
        let disk = image(&cluster, 2);
        cluster.network.isolate(node(2), [1, 3, CLONE].map(node));
        boot(&mut cluster, CLONE, 2, disk).await;
        becomes(&cluster, CLONE, SelfCheck::Passed).await;
        announce(&cluster, CLONE, 2).await;
        sleep(SETTLE_DELAY).await;
        cluster.network.heal();
        if !was_running {
            reboot(&mut cluster, 2).await;
        }
        becomes(&cluster, 2, clone_of(CLONE)).await;
        assert_eq!(check(&cluster, CLONE), SelfCheck::Passed);
        cluster.crash(node(2)).await;
        cluster.crash(node(1)).await;
        write_with_retry(&store(&cluster, CLONE), "a").await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_a_single_node_finds_its_original_when_its_network_comes_up() {
    let mut cluster = checked_cluster(1, 0).await;
    cluster.network.isolate(node(CLONE), [node(1)]);
    let disk = image(&cluster, 1);
    boot(&mut cluster, CLONE, 1, disk).await;
    becomes(&cluster, CLONE, SelfCheck::Passed).await;
    sleep(SETTLE_DELAY).await;
    cluster.network.heal();
    becomes(&cluster, CLONE, clone_of(1)).await;
    assert_eq!(check(&cluster, 1), SelfCheck::Passed);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_the_only_voter_sends_its_learner_nothing_before_a_check_response() {
    let mut cluster = checked_cluster(1, 1).await;
    cluster.network.isolate(node(CLONE), [1, 2].map(node));
    let disk = image(&cluster, 1);
    boot(&mut cluster, CLONE, 1, disk).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(check(&cluster, CLONE), SelfCheck::Pending);
    // It might be the node itself at a new address, with a learner that is offline.
    becomes(&cluster, CLONE, SelfCheck::Passed).await;
    write_with_retry(&store(&cluster, CLONE), "of the copy").await;
    cluster.network.heal();
    becomes(&cluster, CLONE, clone_of(1)).await;
    cluster.crash(node(CLONE)).await;
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    assert_no_alarm(&cluster).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_continues_at_a_new_address_while_its_learner_is_off() {
    let mut cluster = checked_cluster(1, 1).await;
    shutdown(&mut cluster).await;
    let disk = image(&cluster, 1);
    boot(&mut cluster, 9, 1, disk).await;
    sleep(Duration::from_secs(20)).await;
    becomes(&cluster, 9, SelfCheck::Passed).await;
    write_with_retry(&store(&cluster, 9), "a").await;
    cluster.open(node(2)).await.unwrap();
    assert_no_alarm(&cluster).await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_clone_that_predates_sequence_numbers_receives_no_entries() {
    let mut cluster = at_level(ClusterMeta::SEQUENCE_NUMBERS_LEVEL - 1, 3, 0).await;
    let (old, first) = (image(&cluster, 2), store(&cluster, 1));
    let mut transaction = Transaction::new("local");
    transaction.put(ClusterMeta {
        feature_level: ClusterMeta::SEQUENCE_NUMBERS_LEVEL,
        ..first.view().cluster().unwrap().clone()
    });
    first.propose(transaction).await.unwrap();
    sleep(SETTLE_DELAY).await;
    boot(&mut cluster, CLONE, 2, old).await;
    sleep(SETTLE_DELAY).await;
    // The next leader opens new links, to the addresses that it last saw.
    reboot(&mut cluster, 1).await;
    cluster.network.isolate(node(2), [1, 3].map(node));
    sleep(SETTLE_DELAY).await;
    write_with_retry(&store(&cluster, 3), "a").await;
    sleep(SETTLE_DELAY).await;
    assert_eq!(check(&cluster, CLONE), SelfCheck::Passed, "no node has called it");
    assert!(keys(&store(&cluster, CLONE).view()).is_empty());
    shutdown(&mut cluster).await;
}
