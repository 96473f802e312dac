//! Tests how failures are counted, and when a replica is retried.

use jaco_types::{Dependency, DependencyCondition, ServiceName};

use super::*;

/// Makes the container fail this many times, each 1.5 s after its start. It is stopped afterward.
fn fail(sim: &mut Sim, times: u32) {
    exit_with(sim, 3, times);
}

fn exit_with(sim: &mut Sim, exit_code: i64, times: u32) {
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
fn a_crash_looping_container_is_restarted_forever_with_exponential_backoff() {
    let mut sim = Sim::new();
    sim.settle();
    for (failures, delay) in (1..).zip([1, 2, 4, 8, 16, 32, 64, 128, 256, 300, 300, 300]) {
        fail(&mut sim, 1);
        let code = if failures < MAX_FAILURES { ErrorCode::ContainerExited } else { ErrorCode::RestartExhausted };
        assert_eq!(sim.state(), (ReplicaState::Failed, Some(code)));
        let observed = sim.committed.clone().unwrap();
        assert_eq!((observed.failures, observed.details["exit_code"].as_str()), (failures, "3"));
        let next_attempt = observed.details.get("next_attempt").map(|at| humantime::parse_rfc3339(at).unwrap());
        let expected = std::time::UNIX_EPOCH + Duration::from_secs(sim.now.wall_ms / 1_000 + delay);
        assert_eq!(next_attempt, (failures >= MAX_FAILURES).then_some(expected));
        // Another pass does not count the same failure again.
        assert_eq!(sim.pass(), Some(sim.now.mono_ms + delay * 1_000));
        assert_eq!(sim.memory[&id()].failures, failures);
    }
    sim.settle();
    sim.assert_done();
    assert_eq!(sim.committed.as_ref().unwrap().failures, 0, "10 s of running end it");
}

#[test]
fn a_new_attempt_or_a_started_dependency_resets_the_backoff() {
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
fn a_replica_deleted_during_backoff_is_removed_immediately() {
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
fn a_start_after_a_volume_lock_is_a_restart_only_if_the_container_had_failed() {
    let restarts_after_lock = |sim: &mut Sim| {
        sim.locked_volumes.insert("data".to_owned());
        sim.settle();
        assert!(sim.running().is_empty());
        sim.locked_volumes.clear();
        sim.settle();
        sim.assert_done();
        sim.committed.as_ref().unwrap().restart_count
    };
    let mut sim = Sim::new();
    sim.health = true;
    sim.settle();
    sim.containers.get_mut("c1").unwrap().sources.insert("data".to_owned());
    assert_eq!(restarts_after_lock(&mut sim), 0);
    sim.exit(1);
    assert_eq!(restarts_after_lock(&mut sim), 1);
    sim.containers.get_mut("c1").unwrap().health = Some(Health::Unhealthy);
    assert_eq!(restarts_after_lock(&mut sim), 2);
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
fn a_failure_just_before_docker_shuts_down_is_undone() {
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
fn backoff_doubles_up_to_a_minute_for_steps_and_five_minutes_for_containers() {
    let waits: Vec<u64> = (1..=8).map(backoff).collect();
    assert_eq!(waits, [1_000, 2_000, 4_000, 8_000, 16_000, 32_000, 60_000, 60_000]);
    assert_eq!((backoff(u32::MAX), restart_delay(u32::MAX)), (60_000, 300_000));
}

#[test]
fn a_container_that_recovers_during_backoff_keeps_running_and_resets_failures() {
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
fn repeated_exits_with_code_0_suggest_restart_no() {
    for (exit_code, names_the_key) in [(0, true), (3, false)] {
        let mut sim = Sim::new();
        sim.settle();
        exit_with(&mut sim, exit_code, MAX_FAILURES);
        assert_eq!(sim.state(), (ReplicaState::Failed, Some(ErrorCode::RestartExhausted)));
        let message = sim.committed.unwrap().message.unwrap();
        assert_eq!(message.contains("set `restart: \"no\"`"), names_the_key, "{message}");
    }
}

#[test]
fn a_replica_being_removed_keeps_its_oom_kills_across_a_daemon_restart() {
    let mut sim = Sim::new();
    sim.settle();
    sim.committed.as_mut().unwrap().mishaps.record_oom_kill(5_000);
    sim.wanted = None;
    sim.memory.clear();
    sim.with_world(|_| ());
    assert_eq!(sim.memory.entry(id()).or_default().failure_history.memory_kills_ms, [5_000]);
}
