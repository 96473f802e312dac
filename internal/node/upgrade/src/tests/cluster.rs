//! Tests the order in which a cluster's nodes are upgraded, and when the upgrade stops.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{ClusterStatusResponse, NodeInfo, NodeState, RequestUpgradeRequest, Upgrade, UpgradeOutcome};
use jaco_types::{ErrorCode, UpgradeState, UserError};
use tokio::time::Instant;

use super::assert_error;
use super::server::RELEASE_URL;
use crate::{Cluster, ClusterUpgrade};

/// A response to the query for the latest upgrade.
enum Response {
    State(UpgradeState),
    Failed(&'static str),
    OtherUpgrade,
    Error(ErrorCode),
}

/// The nodes `a`, `b` and `c`, with `a` as the leader.
#[derive(Default)]
struct Fake {
    /// The next responses. After these, every upgrade reports success.
    responses: RefCell<VecDeque<Response>>,
    /// A node that stays down after its upgrade.
    stays_down: Option<&'static str>,
    has_no_cluster: bool,
    requests: RefCell<Vec<RequestUpgradeRequest>>,
}

impl Fake {
    fn responding(responses: impl IntoIterator<Item = Response>) -> Fake {
        Fake { responses: RefCell::new(responses.into_iter().collect()), ..Fake::default() }
    }

    /// Returns the concatenated names of the nodes that received an upgrade request.
    fn requested_nodes(&self) -> String {
        self.requests.borrow().iter().map(|request| request.hostname.as_str()).collect()
    }

    async fn upgrade_all(&self) -> Result<(), UserError> {
        let mut upgrade = ClusterUpgrade::new(self, RELEASE_URL, true);
        while let Some(hostname) = upgrade.next_node().await? {
            upgrade.upgrade(&hostname, Deadline::after(Duration::from_secs(10)), || {}).await?;
        }
        Ok(())
    }
}

impl Cluster for Fake {
    async fn members(&self) -> Result<ClusterStatusResponse, UserError> {
        let nodes = ["c", "a", "b"].map(|name| {
            let is_down = self.stays_down == Some(name) && self.requested_nodes().contains(name);
            let mut node = NodeInfo { hostname: name.into(), ..Default::default() };
            node.set_status(if is_down { NodeState::Down } else { NodeState::Ready });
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
        Ok(Some(match self.responses.borrow_mut().pop_front() {
            None => upgrade(id, UpgradeState::Succeeded),
            Some(Response::State(state)) => upgrade(id, state),
            Some(Response::OtherUpgrade) => upgrade(id ^ 1, UpgradeState::Succeeded),
            Some(Response::Failed(code)) => {
                let outcome = UpgradeOutcome { code: code.into(), message: "it broke".into(), ..Default::default() };
                Upgrade { outcome: Some(outcome), ..upgrade(id, UpgradeState::Failed) }
            }
            Some(Response::Error(code)) => return Err(UserError::new(code, "refused")),
        }))
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_upgraded_last() {
    let cluster = Fake::default();
    assert_eq!(cluster.upgrade_all().await, Ok(()));
    assert_eq!(cluster.requested_nodes(), "bca");
    assert!(cluster.requests.borrow().iter().all(|request| request.url == RELEASE_URL && request.allow_downgrade));
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_node_survives_a_restart_of_the_api_node() {
    let cluster = Fake::responding([
        Response::State(UpgradeState::Requested),
        Response::State(UpgradeState::Running),
        Response::Error(ErrorCode::Unreachable),
        Response::Error(ErrorCode::Internal),
    ]);
    let mut waits = 0;
    ClusterUpgrade::new(&cluster, RELEASE_URL, false).upgrade("b", Deadline::none(), || waits += 1).await.unwrap();
    assert_eq!(waits, 5);
}

#[tokio::test(start_paused = true)]
async fn no_node_is_upgraded_after_one_has_failed() {
    let cluster =
        Fake::responding([Response::State(UpgradeState::Succeeded), Response::Failed("version_incompatible")]);
    let error = cluster.upgrade_all().await.unwrap_err();
    assert_error(
        &error,
        ErrorCode::VersionIncompatible,
        "c: it broke. The nodes that were already upgraded keep the new release",
    );
    assert_eq!(error.details["hostname"], "c");
    assert_eq!(cluster.requested_nodes(), "bc");
}

#[tokio::test(start_paused = true)]
async fn an_unsuccessful_response_stops_at_the_first_node() {
    for (response, code, reason) in [
        (Response::Failed("a_code_of_a_newer_version"), ErrorCode::UpgradeFailed, "it broke"),
        (Response::OtherUpgrade, ErrorCode::Conflict, "another upgrade has started; see `jaco node list`"),
        (Response::Error(ErrorCode::PermissionDenied), ErrorCode::PermissionDenied, "refused"),
    ] {
        let cluster = Fake::responding([response]);
        assert_error(
            &cluster.upgrade_all().await.unwrap_err(),
            code,
            &format!("b: {reason}. No other node was changed"),
        );
        assert_eq!(cluster.requested_nodes(), "b");
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_node_that_never_reports_times_out() {
    let cluster = Fake::responding((0..100).map(|_| Response::State(UpgradeState::Running)));
    let begun = Instant::now();
    assert_eq!(cluster.upgrade_all().await.unwrap_err().code, ErrorCode::WaitTimeout);
    assert_eq!(begun.elapsed(), Duration::from_secs(10));
}

#[tokio::test(start_paused = true)]
async fn no_node_is_upgraded_while_another_is_down() {
    let cluster = Fake { stays_down: Some("b"), ..Fake::default() };
    let begun = Instant::now();
    let error = cluster.upgrade_all().await.unwrap_err();
    let message = "node b is not ready, so no more nodes are upgraded; repair or remove it, then run the command again";
    assert_error(&error, ErrorCode::Conflict, message);
    assert_eq!(error.details["hostname"], "b");
    assert_eq!(begun.elapsed().as_secs(), 15);
    assert_eq!(cluster.requested_nodes(), "b");
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_cluster_is_rejected() {
    let cluster = Fake { has_no_cluster: true, ..Fake::default() };
    assert_eq!(cluster.upgrade_all().await.unwrap_err().code, ErrorCode::ClusterUninitialized);
}
