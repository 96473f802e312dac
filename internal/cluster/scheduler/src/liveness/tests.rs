use super::*;

const SECOND: Duration = Duration::from_secs(1);
const DOWN: Duration = Duration::from_secs(10);
const NODE: NodeId = NodeId(2);

fn with_session(leading_for: Duration, unresponsive_for: Duration) -> Sessions {
    Sessions { leading_for, unresponsive_for: BTreeMap::from([(NODE, unresponsive_for)]), ..Sessions::default() }
}

fn without_session(leading_for: Duration) -> Sessions {
    Sessions { leading_for, ..Sessions::default() }
}

/// Sessions in which the node is the previous leader and has not responded for this long.
fn deposed(leading_for: Duration, silence: Duration) -> Sessions {
    Sessions { leading_for, previous_leader: Some((NODE, silence)), ..Sessions::default() }
}

/// Returns the new state of a node that has reported before.
fn next_state(state: NodeState, sessions: &Sessions) -> Option<NodeState> {
    new_state(state, &silence(sessions, true), DOWN)
}

fn silence(sessions: &Sessions, has_reported: bool) -> LastContact {
    let as_predecessor = sessions.previous_leader.map(|(_, silence)| silence);
    let session = sessions.unresponsive_for.get(&NODE).copied();
    LastContact {
        since_heartbeat: session,
        since_predecessor_message: as_predecessor,
        leading_for: sessions.leading_for,
        has_reported,
    }
}

#[test]
fn missed_heartbeats_make_a_node_unreachable_and_then_down() {
    let long = 60 * SECOND;
    assert_eq!(next_state(NodeState::Ready, &with_session(long, 2 * SECOND)), None);
    assert_eq!(next_state(NodeState::Ready, &with_session(long, 3 * SECOND)), Some(NodeState::Unreachable));
    assert_eq!(next_state(NodeState::Unreachable, &with_session(long, 9 * SECOND)), None);
    assert_eq!(next_state(NodeState::Unreachable, &with_session(long, 10 * SECOND)), Some(NodeState::Down));
    assert_eq!(next_state(NodeState::Draining, &with_session(long, 10 * SECOND)), Some(NodeState::Down));
    assert_eq!(
        next_state(NodeState::Down, &with_session(long, 100 * SECOND)),
        None,
        "nothing is written again and again"
    );
}

#[test]
fn a_new_leader_grants_a_full_timeout_after_the_reconnect_period() {
    assert_eq!(next_state(NodeState::Ready, &without_session(RECONNECT_PERIOD + 2 * SECOND)), None);
    assert_eq!(
        next_state(NodeState::Ready, &without_session(RECONNECT_PERIOD + 3 * SECOND)),
        Some(NodeState::Unreachable)
    );
    assert_eq!(next_state(NodeState::Unreachable, &without_session(RECONNECT_PERIOD + 9 * SECOND)), None);
    assert_eq!(
        next_state(NodeState::Unreachable, &without_session(RECONNECT_PERIOD + 10 * SECOND)),
        Some(NodeState::Down)
    );
    assert_eq!(next_state(NodeState::Down, &without_session(SECOND)), None, "an election brings nobody back");
}

#[test]
fn the_previous_leader_times_out_counting_from_its_last_message() {
    assert_eq!(next_state(NodeState::Ready, &deposed(2 * SECOND, 3 * SECOND)), None, "it may find the new one yet");
    assert_eq!(next_state(NodeState::Ready, &deposed(3 * SECOND, 4 * SECOND)), Some(NodeState::Unreachable));
    assert_eq!(next_state(NodeState::Unreachable, &deposed(8 * SECOND, 9 * SECOND)), None);
    assert_eq!(next_state(NodeState::Unreachable, &deposed(9 * SECOND, 10 * SECOND)), Some(NodeState::Down));
    // It responds to Raft messages, and only its session is late.
    assert_eq!(next_state(NodeState::Ready, &deposed(4 * SECOND, SECOND)), None);
    assert_eq!(
        next_state(NodeState::Ready, &deposed(RECONNECT_PERIOD + 3 * SECOND, SECOND)),
        Some(NodeState::Unreachable)
    );
    // A session in this term is more recent than its last message as leader.
    let reconnected = Sessions { previous_leader: Some((NODE, 60 * SECOND)), ..with_session(60 * SECOND, SECOND) };
    assert_eq!(next_state(NodeState::Ready, &reconnected), None);
}

#[test]
fn a_new_leader_caps_the_time_that_it_counts_from_before_its_election() {
    assert_eq!(next_state(NodeState::Unreachable, &deposed(6 * SECOND, 3600 * SECOND)), None);
    assert_eq!(next_state(NodeState::Unreachable, &deposed(7 * SECOND, 3600 * SECOND)), Some(NodeState::Down));
}

#[test]
fn a_node_that_comes_back_is_joining() {
    for state in [NodeState::Unreachable, NodeState::Down] {
        assert_eq!(next_state(state, &with_session(60 * SECOND, Duration::ZERO)), Some(NodeState::Joining));
        assert_eq!(next_state(state, &without_session(SECOND)), None, "{state}: not heard yet");
    }
}

#[test]
fn a_node_that_joined_and_never_reported_is_left_alone() {
    assert_eq!(new_state(NodeState::Joining, &silence(&without_session(600 * SECOND), false), DOWN), None);
    assert_eq!(
        next_state(NodeState::Joining, &without_session(600 * SECOND)),
        Some(NodeState::Down),
        "it came back and fell silent"
    );
    assert_eq!(next_state(NodeState::Joining, &with_session(600 * SECOND, 5 * SECOND)), Some(NodeState::Unreachable));
}

#[test]
fn a_node_goes_down_in_one_transaction_of_this_term_that_also_makes_it_unschedulable() {
    let world = crate::tests::World::new(&["a", "b"]);
    let own = crate::tests::node("a").id;
    let unresponsive = crate::tests::node("b").id;
    let sessions = Sessions {
        leading_for: 60 * SECOND,
        unresponsive_for: BTreeMap::from([(unresponsive, 11 * SECOND)]),
        ..Sessions::default()
    };
    let transactions = evaluate_liveness(&world.view(), 7, own, &sessions);
    assert_eq!(transactions.len(), 1);
    assert!(transactions[0].checks.contains(&jaco_state::Check::Term(7)));
    assert_eq!(transactions[0].audit[0].event, "node_down");
    let writes = format!("{:?}", transactions[0].writes);
    assert!(writes.contains("Down") && writes.contains("schedulable: false"), "{writes}");
}

#[test]
fn a_new_leader_whose_record_says_down_comes_back() {
    let world = crate::tests::World::new(&["a", "b"]);
    let own = crate::tests::node("a").id;
    let mut down = Transaction::new("test");
    down.put(NodeStatus {
        id: own,
        state: NodeState::Down,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    world.commit(down).unwrap();
    let sessions = Sessions { leading_for: SECOND, ..Sessions::default() };
    let transactions = evaluate_liveness(&world.view(), 7, own, &sessions);
    assert_eq!(transactions.len(), 1);
    assert_eq!(transactions[0].audit[0].event, "node_recovered");
}
