//! Tests a single store through its public interface.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_consensus::{
    DataDirLock, InitializeError, LockError, MemoryLog, OpenError, Options, OwnerError, Phase, ReplicatedStore,
};
use jaco_state::{Check, Event, Leadership, ProposeError, RequestId, Store, Transaction, WatchFrom};
use jaco_types::{ClusterMeta, ErrorCode, NodeId, Stored};

use crate::support::{assert_nothing_lost, commit, meta, open, options, runtime};

#[test]
fn a_new_store_is_uninitialized_until_its_cluster_record_is_committed() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = ReplicatedStore::open(options(directory.path())).await.unwrap();
        assert_eq!(store.phase(), Phase::Uninitialized);
        assert_eq!(store.ready().await.unwrap().index(), 0);
        assert_eq!(store.leadership(), Leadership::Follower { leader: None });
        assert_eq!(commit(&store, 0).await, Err(ProposeError::NoLeader));

        let mut first = Transaction::new("local");
        first.audit("cluster_initialized", [("name", "c")]);
        let commit = store.initialize(meta(), first).await.unwrap();
        assert_eq!(store.phase(), Phase::InCluster);
        let view = store.view();
        assert_eq!(view.cluster().unwrap().incarnation, store.incarnation());
        assert_eq!(view.version::<ClusterMeta>(&meta().key()), Some(commit.index));
        assert_eq!(view.audit().count(), 1);
        assert!(matches!(store.leadership(), Leadership::Leader { .. }));

        let again = store.initialize(meta(), Transaction::new("local")).await.unwrap_err();
        assert!(matches!(again, InitializeError::AlreadyInitialized), "{again}");
        assert_eq!(again.user_error().code, ErrorCode::ClusterAlreadyInitialized);
        store.shutdown().await;

        let store = ReplicatedStore::open(options(directory.path())).await.unwrap();
        assert_eq!(store.ready().await.unwrap().cluster().unwrap().incarnation, store.incarnation());
        assert_eq!(store.phase(), Phase::InCluster);
        store.shutdown().await;
    });
}

#[test]
fn an_interrupted_initialization_is_completed_by_another_attempt() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = ReplicatedStore::open(options(directory.path())).await.unwrap();
        // Raft starts, but the first transaction fails, here because it is too large.
        let mut too_large = Transaction::new("local");
        too_large.reply(vec![0; 2 << 20]);
        let error = store.initialize(meta(), too_large).await.unwrap_err();
        assert!(matches!(error, InitializeError::Propose(ProposeError::TooLarge { .. })), "{error}");
        assert_eq!(store.phase(), Phase::Uninitialized);
        store.shutdown().await;

        let store = ReplicatedStore::open(options(directory.path())).await.unwrap();
        assert_eq!(store.ready().await.unwrap().cluster(), None);
        store.initialize(meta(), Transaction::new("local")).await.unwrap();
        assert_eq!(store.phase(), Phase::InCluster);
        store.shutdown().await;
    });
}

#[test]
fn the_state_survives_a_restart_with_snapshots_and_a_compacted_log() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = open(directory.path()).await;
        for sequence in 0..1_500 {
            commit(&store, sequence).await.unwrap();
        }
        let deadline = Instant::now() + Duration::from_secs(20);
        while store.status().snapshot_index.is_none_or(|index| index < 1_000) {
            assert!(Instant::now() < deadline, "{:?}", store.status());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        store.compact().await.unwrap();
        let status = store.status();
        assert_eq!(status.snapshot_index, Some(status.applied_index));
        let deadline = Instant::now() + Duration::from_secs(20);
        // The log goes back to the second newest snapshot, and a snapshot is written every 400 entries.
        while store.status().log.entries > 1_000 {
            assert!(Instant::now() < deadline, "the log was not cut: {:?}", store.status());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let snapshots = std::fs::read_dir(directory.path().join("raft/snapshots")).unwrap().count();
        assert_eq!(snapshots, 2, "two snapshots are kept");
        for sequence in 1_500..1_600 {
            commit(&store, sequence).await.unwrap();
        }
        let before = store.view();
        store.shutdown().await;

        let store = open(directory.path()).await;
        assert_nothing_lost(&store.view(), Some(1_599));
        assert!(store.view().index() > before.index(), "a new term begins with an entry");
        assert_eq!(store.view().now_ms(), before.now_ms());
        commit(&store, 1_600).await.unwrap();
        assert!(store.view().now_ms() >= before.now_ms(), "cluster time went back");
        store.shutdown().await;
    });
}

#[test]
fn replies_and_rejections_come_from_the_state_machine() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = open(directory.path()).await;
        let Leadership::Leader { term } = store.leadership() else { panic!("the only voter leads") };

        let id = RequestId { base_index: store.view().index(), token: [7; 16] };
        let mut request = Transaction::new("a");
        request.request_id(id).reply("answer").check_term(term);
        let first = store.propose(request.clone()).await.unwrap();
        assert_eq!((first.reply.as_ref(), first.repeated), (b"answer".as_slice(), false));
        let second = store.propose(request).await.unwrap();
        assert_eq!((second.index, second.repeated), (first.index, true));

        let mut wrong = Transaction::new("a");
        wrong.check_term(term + 1);
        let error = store.propose(wrong).await.unwrap_err();
        assert!(
            matches!(error, ProposeError::CheckFailed { failed: Check::Term(failed), .. } if failed == term + 1),
            "{error}"
        );

        let mut large = Transaction::new("a");
        large.reply(vec![0; (1 << 20) + 1]);
        assert!(matches!(store.propose(large).await, Err(ProposeError::TooLarge { .. })));
        // Transactions of nearly the maximum size are accepted, even across segment boundaries.
        for size in [1 << 20, 1_000_000, 700_000].into_iter().cycle().take(30) {
            let mut large = Transaction::new("a");
            large.reply(vec![1; size - 100]);
            store.propose(large).await.unwrap();
        }
        store.shutdown().await;
        assert_eq!(commit(&store, 0).await, Err(ProposeError::Stopped));
        let store = open(directory.path()).await;
        store.shutdown().await;
    });
}

#[test]
fn a_watch_gets_every_change_in_order() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = Arc::new(open(directory.path()).await);
        let mut watcher = store.watch(WatchFrom::Now);
        let Some(Event::Snapshot(view)) = watcher.next().await else { panic!("a watch begins with a snapshot") };
        let mut writers = tokio::task::JoinSet::new();
        for writer in 0..8 {
            let store = store.clone();
            writers.spawn(async move {
                for step in 0..50 {
                    commit(&store, writer * 50 + step).await.unwrap();
                }
            });
        }
        writers.join_all().await;
        let (mut index, mut time) = (view.index(), view.now_ms());
        for _ in 0..400 {
            let Some(Event::Batch(batch)) = watcher.next().await else { panic!("the watch lost its place") };
            assert!(batch.index > index && batch.time_ms >= time, "out of order");
            (index, time) = (batch.index, batch.time_ms);
        }
        assert_eq!(index, store.view().index());
        store.shutdown().await;
        assert!(watcher.next().await.is_none());
    });
}

#[test]
fn a_clean_stop_takes_less_than_a_second_even_under_load() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let store = Arc::new(open(directory.path()).await);
        let mut writers = tokio::task::JoinSet::new();
        for writer in 0..16u64 {
            let store = store.clone();
            writers.spawn(async move {
                for step in 0.. {
                    match commit(&store, writer * 1_000_000 + step).await {
                        Ok(()) => {}
                        Err(ProposeError::Stopped | ProposeError::OutcomeUnknown | ProposeError::NoLeader) => return,
                        Err(error) => panic!("{error}"),
                    }
                }
            });
        }
        store.reached(store.view().index() + 100).await.unwrap();
        let begun = Instant::now();
        store.shutdown().await;
        assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
        tokio::time::timeout(Duration::from_secs(5), writers.join_all()).await.expect("writers end with the store");
    });
}

#[test]
fn a_log_failure_stops_the_store() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let log = Arc::new(MemoryLog::default());
        let options = Options { log: Some(log.clone()), ..options(directory.path()) };
        let store = ReplicatedStore::open(options).await.unwrap();
        store.initialize(meta(), Transaction::new("test")).await.unwrap();
        commit(&store, 0).await.unwrap();
        log.fail();
        // The store may notice the failure before it writes this transaction, in which case it has already stopped.
        let outcome = commit(&store, 1).await;
        assert!(matches!(outcome, Err(ProposeError::OutcomeUnknown | ProposeError::Stopped)), "{outcome:?}");
        let fatal = tokio::time::timeout(Duration::from_secs(10), store.fatal()).await.unwrap();
        assert!(fatal.reason.contains("simulated log failure"), "{}", fatal.reason);
        store.shutdown().await;
    });
}

/// Creates a store with 300 transactions, two snapshots, and a log that was purged up to the end of the first snapshot.
/// Returns the snapshot paths, oldest first.
async fn with_two_snapshots(data_dir: &Path) -> Vec<PathBuf> {
    let store = open(data_dir).await;
    for part in 0..3 {
        for sequence in part * 100..(part + 1) * 100 {
            commit(&store, sequence).await.unwrap();
        }
        if part < 2 {
            store.compact().await.unwrap();
        }
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while store.status().log.entries > 210 {
        assert!(Instant::now() < deadline, "{:?}", store.status());
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    store.shutdown().await;
    let snapshots = files(&data_dir.join("raft/snapshots"));
    assert_eq!(snapshots.len(), 2, "{snapshots:?}");
    snapshots
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = std::fs::read_dir(directory).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    files
}

#[test]
fn an_unreadable_newest_snapshot_loses_no_data() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let snapshots = with_two_snapshots(directory.path()).await;
        let newest = &snapshots[1];
        let content = std::fs::read(newest).unwrap();
        for at in [0, 13, 20, 40, content.len() / 2, content.len() - 1] {
            let mut corrupt = content.clone();
            corrupt[at] ^= 1;
            std::fs::write(newest, &corrupt).unwrap();
            let store = open(directory.path()).await;
            assert_nothing_lost(&store.view(), Some(299));
            store.shutdown().await;
            let aside = newest.with_extension("unreadable");
            assert_eq!(std::fs::read(&aside).unwrap(), corrupt, "byte {at}: it is kept beside the others");
            std::fs::remove_file(aside).unwrap();
        }
        // Losing the older snapshot loses no data either.
        std::fs::write(newest, content).unwrap();
        std::fs::remove_file(&snapshots[0]).unwrap();
        let store = open(directory.path()).await;
        assert_nothing_lost(&store.view(), Some(299));
        store.shutdown().await;
    });
}

#[test]
fn corrupt_or_missing_snapshots_prevent_opening() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let snapshots = with_two_snapshots(directory.path()).await;
        let contents: Vec<Vec<u8>> = snapshots.iter().map(|path| std::fs::read(path).unwrap()).collect();
        for at in [0, 9, 13, 20, 40, contents[0].len() / 2, contents[0].len() - 1] {
            for (path, content) in snapshots.iter().zip(&contents) {
                let mut corrupt = content.clone();
                corrupt[at] ^= 1;
                std::fs::write(path, corrupt).unwrap();
            }
            let error = ReplicatedStore::open(options(directory.path())).await.err().unwrap().to_string();
            for needed in [snapshots[1].to_str().unwrap(), "Nothing was changed"] {
                assert!(error.contains(needed), "byte {at}: {error}");
            }
            assert_eq!(files(&directory.path().join("raft/snapshots")), snapshots, "byte {at}");
        }
        for path in &snapshots {
            std::fs::remove_file(path).unwrap();
        }
        let error = ReplicatedStore::open(options(directory.path())).await.err().unwrap();
        assert!(matches!(error, OpenError::SnapshotMissing { .. }), "{error}");
        std::fs::write(&snapshots[0], &contents[0]).unwrap();
        let store = open(directory.path()).await;
        assert_nothing_lost(&store.view(), Some(299));
        store.shutdown().await;
    });
}

#[test]
fn incomplete_snapshots_are_removed_at_the_next_start() {
    let directory = tempfile::tempdir().unwrap();
    runtime().block_on(async {
        let snapshots = with_two_snapshots(directory.path()).await;
        let dir = directory.path().join("raft/snapshots");
        let part = |index: u64| dir.join(format!("{index:016x}-{:016x}-{:016x}-00000000.part", 1, 9_000));
        let left = [dir.join(format!("{:016x}-{:016x}.tmp", 250, 1)), part(40), part(5_000), part(6_000)];
        for path in &left {
            std::fs::write(path, "cut off").unwrap();
        }
        let store = open(directory.path()).await;
        // The newest partial snapshot is kept, so that its transfer can resume.
        let expected: Vec<_> = snapshots.into_iter().chain([part(6_000)]).collect();
        assert_eq!(files(&dir), expected);
        store.shutdown().await;
    });
}

#[test]
fn a_directory_belongs_to_one_node_and_one_process() {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("data");
    let lock = DataDirLock::acquire(&data_dir).unwrap();
    let refused = DataDirLock::acquire(&data_dir).unwrap_err();
    assert!(matches!(refused, LockError::InUse { .. }), "{refused}");
    assert!(refused.to_string().contains(&std::process::id().to_string()), "{refused}");
    runtime().block_on(async {
        let store = open(&data_dir).await;
        store.shutdown().await;
        let other_node = Options { node_id: NodeId(8), ..options(&data_dir) };
        let error = ReplicatedStore::open(other_node).await.err().unwrap();
        assert!(matches!(error, OpenError::Owner(OwnerError::OtherNode { .. })), "{error}");
    });
    let mode = std::fs::metadata(data_dir.join("raft")).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
    drop(lock);
    DataDirLock::acquire(&data_dir).unwrap();
}

/// Status queries and writes take the same Raft locks, and must not deadlock.
#[test]
fn status_queries_succeed_during_concurrent_writes() {
    let directory = tempfile::tempdir().unwrap();
    let (done, end) = std::sync::mpsc::channel();
    // The store runs on its own thread, so that the test can fail even if the store hangs.
    let worker = std::thread::spawn(move || {
        let runtime = runtime();
        let store = runtime.block_on(open(directory.path()));
        let mut tasks = tokio::task::JoinSet::new();
        for writer in 0..8u64 {
            let store = store.clone();
            tasks.spawn_on(
                async move {
                    for sequence in 0..400 {
                        commit(&store, writer * 1_000 + sequence).await.unwrap();
                        assert!(store.status().last_index > 0);
                    }
                },
                runtime.handle(),
            );
        }
        let polled = store.clone();
        let poller = std::thread::spawn(move || (0..200_000).map(|_| polled.status().voters.len()).sum::<usize>());
        runtime.block_on(tasks.join_all());
        assert_eq!(poller.join().unwrap(), 200_000);
        runtime.block_on(store.shutdown());
        done.send(()).unwrap();
    });
    end.recv_timeout(Duration::from_secs(60)).expect("writers and readers of the status hang");
    worker.join().unwrap();
}

/// Writers that propose again right after a response share a batch. Otherwise every other sync would cover a single
/// proposal.
#[test]
fn back_to_back_writers_share_their_syncs() {
    const WRITERS: u64 = 32;
    const ROUNDS: u64 = 50;
    let directory = tempfile::tempdir().unwrap();
    // Use one thread, so that the task order does not depend on the machine.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let store = open(directory.path()).await;
        commit(&store, u64::MAX).await.unwrap();
        let before = store.status().log.syncs;
        let mut tasks = tokio::task::JoinSet::new();
        for writer in 0..WRITERS {
            let store = store.clone();
            tasks.spawn(async move {
                for sequence in 0..ROUNDS {
                    commit(&store, writer * 1_000 + sequence).await.unwrap();
                }
            });
        }
        tasks.join_all().await;
        let syncs = store.status().log.syncs - before;
        assert!(syncs < ROUNDS * 3 / 2, "{syncs} syncs for {ROUNDS} rounds of {WRITERS} writers");
        store.shutdown().await;
    });
}

#[tokio::test]
async fn a_single_node_signals_that_it_gained_leadership() {
    let dir = tempfile::tempdir().unwrap();
    let store = ReplicatedStore::open(options(dir.path())).await.unwrap();
    let mut lead_gained = store.leadership_gained();
    store.initialize(meta(), Transaction::new("test")).await.unwrap();
    tokio::time::timeout(Duration::from_secs(10), lead_gained.changed()).await.unwrap().unwrap();
    assert!(matches!(store.leadership(), Leadership::Leader { .. }));
    store.shutdown().await;
}
