//! Tests a worker that was cloned, moved, or restored from a snapshot.

use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::{MemorySequenceFile, SelfCheck, SequenceFile};
use jaco_testkit::deployment_name;
use jaco_types::{
    AttachmentId, CopyContent, NodeId, NodeMark, Pair, PairMember, PairState, ReplicatedVolume, VolumeCopy,
};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::rig::{DB, Rig, WEB, Worker, settle};
use crate::WorkerSelfCheck;

const INTERVAL: Duration = Duration::from_secs(20);
const NEW_ADDRESS: &str = "192.0.2.9:7001";

struct Machine {
    worker: Worker,
    check: WorkerSelfCheck,
    heartbeats: JoinSet<()>,
    _tasks: JoinSet<()>,
}

impl Machine {
    /// Starts a worker that knows no leader, at its recorded address unless another is given.
    fn boot(rig: &Rig, node: NodeId, address: Option<&str>, disk: &Arc<MemorySequenceFile>) -> Machine {
        let (worker, recorded, file) =
            (rig.open(node), rig.node(node).cluster_address, SequenceFile::Memory(disk.clone()));
        let check = WorkerSelfCheck::open(worker.store.clone(), node, address.unwrap_or(&recorded), file).unwrap();
        let (running, mut tasks) = (check.clone(), JoinSet::new());
        tasks.spawn(async move { running.run(INTERVAL, &CancellationToken::new()).await.unwrap() });
        Machine { worker, check, heartbeats: JoinSet::new(), _tasks: tasks }
    }

    async fn connect(mut self, rig: &Rig) -> Machine {
        self.worker.follow(rig.cluster.leader().unwrap());
        let store = self.worker.store.clone();
        self.heartbeats.spawn(async move {
            loop {
                store.record_quorum_contact();
                sleep(Duration::from_secs(1)).await;
            }
        });
        sleep(Duration::from_secs(2)).await;
        self
    }

    fn result(&self) -> SelfCheck {
        self.check.results().borrow().clone()
    }
}

async fn with_data_on_db() -> Rig {
    let rig = Rig::start().await;
    let copy = VolumeCopy { is_written: true, ..VolumeCopy::of_host_path("/srv/db", DB, deployment_name("shop")) };
    rig.write(|all| _ = all.put(copy)).await;
    rig
}

fn mark(rig: &Rig, node: NodeId) -> Option<(u64, bool)> {
    rig.view().get::<NodeMark>(&node.to_string()).map(|record| (record.mark.count, record.data_waits))
}

#[tokio::test(start_paused = true)]
async fn only_a_worker_with_data_writes_sequence_numbers_and_a_reboot_is_no_restore() {
    let (rig, disk) = (with_data_on_db().await, Arc::default());
    let web = Machine::boot(&rig, WEB, None, &Arc::default()).connect(&rig).await;
    let db = Machine::boot(&rig, DB, None, &disk).connect(&rig).await;
    sleep(INTERVAL).await;
    assert_eq!([mark(&rig, WEB), mark(&rig, DB)], [None, Some((2, false))]);
    drop(db);
    let db = Machine::boot(&rig, DB, None, &disk).connect(&rig).await;
    assert_eq!([web.result(), db.result()], [SelfCheck::Passed, SelfCheck::Passed]);
    assert_eq!(mark(&rig, DB), Some((3, false)));
}

#[tokio::test(start_paused = true)]
async fn the_data_of_a_restored_worker_waits_even_if_it_started_without_a_manager() {
    for starts_offline in [false, true] {
        let (rig, disk) = (with_data_on_db().await, Arc::<MemorySequenceFile>::default());
        let db = Machine::boot(&rig, DB, None, &disk).connect(&rig).await;
        let assignment = rig.dir.path().join(DB.to_string());
        let (old_disk, old_assignment) = (Arc::new((*disk).clone()), std::fs::read(&assignment).unwrap());
        sleep(INTERVAL).await;
        drop(db);
        std::fs::write(&assignment, old_assignment).unwrap();
        let restored = Machine::boot(&rig, DB, None, &old_disk);
        if starts_offline {
            sleep(Duration::from_secs(3)).await;
            assert_eq!(restored.result(), SelfCheck::Passed);
        }
        let restored = restored.connect(&rig).await;
        assert_eq!((restored.result(), mark(&rig, DB).unwrap().1), (SelfCheck::CaughtUp, true));
        assert_eq!(rig.view().audit().filter(|record| record.event == "node_put_back").count(), 1);
        drop(restored);
        assert_eq!(Machine::boot(&rig, DB, None, &old_disk).connect(&rig).await.result(), SelfCheck::Passed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_a_new_address_starts_nothing_until_the_leader_accepts_it() {
    let rig = Rig::start().await;
    drop(rig.connect(WEB).await);
    let moved = Machine::boot(&rig, WEB, Some(NEW_ADDRESS), &Arc::default());
    sleep(Duration::from_secs(40)).await;
    assert_eq!(moved.result(), SelfCheck::Unconfirmed);
    assert_eq!(moved.connect(&rig).await.result(), SelfCheck::Passed);
}

#[tokio::test(start_paused = true)]
async fn a_clone_stays_one_after_a_reboot() {
    let (rig, disk) = (Rig::start().await, Arc::default());
    let original = rig.node(WEB).cluster_address;
    let clone = Machine::boot(&rig, WEB, Some(NEW_ADDRESS), &disk);
    clone.check.record_clone(original.clone());
    settle().await;
    drop(clone);
    assert_eq!(Machine::boot(&rig, WEB, Some(NEW_ADDRESS), &disk).result(), SelfCheck::Cloned { original });
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_a_session_writes_no_sequence_number() {
    let rig = with_data_on_db().await;
    let mut db = Machine::boot(&rig, DB, None, &Arc::default()).connect(&rig).await;
    db.heartbeats.abort_all();
    sleep(2 * INTERVAL).await;
    assert_eq!(mark(&rig, DB), Some((1, false)));
}

#[tokio::test(start_paused = true)]
async fn a_restored_standby_loses_its_copy() {
    let (rig, disk) = (Rig::start().await, Arc::<MemorySequenceFile>::default());
    let old_disk = Arc::new((*disk).clone());
    let [primary, standby] = [DB, WEB].map(|node| PairMember { node, content: CopyContent::Intact });
    let pair = Pair { primary, standby, state: PairState::InSync(AttachmentId(1)) };
    let volume = ReplicatedVolume::new(0, &VolumeCopy::of_host_path("/srv/db", DB, deployment_name("shop")), 1, pair);
    rig.write(|all| _ = all.put(volume.clone())).await;
    drop(Machine::boot(&rig, WEB, None, &disk).connect(&rig).await);
    assert_eq!(Machine::boot(&rig, WEB, None, &old_disk).connect(&rig).await.result(), SelfCheck::CaughtUp);
    let pair = rig.view().list::<ReplicatedVolume>().next().unwrap().pair;
    assert_eq!((pair, mark(&rig, WEB).unwrap().1), (volume.pair.after_restore_of(WEB), false));
    assert_ne!(pair, volume.pair);
}
