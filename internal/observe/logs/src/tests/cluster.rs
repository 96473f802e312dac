//! Tests copies, searches, follow mode and purges across several nodes.

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::{Deployment, NodeState, ReplicaObserved};

use super::rig::{Rig, noise, numbered, settle};

const FROM_COPIES: &str = "its lines come from copies on other nodes, so the last few seconds may be missing";
const MOMENT: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn a_dead_nodes_lines_are_available_up_to_its_last_second_and_merged_in_order() {
    let mut rig = Rig::new(&["a", "b", "c"]);
    let containers = [rig.run("a", "web-0", 1), rig.run("b", "web-1", 1), rig.run("c", "db-0", 1)];
    for (line, container) in numbered(0..30).into_iter().zip(containers.iter().cycle()) {
        rig.print(container, [line]);
    }
    let seen = rig.all().await;
    assert!(seen.lines == numbered(0..30) && seen.warnings.is_empty());
    settle().await;
    rig.print(&containers[1], numbered(30..31));
    tokio::time::sleep(Duration::from_secs(1)).await;
    rig.kill("b").await;
    for reason in ["b: the node is not responding", "b: the node is down"] {
        let seen = rig.all().await;
        assert_eq!(seen.lines, numbered(0..31));
        seen.assert_warns(&[(reason, FROM_COPIES)]);
        rig.set_state("b", NodeState::Down);
    }
    rig.search(|request, _| request.service = "db".into()).await.assert_warns(&[]);
    rig.kill("c").await;
    rig.all().await.assert_warns(&[
        ("b: the node is down", "any lines stored on it are missing"),
        ("c: the node is not responding", FROM_COPIES),
    ]);
    // Node b has no replica of this service, but a copy of its earlier lines would be on c.
    rig.search(|request, _| request.service = "db".into()).await.assert_warns(&[
        ("b: the node is down", "any lines stored on it are missing"),
        ("c: the node is not responding", FROM_COPIES),
    ]);
}

#[tokio::test(start_paused = true)]
async fn copies_that_are_spread_over_two_nodes_and_overlap_give_each_line_once() {
    let mut rig = Rig::new(&["a", "b", "c"]);
    let container = rig.run("b", "web-0", 1);
    rig.print(&container, numbered(0..3));
    settle().await;
    rig.kill("c").await;
    rig.kill("b").await;
    rig.start("b");
    rig.print(&container, numbered(3..6));
    settle().await;
    rig.start("c");
    tokio::time::sleep(Duration::from_secs(90)).await;
    rig.print(&container, numbered(6..9));
    settle().await;
    rig.kill("b").await;
    assert_eq!(rig.all().await.lines, numbered(0..9));
    assert_eq!(rig.search(|request, _| request.tail = Some(7)).await.lines, numbered(2..9));
}

#[tokio::test(start_paused = true)]
async fn a_tail_counts_a_replica_over_all_its_nodes_and_former_replicas_only_in_a_search() {
    let rig = Rig::new(&["a", "b"]);
    let (first, former) = (rig.run("a", "web-0", 1), rig.run("a", "web-1", 1));
    rig.print(&former, ["former"]);
    rig.print(&first, numbered(0..5));
    rig.retire(&first).await;
    rig.retire(&former).await;
    rig.cluster.write(|all| _ = all.delete::<ReplicaObserved>("shop-web-1")).unwrap();
    rig.print(&rig.run("b", "web-0", 2), numbered(5..7));
    let tail = async |includes_removed| {
        rig.search(|request, search| (request.tail, search.includes_removed) = (Some(3), includes_removed)).await.lines
    };
    assert_eq!(tail(false).await, numbered(4..7));
    assert_eq!(tail(true).await, [vec!["former".into()], numbered(4..7)].concat());
}

#[tokio::test(start_paused = true)]
async fn follow_mode_resumes_without_duplicates_and_ends_with_the_deployment() {
    let mut rig = Rig::new(&["a", "b"]);
    let container = rig.run("b", "web-0", 1);
    rig.print(&container, numbered(0..2));
    let mut seen = rig.open(|request, _| (request.follow, request.tail) = (true, Some(1))).await;
    seen.read_for(MOMENT).await;
    rig.print(&container, numbered(2..3));
    seen.read_for(MOMENT).await;
    rig.kill("b").await;
    rig.print(&container, numbered(3..4));
    seen.read_for(MOMENT).await;
    rig.start("b");
    seen.read_for(MOMENT).await;
    assert_eq!(seen.lines, numbered(1..4));
    seen.assert_warns(&[("b: the node is not responding", "when it responds again")]);

    rig.print(&container, numbered(4..5));
    rig.cluster.clock.set_wall(1000);
    rig.print(&rig.run("a", "db-0", 1), ["from a wrong clock"]);
    rig.cluster.clock.set_wall(super::rig::NEW_YEAR_2027_MS);
    let cursor = seen.cursor;
    let mut seen =
        rig.open(|request, search| (request.follow, request.since_ms, search.after) = (true, None, Some(cursor))).await;
    assert!(!seen.read_for(MOMENT).await);
    seen.lines.sort();
    assert_eq!(seen.lines, ["from a wrong clock", "line 4"]);
    let delete = |all: &mut jaco_state::Transaction| {
        all.delete::<Deployment>("shop").delete::<ReplicaObserved>("shop-web-0").delete::<ReplicaObserved>("shop-db-0");
    };
    rig.cluster.write(delete).unwrap();
    assert!(seen.read_for(MOMENT).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_on_an_older_release_serves_docker_logs_and_receives_no_copies() {
    let mut rig = Rig::new(&["a", "b", "c"]);
    rig.downgrade("c").await;
    let (new, old) = (rig.run("b", "web-0", 1), rig.run("c", "web-1", 1));
    for (line, container) in numbered(0..4).into_iter().zip([&old, &new, &old, &new]) {
        rig.print(container, [line]);
    }
    let mut seen = rig.open(|request, _| request.follow = true).await;
    seen.read_for(MOMENT).await;
    rig.print(&old, numbered(4..5));
    seen.read_for(MOMENT).await;
    assert!(seen.lines == numbered(0..5) && seen.warnings.is_empty(), "{:?}", seen.lines);
    rig.kill("b").await;
    let seen = rig
        .search(|_, search| (search.text, search.is_expression, search.includes_removed) = ("[23]".into(), true, true))
        .await;
    assert_eq!(seen.lines, numbered(2..4));
    seen.assert_warns(&[
        ("c: only existing containers", "that does not store logs"),
        ("b: the node is not responding", FROM_COPIES),
    ]);
}

#[tokio::test(start_paused = true)]
async fn stalled_clients_do_not_block_others() {
    let rig = Rig::new(&["a"]);
    rig.print(&rig.run("a", "web-0", 1), noise(3000));
    let mut stalled = Vec::new();
    for _ in 0..5 {
        let mut seen = rig.open(|_, _| {}).await;
        seen.read_for(Duration::ZERO).await;
        stalled.push(seen);
    }
    assert_eq!(rig.all().await.lines.len(), 3000);
}

#[tokio::test(start_paused = true)]
async fn a_purged_text_is_removed_from_all_nodes_and_not_read_from_docker_again() {
    let mut rig = Rig::new(&["a", "b"]);
    let (web, db) = (rig.run("b", "web-0", 1), rig.run("b", "db-0", 1));
    let lines = [vec!["key hunter2-long, hunter2".into()], noise(600), vec!["again hunter2".into()]].concat();
    rig.print(&web, &lines);
    rig.print(&db, ["of db"]);
    settle().await;
    let purge = async |rig: &Rig, service: &str, texts: &[&str]| {
        let (texts, all_lines) = (Vec::from_iter(texts.iter().map(ToString::to_string)), texts.is_empty());
        let request = v1::PurgeLogsRequest { deployment: "shop".into(), service: service.into(), texts, all_lines };
        [rig.logs("a").purge(request.clone()).await.unwrap().lines, rig.logs("b").purge(request).await.unwrap().lines]
    };
    assert_eq!(purge(&rig, "", &["hunter2", "hunter2-long"]).await, [0, 2]);
    purge(&rig, "db", &[]).await;
    let expected = [vec!["key (purged), (purged)".into()], noise(600), vec!["again (purged)".into()]].concat();
    rig.kill("b").await;
    assert!(rig.all().await.lines == expected, "the copy");
    rig.start("b");
    settle().await;
    assert!(rig.all().await.lines == expected);
    for stream_dir in ["a", "b"].into_iter().flat_map(|host| rig.dir(host).read_dir().unwrap()) {
        for file in stream_dir.unwrap().path().read_dir().unwrap() {
            let bytes = std::fs::read(file.unwrap().path()).unwrap();
            let decompressed =
                crate::block::locate(&bytes).map(|block| block.header.texts(&bytes[block.body]).unwrap().into_owned());
            assert!(
                decompressed.chain([bytes.clone()]).all(|text| !String::from_utf8_lossy(&text).contains("hunter2"))
            );
        }
    }
}

#[tokio::test]
async fn a_copy_with_an_invalid_block_or_log_stream_is_rejected() {
    let rig = Rig::new(&["a", "b"]);
    let block = crate::block::encode(
        &[crate::block::Entry::gap(Default::default(), "why")],
        crate::block::Encoding::Plain,
        None,
    )
    .unwrap();
    let take = async |stream_dir: &str, bytes: &[u8]| {
        rig.logs("a")
            .store_copy(
                jaco_types::NodeId(2),
                v1::CopyLogsRequest { blocks: [(stream_dir.to_owned(), bytes.to_vec())].into() },
            )
            .await
            .is_ok()
    };
    assert!(take("shop@web@2", &block).await);
    assert!(
        !take("shop@web@2", &block[1..]).await
            && !take("shop@web@1", &block).await
            && !take("shop@web@3", &block).await
            && !take("shop@../web@2", &block).await
    );
}

#[tokio::test(start_paused = true)]
async fn builds_and_failed_requests_are_selected_by_source_and_merged_in_order() {
    use jaco_state::Clock;
    use jaco_types::{LogLine, LogStream};
    use v1::LogSource::{Builds, Containers, Ingress};

    let rig = Rig::new(&["a", "b"]);
    let record = async |stream, text: &str| {
        rig.cluster.clock.advance(MOMENT);
        let (deployment, service) = (jaco_testkit::deployment_name("shop"), jaco_testkit::service_name("web"));
        let line = LogLine { time_ns: rig.cluster.clock.now_ms() * 1_000_000, stream, text: text.into() };
        rig.logs("a")
            .record(crate::Subject { deployment, service, replica: None, revision: 0 }, vec![line])
            .await
            .unwrap();
    };
    record(LogStream::Build, "step").await;
    rig.print(&rig.run("b", "web-0", 1), ["traceback"]);
    record(LogStream::Ingress, "500").await;
    for (sources, expected) in
        [(&[][..], &["traceback"][..]), (&[Builds], &["step"]), (&[Ingress, Containers], &["traceback", "500"])]
    {
        let seen =
            rig.search(|_, search| search.sources = sources.iter().map(|source| i32::from(*source)).collect()).await;
        assert_eq!(seen.lines, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_log_excludes_earlier_runs_and_unrelated_gaps() {
    use jaco_state::{Clock, Store};
    use jaco_types::{ReplicaDesired, ReplicaRole};

    let rig = Rig::new(&["a"]);
    let earlier = rig.run("a", "db-0", 1);
    rig.print(&earlier, ["earlier"]);
    rig.retire(&earlier).await;
    rig.cluster.clock.advance(MOMENT);
    let (run, started_at_ms) = (rig.run("a", "db-0", 2), Some(rig.cluster.clock.now_ms()));
    let view = rig.cluster.store.view();
    let desired = ReplicaDesired { role: ReplicaRole::Run, ..view.get::<ReplicaDesired>("shop-db-0").unwrap().clone() };
    let observed = ReplicaObserved { started_at_ms, ..view.get::<ReplicaObserved>("shop-db-0").unwrap().clone() };
    rig.cluster.write(|all| _ = all.put(desired).put(observed)).unwrap();
    rig.print(&run, ["own"]);
    rig.print(&rig.run("a", "web-0", 2), noise(40_000));
    settle().await;
    let seen = rig.search(|request, _| request.replica_id = "shop-db-0".into()).await;
    assert_eq!((seen.lines, seen.warnings), (vec!["own".to_owned()], Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn new_lines_are_copied_after_all_of_a_services_lines_have_expired() {
    let mut rig = Rig::new(&["a", "b"]);
    let first = rig.run("b", "web-0", 1);
    rig.print(&first, numbered(0..5));
    rig.retire(&first).await;
    settle().await;
    rig.cluster.clock.advance(Duration::from_hours(24 * 15));
    let limits =
        async |host| tokio::time::timeout(Duration::from_mins(61), rig.logs(host).enforce_limits()).await.unwrap_err();
    tokio::join!(limits("a"), limits("b"));
    assert!(!rig.stream_dir("b", "web").exists());
    rig.print(&rig.run("b", "web-0", 2), ["again"]);
    settle().await;
    rig.kill("b").await;
    assert_eq!(rig.all().await.lines, ["again"]);
}
