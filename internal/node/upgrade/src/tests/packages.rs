//! Tests upgrades of binaries that belong to a package.

use std::time::Duration;

use jaco_types::ErrorCode;

use super::node::{Node, PackageFault};
use super::server::Server;
use super::{FORCED, NEW, OLD, PLAIN, REQUESTED, assert_error, not_restarted, restarted};
use crate::package::PackageManager::{self, Dpkg, Rpm};

fn owned_by(manager: PackageManager) -> Node {
    let mut node = Node::new();
    node.owner = Some(manager);
    node
}

#[tokio::test(start_paused = true)]
async fn packaged_binaries_are_left_to_the_package_manager() {
    for (manager, name) in [(Dpkg, "dpkg"), (Rpm, "rpm")] {
        let server = Server::good();
        let error = owned_by(manager).expect_rejection(&PLAIN, &server).await;
        assert_eq!((error.code, error.details["package_manager"].as_str()), (ErrorCode::Conflict, name));
        assert!(server.fetched.borrow().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn force_replaces_the_files_of_a_package_from_the_tarball() {
    let node = owned_by(Dpkg);
    assert_eq!(node.install(&FORCED, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(node.count("install package"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_requested_upgrade_installs_through_the_package_manager() {
    let apt = "apt-get install -qq --reinstall --no-remove --allow-downgrades -oDPkg::Lock::Timeout=60 \
               -oDpkg::Use-Pty=0 -oDpkg::Options::=--force-confold -oAPT::Sandbox::User=root";
    for (manager, command) in [(Dpkg, apt), (Rpm, "rpm --upgrade --oldpackage --replacepkgs")] {
        let node = owned_by(manager);
        let server = Server::good();
        let names_before = Vec::from_iter(node.files().into_keys());
        assert_eq!(node.install(&REQUESTED, &server).await, restarted(OLD, NEW));
        assert_eq!(server.fetched.borrow().last(), Some(&manager.package(NEW)));
        assert_eq!(*node.package_commands.borrow(), [command]);
        let calls = ["take turn", "take turn", "install package", "reload", "restart", "end turn"];
        assert_eq!(*node.calls.borrow(), calls);
        assert_eq!(Vec::from_iter(node.files_in_use().into_keys()), names_before, "the package's file is removed");
        assert!(node.warnings.borrow().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_package_with_another_digest_does_not_reach_the_manager() {
    let mut server = Server::good();
    server.files.insert(Dpkg.package(NEW), b"0.2.1 fails".to_vec());
    let error = owned_by(Dpkg).expect_rejection(&REQUESTED, &server).await;
    assert_eq!(error.code, ErrorCode::UpgradeVerificationFailed);
}

#[tokio::test(start_paused = true)]
async fn a_package_manager_failure_keeps_the_running_binaries() {
    for fault in [PackageFault::BeforeUnpacking, PackageFault::AfterUnpacking] {
        let mut node = owned_by(Dpkg);
        node.package_fault = Some(fault);
        node.write("bin/jacod.prev", "0.1.0 works");
        let error = node.install(&REQUESTED, &Server::good()).await.unwrap_err();
        let message = format!("apt-get could not install {}: disk full; jacod was not restarted", Dpkg.package(NEW));
        assert_error(&error, ErrorCode::UpgradeFailed, &message);
        assert_eq!(node.read("bin/jacod"), "0.2.0 works");
        assert_eq!(node.count("restart"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_package_that_does_not_start_is_rolled_back() {
    let node = owned_by(Rpm);
    let error = node.install(&REQUESTED, &Server::with_daemon("fails")).await.unwrap_err();
    assert_eq!(error.details["rolled_back"], "true");
    assert_eq!(node.read("bin/jacod"), "0.2.0 works");
}

#[tokio::test(start_paused = true)]
async fn a_package_whose_daemon_cannot_run_is_rolled_back_without_a_health_check() {
    let node = owned_by(Dpkg);
    node.unpack("damaged");
    let error = crate::restart_after_package(Duration::ZERO, &node.layout, &node).await.unwrap_err();
    let text = format!("cannot run {}: bad format. Rolled back to 0.2.0", node.layout.daemon().display());
    assert!(error.message.contains(&text), "{error}");
    assert_eq!([&error.details["restarted"], &error.details["rolled_back"]], ["false", "true"]);
    assert_eq!(node.read("bin/jacod"), "0.2.0 works");
}

#[tokio::test(start_paused = true)]
async fn a_package_reports_both_versions_if_no_daemon_responded() {
    for (node, expected) in
        [(Node::stopped(), not_restarted(OLD, NEW)), (Node::with_daemon("mute"), restarted(OLD, NEW))]
    {
        node.unpack("0.2.1 works");
        assert_eq!(crate::restart_after_package(Duration::ZERO, &node.layout, &node).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_package_whose_daemon_cannot_run_reports_the_cli_version() {
    let node = Node::new();
    node.unpack("damaged");
    let error = crate::restart_after_package(Duration::ZERO, &node.layout, &node).await.unwrap_err();
    let version = env!("CARGO_PKG_VERSION");
    assert!(error.message.starts_with(&format!("version {version} failed the post-upgrade health check: ")), "{error}");
    assert_eq!([&error.details["from"], &error.details["to"]], [OLD, version]);
}
