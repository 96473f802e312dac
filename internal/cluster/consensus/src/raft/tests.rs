//! Runs openraft's own test suite on our storage.

use std::io;
use std::ops::Range;
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use jaco_state::{Command, Hub, HubLimits, Stamp, StateMachine, Transaction};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{RaftLogReader, StorageError};
use tempfile::TempDir;

use super::convert::entry_to_raft;
use super::{LogAdapter, Machine, MachineShared, SnapshotThreshold, Types};
use crate::log::{
    Completion, FileLog, FileLogOptions, LogEntry, LogId, LogState, LogStorage, LogUsage, LogWrite, MemoryLog, Payload,
    ReserveOutcome, WriteKind,
};
use crate::quota_monitor::QuotaMonitor;
use crate::snapshot::SnapshotStore;

type Runtime = crate::runtime::TokioRuntime;
type TestTypes = Types<Runtime>;

struct Builder {
    in_memory: bool,
}

impl StoreBuilder<TestTypes, LogAdapter<Runtime>, Machine<Runtime>, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogAdapter<Runtime>, Machine<Runtime>), StorageError<TestTypes>> {
        let directory = tempfile::tempdir().unwrap();
        let log: Arc<dyn LogStorage> = if self.in_memory {
            Arc::new(MemoryLog::default())
        } else {
            let options = FileLogOptions {
                segment_bytes: 64 << 10,
                max_record_bytes: 8 << 10,
                cache_bytes: 200,
                min_free_bytes: 0,
                ..FileLogOptions::new(directory.path().join("log"), 1)
            };
            Arc::new(FileLog::open(options).unwrap())
        };
        let snapshots = SnapshotStore::new(SnapshotStore::directory(directory.path().join("snapshots")).unwrap(), 1);
        let machine = StateMachine::new();
        let hub = Hub::new(machine.view(), HubLimits::default());
        let after = SnapshotThreshold { entries: 1 << 20, bytes: 1 << 30 };
        let shared = MachineShared::new(hub, snapshots, after, 1, QuotaMonitor::new(1 << 30));
        Ok((directory, LogAdapter::new(log), Machine::new(machine, None, shared)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_suite_passes_on_files() {
    Suite::test_all(Builder { in_memory: false }).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openrafts_suite_passes_in_memory() {
    Suite::test_all(Builder { in_memory: true }).await.unwrap();
}

/// A log on a slow disk: a read returns only after another task has run.
struct SlowDisk {
    log: MemoryLog,
    other_task_ran: Mutex<Receiver<()>>,
}

impl LogStorage for SlowDisk {
    fn read(&self, range: Range<u64>, max_bytes: u64) -> io::Result<Vec<LogEntry>> {
        let other_task_ran = self.other_task_ran.lock().unwrap().recv_timeout(Duration::from_secs(10));
        other_task_ran.map_err(|_| io::Error::other("nobody else had a turn while the disk was read"))?;
        self.log.read(range, max_bytes)
    }

    fn state(&self) -> LogState {
        self.log.state()
    }

    fn submit(&self, write: LogWrite, done: Completion) {
        self.log.submit(write, done);
    }

    fn reserve(&self, bytes: u64, kind: WriteKind) -> ReserveOutcome {
        self.log.reserve(bytes, kind)
    }

    fn release(&self, bytes: u64) {
        self.log.release(bytes);
    }

    fn failure(&self) -> Option<String> {
        self.log.failure()
    }

    fn space_changed(&self) -> Arc<tokio::sync::Notify> {
        self.log.space_changed()
    }

    fn usage(&self) -> LogUsage {
        self.log.usage()
    }

    fn close(&self) {}
}

/// Runs on one thread, so that a blocking read would stall all other tasks.
#[tokio::test]
async fn reading_the_log_from_disk_does_not_block_other_tasks() {
    let (heartbeats, other_task_ran) = channel();
    let log = SlowDisk { log: MemoryLog::default(), other_task_ran: Mutex::new(other_task_ran) };
    let entry = |index| LogEntry { id: LogId { term: 1, index }, payload: Some(Payload::Blank(true)) };
    log.submit(LogWrite::Append((0..4).map(entry).collect()), Box::new(|written| written.unwrap()));
    log.submit(LogWrite::Committed(Some(LogId { term: 1, index: 3 })), Box::new(|written| written.unwrap()));
    let mut adapter = LogAdapter::<Runtime>::new(Arc::new(log));
    let heartbeat = || async { heartbeats.send(()).unwrap() };

    let (read, ()) = tokio::join!(adapter.limited_get_log_entries(0, 4), heartbeat());
    assert_eq!(read.unwrap().len(), 4);
    let (read, ()) = tokio::join!(adapter.try_get_log_entries(0..4), heartbeat());
    assert_eq!(read.unwrap().len(), 4);
    let streamed = async { adapter.entries_stream(0..4).await.collect::<Vec<_>>().await };
    let (read, ()) = tokio::join!(streamed, heartbeat());
    assert_eq!(read.into_iter().filter(Result::is_ok).count(), 4);
    let (read, ()) = tokio::join!(adapter.read_committed(), heartbeat());
    assert_eq!(read.unwrap().unwrap().index, 3);
}

#[tokio::test]
async fn a_committed_index_without_its_entry_is_ignored() {
    let log: Arc<dyn LogStorage> = Arc::new(MemoryLog::default());
    let mut adapter = LogAdapter::<Runtime>::new(log.clone());
    let id = |term, index| LogId { term, index };
    let entry = |index| LogEntry { id: id(1, index), payload: Some(Payload::Blank(true)) };
    let write = |write| log.submit(write, Box::new(|written| written.unwrap()));
    write(LogWrite::Append((0..4).map(entry).collect()));
    // The term 2 entry was meant to replace a term 1 entry, but a torn batch left only its committed index.
    for (stored, expected) in [(id(1, 2), true), (id(2, 2), false), (id(1, 4), false), (id(2, 9), false)] {
        write(LogWrite::Committed(Some(stored)));
        let committed = adapter.read_committed().await.unwrap();
        assert_eq!(committed.map(|found| found.index), expected.then_some(stored.index), "{stored:?}");
    }
    write(LogWrite::Committed(Some(id(1, 1))));
    write(LogWrite::Purge(id(1, 2)));
    assert_eq!(adapter.read_committed().await.unwrap().map(|found| found.index), Some(1), "a snapshot holds it");
}

#[tokio::test]
async fn a_view_of_a_higher_feature_level_is_never_published() {
    let directory = tempfile::tempdir().unwrap();
    let snapshots = SnapshotStore::new(SnapshotStore::directory(directory.path().join("snapshots")).unwrap(), 1);
    let state = StateMachine::new();
    let hub = Hub::new(state.view(), HubLimits::default());
    let after = SnapshotThreshold { entries: 1 << 20, bytes: 1 << 30 };
    let shared = MachineShared::new(hub, snapshots, after, 1, QuotaMonitor::new(1 << 30));
    let mut machine = Machine::<Runtime>::new(state, None, shared.clone());

    let mut raise = Transaction::new("system");
    raise.put(jaco_types::ClusterMeta { feature_level: 2, ..jaco_testkit::cluster_meta() });
    let raise = Command::new(raise).unwrap().encode_entry(Stamp::default());
    // More entries follow than are applied in one batch.
    let entries = (1..=2_000).map(|index| {
        let payload = if index == 1 { Payload::Command(raise.clone()) } else { Payload::Blank(true) };
        entry_to_raft(LogEntry { id: LogId { term: 1, index }, payload: Some(payload) }).map(|entry| (entry, None))
    });
    let entries = futures_util::stream::iter(Vec::from_iter(entries));
    assert!(machine.apply(entries).await.is_err());
    assert!(shared.hub.view().cluster().is_none());
}
