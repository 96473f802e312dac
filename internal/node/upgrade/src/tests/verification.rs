//! Tests that a release without a valid signature and digest changes nothing.

use jaco_types::ErrorCode;

use super::node::Node;
use super::server::{Key, RELEASE_URL, Server, tarball_name};
use super::{FORCED, NEW, OLD, PLAIN, assert_error, restarted};
use crate::Request;

const COMMENT: &str = "jaco 0.2.1 feature-level 7";

/// Not even `--force` gets past the check.
async fn assert_not_trusted(server: &Server, reason: &str) {
    let node = Node::new();
    let error = node.expect_rejection(&FORCED, server).await;
    assert_error(&error, ErrorCode::UpgradeVerificationFailed, &format!("{reason}; nothing was changed"));
    assert!(node.calls.borrow().is_empty());
}

async fn assert_wrong_signature(server: &Server, cause: &str) {
    assert_not_trusted(server, &format!("{RELEASE_URL}/SHA256SUMS is not signed with the release key ({cause})")).await;
    assert_eq!(*server.fetched.borrow(), ["SHA256SUMS", "SHA256SUMS.minisig"]);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_another_key_has_signed_touches_nothing() {
    let mut server = Server::good();
    server.sign(&Key::UNTRUSTED, COMMENT);
    assert_wrong_signature(&server, "The signature verification failed").await;
}

#[tokio::test(start_paused = true)]
async fn a_list_of_digests_that_was_changed_touches_nothing() {
    let mut server = Server::with_daemon("fails");
    server.files.insert("SHA256SUMS.minisig".into(), Server::good().files["SHA256SUMS.minisig"].clone());
    assert_wrong_signature(&server, "The signature verification failed").await;
}

#[tokio::test(start_paused = true)]
async fn a_comment_that_was_changed_touches_nothing() {
    let mut server = Server::good();
    let signature = String::from_utf8(server.files["SHA256SUMS.minisig"].clone()).unwrap();
    server.files.insert("SHA256SUMS.minisig".into(), signature.replace("level 7", "level 8").into_bytes());
    assert_wrong_signature(&server, "The signature verification failed").await;
}

#[tokio::test(start_paused = true)]
async fn an_html_page_instead_of_the_signature_changes_nothing() {
    let mut server = Server::good();
    server.files.insert("SHA256SUMS.minisig".into(), b"<html>".to_vec());
    assert_wrong_signature(&server, "Invalid encoding in minisign data").await;
}

#[tokio::test(start_paused = true)]
async fn other_files_signed_with_the_release_key_are_not_a_release() {
    let mut server = Server::good();
    server.sign(&Key::RELEASE, "timestamp:1 file:SHA256SUMS");
    assert_not_trusted(&server, "the signature does not belong to a JACO release").await;
}

#[tokio::test(start_paused = true)]
async fn a_tarball_with_another_digest_touches_nothing() {
    let mut server = Server::good();
    let name = tarball_name(NEW);
    server.files.insert(name.clone(), Server::with_daemon("fails").files[&name].clone());
    assert_not_trusted(&server, &format!("{name} does not match its signed digest")).await;
}

#[tokio::test(start_paused = true)]
async fn a_tarball_that_is_not_listed_is_not_even_fetched() {
    let mut server = Server::good();
    let name = tarball_name(NEW);
    let tarball = server.files.remove(&name).unwrap();
    server.sign(&Key::RELEASE, COMMENT);
    server.files.insert(name.clone(), tarball);
    assert_not_trusted(&server, &format!("the release does not include {name}")).await;
    assert!(!server.fetched.borrow().contains(&name));
}

#[tokio::test(start_paused = true)]
async fn the_url_points_to_the_directory_or_to_the_tarball_for_this_host() {
    let tarball = tarball_name(NEW);
    for url in [format!("{RELEASE_URL}/"), format!("{RELEASE_URL}/{tarball}")] {
        assert_eq!(Node::new().install(&Request { url: &url, ..PLAIN }, &Server::good()).await, restarted(OLD, NEW));
    }
    let url = format!("{RELEASE_URL}/other.tar.gz");
    let error = Node::new().expect_rejection(&Request { url: &url, ..PLAIN }, &Server::good()).await;
    let message = format!("this node requires the release tarball {tarball}, not other.tar.gz; nothing was changed");
    assert_error(&error, ErrorCode::UpgradeVerificationFailed, &message);
}

#[tokio::test(start_paused = true)]
async fn a_url_without_https_is_not_fetched() {
    let server = Server::good();
    let error = Node::new().expect_rejection(&Request { url: "http://releases.invalid/jaco", ..PLAIN }, &server).await;
    assert_eq!(error.code, ErrorCode::ValidationFailed);
    assert!(server.fetched.borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_download_that_fails_touches_nothing() {
    for name in ["SHA256SUMS", "SHA256SUMS.minisig", &tarball_name(NEW)] {
        let mut server = Server::good();
        server.files.remove(name);
        let error = Node::new().expect_rejection(&PLAIN, &server).await;
        let message = format!("cannot download {RELEASE_URL}/{name}: 404; nothing was changed");
        assert_error(&error, ErrorCode::Unreachable, &message);
    }
}

#[tokio::test(start_paused = true)]
async fn the_list_of_digests_is_bounded() {
    let mut server = Server::good();
    server.files.insert("SHA256SUMS".into(), vec![b'\n'; (64 << 10) + 1]);
    let error = Node::new().expect_rejection(&PLAIN, &server).await;
    let text = format!("cannot download {RELEASE_URL}/SHA256SUMS: the file is larger than 65.5kB");
    assert!(error.message.contains(&text), "{error}");
}
