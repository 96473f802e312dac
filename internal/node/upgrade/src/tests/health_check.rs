//! Tests which new daemons pass the post-upgrade health check, and that all others are rolled back.

use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use tokio::time::Instant;

use super::node::Node;
use super::server::Server;
use super::{NEW, OLD, PLAIN, assert_error, restarted};

#[track_caller]
fn assert_health_check_failed(error: &UserError, reason: &str, state: &str) {
    let message = format!(
        "version 0.2.1 failed the post-upgrade health check: {reason}. {state}; run `journalctl -u jaco` on that \
         node for details"
    );
    assert_error(error, ErrorCode::UpgradeFailed, &message);
}

/// Installs a release whose daemon has this behavior, and expects a rollback after this many seconds.
async fn assert_rolls_back(behavior: &str, reason: &str, seconds: u64) -> Node {
    let node = Node::new();
    let before = node.files();
    let begun = Instant::now();
    let error = node.install(&PLAIN, &Server::with_daemon(behavior)).await.unwrap_err();
    assert_health_check_failed(&error, reason, "Rolled back to 0.2.0");
    assert_eq!(begun.elapsed(), Duration::from_secs(seconds));
    assert_eq!([&error.details["restarted"], &error.details["rolled_back"]], ["true", "true"]);
    assert_eq!(node.files_in_use(), before);
    assert_eq!(node.read("bin/jacod.prev"), "0.2.0 works", "the scripts of a package know an upgrade by it");
    assert_eq!(node.running_version().unwrap(), OLD);
    assert_eq!(
        node.notes.borrow().last().unwrap(),
        "The new daemon failed the post-upgrade health check; rolling back"
    );
    node
}

#[tokio::test(start_paused = true)]
async fn a_release_that_does_not_start_is_rolled_back_immediately() {
    let node = assert_rolls_back("fails", "the store cannot be read", 0).await;
    assert_eq!(*node.calls.borrow(), ["take turn", "reload", "restart", "reload", "restart", "end turn"]);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_hangs_is_killed_and_rolled_back_after_a_minute() {
    let node = assert_rolls_back("hangs", "timed out after 60 s: the daemon is not responding", 60).await;
    assert_eq!(*node.calls.borrow(), ["take turn", "reload", "restart", "kill", "reload", "restart", "end turn"]);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_never_responds_is_rolled_back() {
    assert_rolls_back("mute", "timed out after 60 s: no answer", 60).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_whose_node_does_not_become_ready_is_rolled_back() {
    assert_rolls_back("unready", "timed out after 60 s: the node is not ready", 60).await;
}

#[tokio::test(start_paused = true)]
async fn a_release_that_exits_early_is_rolled_back_even_if_systemd_restarts_it() {
    assert_rolls_back("exits", "the daemon exited", 3).await;
    assert_rolls_back("crashes", "the daemon exited", 3).await;
}

#[tokio::test(start_paused = true)]
async fn the_stable_period_counts_from_the_last_failure() {
    for (behavior, milliseconds) in [("works", 5_000), ("slow", 24_750)] {
        let begun = Instant::now();
        assert_eq!(Node::new().install(&PLAIN, &Server::with_daemon(behavior)).await, restarted(OLD, NEW));
        assert_eq!(begun.elapsed(), Duration::from_millis(milliseconds));
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_blamed_for_a_node_that_was_not_ready_before() {
    for before in ["unready", "mute"] {
        let node = Node::with_daemon(before);
        assert_eq!(node.install(&PLAIN, &Server::with_daemon("unready")).await, restarted(OLD, NEW));
    }
}

#[tokio::test(start_paused = true)]
async fn a_unit_that_starts_another_binary_fails_the_health_check() {
    let mut node = Node::new();
    node.unit_starts = Some("0.2.0 works".into());
    let error = node.install(&PLAIN, &Server::good()).await.unwrap_err();
    assert_health_check_failed(
        &error,
        "jaco.service is running a different jacod, version 0.2.0",
        "Rolled back to 0.2.0",
    );
}

#[tokio::test(start_paused = true)]
async fn a_rollback_leaves_the_units_of_other_software_alone() {
    let node = Node::new();
    node.write("units/other.service", "current");
    node.write("units/other.service.prev", "previous");
    node.install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_eq!([node.read("units/other.service"), node.read("units/jaco.service")], ["current", OLD]);
}

#[tokio::test(start_paused = true)]
async fn the_previous_daemon_gets_two_tries() {
    let reason = "the store cannot be read";
    let mut node = Node::new();
    node.failing_restarts = vec![2];
    let error = node.install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_health_check_failed(&error, reason, "Rolled back to 0.2.0");

    let mut node = Node::new();
    node.failing_restarts = vec![2, 3];
    let error = node.install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_health_check_failed(&error, reason, &format!("The rollback also failed: {reason}"));
    assert_eq!(error.details["rolled_back"], "false");
    assert_eq!(node.read("bin/jacod"), "0.2.0 works", "the next boot starts it");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_fails_if_the_previous_daemon_does_not_respond() {
    let error = Node::with_daemon("mute").install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_health_check_failed(&error, "the store cannot be read", "The rollback also failed: no answer");
    assert_eq!(error.details["rolled_back"], "false");
}

#[tokio::test(start_paused = true)]
async fn a_rollback_fails_without_previous_files() {
    let node = Node::new();
    node.write("bin/jacod", "0.2.1 fails");
    let error = crate::restart_after_package(Duration::ZERO, &node.layout, &node).await.unwrap_err();
    let missing = format!("{}: No such file or directory (os error 2)", node.path("bin/jacod.prev").display());
    assert_health_check_failed(&error, "the store cannot be read", &format!("The rollback also failed: {missing}"));
    assert_eq!(error.details["rolled_back"], "false");
    assert_eq!(*node.calls.borrow(), ["take turn", "reload", "restart", "end turn"]);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_that_is_interrupted_during_its_health_check_is_rolled_back_at_the_next_start() {
    let node = Node::new();
    let before = node.files();
    let server = Server::with_daemon("slow");
    let mut upgrade = Box::pin(node.install(&PLAIN, &server));
    tokio::time::timeout(Duration::from_secs(10), &mut upgrade).await.unwrap_err();
    crate::roll_back_interrupted(&node.layout, &node).await.unwrap();
    assert_eq!(node.read("bin/jacod"), "0.2.1 slow", "a running upgrade must be left alone");

    drop(upgrade);
    crate::roll_back_interrupted(&node.layout, &node).await.unwrap();
    assert_eq!(node.files_in_use(), before);
    assert_eq!(node.calls.borrow().last(), Some(&"reload"));
    assert!(!node.layout.unverified_marker.exists());
}

#[tokio::test(start_paused = true)]
async fn a_finished_upgrade_is_not_rolled_back_at_the_next_start() {
    for (behavior, installed) in [("works", "0.2.1 works"), ("fails", "0.2.0 works")] {
        let node = Node::new();
        drop(node.install(&PLAIN, &Server::with_daemon(behavior)).await);
        assert!(!node.layout.unverified_marker.exists());
        crate::roll_back_interrupted(&node.layout, &node).await.unwrap();
        assert_eq!(node.read("bin/jacod"), installed);
    }
}
