use super::*;
use crate::view::fixtures::{deployment, failing, map, replica};
use jaco_proto::v1;

fn target() -> Target {
    Target { deployment: "shop".into(), revision: 4, attempt: 7, index: 90 }
}

fn status(replicas: Vec<v1::Replica>) -> StatusResponse {
    StatusResponse { deployments: vec![deployment()], replicas, index: 90, ..StatusResponse::default() }
}

fn pending(mut status: StatusResponse) -> StatusResponse {
    status.deployments[0].status = v1::DeploymentStatus::Pending.into();
    status
}

fn wait_state(status: &StatusResponse) -> WaitState {
    evaluate(status, &target())
}

fn abort_message(status: &StatusResponse) -> String {
    match wait_state(status) {
        WaitState::Aborted(error) => {
            assert_eq!(error.code, ErrorCode::RolloutAborted);
            error.message
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn daemon_outcome_takes_precedence_over_replica_states() {
    let with_outcome = |state: State, revision, replicas| {
        let error = Some(v1::ErrorDetail { message: "no".into(), ..Default::default() });
        let mut status = status(replicas);
        status.deployments[0].outcome = Some(v1::Outcome {
            state: state.into(),
            revision,
            error,
            notes: vec!["note".into()],
            ..Default::default()
        });
        status
    };
    let reached = with_outcome(State::Reached, 4, vec![failing("shop-web-0")]);
    assert_eq!(wait_state(&reached), WaitState::Reached(vec!["note".into()]));
    assert_eq!(wait_state(&StatusResponse { stale_ms: Some(6_000), ..reached }), WaitState::Waiting);
    assert_eq!(wait_state(&with_outcome(State::Waiting, 4, vec![replica("shop-web-0")])), WaitState::Waiting);
    assert_eq!(abort_message(&with_outcome(State::Failed, 4, vec![replica("shop-web-0")])), "no");
    assert!(abort_message(&with_outcome(State::Reached, 5, Vec::new())).ends_with("superseded by revision 5"));
}

#[test]
fn with_an_older_daemon_it_is_reached_when_active_and_everything_runs() {
    let without_ports = v1::Replica { ports: Vec::new(), ..replica("shop-web-0") };
    assert_eq!(wait_state(&status(vec![without_ports])), WaitState::Reached(Vec::new()));
    assert_eq!(wait_state(&status(Vec::new())), WaitState::Reached(Vec::new()), "replicas: 0");
}

#[test]
fn snapshot_from_before_the_change_is_ignored() {
    let mut old = status(vec![replica("shop-web-0")]);
    old.index = 89;
    assert_eq!(wait_state(&old), WaitState::Waiting);
    old.deployments.clear();
    assert_eq!(wait_state(&old), WaitState::Waiting, "not there yet is not deleted");
    let mut attempt = status(vec![replica("shop-web-0")]);
    attempt.deployments[0].attempt = 6;
    assert_eq!(wait_state(&attempt), WaitState::Waiting);
}

#[test]
fn active_status_is_ignored_while_a_replica_is_outdated() {
    let old_spec = v1::Replica { spec_current: false, ..replica("shop-web-0") };
    assert_eq!(wait_state(&status(vec![old_spec])), WaitState::Waiting);
    let starting = v1::Replica { state: v1::ReplicaState::Pending.into(), ..replica("shop-web-0") };
    assert_eq!(wait_state(&status(vec![starting])), WaitState::Waiting);
    let not_looked_at = v1::Replica { attempt: 6, ..replica("shop-web-0") };
    assert_eq!(wait_state(&status(vec![not_looked_at])), WaitState::Waiting, "it runs as it was before the change");
}

#[test]
fn wait_includes_containers_that_are_being_removed() {
    let going = v1::Replica { state: v1::ReplicaState::Stopped.into(), ..replica("shop-web-1") };
    assert_eq!(wait_state(&status(vec![replica("shop-web-0"), going.clone()])), WaitState::Leaving(vec![going]));
}

/// Returns a replica that cannot start for this reason.
fn stuck(id: &str, code: &str, message: &str) -> v1::Replica {
    v1::Replica {
        state: v1::ReplicaState::Pending.into(),
        code: Some(code.into()),
        message: Some(message.into()),
        has_permanent_problem: true,
        ..replica(id)
    }
}

#[test]
fn an_exhausted_replica_of_this_attempt_aborts() {
    let message = abort_message(&pending(status(vec![replica("shop-web-0"), failing("shop-web-1")])));
    assert!(
        message.contains("shop-web-1 failed: restart_exhausted: it ended three times in a row (exit 1)"),
        "{message}"
    );
}

#[test]
fn exhausted_replica_with_dependencies_gets_a_grace_period() {
    let needs_db = v1::DependsOn { service: "db".into(), satisfied: true, ..v1::DependsOn::default() };
    let worker = v1::Replica { depends_on: vec![needs_db], ..failing("shop-worker-0") };
    let failing = wait_state(&pending(status(vec![replica("shop-db-0"), worker])));
    let (mut debouncer, begun) = (Debouncer::default(), Instant::now());
    let mut is_aborted = |state: &WaitState, seconds| {
        matches!(debouncer.settle(state.clone(), begun + Duration::from_secs(seconds)), WaitState::Aborted(_))
    };
    let seen = [(&failing, 0), (&WaitState::Waiting, 10), (&failing, 20), (&failing, 49), (&failing, 50)];
    assert_eq!(seen.map(|(state, seconds)| is_aborted(state, seconds)), [false, false, false, false, true]);
}

#[test]
fn older_daemon_permanent_error_aborts_and_ports_get_a_check_period() {
    for code in ["bind_source_missing", "privilege_denied", "secret_not_found", "reserved_port"] {
        assert!(abort_message(&pending(status(vec![stuck("shop-web-0", code, "so")]))).contains(code));
    }
    let published = v1::Replica { ports: vec![Default::default()], ..replica("shop-web-0") };
    let reached = Box::new(WaitState::Reached(Vec::new()));
    assert_eq!(wait_state(&status(vec![published])), WaitState::Provisional(Duration::from_secs(2), reached));
}

#[test]
fn an_exhausted_replica_of_an_older_attempt_is_waited_for() {
    let before = v1::Replica { attempt: 6, ..failing("shop-web-1") };
    assert_eq!(wait_state(&pending(status(vec![before]))), WaitState::Waiting);
    let once = v1::Replica { code: Some("container_exited".into()), ..failing("shop-web-1") };
    assert_eq!(wait_state(&pending(status(vec![once]))), WaitState::Waiting, "it is started again");
}

#[test]
fn another_revision_or_a_delete_aborts() {
    let mut newer = status(Vec::new());
    newer.deployments[0].applied_revision = 5;
    newer.deployments[0].attempt = 8;
    assert!(abort_message(&newer).contains("superseded by revision 5"));
    let mut gone = status(Vec::new());
    gone.deployments.clear();
    assert!(abort_message(&gone).contains("deleted in the meantime"));
}

#[test]
fn a_rollout_that_the_cluster_aborted_aborts() {
    let mut aborted = pending(status(Vec::new()));
    let target_revision = std::mem::take(&mut aborted.deployments[0].applied_revision);
    aborted.rollouts.push(v1::Rollout {
        state: "aborted".into(),
        target_revision,
        reason: "step 1 of 3 timed out".into(),
        ..Default::default()
    });
    assert!(abort_message(&aborted).contains("step 1 of 3 timed out"));
}

#[test]
fn steps_describe_each_replicas_activity() {
    let wire = |state: v1::ReplicaState| v1::Replica { state: state.into(), ..replica("shop-web-0") };
    let pull = v1::PullProgress { layers_done: 1, layers_total: 3, ..v1::PullProgress::default() };
    let cases = [
        (wire(v1::ReplicaState::Running), "running", StepState::Done),
        (v1::Replica { attempt: 6, ..wire(v1::ReplicaState::Running) }, "running", StepState::Working),
        (
            v1::Replica { spec_current: false, ..wire(v1::ReplicaState::Running) },
            "waiting to be replaced",
            StepState::Working,
        ),
        (
            v1::Replica { pull: Some(pull), ..wire(v1::ReplicaState::Pulling) },
            "pulling web:1 (layers 1/3)",
            StepState::Working,
        ),
        (wire(v1::ReplicaState::Pulling), "pulling web:1", StepState::Working),
        (
            v1::Replica { details: map(&[("waiting_on", "db")]), ..wire(v1::ReplicaState::Pending) },
            "waiting for db",
            StepState::Working,
        ),
        (wire(v1::ReplicaState::Pending), "starting", StepState::Working),
        (wire(v1::ReplicaState::Stopped), "stopping on n1", StepState::Working),
        (
            v1::Replica { has_permanent_problem: true, ..failing("shop-web-0") },
            "failed: restart_exhausted: it ended three times in a row (exit 1)",
            StepState::Failed,
        ),
        (
            stuck("shop-web-0", "image_pull_failed", "manifest unknown"),
            "failed: image_pull_failed: manifest unknown",
            StepState::Failed,
        ),
    ];
    for (replica, doing, standing) in cases {
        let steps = super::steps(&status(vec![replica]), &target()).unwrap();
        assert_eq!((steps[0].text().as_str(), steps[0].state), (doing, standing));
    }
}

#[test]
fn timeout_error_lists_what_each_replica_waits_for() {
    let waiting = v1::Replica {
        details: map(&[("waiting_on", "db")]),
        state: v1::ReplicaState::Pending.into(),
        ..replica("shop-web-0")
    };
    let steps = super::steps(&pending(status(vec![waiting, replica("shop-web-1")])), &target()).unwrap();
    let error = timed_out(&target(), Deadline::after(Duration::from_secs(90)), &steps);
    assert_eq!(error.code, ErrorCode::WaitTimeout);
    assert!(
        error
            .message
            .ends_with("is not running after 1m30s; the update continues in the cluster: shop-web-0 waiting for db")
    );
    assert_eq!(error.details["shop-web-0"], "waiting for db");
    assert!(!error.details.contains_key("shop-web-1"));

    let replacing = v1::Replica { details: map(&[(OLD_CONTAINER_DETAIL, "cafe")]), ..replica("shop-web-0") };
    let steps = super::steps(&status(vec![replacing]), &target()).unwrap();
    let error = timed_out(&target(), Deadline::after(Duration::from_secs(90)), &steps);
    assert_eq!(error.details["shop-web-0"], "running, stopping the old container");
}

#[test]
fn only_results_about_the_change_are_outcomes() {
    let failed = |code| Err(UserError::new(code, "m"));
    assert_eq!(outcome(&Ok(())), Some(Outcome::Active));
    assert_eq!(outcome(&failed(ErrorCode::RolloutAborted)), Some(Outcome::Aborted));
    assert_eq!(outcome(&failed(ErrorCode::WaitTimeout)), Some(Outcome::Timeout));
    assert_eq!(outcome(&failed(ErrorCode::Unreachable)), None);
}

#[test]
fn published_port_in_use_by_another_process_aborts() {
    let mut now = pending(status(vec![replica("shop-web-0")]));
    let message = "cannot open port 8080/tcp on n1: port in use by another process (nginx)";
    now.deployments[0].status_details = map(&[("reason", "port_conflict"), ("message", message)]);
    assert!(abort_message(&now).ends_with(message));
}
