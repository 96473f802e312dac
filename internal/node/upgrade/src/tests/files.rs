//! Tests which files an upgrade leaves behind, including when it fails midway.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;

use jaco_types::ErrorCode;
use tar::EntryType;

use super::node::Node;
use super::server::{Server, pack, tarball_name};
use super::{NEW, OLD, PLAIN, assert_error, not_restarted, restarted};
use crate::installation::Installation;

#[tokio::test(start_paused = true)]
async fn a_good_release_replaces_the_files_and_keeps_the_previous_ones() {
    let node = Node::new();
    let inode = |file| fs::metadata(node.path(file)).unwrap().ino();
    let old_daemon = inode("bin/jacod");
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));

    let unit = format!("{} 0.2.1", node.path("bin/jacod").display());
    let expected = [
        ("bin/jaco", "0.2.1"),
        ("bin/jaco.prev", "0.2.0"),
        ("bin/jacod", "0.2.1 works"),
        ("bin/jacod.prev", "0.2.0 works"),
        ("share/man/jaco.1", "0.2.1"),
        ("units/jaco.service", &unit),
        ("units/jaco.service.prev", "0.2.0"),
    ];
    assert_eq!(node.files(), BTreeMap::from(expected.map(|(name, text)| (name.to_owned(), text.to_owned()))));
    assert_eq!(inode("bin/jacod.prev"), old_daemon, "a copy would need room");
    let mode = |file| fs::metadata(node.path(file)).unwrap().mode() & 0o7777;
    assert_eq!(["bin/jacod", "units/jaco.service", "share/man/jaco.1"].map(mode), [0o755, 0o644, 0o644]);

    assert_eq!(node.running_version().unwrap(), NEW);
    assert_eq!(*node.calls.borrow(), ["take turn", "reload", "restart", "end turn"]);
    let downloading = format!("Downloading {}", tarball_name(NEW));
    assert_eq!(*node.notes.borrow(), [&downloading, "Restarting jacod with version 0.2.1; containers keep running"]);
    assert!(node.warnings.borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_stopped_daemon_is_upgraded_but_neither_queried_nor_started() {
    let node = Node::stopped();
    assert_eq!(node.install(&PLAIN, &Server::good()).await, not_restarted(OLD, NEW));
    assert_eq!(node.read("bin/jacod"), "0.2.1 works");
    assert_eq!(*node.calls.borrow(), ["reload"]);
}

#[tokio::test(start_paused = true)]
async fn a_second_upgrade_of_the_node_is_rejected_while_the_first_runs() {
    let node = Node::new();
    let _first = Installation::lock(&node.layout).unwrap();
    assert_eq!(fs::metadata(&node.layout.lock).unwrap().mode() & 0o777, 0o600);
    let error = node.expect_rejection(&PLAIN, &Server::good()).await;
    assert_error(&error, ErrorCode::Conflict, "another process is already upgrading this node");
    assert!(node.calls.borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_file_that_cannot_be_written_changes_nothing() {
    let node = Node::new();
    let obstacle = node.path("units/jaco.service.new");
    fs::create_dir(&obstacle).unwrap();
    let before = node.files();
    let error = node.install(&PLAIN, &Server::good()).await.unwrap_err();
    let message = format!("{}: Is a directory (os error 21); nothing was changed", obstacle.display());
    assert_error(&error, ErrorCode::UpgradeFailed, &message);
    assert_eq!(node.files(), before);
    assert_eq!(*node.calls.borrow(), ["take turn", "end turn"]);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_rejects_the_configuration_changes_nothing() {
    let node = Node::new();
    let before = node.files();
    let error = node.install(&PLAIN, &Server::with_daemon("misconfigured")).await.unwrap_err();
    let message =
        "version 0.2.1 cannot run on this node or rejects its configuration: unknown key; nothing was changed";
    assert_error(&error, ErrorCode::UpgradeFailed, message);
    assert_eq!(node.files(), before);
    assert_eq!(node.count("restart"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_signed_tarball_that_is_damaged_or_lacks_the_daemon_changes_nothing() {
    for tarball in [b"no archive".to_vec(), pack(&[(EntryType::Regular, "top/bin/jaco", NEW)])] {
        let node = Node::new();
        let before = node.files();
        let error = node.install(&PLAIN, &Server::with_tarball(tarball)).await.unwrap_err();
        assert_eq!(error.code, ErrorCode::UpgradeFailed);
        assert!(error.message.ends_with("; nothing was changed"), "{error}");
        assert_eq!(node.files(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn links_and_paths_that_escape_their_directory_are_not_extracted() {
    let node = Node::new();
    let tarball = pack(&[
        (EntryType::Regular, "top/bin/jacod", "0.2.1 works"),
        (EntryType::Regular, "top/bin/../beside", "text"),
        (EntryType::Regular, "top/share/../beside", "text"),
        (EntryType::Symlink, "top/bin/link", ""),
    ]);
    assert_eq!(node.install(&PLAIN, &Server::with_tarball(tarball)).await, restarted(OLD, NEW));
    let names = Vec::from_iter(node.files_in_use().into_keys());
    assert_eq!(names, ["bin/jaco", "bin/jacod", "share/man/jaco.1", "units/jaco.service"]);
}

#[tokio::test(start_paused = true)]
async fn a_rename_that_fails_after_others_restores_the_previous_files() {
    let mut node = Node::new();
    node.vanishes = Some("units/jaco.service.new");
    let before = node.files();
    let error = node.install(&PLAIN, &Server::good()).await.unwrap_err();
    let lost = node.path("units/jaco.service.new");
    let message =
        format!("{}: No such file or directory (os error 2); the previous files were restored", lost.display());
    assert_error(&error, ErrorCode::UpgradeFailed, &message);
    assert_eq!(node.files_in_use(), before);
    assert_eq!(node.count("restart"), 0);
}

#[tokio::test(start_paused = true)]
async fn the_daemon_is_renamed_last() {
    // The installed version differs from the running one, so the `.prev` files are kept, and the rollback fails at the
    // first of them.
    let mut node = Node::new();
    node.write("bin/jacod", "0.2.2 works");
    fs::create_dir(node.path("bin/jacod.prev")).unwrap();
    node.vanishes = Some("units/jaco.service.new");
    let error = node.install(&PLAIN, &Server::good()).await.unwrap_err();
    assert!(error.message.contains(&format!("; {}: ", node.path("bin/jacod.prev").display())), "{error}");
    assert_eq!([node.read("bin/jaco"), node.read("bin/jacod")], ["0.2.1", "0.2.2 works"]);
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_interrupted_before_its_restart_keeps_its_rollback_files() {
    let node = Node::new();
    node.unpack("0.2.1 fails");
    let error = node.install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_eq!(error.details["rolled_back"], "true");
    assert_eq!(node.read("bin/jacod"), "0.2.0 works");
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_interrupted_between_two_renames_keeps_its_rollback_files() {
    let node = Node::new();
    for file in ["bin/jacod", "bin/jaco", "units/jaco.service"] {
        fs::hard_link(node.path(file), node.path(&format!("{file}.prev"))).unwrap();
    }
    fs::remove_file(node.path("bin/jaco")).unwrap();
    node.write("bin/jaco", NEW);
    node.write("bin/jacod.new", "0.2.1 fails");

    let error = node.install(&PLAIN, &Server::with_daemon("fails")).await.unwrap_err();
    assert_eq!(error.details["rolled_back"], "true");
    assert_eq!([node.read("bin/jaco"), node.read("bin/jacod")], [OLD, "0.2.0 works"]);
}

#[tokio::test(start_paused = true)]
async fn binaries_whose_unit_has_failed_do_not_replace_the_rollback_files() {
    let node = Node::with_daemon("exits");
    tokio::time::advance(std::time::Duration::from_secs(10)).await;
    node.write("bin/jacod.prev", "0.1.0 works");
    assert_eq!(node.install(&PLAIN, &Server::good()).await, not_restarted(OLD, NEW));
    assert_eq!(node.read("bin/jacod.prev"), "0.1.0 works");
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_daemon_becomes_the_rollback_target_only_if_there_is_none() {
    let node = Node::with_daemon("mute");
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(node.read("bin/jacod.prev"), "0.2.0 mute");

    let node = Node::with_daemon("mute");
    node.write("bin/jacod.prev", "0.1.0 works");
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(node.read("bin/jacod.prev"), "0.1.0 works");
}

#[tokio::test(start_paused = true)]
async fn running_binaries_replace_older_rollback_files() {
    let node = Node::new();
    node.write("bin/jacod.prev", "0.1.0 works");
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(node.read("bin/jacod.prev"), "0.2.0 works");
}

#[tokio::test(start_paused = true)]
async fn man_pages_that_cannot_be_replaced_are_only_a_warning() {
    let node = Node::new();
    fs::create_dir(node.path("share/man/jaco.1.new")).unwrap();
    assert_eq!(node.install(&PLAIN, &Server::good()).await, restarted(OLD, NEW));
    assert_eq!(node.read("share/man/jaco.1"), OLD);
    assert!(node.warnings.borrow()[0].starts_with("cannot update the man pages and shell completions: "));
}
