//! Tests the steps that take a replica from one state to another.

use jaco_types::ServiceName;

use super::*;

#[test]
fn a_new_replica_is_pulled_created_and_started() {
    let mut sim = Sim::new();
    sim.settle();
    assert_eq!(sim.steps(), ["Pull", "Create", "Start"]);
    sim.assert_done();
}

#[test]
fn start_first_keeps_the_old_container_until_the_new_one_runs() {
    let mut sim = Sim::new();
    sim.settle();
    sim.log.clear();
    sim.change_spec("image:2", ReplaceOrder::StartFirst);
    sim.settle();
    assert_eq!(sim.steps(), ["Pull", "Rename", "Create", "Start", "Withdraw", "Retire"]);
    sim.assert_done();
}

#[test]
fn a_running_replica_reports_its_old_container_until_that_is_removed() {
    let mut sim = Sim::new();
    sim.settle();
    sim.change_spec("image:2", ReplaceOrder::StartFirst);
    let reports_it = |sim: &Sim| sim.committed.as_ref().unwrap().details.contains_key(jaco_types::OLD_CONTAINER_DETAIL);
    sim.log.clear();
    while sim.steps().last() != Some(&"Retire") {
        let at = sim.pass().unwrap();
        sim.advance(at.saturating_sub(sim.now.mono_ms));
    }
    assert!(reports_it(&sim) && sim.committed.as_ref().unwrap().outgoing.is_none(), "it is stopped out of routing");
    sim.settle();
    assert!(!reports_it(&sim));
}

#[test]
fn an_old_container_that_cannot_be_removed_is_reported_only_while_it_runs() {
    let mut sim = Sim::new();
    sim.settle();
    let old = sim.running()[0].id.clone();
    sim.change_spec("image:2", ReplaceOrder::StartFirst);
    sim.log.clear();
    while sim.steps().last() != Some(&"Withdraw") {
        let at = sim.pass().unwrap();
        sim.advance(at.saturating_sub(sim.now.mono_ms));
    }
    let (code, message, now) = (ErrorCode::Internal, "busy".to_owned(), sim.now);
    sim.memory().step_failed(Problem { state: ReplicaState::Pending, code, message, details: BTreeMap::new() }, now);
    for (state, is_reported) in [(ProcessState::Running, true), (ProcessState::Dead, false)] {
        sim.containers.get_mut(&old).unwrap().state = state;
        sim.advance(2 * STABLE_UPTIME_MS);
        let seen = sim.with_world(|world| observe(world, &id())).unwrap();
        assert_eq!(seen.details.contains_key(jaco_types::OLD_CONTAINER_DETAIL), is_reported, "{state:?}");
    }
}

#[test]
fn stop_first_pulls_the_image_before_it_stops_the_old_container_and_starts_the_new_one_after_it() {
    let mut sim = Sim::new();
    sim.settle();
    sim.log.clear();
    sim.change_spec("image:2", ReplaceOrder::StopFirst);
    sim.settle();
    assert_eq!(sim.steps(), ["Pull", "Rename", "Create", "Withdraw", "Retire", "Start"]);
    sim.assert_done();
}

#[test]
fn a_container_keeps_serving_while_the_image_of_its_replacement_is_missing() {
    for order in [ReplaceOrder::StartFirst, ReplaceOrder::StopFirst] {
        let mut sim = Sim::new();
        sim.settle();
        sim.log.clear();
        sim.pulls_fail = true;
        sim.change_spec("image:2", order);
        for _ in 0..20 {
            if let Some(at) = sim.pass() {
                sim.advance(at - sim.now.mono_ms);
            }
        }
        assert!(sim.steps().iter().all(|step| *step == "Pull"), "{:?}", sim.log);
        assert_eq!(sim.state(), (ReplicaState::Pending, Some(ErrorCode::ImagePullFailed)));
        assert_eq!(sim.committed.as_ref().unwrap().outgoing.as_ref().unwrap().endpoints.len(), 1, "the old one serves");
    }
}

#[test]
fn a_rollback_during_an_update_keeps_the_old_container() {
    let mut sim = Sim::new();
    sim.settle();
    let first = sim.running()[0].id.clone();
    sim.change_spec("image:2", ReplaceOrder::StartFirst);
    while sim.containers.len() < 2 {
        sim.pass();
    }
    sim.change_spec("image:1", ReplaceOrder::StartFirst);
    sim.settle();
    assert_eq!(sim.running()[0].id, first);
    sim.assert_done();
}

/// After an apply and a quick rollback, the first container has the desired spec again while it is being removed.
#[test]
fn a_container_that_is_being_removed_is_not_reused() {
    let mut sim = Sim::new();
    sim.settle();
    let state = |sim: &mut Sim| sim.with_world(|world| observe(world, &id())).map(|observed| observed.state);
    assert_eq!(state(&mut sim), Some(ReplicaState::Running));
    sim.retiring = sim.containers.keys().cloned().collect();
    assert_ne!(state(&mut sim), Some(ReplicaState::Running));
}

#[test]
fn a_missing_dependency_delays_the_start_but_does_not_stop_a_running_container() {
    let mut sim = Sim::new();
    let db = ServiceName::new("db").unwrap();
    sim.wanted.as_mut().unwrap().0.waiting_on = vec![db.clone()];
    sim.settle();
    assert!(sim.log.is_empty());
    assert_eq!(sim.state(), (ReplicaState::Pending, Some(ErrorCode::DependsOnUnmet)));
    assert_eq!(sim.committed.as_ref().unwrap().details["waiting_on"], "db");
    sim.wanted.as_mut().unwrap().0.waiting_on.clear();
    sim.settle();
    sim.wanted.as_mut().unwrap().0.waiting_on = vec![db];
    sim.log.clear();
    sim.settle();
    assert!(sim.log.is_empty());
    sim.assert_done();
}

#[test]
fn a_restarted_daemon_adopts_containers_and_counts_no_failure_from_before_its_start() {
    let mut sim = Sim::new();
    sim.settle();
    sim.log.clear();
    sim.memory.clear();
    sim.watched = false;
    sim.settle();
    assert!(sim.log.is_empty(), "{:?}", sim.log);

    sim.memory.clear();
    sim.watched = false;
    sim.exit(255);
    sim.settle();
    assert_eq!(sim.steps(), ["Start"]);
    assert_eq!(sim.committed.as_ref().unwrap().failures, 0);
    sim.assert_done();
}

#[test]
fn until_the_store_has_caught_up_only_containers_that_ran_are_started_and_none_is_removed() {
    let mut sim = Sim::new();
    sim.settle();
    sim.log.clear();
    sim.caught_up = false;
    sim.exit(1);
    sim.watched = false;
    sim.settle();
    assert_eq!(sim.steps(), ["Start"]);
    sim.change_spec("image:2", ReplaceOrder::StartFirst);
    sim.settle();
    sim.wanted = None;
    sim.settle();
    assert_eq!(sim.steps(), ["Start"]);
    assert!(sim.committed.is_some());
    sim.caught_up = true;
    sim.settle();
    sim.assert_done();
}

#[test]
fn a_new_container_without_all_its_networks_is_replaced() {
    let mut sim = Sim::new();
    while sim.containers.is_empty() {
        sim.pass();
    }
    let half = sim.containers.keys().next().unwrap().clone();
    sim.containers.get_mut(&half).unwrap().networks.clear();
    sim.log.clear();
    sim.settle();
    assert_eq!(sim.steps(), ["Retire", "Create", "Start"]);
    sim.assert_done();
    // A serving container is not replaced for that reason.
    sim.log.clear();
    sim.containers.values_mut().for_each(|container| container.networks.clear());
    sim.settle();
    assert!(sim.log.is_empty(), "{:?}", sim.log);
}

#[test]
fn a_paused_container_causes_no_further_plans() {
    let mut sim = Sim::new();
    sim.settle();
    sim.advance(5_000);
    sim.containers.values_mut().for_each(|container| container.state = ProcessState::Paused);
    sim.settle();
    assert_eq!(sim.state().0, ReplicaState::Degraded);
}

#[test]
fn a_clock_that_is_set_back_takes_nothing_out_of_routing() {
    let mut sim = Sim::new();
    sim.settle();
    sim.now.wall_ms -= 3_600_000;
    sim.settle();
    sim.assert_done();
    // A container that starts after the clock change uses the new time.
    sim.exit(1);
    sim.settle();
    sim.assert_done();
}

#[test]
fn a_rescheduled_replicas_old_container_keeps_serving_and_is_not_recreated() {
    let mut sim = Sim::new();
    sim.settle();
    sim.committed = None;
    let leaving = ReplicaId::new("shop-web-0.old").unwrap();
    let desired = &mut sim.wanted.as_mut().unwrap().0;
    *desired = desired.to_old_copy().unwrap();
    let plan_and_observe = |sim: &mut Sim| {
        let (steps, observed) = sim.with_world(|world| (plan(world).steps, observe(world, &leaving)));
        (steps, observed.map(|observed| (observed.state, observed.endpoints.len())))
    };
    let container = sim.containers.keys().next().unwrap().clone();
    let rename = Step::Rename { container: container.clone(), name: leaving.to_string() };
    assert_eq!(plan_and_observe(&mut sim), (vec![(leaving.clone(), rename)], Some((ReplicaState::Running, 1))));
    let containers = std::mem::take(&mut sim.containers);
    assert!(plan_and_observe(&mut sim).0.is_empty(), "nothing is made for it");
    sim.containers = containers;
    sim.wanted = None;
    let withdraw = Step::Withdraw { container };
    assert_eq!(plan_and_observe(&mut sim).0, [(id(), withdraw)], "and it goes when nobody wants it any more");
}
