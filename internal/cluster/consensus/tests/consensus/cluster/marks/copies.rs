//! Tests that a node identity runs on only one machine.

use super::*;

/// The clone's machine.
const COPY: u64 = 9;

fn copy_of(machine: u64) -> SelfCheck {
    SelfCheck::Copy { original: jaco_testkit::target(node(machine)).address }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_running_node_finds_that_out_first_and_disturbs_nothing() {
    for (voters, learners, id) in [(1, 0, 1), (1, 1, 1), (1, 1, 2), (3, 0, 1), (3, 0, 2)] {
        let mut cluster = marked(voters, learners).await;
        let (disk, term) = (image(&cluster, id), store(&cluster, 1).status().term);
        boot(&mut cluster, COPY, id, disk).await;
        let first =
            store(&cluster, COPY).self_check().wait_for(|check| *check != SelfCheck::Pending).await.unwrap().clone();
        assert_eq!(first, copy_of(id));
        sleep(LONG).await;
        write(&store(&cluster, id), "a").await.unwrap();
        assert!(write(&store(&cluster, COPY), "b").await.is_err());
        assert_eq!((check(&cluster, id), store(&cluster, 1).status().term), (SelfCheck::Passed, term));
        let sighting = (node(id), Sighting::Copy(jaco_testkit::target(node(COPY)).address));
        assert_eq!(store(&cluster, 1).sightings(), [sighting]);
        cluster.crash(node(COPY)).await;
        agree(&cluster, &["a"]).await;
        cluster.until("the copy is forgotten", |cluster| store(cluster, 1).sightings().is_empty()).await.unwrap();
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_stays_one_while_its_original_is_off_and_gives_no_majority() {
    let mut cluster = marked(3, 0).await;
    let disk = image(&cluster, 2);
    boot(&mut cluster, COPY, 2, disk).await;
    becomes(&cluster, COPY, copy_of(2)).await;
    cluster.crash(node(2)).await;
    cluster.crash(node(1)).await;
    reboot(&mut cluster, COPY).await;
    assert_no_leader(&cluster).await;
    assert_eq!(check(&cluster, COPY), copy_of(2));

    // With the original's address, the clone replaces it.
    cluster.crash(node(COPY)).await;
    let disk = image(&cluster, COPY);
    boot(&mut cluster, 2, 2, disk).await;
    sleep(LONG).await;
    write(&store(&cluster, 2), "a").await.unwrap();
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_without_a_network_starts_nothing_and_learns_it_from_any_node_later() {
    let mut cluster = marked(3, 0).await;
    cluster.network.isolate(node(COPY), [1, 2, 3].map(node));
    let disk = image(&cluster, 2);
    boot(&mut cluster, COPY, 2, disk).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(check(&cluster, COPY), SelfCheck::Pending);
    becomes(&cluster, COPY, SelfCheck::Unanswered).await;
    sleep(Duration::from_secs(600)).await;
    assert!(!check(&cluster, COPY).may_work());
    cluster.network.heal();
    cluster.network.isolate(node(COPY), [1, 2].map(node));
    becomes(&cluster, COPY, copy_of(2)).await;
    cluster.crash(node(COPY)).await;
    cluster.crash(node(1)).await;
    write_again(&store(&cluster, 3), "a").await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_at_a_new_address_works_as_soon_as_one_other_node_is_back() {
    let mut cluster = marked(3, 0).await;
    shutdown(&mut cluster).await;
    let disk = image(&cluster, 2);
    boot(&mut cluster, 9, 2, disk).await;
    sleep(Duration::from_secs(20)).await;
    becomes(&cluster, 9, SelfCheck::Unanswered).await;
    cluster.open(node(3)).await.unwrap();
    becomes(&cluster, 9, SelfCheck::Passed).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn an_original_that_comes_back_after_its_copy_took_over_is_the_copy() {
    for was_running in [false, true] {
        let mut cluster = marked(3, 0).await;
        let disk = image(&cluster, 2);
        cluster.network.isolate(node(2), [1, 3, COPY].map(node));
        boot(&mut cluster, COPY, 2, disk).await;
        becomes(&cluster, COPY, SelfCheck::Passed).await;
        announce(&cluster, COPY, 2).await;
        sleep(LONG).await;
        cluster.network.heal();
        if !was_running {
            reboot(&mut cluster, 2).await;
        }
        becomes(&cluster, 2, copy_of(COPY)).await;
        assert_eq!(check(&cluster, COPY), SelfCheck::Passed);
        cluster.crash(node(2)).await;
        cluster.crash(node(1)).await;
        write_again(&store(&cluster, COPY), "a").await;
        shutdown(&mut cluster).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_a_single_node_finds_its_original_when_its_network_comes_up() {
    let mut cluster = marked(1, 0).await;
    cluster.network.isolate(node(COPY), [node(1)]);
    let disk = image(&cluster, 1);
    boot(&mut cluster, COPY, 1, disk).await;
    becomes(&cluster, COPY, SelfCheck::Passed).await;
    sleep(LONG).await;
    cluster.network.heal();
    becomes(&cluster, COPY, copy_of(1)).await;
    assert_eq!(check(&cluster, 1), SelfCheck::Passed);
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_of_the_only_voter_sends_its_learner_nothing_before_it_has_an_answer() {
    let mut cluster = marked(1, 1).await;
    cluster.network.isolate(node(COPY), [1, 2].map(node));
    let disk = image(&cluster, 1);
    boot(&mut cluster, COPY, 1, disk).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(check(&cluster, COPY), SelfCheck::Pending);
    // It might be the node itself at a new address, with a learner that is offline.
    becomes(&cluster, COPY, SelfCheck::Passed).await;
    write_again(&store(&cluster, COPY), "of the copy").await;
    cluster.network.heal();
    becomes(&cluster, COPY, copy_of(1)).await;
    cluster.crash(node(COPY)).await;
    write(&store(&cluster, 1), "a").await.unwrap();
    agree(&cluster, &["a"]).await;
    assert_no_alarm(&cluster).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn the_only_voter_goes_on_at_a_new_address_while_its_learner_is_off() {
    let mut cluster = marked(1, 1).await;
    shutdown(&mut cluster).await;
    let disk = image(&cluster, 1);
    boot(&mut cluster, 9, 1, disk).await;
    sleep(Duration::from_secs(20)).await;
    becomes(&cluster, 9, SelfCheck::Passed).await;
    write_again(&store(&cluster, 9), "a").await;
    cluster.open(node(2)).await.unwrap();
    assert_no_alarm(&cluster).await;
    agree(&cluster, &["a"]).await;
    shutdown(&mut cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_copy_from_before_the_marks_does_not_draw_the_entries_of_its_node() {
    let mut cluster = at_level(ClusterMeta::MARKS_LEVEL - 1, 3, 0).await;
    let (old, first) = (image(&cluster, 2), store(&cluster, 1));
    let mut transaction = Transaction::new("local");
    transaction.put(ClusterMeta { feature_level: ClusterMeta::MARKS_LEVEL, ..first.view().cluster().unwrap().clone() });
    first.propose(transaction).await.unwrap();
    sleep(LONG).await;
    boot(&mut cluster, COPY, 2, old).await;
    sleep(LONG).await;
    // The next leader opens new links, to the addresses that it last saw.
    reboot(&mut cluster, 1).await;
    cluster.network.isolate(node(2), [1, 3].map(node));
    sleep(LONG).await;
    write_again(&store(&cluster, 3), "a").await;
    sleep(LONG).await;
    assert_eq!(check(&cluster, COPY), SelfCheck::Passed, "no node has called it");
    assert!(keys(&store(&cluster, COPY).view()).is_empty());
    shutdown(&mut cluster).await;
}
