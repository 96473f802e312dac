//! Tests how the outcome of a change is derived from the records.

use std::sync::Arc;

use jaco_state::{MemoryStore, Store, Transaction};
use jaco_testkit::{cluster_store, deployment_spec, replica_desired, replica_observed, service, service_name};
use jaco_types::{
    Dependency, DependencyCondition, FINAL_DETAIL, NodeState, NodeStatus, PERMANENT_DETAIL, Protocol, PublishedPort,
    StateChange, Stored,
};

use super::*;

const APPLIED_AT_MS: u64 = 1_000_000;

/// The deployment `shop` at revision 4 and attempt 7.
struct Shop {
    store: Arc<MemoryStore>,
    deployment: Deployment,
    revision: DeploymentRevision,
    details: BTreeMap<String, String>,
}

impl Shop {
    fn new(web: ServiceSpec) -> Self {
        let spec = Arc::new(deployment_spec("shop", [("db", service("db:1", 1)), ("web", web)]));
        let deployment = Deployment {
            name: spec.name.clone(),
            active_revision: 4,
            previous_revision: Some(3),
            attempt: 7,
            status: DeploymentStatus::Active,
            status_details: BTreeMap::new(),
            outcomes: Default::default(),
            autoscaled: BTreeMap::new(),
        };
        let revision = DeploymentRevision {
            deployment: spec.name.clone(),
            revision: 4,
            spec,
            jaco_yaml: String::new(),
            compose_yaml: String::new(),
            identity: "test".to_owned(),
            applied_at_ms: APPLIED_AT_MS,
            kind: RevisionKind::Apply,
            limited_binds: false,
            sealed: None,
        };
        let shop = Shop { store: cluster_store(&["a"]).store, deployment, revision, details: BTreeMap::new() };
        shop.put(shop.revision.clone());
        shop
    }

    fn plain() -> Self {
        Shop::new(service("web:1", 2))
    }

    fn put(&self, record: impl Stored) {
        let mut transaction = Transaction::new("test");
        transaction.put(record);
        self.store.commit(transaction).unwrap();
    }

    fn desired(&self, index: u32) -> ReplicaDesired {
        let view = self.store.view();
        ReplicaDesired {
            attempt: 7,
            ..replica_desired(&self.revision, "web", index, view.list::<Node>().next().unwrap())
        }
    }

    /// Stores a replica of `web`, which is running unless `change` modifies that.
    fn replica(&self, index: u32, change: impl FnOnce(&mut ReplicaObserved)) {
        let desired = self.desired(index);
        let mut observed = replica_observed(&desired, ReplicaState::Running);
        change(&mut observed);
        self.put(desired);
        self.put(observed);
    }

    fn rollout(&self, state: RolloutState, has_failure: bool) -> Rollout {
        Rollout {
            deployment: self.deployment.name.clone(),
            service: service_name("web"),
            target_revision: 4,
            target_hash: self.desired(0).spec_hash,
            state,
            step: 0,
            total: 2,
            reason: "it crashed".to_owned(),
            details: has_failure.then(|| ("exit_code".to_owned(), "1".to_owned())).into_iter().collect(),
            worked_before: true,
            started_at_ms: APPLIED_AT_MS,
            batch_ended_at_ms: None,
            more_errors: None,
            aborted_by: None,
        }
    }

    fn set_node(&self, state: NodeState) {
        self.put(NodeStatus { state, ..self.store.view().list::<NodeStatus>().next().unwrap().clone() });
    }

    fn set_reason(&mut self, reason: ErrorCode) {
        self.details = [("reason".to_owned(), reason.to_string()), ("message".to_owned(), "so".to_owned())].into();
    }

    fn after(&self, ms: u64) -> v1::Outcome {
        outcome(&self.store.view(), &self.deployment, &self.details, APPLIED_AT_MS + ms)
    }

    fn state(&self) -> State {
        self.after(0).state()
    }
}

fn exhausted(observed: &mut ReplicaObserved) {
    (observed.state, observed.code) = (ReplicaState::Failed, Some(ErrorCode::RestartExhausted));
    observed.message = Some("it failed 3 times".to_owned());
    observed.details.insert("exit_code".to_owned(), "1".to_owned());
    observed.history = vec![StateChange { state: observed.state, code: observed.code, at_ms: APPLIED_AT_MS + 5_000 }];
}

fn without_image(observed: &mut ReplicaObserved) {
    (observed.state, observed.code) = (ReplicaState::Pending, Some(ErrorCode::ImagePullFailed));
    observed.message = Some("manifest unknown".to_owned());
}

#[test]
fn a_change_completes_when_every_node_has_inspected_its_replicas_again() {
    let mut shop = Shop::plain();
    assert_eq!(shop.state(), State::Reached, "without replicas");
    shop.replica(0, |observed| observed.attempt = 6);
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(0, |observed| observed.generation += 1);
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(0, |_| {});
    assert_eq!((shop.state(), shop.after(0).revision), (State::Reached, 4));
    shop.deployment.status = DeploymentStatus::Pending;
    assert_eq!(shop.state(), State::Waiting);
}

#[test]
fn standby_and_completed_replicas_on_a_dead_node_are_not_waited_for() {
    let shop = Shop::plain();
    shop.put(ReplicaDesired { id: shop.desired(0).id.standby().unwrap(), role: ReplicaRole::Spare, ..shop.desired(0) });
    shop.replica(0, |observed| (observed.state, observed.attempt) = (ReplicaState::Completed, 6));
    shop.set_node(NodeState::Down);
    assert_eq!(shop.state(), State::Reached);
    shop.replica(0, |_| {});
    assert_eq!(shop.state(), State::Waiting, "nothing is known of one that should run");
}

#[test]
fn the_container_that_a_replica_has_replaced_is_waited_for() {
    let shop = Shop::plain();
    shop.replica(0, |observed| observed.details = [(OLD_CONTAINER_DETAIL.to_owned(), "cafe".to_owned())].into());
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(0, |_| ());
    assert_eq!(shop.state(), State::Reached);
}

#[test]
fn an_old_container_is_waited_for_until_its_node_is_down() {
    let shop = Shop::plain();
    shop.put(replica_observed(&shop.desired(2), ReplicaState::Stopped));
    shop.set_node(NodeState::Unreachable);
    assert_eq!(shop.state(), State::Waiting);
    shop.set_node(NodeState::Down);
    assert_eq!(
        shop.after(0).notes,
        ["shop-web-2 is on a, which is down; the node will remove the container when it is back"]
    );
}

#[test]
fn a_change_fails_on_a_permanent_problem_regardless_of_its_message() {
    let shop = Shop::plain();
    shop.replica(0, without_image);
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(0, |observed| {
        without_image(observed);
        observed.message = Some("kein Abbild".to_owned());
        observed.details.insert(PERMANENT_DETAIL.to_owned(), "true".to_owned());
    });
    let error = shop.after(0).error.unwrap();
    assert!(error.message.ends_with("shop-web-0 failed: image_pull_failed: kein Abbild"), "{error:?}");
    assert_eq!((error.code.as_str(), error.details["cause"].as_str()), ("rollout_aborted", "image_pull_failed"));
}

#[test]
fn a_failure_counts_only_for_this_attempt_and_with_no_replica_in_progress() {
    let shop = Shop::plain();
    shop.replica(0, |observed| {
        exhausted(observed);
        observed.attempt = 6;
    });
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(0, exhausted);
    shop.replica(1, |observed| observed.state = ReplicaState::Pulling);
    assert_eq!(shop.state(), State::Waiting);
    shop.replica(1, |observed| {
        (observed.state, observed.code) = (ReplicaState::Pending, Some(ErrorCode::DependsOnUnmet))
    });
    assert!(shop.after(0).error.unwrap().message.ends_with("restart_exhausted: it failed 3 times (exit code 1)"));
    shop.put(shop.rollout(RolloutState::InProgress, false));
    assert_eq!(shop.state(), State::Waiting, "the rollout may still go back");
    shop.put(shop.rollout(RolloutState::InProgress, true));
    assert_eq!(shop.state(), State::Failed);
}

#[test]
fn a_failing_replica_with_dependencies_gets_a_grace_period() {
    let mut web = service("web:1", 1);
    web.depends_on.insert(service_name("db"), Dependency::on(DependencyCondition::Started));
    let shop = Shop::new(web);
    shop.replica(0, exhausted);
    assert_eq!(shop.after(34_999).review_at_ms, Some(APPLIED_AT_MS + 35_000));
    assert_eq!(shop.after(35_000).state(), State::Failed);
    shop.replica(0, |observed| {
        exhausted(observed);
        observed.details.insert(FINAL_DETAIL.to_owned(), "true".to_owned());
    });
    assert_eq!(shop.after(5_000).state(), State::Failed, "it has no attempt left");
}

#[test]
fn an_aborted_or_paused_rollout_fails_its_revision() {
    let mut shop = Shop::plain();
    shop.deployment.status = DeploymentStatus::Pending;
    shop.put(shop.rollout(RolloutState::Paused, false));
    assert_eq!(shop.state(), State::Waiting, "an operator has paused it");
    shop.put(shop.rollout(RolloutState::Paused, true));
    assert!(shop.after(0).error.unwrap().message.contains("it crashed. The rollout is paused; run"));
    let aborted = Rollout { target_revision: 5, ..shop.rollout(RolloutState::Aborted, true) };
    shop.deployment.outcomes.last_abort = Some(Box::new(aborted));
    let outcome = shop.after(0);
    assert_eq!((outcome.state(), outcome.revision), (State::Failed, 5));
    assert!(outcome.error.unwrap().message.ends_with("it crashed. Revision 4 is active again"));
}

#[test]
fn nodes_get_time_to_check_ports_and_paths_but_clock_skew_does_not_extend_it() {
    let ports =
        vec![PublishedPort { protocol: Protocol::Tcp, host_port: 8080, target: 80, binding: Default::default() }];
    let mut shop = Shop::new(ServiceSpec { ports, ..service("web:1", 1) });
    shop.replica(0, |_| {});
    assert_eq!([1_999, 2_000].map(|ms| shop.after(ms).state()), [State::Waiting, State::Reached]);
    assert_eq!(outcome(&shop.store.view(), &shop.deployment, &shop.details, 0).state(), State::Reached);
    for (reason, fails_after_ms) in
        [(ErrorCode::PortConflict, 0), (ErrorCode::JobFailed, 0), (ErrorCode::BindSourceMissing, 5_000)]
    {
        shop.set_reason(reason);
        assert_eq!(shop.after(fails_after_ms).error.unwrap().details["cause"], reason.as_str());
    }
    assert_eq!(shop.after(4_999).state(), State::Waiting);
}

#[test]
fn a_port_that_stays_closed_fails_a_change_that_cannot_roll_back() {
    let mut shop = Shop::plain();
    shop.deployment.status = DeploymentStatus::Pending;
    shop.put(shop.rollout(RolloutState::InProgress, true));
    for (trial, failures, state) in [
        (VerificationState::Open, 0, State::Waiting),
        (VerificationState::Failed, 1, State::Waiting),
        (VerificationState::Failed, 0, State::Failed),
    ] {
        shop.replica(0, |observed| {
            (observed.trial, observed.failures, observed.message) =
                (Some(trial), failures, Some("port 80 is closed".to_owned()))
        });
        assert_eq!(shop.state(), state, "{trial:?} {failures}");
    }
    assert!(shop.after(0).error.unwrap().message.ends_with("shop-web-0 failed: port 80 is closed"));
}

#[test]
fn a_command_for_other_services_waits_for_no_template() {
    let shop = Shop::new(ServiceSpec { sandbox: Some(Box::default()), ..service("python:3", 0) });
    let checked = || templates_to_check(&shop.store.view(), &shop.deployment);
    shop.put(DeploymentRevision { revision: 3, ..shop.revision.clone() });
    assert_eq!(checked(), ["web"]);
    shop.put(DeploymentRevision { kind: RevisionKind::Scale, ..shop.revision.clone() });
    assert_eq!(checked(), [""; 0]);
    shop.put(DeploymentRevision { revision: 3, ..Shop::plain().revision });
    assert_eq!(checked(), ["web"]);
}

#[test]
fn an_error_rate_warning_names_the_node_that_went_down_at_that_time() {
    let shop = Shop::plain();
    shop.store.commit(Transaction::new("test").audit("node_down", [("hostname", "a")]).clone()).unwrap();
    let view = shop.store.view();
    let down_at_ms = view.last_down_ms("a").unwrap();
    let rise = jaco_types::ErrorRateIncrease {
        route: "shop.test".into(),
        attempt: 7,
        before_permille: 0,
        permille: 300,
        is_over_limit: false,
    };
    for (started_at_ms, is_named) in
        [(down_at_ms - 23_000, true), (down_at_ms - 600_000, false), (down_at_ms + 1, false)]
    {
        let rollout =
            Rollout { started_at_ms, more_errors: Some(rise.clone()), ..shop.rollout(RolloutState::Completed, false) };
        assert_eq!(warning(&view, &shop.deployment, &rollout).unwrap().contains("a went down"), is_named);
    }
}
