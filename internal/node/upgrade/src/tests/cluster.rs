//! Tests the order in which a cluster's nodes are upgraded, and when the upgrade stops.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{ClusterStatusResponse, NodeInfo, NodeState, RequestUpgradeRequest, Upgrade, UpgradeOutcome};
use jaco_types::{ErrorCode, UpgradeState, UserError};
use tokio::time::Instant;

use super::assert_error;
use super::server::FOLDER;
use crate::{Cluster, ClusterUpgrade};

/// A response to the query for the latest upgrade.
enum Answer {
    State(UpgradeState),
    Failed(&'static str),
    OtherUpgrade,
    Error(ErrorCode),
}

/// The nodes `a`, `b` and `c`, with `a` as the leader.
#[derive(Default)]
struct Fake {
    /// The next responses. After these, every upgrade reports success.
    answers: RefCell<VecDeque<Answer>>,
    /// A node that stays down after its upgrade.
    stays_away: Option<&'static str>,
    has_no_cluster: bool,
    requests: RefCell<Vec<RequestUpgradeRequest>>,
}

impl Fake {
    fn answering(answers: impl IntoIterator<Item = Answer>) -> Fake {
        Fake { answers: RefCell::new(answers.into_iter().collect()), ..Fake::default() }
    }

    /// Returns the concatenated names of the nodes that received an upgrade request.
    fn asked(&self) -> String {
        self.requests.borrow().iter().map(|request| request.hostname.as_str()).collect()
    }

    async fn upgrade_all(&self) -> Result<(), UserError> {
        let mut upgrade = ClusterUpgrade::new(self, FOLDER, true);
        while let Some(hostname) = upgrade.next_node().await? {
            upgrade.upgrade(&hostname, Deadline::after(Duration::from_secs(10)), || {}).await?;
        }
        Ok(())
    }
}

impl Cluster for Fake {
    async fn members(&self) -> Result<ClusterStatusResponse, UserError> {
        let nodes = ["c", "a", "b"].map(|name| {
            let is_away = self.stays_away == Some(name) && self.asked().contains(name);
            let mut node = NodeInfo { hostname: name.into(), ..Default::default() };
            node.set_status(if is_away { NodeState::Down } else { NodeState::Ready });
            node
        });
        let initialized = !self.has_no_cluster;
        Ok(ClusterStatusResponse { initialized, nodes: nodes.into(), leader: Some("a".into()), ..Default::default() })
    }

    async fn request(&self, request: RequestUpgradeRequest) -> Result<(), UserError> {
        self.requests.borrow_mut().push(request);
        Ok(())
    }

    async fn latest_upgrade(&self) -> Result<Option<Upgrade>, UserError> {
        let id = self.requests.borrow().last().unwrap().id;
        let upgrade = |id, state: UpgradeState| Upgrade { id, state: state.as_str().into(), ..Default::default() };
        Ok(Some(match self.answers.borrow_mut().pop_front() {
            None => upgrade(id, UpgradeState::Succeeded),
            Some(Answer::State(state)) => upgrade(id, state),
            Some(Answer::OtherUpgrade) => upgrade(id ^ 1, UpgradeState::Succeeded),
            Some(Answer::Failed(code)) => {
                let outcome = UpgradeOutcome { code: code.into(), message: "it broke".into(), ..Default::default() };
                Upgrade { outcome: Some(outcome), ..upgrade(id, UpgradeState::Failed) }
            }
            Some(Answer::Error(code)) => return Err(UserError::new(code, "refused")),
        }))
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_upgraded_last() {
    let cluster = Fake::default();
    assert_eq!(cluster.upgrade_all().await, Ok(()));
    assert_eq!(cluster.asked(), "bca");
    assert!(cluster.requests.borrow().iter().all(|request| request.url == FOLDER && request.allow_downgrade));
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_node_outlasts_the_restart_of_the_node_that_answers() {
    let cluster = Fake::answering([
        Answer::State(UpgradeState::Requested),
        Answer::State(UpgradeState::Running),
        Answer::Error(ErrorCode::Unreachable),
        Answer::Error(ErrorCode::Internal),
    ]);
    let mut waits = 0;
    ClusterUpgrade::new(&cluster, FOLDER, false).upgrade("b", Deadline::none(), || waits += 1).await.unwrap();
    assert_eq!(waits, 5);
}

#[tokio::test(start_paused = true)]
async fn no_node_is_asked_after_one_has_failed() {
    let cluster = Fake::answering([Answer::State(UpgradeState::Succeeded), Answer::Failed("version_incompatible")]);
    let error = cluster.upgrade_all().await.unwrap_err();
    assert_error(&error, ErrorCode::VersionIncompatible, "c: it broke. The nodes before it keep the release");
    assert_eq!(error.details["hostname"], "c");
    assert_eq!(cluster.asked(), "bc");
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_is_no_success_stops_at_the_first_node() {
    for (answer, code, reason) in [
        (Answer::Failed("a_code_of_a_newer_version"), ErrorCode::UpgradeFailed, "it broke"),
        (Answer::OtherUpgrade, ErrorCode::Conflict, "another upgrade has begun; see `jaco node list`"),
        (Answer::Error(ErrorCode::PermissionDenied), ErrorCode::PermissionDenied, "refused"),
    ] {
        let cluster = Fake::answering([answer]);
        assert_error(
            &cluster.upgrade_all().await.unwrap_err(),
            code,
            &format!("b: {reason}. No other node was touched"),
        );
        assert_eq!(cluster.asked(), "b");
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_does_not_report_ends_the_wait_at_the_deadline() {
    let cluster = Fake::answering((0..100).map(|_| Answer::State(UpgradeState::Running)));
    let begun = Instant::now();
    assert_eq!(cluster.upgrade_all().await.unwrap_err().code, ErrorCode::WaitTimeout);
    assert_eq!(begun.elapsed(), Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn no_node_is_asked_while_another_is_away() {
    let cluster = Fake { stays_away: Some("b"), ..Fake::default() };
    let begun = Instant::now();
    let error = cluster.upgrade_all().await.unwrap_err();
    let message = "b is not ready, so no further node is upgraded; repair or remove it, and run this again";
    assert_error(&error, ErrorCode::Conflict, message);
    assert_eq!(error.details["hostname"], "b");
    assert_eq!(begun.elapsed().as_secs(), 15);
    assert_eq!(cluster.asked(), "b");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_cluster_is_refused() {
    let cluster = Fake { has_no_cluster: true, ..Fake::default() };
    assert_eq!(cluster.upgrade_all().await.unwrap_err().code, ErrorCode::ClusterUninitialized);
}
