//! Tests how failures are counted, and when a replica is retried.

use jaco_types::{Dependency, DependencyCondition, ServiceName};

use super::*;

/// Makes the container fail this many times, each 1.5 s after its start. It is stopped afterward.
fn fail(sim: &mut Sim, times: u32) {
    end_with(sim, 3, times);
}

fn end_with(sim: &mut Sim, exit_code: i64, times: u32) {
    for _ in 0..times {
        while sim.running().is_empty() {
            let at = sim.pass().unwrap();
            sim.advance(at - sim.now.mono_ms);
        }
        sim.advance(1_500);
        sim.pass();
        sim.exit(exit_code);
        sim.pass();
    }
}

#[test]
fn a_container_that_ends_again_and_again_is_started_after_growing_pauses_for_ever() {
    let mut sim = Sim::new();
    sim.settle();
    for (failures, pause) in (1..).zip([1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]) {
        fail(&mut sim, 1);
        let code = if failures < MAX_FAILURES { ErrorCode::ContainerExited } else { ErrorCode::RestartExhausted };
        assert_eq!(sim.state(), (ReplicaState::Failed, Some(code)));
        let observed = sim.committed.clone().unwrap();
        assert_eq!((observed.failures, observed.details["exit_code"].as_str()), (failures, "3"));
        let next_attempt = observed.details.get("next_attempt").map(|at| humantime::parse_rfc3339(at).unwrap());
        let expected = std::time::UNIX_EPOCH + Duration::from_secs(sim.now.wall_ms / 1_000 + pause);
        assert_eq!(next_attempt, (failures >= MAX_FAILURES).then_some(expected));
        // Another pass does not count the same failure again.
        assert_eq!(sim.pass(), Some(sim.now.mono_ms + pause * 1_000));
        assert_eq!(sim.memory[&id()].failures, failures);
    }
    sim.settle();
    sim.assert_done();
    assert_eq!(sim.committed.as_ref().unwrap().failures, 0, "10 s of running end it");
}

#[test]
fn a_new_attempt_and_a_dependency_that_comes_up_end_the_pause() {
    let mut sim = Sim::new();
    sim.settle();
    fail(&mut sim, 9);
    sim.wanted.as_mut().unwrap().0.attempt += 1;
    sim.log.clear();
    sim.pass();
    assert_eq!((sim.steps(), sim.memory[&id()].failures), (vec!["Start"], 0));

    let needed = Dependency::on(DependencyCondition::Started);
    sim.wanted.as_mut().unwrap().1.depends_on.insert(ServiceName::new("db").unwrap(), needed);
    sim.db_runs = true;
    fail(&mut sim, 9);
    sim.log.clear();
    for runs in [true, false, false] {
        sim.db_runs = runs;
        sim.pass();
        assert!(sim.log.is_empty());
    }
    sim.db_runs = true;
    sim.pass();
    assert_eq!((sim.steps(), sim.memory[&id()].failures), (vec!["Start"], 9));
}

#[test]
fn a_replica_that_is_deleted_in_a_pause_is_removed_at_once() {
    let mut sim = Sim::new();
    sim.settle();
    fail(&mut sim, 9);
    let now = sim.now;
    sim.wanted = None;
    sim.settle();
    assert_eq!(sim.now.mono_ms, now.mono_ms);
    sim.assert_done();
}

#[test]
fn ten_seconds_of_running_clear_the_failures() {
    let mut sim = Sim::new();
    sim.settle();
    for _ in 0..5 {
        sim.exit(1);
        sim.settle();
        assert_eq!(sim.committed.as_ref().unwrap().failures, 0, "it was left to run for 10 s");
    }
    sim.assert_done();
}

#[test]
fn an_unhealthy_container_leaves_routing_before_it_is_restarted() {
    let mut sim = Sim::new();
    sim.health = true;
    sim.settle();
    sim.log.clear();
    for container in sim.containers.values_mut() {
        container.health = Some(Health::Unhealthy);
    }
    sim.pass();
    assert_eq!(sim.state(), (ReplicaState::Degraded, None));
    assert!(sim.committed.as_ref().unwrap().endpoints.is_empty());
    sim.settle();
    assert_eq!(sim.steps(), ["Withdraw", "Halt", "Start"]);
    assert_eq!(sim.committed.as_ref().unwrap().restart_count, 1);
    sim.assert_done();
}

#[test]
fn the_start_after_a_hold_counts_as_a_restart_only_if_the_container_had_failed() {
    let restarts_after_hold = |sim: &mut Sim| {
        sim.held_volumes.insert("data".to_owned());
        sim.settle();
        assert!(sim.running().is_empty());
        sim.held_volumes.clear();
        sim.settle();
        sim.assert_done();
        sim.committed.as_ref().unwrap().restart_count
    };
    let mut sim = Sim::new();
    sim.health = true;
    sim.settle();
    sim.containers.get_mut("c1").unwrap().sources.insert("data".to_owned());
    assert_eq!(restarts_after_hold(&mut sim), 0);
    sim.exit(1);
    assert_eq!(restarts_after_hold(&mut sim), 1);
    sim.containers.get_mut("c1").unwrap().health = Some(Health::Unhealthy);
    assert_eq!(restarts_after_hold(&mut sim), 2);
}

#[test]
fn a_restarted_daemon_tries_at_once_and_remembers_the_failures() {
    let mut sim = Sim::new();
    sim.settle();
    fail(&mut sim, 5);
    sim.memory.clear();
    sim.watched = false;
    sim.log.clear();
    sim.pass();
    assert_eq!(sim.steps(), ["Start"]);
    fail(&mut sim, 1);
    assert_eq!(sim.committed.as_ref().unwrap().failures, 6);
    assert_eq!(sim.state().1, Some(ErrorCode::RestartExhausted));
}

#[test]
fn a_failure_just_before_the_engine_went_away_is_taken_back() {
    let mut sim = Sim::new();
    sim.settle();
    sim.exit(0);
    sim.pass();
    assert_eq!(sim.memory[&id()].failures, 1);
    let now = sim.now;
    sim.memory().engine_lost(now);
    assert_eq!(sim.memory[&id()].failures, 0);
    sim.settle();
    sim.assert_done();
}

#[test]
fn waits_double_up_to_a_minute_for_steps_and_five_minutes_for_containers() {
    let waits: Vec<u64> = (1..=8).map(backoff).collect();
    assert_eq!(waits, [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
    assert_eq!((backoff(u32::MAX), restart_pause(u32::MAX)), (60_000, 300_000));
}

#[test]
fn an_unhealthy_container_that_recovers_in_a_pause_keeps_running_and_its_failures_are_cleared() {
    let mut sim = Sim::new();
    sim.health = true;
    sim.settle();
    sim.memory().failures = MAX_FAILURES;
    sim.containers.values_mut().for_each(|container| container.health = Some(Health::Unhealthy));
    sim.pass();
    assert_eq!(sim.state(), (ReplicaState::Failed, Some(ErrorCode::RestartExhausted)));
    sim.containers.values_mut().for_each(|container| container.health = Some(Health::Healthy));
    sim.log.clear();
    sim.settle();
    assert!(sim.log.is_empty(), "{:?}", sim.log);
    sim.assert_done();
    assert_eq!(sim.committed.as_ref().unwrap().failures, 0);
}

#[test]
fn a_run_fails_each_time_that_it_becomes_unhealthy() {
    let mut sim = Sim::new();
    sim.health = true;
    sim.settle();
    for failures in [1, 2] {
        for health in [Health::Unhealthy, Health::Healthy] {
            sim.containers.values_mut().for_each(|container| container.health = Some(health));
            sim.pass();
            sim.pass();
            assert_eq!(sim.memory[&id()].failures, failures);
        }
    }
}

#[test]
fn a_program_that_keeps_ending_with_0_is_told_how_to_run_once() {
    for (exit_code, names_the_key) in [(0, true), (3, false)] {
        let mut sim = Sim::new();
        sim.settle();
        end_with(&mut sim, exit_code, MAX_FAILURES);
        assert_eq!(sim.state(), (ReplicaState::Failed, Some(ErrorCode::RestartExhausted)));
        let message = sim.committed.unwrap().message.unwrap();
        assert_eq!(message.contains("write `restart: \"no\"`"), names_the_key, "{message}");
    }
}

#[test]
fn a_replica_that_is_being_removed_keeps_its_mishaps_when_the_daemon_restarts() {
    let mut sim = Sim::new();
    sim.settle();
    sim.committed.as_mut().unwrap().mishaps.note_memory_kill(5_000);
    sim.wanted = None;
    sim.memory.clear();
    sim.with_world(|_| ());
    assert_eq!(sim.memory.entry(id()).or_default().mishaps.memory_kills_ms, [5_000]);
}
