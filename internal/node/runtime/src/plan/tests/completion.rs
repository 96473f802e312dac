//! Tests services that run to completion.

use jaco_types::{RestartLimits, RestartMode};

use super::*;

const COMPLETED: (ReplicaState, Option<ErrorCode>) = (ReplicaState::Completed, None);

fn started(mode: RestartMode, max_attempts: Option<u32>) -> Sim {
    let mut sim = Sim::new();
    let (_, service) = sim.wanted.as_mut().unwrap();
    (service.restart, service.restart_limits) = (mode, RestartLimits { max_attempts, ..RestartLimits::default() });
    sim.settle();
    sim
}

#[test]
fn a_completed_replica_runs_again_only_for_a_new_spec() {
    let mut sim = started(RestartMode::No, None);
    sim.exit(0);
    let events: [fn(&mut Sim); 4] = [
        |sim| sim.advance(365 * 86_400_000),
        |sim| sim.memory.clear(),
        |sim| sim.containers.clear(),
        |sim| sim.wanted.as_mut().unwrap().0.attempt += 1,
    ];
    for event in events {
        event(&mut sim);
        sim.settle();
        assert_eq!((sim.state(), sim.running().len()), (COMPLETED, 0));
    }
    sim.change_spec("web:2", ReplaceOrder::StopFirst);
    sim.settle();
    assert_eq!(sim.running().len(), 1);
}

#[test]
fn attempts_are_exhausted_regardless_of_run_length_and_reset_by_an_apply() {
    for (mode, limit, runs) in
        [(RestartMode::No, None, 1), (RestartMode::OnFailure, Some(2), 3), (RestartMode::Always, Some(4), 5)]
    {
        let mut sim = started(mode, limit);
        for _ in 0..runs {
            assert_eq!(sim.running().len(), 1);
            sim.advance(3_600_000);
            sim.pass();
            sim.exit(3);
            sim.settle();
            sim.memory.clear();
        }
        sim.settle();
        assert_eq!((sim.state().1, sim.running().len()), (Some(ErrorCode::RestartExhausted), 0));
        sim.wanted.as_mut().unwrap().0.attempt += 1;
        sim.settle();
        assert_eq!(sim.running().len(), 1);
    }
}

#[test]
fn an_exit_counts_while_the_daemon_is_down_but_not_at_a_shutdown() {
    for (exit_code, has_rebooted, runs) in [(0, false, 0), (0, true, 1), (255, false, 1)] {
        let mut sim = started(RestartMode::No, None);
        sim.exit(exit_code);
        sim.advance(60_000);
        (sim.watched, sim.engine_since_ms) = (false, if has_rebooted { sim.now.wall_ms } else { 0 });
        sim.settle();
        assert_eq!(sim.running().len(), runs, "{exit_code} {has_rebooted}");
    }
}

#[test]
fn a_replica_that_has_completed_does_not_show_an_earlier_run_as_its_last() {
    let mut sim = started(RestartMode::OnFailure, None);
    for (exit_code, shows_failure) in [(3, true), (0, false)] {
        sim.exit(exit_code);
        sim.settle();
        assert_eq!(sim.memory().failure_history.last_ending.is_some(), shows_failure);
    }
}
