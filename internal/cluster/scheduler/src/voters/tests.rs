use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn member(id: u64, suffrage: Suffrage) -> NodeRaftState {
    NodeRaftState {
        id: NodeId(id),
        hostname: Hostname::new(format!("n{id:02}")).unwrap(),
        live: true,
        is_responding: true,
        leaving: false,
        suffrage,
        caught_up: true,
    }
}

fn apply_step(
    members: &mut [NodeRaftState],
    removed: &mut BTreeMap<NodeId, Suffrage>,
    leader: &mut NodeId,
    step: MembershipStep,
) {
    let mut set = |id: NodeId, suffrage: Suffrage| match members.iter_mut().find(|member| member.id == id) {
        Some(member) => member.suffrage = suffrage,
        None if suffrage == Suffrage::None => drop(removed.remove(&id)),
        None => drop(removed.insert(id, suffrage)),
    };
    match step {
        MembershipStep::AddLearner(id) | MembershipStep::Demote(id) => set(id, Suffrage::Learner),
        MembershipStep::Promote(id) => set(id, Suffrage::Voter),
        MembershipStep::Remove(id) => set(id, Suffrage::None),
        MembershipStep::TransferLeadership(id) => *leader = id,
    }
}

/// Applies steps until none is left.
fn settle(
    members: &mut [NodeRaftState],
    removed: &mut BTreeMap<NodeId, Suffrage>,
    leader: &mut NodeId,
) -> Vec<MembershipStep> {
    let mut steps = Vec::new();
    while let Some(step) = membership_step(members, &list(removed), *leader) {
        assert!(steps.len() < 200, "it never ends: {:?}", &steps[150..]);
        apply_step(members, removed, leader, step);
        steps.push(step);
    }
    steps
}

fn list(removed: &BTreeMap<NodeId, Suffrage>) -> Vec<(NodeId, Suffrage)> {
    removed.iter().map(|(id, suffrage)| (*id, *suffrage)).collect()
}

fn voters(members: &[NodeRaftState]) -> Vec<u64> {
    members.iter().filter(|member| member.suffrage == Suffrage::Voter).map(|member| member.id.0).collect()
}

#[test]
fn the_voter_count_grows_with_the_cluster_size() {
    let mut members = vec![member(1, Suffrage::Voter)];
    let mut leader = NodeId(1);
    for (count, expected) in [(2, 1), (3, 3), (4, 3), (5, 5), (6, 5), (7, 7), (8, 7)] {
        members.push(member(count, Suffrage::None));
        settle(&mut members, &mut BTreeMap::new(), &mut leader);
        assert_eq!(voters(&members).len(), expected, "{count} members");
    }
    assert_eq!(voters(&members), [1, 2, 3, 4, 5, 6, 7]);
}

#[test]
fn a_leader_without_a_vote_hands_over_to_a_responding_voter() {
    let mut members = vec![member(1, Suffrage::Learner), member(2, Suffrage::Voter)];
    assert_eq!(
        settle(&mut members, &mut BTreeMap::new(), &mut NodeId(1)),
        [MembershipStep::TransferLeadership(NodeId(2))]
    );

    members[1].is_responding = false;
    members.extend([3, 4].map(|id| member(id, Suffrage::Voter)));
    assert_eq!(membership_step(&members, &[], NodeId(1)), Some(MembershipStep::TransferLeadership(NodeId(3))));
}

#[test]
fn a_learner_that_is_behind_waits() {
    let mut behind = member(2, Suffrage::Learner);
    behind.caught_up = false;
    let members = [member(1, Suffrage::Voter), behind, member(3, Suffrage::Learner)];
    assert_eq!(membership_step(&members, &[], NodeId(1)), Some(MembershipStep::Promote(NodeId(3))));
}

#[test]
fn a_dead_voter_is_replaced_by_a_live_learner() {
    let mut members: Vec<NodeRaftState> = (1..=4).map(|id| member(id, Suffrage::Voter)).collect();
    members[3].suffrage = Suffrage::Learner;
    members[1].live = false;
    let mut leader = NodeId(1);
    let steps = settle(&mut members, &mut BTreeMap::new(), &mut leader);
    assert_eq!(steps, [MembershipStep::Promote(NodeId(4)), MembershipStep::Demote(NodeId(2))]);
}

#[test]
fn in_a_cluster_of_two_the_other_node_votes_before_the_only_voter_is_removed() {
    let mut members = vec![member(1, Suffrage::Voter), member(2, Suffrage::Learner)];
    members[0].leaving = true;
    let mut leader = NodeId(1);
    let steps = settle(&mut members, &mut BTreeMap::new(), &mut leader);
    let expected = [
        MembershipStep::Promote(NodeId(2)),
        MembershipStep::TransferLeadership(NodeId(2)),
        MembershipStep::Demote(NodeId(1)),
        MembershipStep::Remove(NodeId(1)),
    ];
    assert_eq!(steps, expected);
}

#[test]
fn a_node_without_a_record_is_taken_out_of_the_membership() {
    let mut members = vec![member(1, Suffrage::Voter), member(2, Suffrage::Voter)];
    let mut removed = BTreeMap::from([(NodeId(9), Suffrage::Voter)]);
    let mut leader = NodeId(1);
    let steps = settle(&mut members, &mut removed, &mut leader);
    assert_eq!(
        steps,
        [MembershipStep::Demote(NodeId(9)), MembershipStep::Remove(NodeId(9)), MembershipStep::Demote(NodeId(2))]
    );
}

#[test]
fn a_dead_voter_loses_its_vote_before_a_live_one_leaves() {
    let mut members: Vec<NodeRaftState> = (1..=3).map(|id| member(id, Suffrage::Voter)).collect();
    (members[1].leaving, members[2].is_responding) = (true, false);
    assert_eq!(membership_step(&members, &[], NodeId(1)), None, "the third may be dead");
    members[2].live = false;
    let steps = settle(&mut members, &mut BTreeMap::new(), &mut NodeId(1));
    assert_eq!(steps[..2], [MembershipStep::Demote(NodeId(3)), MembershipStep::Demote(NodeId(2))]);
    assert_eq!(voters(&members), [1]);
}

fn has_quorum(members: &[NodeRaftState], removed: &BTreeMap<NodeId, Suffrage>) -> bool {
    let live = members.iter().filter(|member| member.live && member.suffrage == Suffrage::Voter).count();
    2 * live > voters(members).len() + removed.values().filter(|suffrage| **suffrage == Suffrage::Voter).count()
}

fn any_member(id: u64) -> impl Strategy<Value = NodeRaftState> {
    let suffrage = prop_oneof![Just(Suffrage::None), Just(Suffrage::Learner), Just(Suffrage::Voter)];
    (suffrage, prop::bool::weighted(0.8), prop::bool::weighted(0.2), prop::bool::weighted(0.7)).prop_map(
        move |(suffrage, live, leaving, caught_up)| NodeRaftState {
            live,
            is_responding: live,
            leaving,
            caught_up,
            ..member(id, suffrage)
        },
    )
}

proptest! {
    #[test]
    fn every_step_is_safe_and_the_steps_come_to_an_end(
        mut members in (0..9_u64).prop_flat_map(|count| (1..=count + 1).map(any_member).collect::<Vec<_>>()),
        removed in prop::collection::btree_map(20..23_u64, prop_oneof![Just(Suffrage::Learner), Just(Suffrage::Voter)], 0..3),
    ) {
        // The leader is a live voter.
        members[0].suffrage = Suffrage::Voter;
        (members[0].live, members[0].is_responding) = (true, true);
        let mut leader = members[0].id;
        let mut removed: BTreeMap<NodeId, Suffrage> = removed.into_iter().map(|(id, s)| (NodeId(id), s)).collect();
        for _ in 0..200 {
            let Some(step) = membership_step(&members, &list(&removed), leader) else { break };
            match step {
                MembershipStep::Demote(id) | MembershipStep::Remove(id) => prop_assert_ne!(id, leader),
                MembershipStep::Promote(id) | MembershipStep::TransferLeadership(id) => {
                    let to = members.iter().find(|member| member.id == id).unwrap();
                    prop_assert!(to.live && !to.leaving);
                    prop_assert!(to.suffrage == Suffrage::Voter || to.caught_up);
                }
                MembershipStep::AddLearner(_) => {}
            }
            let had_quorum = has_quorum(&members, &removed);
            apply_step(&mut members, &mut removed, &mut leader, step);
            prop_assert!(!had_quorum || has_quorum(&members, &removed), "{step:?} loses the quorum");
            prop_assert!(!voters(&members).is_empty());
        }
        prop_assert_eq!(membership_step(&members, &list(&removed), leader), None, "it never ends");
        let staying: Vec<&NodeRaftState> = members.iter().filter(|member| !member.leaving).collect();
        let possible = staying.iter().filter(|member| member.live && (member.caught_up || member.suffrage == Suffrage::Voter)).count();
        let wanted = voters_for(staying.len());
        if possible >= wanted && !staying.is_empty() {
            let count = staying.iter().filter(|member| member.suffrage == Suffrage::Voter).count();
            prop_assert_eq!(count, wanted);
        }
    }
}
