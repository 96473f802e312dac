//! Checks what the agent adds to the protocol: the order of reads, commits and actions, timeouts, and backoff.

use std::sync::Mutex;

use jaco_state::{BoxFuture, Commit, ProposeError};
use jaco_testkit::{AsStore, StoreWrapper, TestStore, cluster_store, ready_node};
use jaco_types::{
    AttachmentId, CopyContent, DISK_HUNG_DETAIL, DISK_PRESSURE_DETAIL, DISK_STALLED_DETAIL, ENGINE_DETAIL,
    EVICTED_DETAIL, NodeState, NodeStatus, PairMember, PairRequest, PairState, VolumeCopy,
};
use tokio::task::JoinSet;

use super::*;
use crate::local::{Connection, Device, Disk};

const PRIMARY: NodeId = NodeId(1);
const STANDBY: NodeId = NodeId(2);
const LINK: AttachmentId = AttachmentId(7);
const IN_SYNC: Pair = Pair {
    primary: PairMember { node: PRIMARY, content: CopyContent::Intact },
    standby: PairMember { node: STANDBY, content: CopyContent::Intact },
    state: PairState::InSync(LINK),
};
const STANDING_BY: Device = Device {
    attachment: LINK,
    is_reset: false,
    link: Some(LINK),
    is_promoted: false,
    connection: Connection::Connected,
    disk: Disk::UpToDate,
    peer_disk: Disk::UpToDate,
    is_suspended: false,
    is_mounted: false,
};
const SERVING: Device = Device { attachment: AttachmentId(1), is_promoted: true, is_mounted: true, ..STANDING_BY };
const HELD: Device =
    Device { connection: Connection::Connecting, peer_disk: Disk::Unknown, is_suspended: true, ..SERVING };

/// One node's driver, containers and connection to the store.
struct Fake {
    store: TestStore,
    state: Mutex<State>,
    health: watch::Sender<Health>,
}

struct State {
    device: Device,
    workload: Workload,
    is_attached: bool,
    actions: Vec<Action>,
    failing: Option<Action>,
    has_quorum: bool,
    /// Whether commits are applied without a response.
    loses_responses: bool,
    linearizable_reads: u32,
    flushes: u32,
}

impl Fake {
    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn pair(&self) -> Pair {
        self.store.view().get::<ReplicatedVolume>("0").unwrap().pair
    }

    fn put(&self, record: impl jaco_types::Stored) {
        self.store.write(|transaction| _ = transaction.put(record)).unwrap();
    }

    fn set_state(&self, node: NodeId, state: NodeState, details: &[&str]) {
        let details = details.iter().map(|detail| (detail.to_string(), String::new())).collect();
        self.put(NodeStatus { state, details, ..ready_node(node.0, "node").status });
    }

    fn update(&self, change: impl FnOnce(&mut ReplicatedVolume)) {
        let mut record = self.store.view().get::<ReplicatedVolume>("0").unwrap().clone();
        change(&mut record);
        self.put(record);
    }

    fn apply(&self, action: Action) -> io::Result<()> {
        let state = &mut *self.state();
        state.actions.push(action);
        match action {
            _ if state.failing == Some(action) => return Err(io::Error::other("injected")),
            Action::Disconnect => state.device.connection = Connection::StandAlone,
            Action::Resume => state.device.is_suspended = false,
            Action::Promote | Action::Demote => state.device.is_promoted = action == Action::Promote,
            Action::Mount | Action::Unmount => state.device.is_mounted = action == Action::Mount,
            Action::Start => state.workload = Workload::Allowed,
            Action::Stop | Action::Kill => state.workload = Workload::Gone,
            Action::Attach { .. } | Action::Detach => state.is_attached = action != Action::Detach,
            Action::Create | Action::Connect { .. } => panic!("{action:?}"),
        }
        Ok(())
    }

    /// Lets the agent run, and returns its actions.
    async fn actions_within(&self, seconds: u64) -> Vec<Action> {
        sleep(Duration::from_secs(seconds)).await;
        std::mem::take(&mut self.state().actions)
    }
}

impl Driver for Fake {
    fn observe<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<LocalCopy>> {
        let state = self.state();
        let copy = if state.is_attached { LocalCopy::Attached(state.device) } else { LocalCopy::Detached };
        Box::pin(async move { Ok(copy) })
    }

    fn perform<'a>(&'a self, _: &'a Resource, action: Action) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.apply(action) })
    }

    fn flush<'a>(&'a self, _: &'a Resource) -> BoxFuture<'a, io::Result<()>> {
        self.state().flushes += 1;
        if self.state().device.is_suspended { Box::pin(std::future::pending()) } else { Box::pin(async { Ok(()) }) }
    }
}

impl Containers for Fake {
    fn workload(&self) -> Workload {
        self.state().workload
    }

    fn start(&self) {
        self.apply(Action::Start).unwrap();
    }

    fn stop(&self) {
        self.apply(Action::Stop).unwrap();
    }

    fn kill(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async { self.apply(Action::Kill) })
    }
}

struct FakeStore(Arc<Fake>);

impl StoreWrapper for FakeStore {
    fn inner(&self) -> &dyn Store {
        &*self.0.store
    }

    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        let committed = self.0.store.commit(transaction);
        if self.0.state().loses_responses { Box::pin(std::future::pending()) } else { Box::pin(async { committed }) }
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        self.0.state().linearizable_reads += 1;
        if self.0.state().has_quorum { self.inner().linearizable_view() } else { Box::pin(std::future::pending()) }
    }
}

fn start(node: NodeId, device: Device) -> (Arc<Fake>, JoinSet<()>) {
    let workload = if device.is_mounted { Workload::Allowed } else { Workload::Gone };
    let (actions, failing, loses_responses, linearizable_reads, flushes) = Default::default();
    let state = State {
        device,
        workload,
        is_attached: true,
        actions,
        failing,
        has_quorum: true,
        loses_responses,
        linearizable_reads,
        flushes,
    };
    let fake =
        Arc::new(Fake { store: cluster_store(&["a", "b", "c"]), state: Mutex::new(state), health: Default::default() });
    let volume = VolumeCopy::new("db".into(), PRIMARY, "shop".parse().unwrap(), "db".into());
    fake.put(ReplicatedVolume::new(0, &volume, 1 << 30, IN_SYNC));
    let store = Arc::new(AsStore(FakeStore(fake.clone())));
    let agent = Agent {
        node,
        key: "0".into(),
        store,
        driver: fake.clone(),
        containers: fake.clone(),
        health: fake.health.clone(),
    };
    (fake, JoinSet::from_iter([async move { agent.run().await }]))
}

#[tokio::test(start_paused = true)]
async fn an_idle_volume_is_flushed_every_second_without_raft_traffic() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    assert_eq!(fake.actions_within(60).await, []);
    let state = fake.state();
    assert!((59..=60).contains(&state.flushes) && state.linearizable_reads == 0);
}

#[tokio::test(start_paused = true)]
async fn held_writes_resume_only_after_a_confirmed_commit() {
    let (fake, _agent) = start(PRIMARY, HELD);
    fake.state().loses_responses = true;
    assert_eq!(fake.actions_within(60).await, [Action::Disconnect]);
    assert_eq!(fake.pair().state, PairState::Alone);

    fake.state().loses_responses = false;
    assert_eq!(fake.actions_within(3).await, [Action::Resume]);
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_a_suspended_primary_kills_its_containers_and_stays_suspended() {
    let (fake, _agent) = start(PRIMARY, HELD);
    fake.state().has_quorum = false;
    assert_eq!(fake.actions_within(9).await, []);
    assert_eq!(fake.actions_within(600).await, [Action::Kill]);

    fake.state().has_quorum = true;
    assert_eq!(fake.actions_within(3).await, [Action::Disconnect, Action::Resume, Action::Start]);
}

#[tokio::test(start_paused = true)]
async fn a_connected_pair_serves_without_a_quorum_after_a_daemon_restart() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    fake.state().has_quorum = false;
    fake.state().workload = Workload::Lingering;
    assert_eq!(fake.actions_within(60).await, [Action::Start]);
}

#[tokio::test(start_paused = true)]
async fn the_standby_takes_over_only_when_the_leader_and_drbd_have_both_lost_the_primary() {
    let (fake, _agent) = start(STANDBY, STANDING_BY);
    fake.set_state(PRIMARY, NodeState::Unreachable, &[]);
    assert_eq!(fake.actions_within(60).await, [], "a busy primary misses heartbeats");
    fake.set_state(PRIMARY, NodeState::Ready, &[]);
    fake.state().device = Device { connection: Connection::Connecting, peer_disk: Disk::Unknown, ..STANDING_BY };
    assert_eq!(fake.actions_within(60).await, [], "only the link between the two has failed");

    fake.set_state(PRIMARY, NodeState::Unreachable, &[]);
    assert_eq!(fake.actions_within(1).await, [Action::Disconnect, Action::Promote, Action::Mount, Action::Start]);
    assert_eq!((fake.pair().primary.node, fake.pair().state), (STANDBY, PairState::Alone));
}

#[tokio::test(start_paused = true)]
async fn the_standby_takes_over_from_an_evicted_primary_unless_it_is_faulty_itself() {
    let (fake, _agent) = start(STANDBY, STANDING_BY);
    fake.set_state(PRIMARY, NodeState::Ready, &[ENGINE_DETAIL, EVICTED_DETAIL]);
    fake.set_state(STANDBY, NodeState::Ready, &[ENGINE_DETAIL]);
    assert_eq!(fake.actions_within(60).await, []);

    fake.set_state(STANDBY, NodeState::Ready, &[]);
    assert_eq!(fake.actions_within(1).await, [Action::Disconnect, Action::Promote, Action::Mount, Action::Start]);
}

#[tokio::test(start_paused = true)]
async fn the_standby_takes_over_from_a_connected_primary_whose_disk_hangs_unless_its_own_does() {
    let (fake, _agent) = start(STANDBY, STANDING_BY);
    fake.set_state(PRIMARY, NodeState::Down, &[DISK_STALLED_DETAIL]);
    assert_eq!(fake.actions_within(60).await, [], "a busy primary has slow writes, and misses heartbeats");
    fake.set_state(PRIMARY, NodeState::Ready, &[DISK_HUNG_DETAIL]);
    fake.set_state(STANDBY, NodeState::Ready, &[DISK_HUNG_DETAIL]);
    assert_eq!(fake.actions_within(60).await, []);

    // A node that is almost full is better than none.
    fake.set_state(STANDBY, NodeState::Ready, &[DISK_PRESSURE_DETAIL]);
    assert_eq!(fake.actions_within(1).await, [Action::Disconnect, Action::Promote, Action::Mount, Action::Start]);
}

#[tokio::test(start_paused = true)]
async fn a_primary_continues_without_a_connected_standby_whose_disk_hangs() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    fake.set_state(STANDBY, NodeState::Down, &[DISK_STALLED_DETAIL]);
    assert_eq!(fake.actions_within(60).await, []);

    fake.set_state(STANDBY, NodeState::Down, &[DISK_HUNG_DETAIL]);
    assert_eq!(fake.actions_within(1).await, [Action::Disconnect]);
    assert_eq!((fake.pair().primary.node, fake.pair().state), (PRIMARY, PairState::Alone));
}

#[tokio::test(start_paused = true)]
async fn a_primary_stops_and_unmounts_before_a_requested_switchover() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    fake.update(|record| record.request = Some(PairRequest::SwitchOver(STANDBY)));
    fake.set_state(STANDBY, NodeState::Ready, &[ENGINE_DETAIL]);
    assert_eq!(fake.actions_within(60).await, [], "the standby could not serve");

    fake.set_state(STANDBY, NodeState::Ready, &[]);
    assert_eq!(fake.actions_within(1).await, [Action::Stop, Action::Unmount, Action::Demote]);
    assert_eq!(fake.pair().state, PairState::Released(LINK));
}

#[tokio::test(start_paused = true)]
async fn nothing_starts_after_a_failed_promotion_or_mount() {
    for failing in [Action::Promote, Action::Mount] {
        let (fake, _agent) = start(STANDBY, Device { connection: Connection::StandAlone, ..STANDING_BY });
        fake.set_state(PRIMARY, NodeState::Down, &[]);
        fake.state().failing = Some(failing);
        let actions = fake.actions_within(60).await;
        assert!(!actions.contains(&Action::Start));
        assert_eq!(actions.iter().filter(|action| **action == failing).count(), 11, "the retries back off");

        fake.state().failing = None;
        assert_eq!(fake.actions_within(9).await.last(), Some(&Action::Start));
    }
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_cannot_mount_hands_over_once() {
    let unmounted = Device { is_mounted: false, ..SERVING };
    let (fake, _agent) = start(PRIMARY, unmounted);
    fake.state().failing = Some(Action::Mount);
    assert_eq!(fake.actions_within(10).await.last(), Some(&Action::Demote));
    assert_eq!(fake.pair().state, PairState::Released(LINK));

    fake.state().device = STANDING_BY;
    fake.update(|record| record.pair = Pair { primary: IN_SYNC.standby, standby: IN_SYNC.primary, ..IN_SYNC });
    assert_eq!(fake.actions_within(10).await, []);
    fake.state().device = unmounted;
    fake.update(|record| record.pair = IN_SYNC);
    assert_eq!(fake.actions_within(60).await, [Action::Mount; 8]);
    assert_eq!(fake.pair(), IN_SYNC);
}

#[tokio::test(start_paused = true)]
async fn the_backoff_of_a_failing_action_does_not_delay_the_end_of_a_suspension() {
    let (fake, _agent) = start(PRIMARY, Device { is_mounted: false, ..SERVING });
    fake.state().failing = Some(Action::Mount);
    fake.set_state(STANDBY, NodeState::Ready, &[ENGINE_DETAIL]);
    fake.actions_within(17).await;
    fake.state().device = Device { is_mounted: false, ..HELD };
    assert_eq!(fake.actions_within(1).await, [Action::Disconnect, Action::Resume]);
}

#[tokio::test(start_paused = true)]
async fn a_standby_whose_disk_keeps_failing_backs_off_and_asks_to_be_replaced() {
    let (fake, _agent) =
        start(STANDBY, Device { connection: Connection::StandAlone, disk: Disk::Failed, ..STANDING_BY });
    assert_eq!(fake.actions_within(1).await, [Action::Detach, Action::Attach { reset: false }, Action::Detach]);
    assert_eq!(fake.health.borrow().unfit_until, None);

    assert_eq!(fake.actions_within(400).await.len(), 2 * 4, "it waits for 2, 8, 32 and 128 s");
    let health = fake.health.borrow().clone();
    assert!(health.error.unwrap().contains("I/O errors") && health.unfit_until.unwrap() > Instant::now());
}

#[tokio::test(start_paused = true)]
async fn a_replaced_standby_disconnects_and_never_takes_over() {
    let (fake, _agent) = start(NodeId(3), STANDING_BY);
    fake.set_state(PRIMARY, NodeState::Down, &[]);
    fake.state().failing = Some(Action::Detach);
    assert_eq!(fake.actions_within(1).await[..2], [Action::Disconnect, Action::Detach]);
    assert_eq!(fake.pair(), IN_SYNC);
}

#[tokio::test(start_paused = true)]
async fn a_primary_that_is_marked_as_restored_after_it_was_attached_is_not_promoted() {
    let (fake, _agent) = start(PRIMARY, Device { connection: Connection::StandAlone, ..STANDING_BY });
    let pair = Pair { state: PairState::Alone, ..IN_SYNC }.after_restore_of(PRIMARY);
    fake.update(|record| record.pair = pair);
    fake.state().failing = Some(Action::Detach);
    assert!(fake.actions_within(60).await.iter().all(|action| *action == Action::Detach));
    assert_eq!(fake.pair(), pair);
}

#[tokio::test(start_paused = true)]
async fn the_agent_ends_with_its_record() {
    let (fake, mut agent) = start(PRIMARY, SERVING);
    fake.store.write(|transaction| _ = transaction.delete::<ReplicatedVolume>("0")).unwrap();
    timeout(Duration::from_secs(1), agent.join_next()).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_primary_replaces_its_standby_once_when_asked_to() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    fake.update(|record| record.request = Some(PairRequest::ReplaceStandby(NodeId(3))));
    assert_eq!(fake.actions_within(60).await, [Action::Disconnect]);
    assert_eq!(fake.pair(), Pair { standby: PairMember::new(NodeId(3)), state: PairState::Alone, ..IN_SYNC });
}

#[tokio::test(start_paused = true)]
async fn the_primary_of_a_removed_volume_takes_it_down() {
    let (fake, _agent) = start(PRIMARY, SERVING);
    fake.state().failing = Some(Action::Detach);
    fake.update(|record| record.phase = ReplicationPhase::Removed);
    let expected = [Action::Kill, Action::Disconnect, Action::Unmount, Action::Detach];
    assert_eq!(fake.actions_within(1).await[..4], expected);
}
