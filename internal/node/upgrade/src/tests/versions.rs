//! Tests which version and feature level the upgrade rules are applied to.

use jaco_types::ErrorCode;

use super::node::Node;
use super::server::Server;
use super::{FORCED, LEVEL, OLD, PLAIN, assert_error, not_restarted, restarted};
use crate::Request;

const OLDER: &str = "0.1.9";
const DOWNGRADE: Request = Request { allow_downgrade: true, ..PLAIN };
const FORCED_DOWNGRADE: Request = Request { allow_downgrade: true, ..FORCED };

#[tokio::test(start_paused = true)]
async fn the_installed_release_is_not_installed_again() {
    for node in [Node::new(), Node::stopped()] {
        let server = Server::of(OLD, LEVEL, "works");
        let before = node.files();
        assert_eq!(node.install(&PLAIN, &server).await, not_restarted(OLD, OLD));
        assert_eq!(node.files(), before);
        assert!(node.calls.borrow().is_empty());
        assert_eq!(*server.fetched.borrow(), ["SHA256SUMS", "SHA256SUMS.minisig"]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_installed_release_is_reinstalled_if_its_daemon_is_unresponsive() {
    let node = Node::with_daemon("fails");
    assert_eq!(node.install(&PLAIN, &Server::of(OLD, LEVEL, "works")).await, restarted(OLD, OLD));
}

#[tokio::test(start_paused = true)]
async fn a_downgrade_must_be_explicitly_allowed() {
    let node = Node::new();
    let server = Server::of(OLDER, LEVEL, "works");
    let error = node.expect_rejection(&FORCED, &server).await;
    let message = "version 0.1.9 is older than 0.2.0; pass --allow-downgrade to downgrade; nothing was changed";
    assert_error(&error, ErrorCode::VersionIncompatible, message);
    assert_eq!(node.install(&DOWNGRADE, &server).await, restarted(OLD, OLDER));
}

#[tokio::test(start_paused = true)]
async fn no_flag_allows_a_downgrade_below_the_feature_level() {
    let error = Node::new().expect_rejection(&FORCED_DOWNGRADE, &Server::of(OLDER, LEVEL - 1, "works")).await;
    let message = "version 0.1.9 supports only feature level 6 and cannot read this cluster's state, which is at level 7; \
         nothing was changed";
    assert_error(&error, ErrorCode::VersionIncompatible, message);
    let details = Vec::from_iter(error.details.iter().map(|(key, value)| format!("{key}={value}")));
    assert_eq!(details, ["from=0.2.0", "restarted=false", "rolled_back=false", "to=0.1.9"]);
}

#[tokio::test(start_paused = true)]
async fn with_an_unknown_feature_level_a_downgrade_needs_force_and_a_health_check() {
    let server = Server::of(OLDER, 1, "works");
    let message = "cannot check whether version 0.1.9 can read the cluster state, because that requires a node that is \
                   running in a cluster; start jacod first; nothing was changed";
    let unresponsive = Node::with_daemon("mute");
    assert_error(&unresponsive.expect_rejection(&DOWNGRADE, &server).await, ErrorCode::VersionIncompatible, message);
    assert_error(
        &Node::stopped().expect_rejection(&FORCED_DOWNGRADE, &server).await,
        ErrorCode::VersionIncompatible,
        message,
    );
    assert_eq!(unresponsive.install(&FORCED_DOWNGRADE, &server).await, restarted(OLD, OLDER));
}

#[tokio::test(start_paused = true)]
async fn the_running_version_is_checked_rather_than_the_installed_one() {
    let node = Node::new();
    node.unpack("0.3.0 works");
    let error = node.expect_rejection(&PLAIN, &Server::of("0.4.0", LEVEL, "works")).await;
    let message = "versions 0.2.0 and 0.4.0 are incompatible; move all nodes to 0.3 first; nothing was changed";
    assert_error(&error, ErrorCode::VersionIncompatible, message);
}
