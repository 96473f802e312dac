//! Tests that a node restarts only while it holds the upgrade lock, when it may skip the lock, and what it reports at
//! the end.

use std::time::Duration;

use jaco_proto::v1::UpgradeOutcome;
use jaco_types::{ClusterMeta, ErrorCode};
use tokio::time::Instant;

use super::node::Node;
use super::server::Server;
use super::{FORCED, NEW, OLD, PLAIN, REQUESTED, assert_error, restarted};

/// Creates a node whose cluster denies the upgrade lock this many times.
fn denied_lock(code: ErrorCode, times: usize) -> Node {
    let node = Node::new();
    node.lock_errors.replace(vec![code; times].into());
    node
}

#[tokio::test(start_paused = true)]
async fn not_even_force_takes_the_lock_from_another_node() {
    for request in [PLAIN, FORCED, REQUESTED] {
        let node = denied_lock(ErrorCode::Conflict, 1);
        assert_error(&node.expect_rejection(&request, &Server::good()).await, ErrorCode::Conflict, "not yet");
        assert_eq!(*node.calls.borrow(), ["take turn"]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_force_proceeds_without_a_quorum() {
    let node = denied_lock(ErrorCode::QuorumLost, 2);
    assert_error(&node.expect_rejection(&PLAIN, &Server::good()).await, ErrorCode::QuorumLost, "not yet");
    assert_eq!(node.install(&FORCED, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(*node.warnings.borrow(), ["continuing without the upgrade lock: not yet"]);
    assert_eq!(node.count("end turn"), 0);
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_requested_only_from_a_cluster_that_supports_it() {
    let first_level = ClusterMeta::UPGRADES_LEVEL;
    for (feature_level, locks) in [(None, 0), (Some(first_level - 1), 0), (Some(first_level), 1)] {
        let mut node = Node::new();
        node.feature_level = feature_level;
        assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
        assert_eq!([node.count("take turn"), node.count("end turn")], [locks, locks], "{feature_level:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_daemon_is_upgraded_without_the_lock_after_five_seconds() {
    let node = Node::with_daemon("mute");
    let begun = Instant::now();
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(begun.elapsed(), Duration::from_secs(5 + 5));
    assert_eq!(*node.warnings.borrow(), ["continuing without the upgrade lock: no answer"]);
    assert_eq!(*node.calls.borrow(), ["reload", "restart"]);
}

#[tokio::test(start_paused = true)]
async fn a_requested_upgrade_renews_its_lock_and_reports_its_success() {
    let node = Node::new();
    assert_eq!(node.install(&REQUESTED, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(*node.lock_ids.borrow(), [42, 42]);
    assert_eq!(*node.reports.borrow(), [UpgradeOutcome { from: OLD.into(), to: NEW.into(), ..Default::default() }]);
}

#[tokio::test(start_paused = true)]
async fn a_requested_upgrade_reports_a_failure_before_its_download() {
    let node = Node::new();
    let mut server = Server::good();
    server.files.clear();
    let message = node.expect_rejection(&REQUESTED, &server).await.message;
    let report = UpgradeOutcome { from: OLD.into(), to: String::new(), code: "unreachable".into(), message };
    assert_eq!(*node.reports.borrow(), [report]);
}

#[tokio::test(start_paused = true)]
async fn a_report_that_is_lost_does_not_fail_the_upgrade() {
    let mut node = Node::new();
    node.loses_report = true;
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(
        *node.warnings.borrow(),
        ["cannot release the upgrade lock, so other nodes must wait up to 10 minutes for it: no leader"]
    );
}

/// Restarts the node after a package installation, and returns the seconds that passed before the health check.
async fn seconds_waited(node: &Node) -> u64 {
    node.unpack("0.2.1 works");
    let begun = Instant::now();
    let result = crate::restart_after_package(Duration::from_secs(600), &node.layout, node).await;
    assert_eq!(result, restarted(OLD, NEW));
    begun.elapsed().as_secs() - 5
}

#[tokio::test(start_paused = true)]
async fn a_package_waits_for_the_upgrade_lock() {
    let node = denied_lock(ErrorCode::Conflict, 120);
    assert_eq!(seconds_waited(&node).await, 120);
    let notes = [
        "Waiting for another node to finish upgrading",
        "Restarting jacod with version 0.2.1; containers keep running",
    ];
    assert_eq!(*node.notes.borrow(), notes);
    assert!(node.warnings.borrow().is_empty());
    assert_eq!(node.count("end turn"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_package_does_not_wait_forever() {
    for (code, seconds) in [(ErrorCode::Conflict, 600), (ErrorCode::NoLeader, 90), (ErrorCode::PermissionDenied, 0)] {
        let node = denied_lock(code, 1000);
        assert_eq!(seconds_waited(&node).await, seconds, "{code}");
        assert_eq!(*node.warnings.borrow(), ["restarting jacod without the upgrade lock: not yet"]);
        assert_eq!(node.count("end turn"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_became_ready_while_it_waited_must_be_ready_afterwards() {
    let node = Node::with_daemon("slow");
    node.lock_errors.replace(vec![ErrorCode::NoLeader; 30].into());
    node.unpack("0.2.1 unready");
    let error = crate::restart_after_package(Duration::from_secs(600), &node.layout, &node).await.unwrap_err();
    assert!(error.message.contains("the node is not ready"), "{error}");
    assert_eq!(node.reports.borrow()[0].code, "upgrade_failed");
}
