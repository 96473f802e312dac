use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Mutex;

use jaco_proto::v1;
use jaco_scheduler::Sessions;
use jaco_state::{BoxFuture, MemoryStore, Transaction};
use jaco_task::{LoopBody, TaskContext};
use jaco_testkit::ManualClock;
use jaco_types::{ClusterMeta, Node, NodeId, NodeSchedulability, NodeState, NodeStatus};

use super::*;
use crate::sessions::{NodeReport, SessionTableOptions};
use jaco_consensus::LogUsage;
use jaco_consensus::RaftTarget;
use jaco_consensus::{MemberStatus, MembershipError, Status};

const OWN: NodeId = NodeId(1);

fn member(id: u64, voter: bool, lag: u64) -> MemberStatus {
    let matched = Some(1_000 - lag);
    let heard = (id != OWN.0).then_some(Duration::from_millis(100));
    MemberStatus {
        node_id: NodeId(id),
        address: format!("n{id}:7001"),
        voter,
        matched,
        lag: Some(lag),
        since_response: heard,
    }
}

fn status(members: Vec<MemberStatus>) -> Status {
    let of = |voter| members.iter().filter(|member| member.voter == voter).map(|member| member.node_id).collect();
    let (voters, learners) = (of(true), of(false));
    Status {
        applied_index: 1_000,
        last_index: 1_000,
        term: 1,
        leader: Some(OWN),
        is_leader: true,
        since_quorum_ack: Some(Duration::ZERO),
        voters,
        learners,
        members,
        is_changing_membership: false,
        pending_voters: None,
        snapshot_index: None,
        log: LogUsage::default(),
        store: Default::default(),
    }
}

fn report(syncs_ms: &[u64]) -> NodeReport {
    NodeReport {
        hello: v1::SessionHello::default(),
        last_seen: Duration::ZERO,
        sequence: 1,
        acked: 0,
        clock_offset_ms: 0,
        reconciled: true,
        lease_lapsed: false,
        applied_index: 1,
        utilization: None,
        syncs: syncs_ms.iter().map(|ms| Duration::from_millis(*ms)).collect::<VecDeque<_>>(),
        disk_full: false,
        disk_hung: false,
        memory_pressure: false,
        public_addresses: Default::default(),
        authorities: Vec::new(),
        demand: None,
    }
}

#[test]
fn a_disk_is_slow_when_three_of_the_last_five_syncs_are() {
    let is_slow = |syncs: &[u64]| decide::is_slow(&report(syncs).syncs);
    assert!(!is_slow(&[]));
    assert!(!is_slow(&[900, 900, 1, 1, 1]));
    assert!(!is_slow(&[500, 500, 500, 500, 500]));
    assert!(is_slow(&[501, 1, 501, 1, 501]));
}

#[test]
fn a_leader_with_a_slow_disk_hands_over_to_a_live_voter_with_a_fast_one_or_stays() {
    let slow: &[u64] = &[700, 700, 700];
    let healthier = |members: Vec<MemberStatus>, reports: &[(u64, &[u64])]| {
        let reports = reports.iter().map(|(id, syncs)| (NodeId(*id), report(syncs))).collect::<BTreeMap<_, _>>();
        decide::healthier_leader(&status(members), &reports, OWN)
    };
    let three = || vec![member(1, true, 0), member(2, true, 50), member(3, true, 10)];
    assert_eq!(healthier(three(), &[(1, &[1, 1]), (2, &[1]), (3, &[1])]), None, "nothing is wrong");
    assert_eq!(healthier(three(), &[(1, slow), (2, &[1]), (3, &[1])]), Some(NodeId(3)), "the one with most of the log");
    assert_eq!(healthier(three(), &[(1, slow), (2, &[1]), (3, &[700])]), Some(NodeId(2)));
    assert_eq!(healthier(three(), &[(1, slow), (2, slow), (3, slow)]), None, "all alike: no use");
    assert_eq!(healthier(three(), &[(1, slow)]), None, "nobody has a session");
    let behind = vec![member(1, true, 0), member(2, true, 500), member(3, false, 0)];
    assert_eq!(healthier(behind, &[(1, slow), (2, &[1]), (3, &[1])]), None, "behind, or no voter");
    let mut unresponsive = three();
    unresponsive.iter_mut().for_each(|member| member.since_response = None);
    assert_eq!(healthier(unresponsive, &[(1, slow), (2, &[1]), (3, &[1])]), None);
}

#[test]
fn a_new_leader_counts_nodes_that_were_heard_before_as_live_and_no_others() {
    let store = cluster_of(4, 1);
    let mut transaction = Transaction::new("test");
    let second = store.view().get::<Node>(&NodeId(2).to_string()).cloned().unwrap();
    transaction.put(Node { cluster_address: "moved:7001".to_owned(), ..second });
    // The fourth node joined but never reported.
    transaction.put(NodeStatus {
        id: NodeId(4),
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    transaction.delete::<NodeSchedulability>(NodeId(4).to_string());
    store.commit(transaction).unwrap();
    let view = store.view();
    let raft = status(vec![member(1, true, 0), member(2, true, 0), member(3, true, 101), member(9, false, 0)]);
    let live = |sessions: &Sessions| -> Vec<bool> {
        decide::members(&view, &raft, sessions, OWN).0.iter().map(|member| member.live).collect()
    };
    let mut sessions = Sessions { leading_for: Duration::from_secs(1), ..Sessions::default() };
    assert_eq!(live(&sessions), [true, true, true, false]);
    sessions.leading_for = Duration::from_secs(60);
    sessions.unresponsive_for.insert(NodeId(3), Duration::from_secs(9));
    assert_eq!(live(&sessions), [true, false, true, false]);
    sessions.unresponsive_for.insert(NodeId(3), Duration::from_secs(10));
    sessions.unresponsive_for.insert(NodeId(4), Duration::ZERO);
    assert_eq!(live(&sessions), [true, false, false, true]);
    let (members, unknown_members) = decide::members(&view, &raft, &sessions, OWN);
    assert_eq!(unknown_members, [(NodeId(9), jaco_scheduler::Suffrage::Learner)]);
    assert_eq!(members.iter().map(|member| member.caught_up).collect::<Vec<_>>(), [true, true, false, false]);
    let moved = decide::changed_address(&view, &raft).unwrap();
    assert_eq!((moved.node_id, moved.address.as_str()), (NodeId(2), "moved:7001"));
}

/// Returns a cluster with this many ready nodes, at this feature level.
fn cluster_of(members: u64, feature_level: u32) -> Arc<MemoryStore> {
    let store = MemoryStore::new(Arc::new(ManualClock::new(1)));
    let mut transaction = Transaction::new("test");
    transaction.put(ClusterMeta { feature_level, ..jaco_testkit::cluster_meta() });
    transaction.put(jaco_testkit::data_key([]));
    for id in 1..=members {
        let ready = jaco_testkit::ready_node(id, &format!("n{id}"));
        transaction.put(Node { cluster_address: format!("n{id}:7001"), ..ready.node });
        transaction.put(ready.status).put(ready.schedulability);
    }
    store.commit(transaction).unwrap();
    Arc::new(store)
}

/// A fake Raft in which every change succeeds immediately, or fails if `fails` is set.
struct FakeRaft {
    status: Mutex<Status>,
    changes: Mutex<Vec<String>>,
    fails: bool,
}

impl FakeRaft {
    fn done(&self, change: String) -> BoxFuture<'_, Result<u64, MembershipError>> {
        self.changes.lock().unwrap().push(change);
        let result = if self.fails { Err(MembershipError::OutcomeUnknown) } else { Ok(1) };
        Box::pin(std::future::ready(result))
    }
}

impl RaftMembership for FakeRaft {
    fn status(&self) -> Status {
        self.status.lock().unwrap().clone()
    }

    fn add_learner(&self, target: RaftTarget) -> BoxFuture<'_, Result<u64, MembershipError>> {
        self.done(format!("add {}", target.node_id))
    }

    fn change_voters(&self, voters: BTreeSet<NodeId>) -> BoxFuture<'_, Result<u64, MembershipError>> {
        let numbers: Vec<u64> = voters.iter().map(|voter| voter.0).collect();
        if !self.fails {
            let members = numbers.iter().map(|voter| member(*voter, true, 0)).collect();
            *self.status.lock().unwrap() = status(members);
        }
        self.done(format!("voters {numbers:?}"))
    }

    fn remove_member(&self, node: NodeId) -> BoxFuture<'_, Result<u64, MembershipError>> {
        self.done(format!("remove {node}"))
    }

    fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), MembershipError>> {
        let done = self.done(format!("transfer to {to}"));
        Box::pin(async move { done.await.map(|_| ()) })
    }
}

/// Runs one pass with this Raft status. Returns the changes that it made, and its result.
async fn pass(status: Status, fails: bool) -> (Vec<String>, Result<(), MembershipPassError>) {
    let store: Arc<dyn Store> = cluster_of(3, 1);
    let table = SessionTable::new(SessionTableOptions {
        predecessor: Arc::new(()),
        store: Arc::clone(&store),
        local_node: OWN,
        clock: Arc::new(ManualClock::new(1)),
        lease_terms: jaco_scheduler::LeaseTerms::default(),
    });
    let raft = Arc::new(FakeRaft { status: Mutex::new(status), changes: Mutex::default(), fails });
    let mut pass = LeaderLoops::new(store, table, raft.clone()).members();
    let result = pass.run(&TaskContext::standalone("membership")).await;
    let changes = std::mem::take(&mut *raft.changes.lock().unwrap());
    (changes, result)
}

/// Returns a joint configuration, in which both the old and new voters count and no leader is completing the change.
fn pending_voters() -> Status {
    let members = vec![member(1, true, 0), member(2, true, 0), member(3, true, 0)];
    let goal = Some(vec![NodeId(1), NodeId(2), NodeId(3)]);
    Status { is_changing_membership: true, pending_voters: goal, ..status(members) }
}

#[tokio::test]
async fn a_new_leader_completes_an_interrupted_voter_change() {
    let (changes, result) = pass(pending_voters(), false).await;
    result.unwrap();
    assert_eq!(changes, ["voters [1, 2, 3]"], "to what it was to end with, once, and nothing else");
    let (changes, result) = pass(pending_voters(), true).await;
    assert!(matches!(result, Err(MembershipPassError::Unfinished { .. })), "it is tried again: {result:?}");
    assert_eq!(changes.len(), 1, "nothing comes before it is finished");
}

#[tokio::test]
async fn a_membership_change_in_progress_is_left_alone() {
    let changing = Status { pending_voters: None, ..pending_voters() };
    let (changes, result) = pass(changing, false).await;
    result.unwrap();
    assert!(changes.is_empty(), "{changes:?}");
}

#[test]
fn a_leader_with_a_full_disk_transfers_to_a_voter_with_free_space() {
    let mut full = status(vec![member(1, true, 0), member(2, true, 0), member(3, true, 10)]);
    let healthier = |status: &Status, full_too: &[u64]| {
        let report = |id: u64| (NodeId(id), NodeReport { disk_full: full_too.contains(&id), ..report(&[1]) });
        decide::healthier_leader(status, &[report(1), report(2), report(3)].into(), OWN)
    };
    assert_eq!(healthier(&full, &[]), None);
    full.log.disk_full = true;
    assert_eq!(healthier(&full, &[1]), Some(NodeId(2)));
    assert_eq!(healthier(&full, &[1, 2]), Some(NodeId(3)));
    assert_eq!(healthier(&full, &[1, 2, 3]), None, "all alike: no use");
}

#[test]
fn the_feature_level_is_the_highest_that_every_node_supports_and_waits_for_all_reports() {
    let store = cluster_of(3, 1);
    let raise = |levels: &[u32]| {
        let reports = levels.iter().enumerate().map(|(at, level)| {
            let hello = v1::SessionHello { feature_level: *level, ..Default::default() };
            (NodeId(at as u64 + 1), NodeReport { hello, ..report(&[]) })
        });
        level::raise(&store.view(), 1, &reports.collect())
    };
    for unchanged in [&[1, 1, 1][..], &[2, 2, 1], &[2, 2], &[], &[3, 3, 0]] {
        assert!(raise(unchanged).is_none(), "{unchanged:?}");
    }
    let late = raise(&[3, 2, 2]).unwrap();
    store.commit(raise(&[3, 2, 2]).unwrap()).unwrap();
    let view = store.view();
    assert_eq!(view.cluster().unwrap().feature_level, 2);
    assert_eq!(view.audit().last().map(|event| event.event.as_str()), Some("feature_level_raised"));
    assert!(raise(&[2, 2, 2]).is_none() && raise(&[3, 1, 3]).is_none(), "it never falls");
    assert!(store.commit(late).is_err(), "of two leaders one raises it");
}

#[test]
fn a_concurrent_join_prevents_raising_the_level() {
    let store = cluster_of(1, 1);
    let hello = v1::SessionHello { feature_level: 2, ..Default::default() };
    let raise = level::raise(&store.view(), 1, &[(OWN, NodeReport { hello, ..report(&[]) })].into()).unwrap();
    // Every join writes the data keys.
    let mut join = Transaction::new("test");
    join.put(jaco_testkit::data_key([NodeId(2)]));
    store.commit(join).unwrap();
    assert!(store.commit(raise).is_err());
}

#[test]
fn the_level_stays_while_a_node_that_reported_a_higher_one_is_down() {
    let store = cluster_of(1, 6);
    let hello = v1::SessionHello { feature_level: 7, ..Default::default() };
    let reports = [(OWN, NodeReport { hello, ..report(&[]) })].into();
    let status = jaco_testkit::ready_node(OWN.0, "n1").status;
    let down = jaco_types::NodeStatus { state: jaco_types::NodeState::Down, ..status };
    store.commit(Transaction::new("test").put(down).clone()).unwrap();
    assert!(level::raise(&store.view(), 1, &reports).is_none());
}

#[test]
fn the_level_stays_while_the_last_node_can_still_roll_back() {
    use jaco_types::{Upgrade, UpgradeState};
    let store = cluster_of(1, 6);
    let hello = v1::SessionHello { feature_level: 7, ..Default::default() };
    let reports = [(OWN, NodeReport { hello, ..report(&[]) })].into();
    for (state, is_raised) in [(UpgradeState::Running, false), (UpgradeState::Succeeded, true)] {
        let mut transaction = Transaction::new("test");
        let (url, outcome) = Default::default();
        transaction.put(Upgrade { id: 1, node: OWN, state, url, allow_downgrade: false, outcome });
        store.commit(transaction).unwrap();
        assert_eq!(level::raise(&store.view(), 1, &reports).is_some(), is_raised);
    }
}

#[tokio::test(start_paused = true)]
async fn loops_slow_down_on_a_follower_and_speed_up_on_the_leader() {
    let store = cluster_of(1, 1);
    store.set_leadership(Leadership::Follower { leader: Some(NodeId(2)) });
    let table = SessionTable::new(SessionTableOptions {
        store: store.clone(),
        predecessor: Arc::new(()),
        local_node: OWN,
        clock: Arc::new(ManualClock::new(1)),
        lease_terms: Default::default(),
    });
    let raft =
        FakeRaft { status: Mutex::new(status(vec![member(1, true, 0)])), changes: Mutex::default(), fails: false };
    let supervisor = Supervisor::new();
    LeaderLoops::new(store.clone(), table, Arc::new(raft)).spawn(&supervisor);
    let runs = || {
        ["liveness", "membership"].map(|name| supervisor.status().iter().find(|task| task.name == name).unwrap().runs)
    };
    let runs_within = async |ms| {
        let before = runs();
        tokio::time::sleep(Duration::from_millis(ms)).await;
        [0, 1].map(|position| runs()[position] - before[position])
    };
    runs_within(100).await;
    assert_eq!(runs_within(10_000).await, [2, 2]);
    store.set_leadership(Leadership::Leader { term: 2 });
    assert_eq!(runs_within(30).await, [1, 1]);
    assert_eq!(runs_within(10_000).await, [20, 10]);
}
