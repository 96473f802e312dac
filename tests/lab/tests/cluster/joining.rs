//! Tests that a rejected join fails with a typed error, does not consume the token, and changes nothing.

use std::io::Read;
use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::Host;

use super::Rig;
use crate::support::cluster::{Cluster, check_error, cluster_status, expect_error, join, nodes, options};
use crate::support::writers::sleep_for;

/// Changes the first digit of a token's secret, and keeps its fingerprint.
fn other_secret(token: &str) -> String {
    let first = if token.starts_with('0') { "1" } else { "0" };
    token.get(1..).map(|rest| format!("{first}{rest}")).unwrap_or_default()
}

/// Replaces a token's fingerprint with that of another CA, and keeps its secret.
fn other_fingerprint(token: &str) -> String {
    let (secret, _) = token.split_once('.').unwrap_or_default();
    format!("{secret}.{}", "ab".repeat(32))
}

/// One host attempts every kind of invalid join. Finally it joins with the token, which is still valid.
pub(crate) fn a_rejected_join_changes_nothing(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(1)?;
    let (member, joiner, third) = (cluster.host(1), cluster.host(2), cluster.host(3));
    for host in [joiner, third] {
        host.start_jacod(&options())?;
    }
    let token = cluster.token(1, &[])?;
    let expect_rejection = |token: &str, codes: &[&str]| -> anyhow::Result<()> {
        check_error(&join(joiner, member, token)?, 5, codes).with_context(|| format!("with the token {token}"))?;
        check_unchanged(&cluster, joiner)
    };
    expect_rejection(&other_secret(&token), &["join_token_invalid"])?;
    expect_rejection(&other_fingerprint(&token), &["ca_fingerprint_mismatch"])?;
    expect_rejection(token.get(..100).context("a short token")?, &["join_token_invalid"])?;
    expect_rejection(token.split_once('.').context("a token in one part")?.0, &["join_token_invalid"])?;
    expect_rejection("", &["join_token_invalid", "usage"]).or_else(|_| expect_usage_error(joiner, member))?;

    let short = cluster.token(1, &["--ttl", "1s"])?;
    sleep_for(Duration::from_millis(1200));
    expect_rejection(&short, &["join_token_expired"])?;

    unreachable(&cluster, joiner, &token)?;
    check_token_is_not_leaked(&cluster, joiner, &token)?;
    check_unchanged(&cluster, joiner)?;

    // None of these attempts has consumed the token.
    join(joiner, member, &token)?.ok()?;
    cluster.wait_ready(&[1, 2])?;
    // A consumed token is rejected for a different key, and a cluster member cannot join again.
    check_error(&join(third, member, &token)?, 5, &["join_token_consumed"])?;
    check_members_unchanged(&cluster, third, &["host1", "host2"])?;
    let fresh = cluster.token(2, &[])?;
    check_error(&join(joiner, member, &fresh)?, 7, &["cluster_already_initialized"])?;
    join(third, joiner, &fresh)?.ok()?;
    cluster.wait_ready(&[1, 2, 3])
}

fn expect_usage_error(joiner: &Host, member: &Host) -> anyhow::Result<()> {
    check_error(&join(joiner, member, "")?, 2, &["usage"]).map(|_| ())
}

fn check_unchanged(cluster: &Cluster<'_>, joiner: &Host) -> anyhow::Result<()> {
    check_members_unchanged(cluster, joiner, &["host1"])
}

fn check_members_unchanged(cluster: &Cluster<'_>, joiner: &Host, members: &[&str]) -> anyhow::Result<()> {
    let own = cluster_status(joiner)?;
    ensure!(own["initialized"] == false, "the joiner is no longer uninitialised: {own}");
    let status = cluster_status(cluster.host(1))?;
    let mut names: Vec<&str> = nodes(&status).iter().filter_map(|node| node["hostname"].as_str()).collect();
    names.sort_unstable();
    ensure!(names == members, "the members changed: {status}");
    Ok(())
}

/// The peer first refuses connections, and then accepts them but never responds.
fn unreachable(cluster: &Cluster<'_>, joiner: &Host, token: &str) -> anyhow::Result<()> {
    let peer = cluster.host(4);
    check_error(&join(joiner, peer, token)?, 6, &["unreachable"]).context("a peer that refuses connections")?;
    let unresponsive = peer.inside(|| TcpListener::bind((peer.address(), 7000)))??;
    let begin = std::time::Instant::now();
    check_error(&join(joiner, peer, token)?, 6, &["unreachable"]).context("a peer that says nothing")?;
    ensure!(begin.elapsed() < Duration::from_secs(30), "a silent peer held the join up for {:?}", begin.elapsed());
    drop(unresponsive);
    check_unchanged(cluster, joiner)
}

/// A peer that cannot present a certificate from the cluster CA, here a plain TCP listener, receives no part of the
/// token.
fn check_token_is_not_leaked(cluster: &Cluster<'_>, joiner: &Host, token: &str) -> anyhow::Result<()> {
    let peer = cluster.host(4);
    let listener = peer.inside(|| TcpListener::bind((peer.address(), 7000)))??;
    let listener_end = listener.try_clone()?;
    let received = std::thread::scope(|scope| {
        let server = scope.spawn(move || -> std::io::Result<Vec<u8>> {
            let (mut stream, _) = listener_end.accept()?;
            stream.set_read_timeout(Some(Duration::from_secs(2)))?;
            let mut received = vec![0; 1 << 16];
            let length = stream.read(&mut received)?;
            received.truncate(length);
            Ok(received)
        });
        let output = join(joiner, peer, token);
        let received = server.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        output.and_then(|output| check_error(&output, 6, &["unreachable"])).and(Ok(received?))
    })?;
    drop(listener);
    let (secret, _) = token.split_once('.').unwrap_or_default();
    let raw: Vec<u8> = (0..32).filter_map(|at| u8::from_str_radix(secret.get(at * 2..at * 2 + 2)?, 16).ok()).collect();
    let holds = |needle: &[u8]| received.windows(needle.len()).any(|window| window == needle);
    ensure!(!received.is_empty(), "the joiner did not even begin a handshake");
    ensure!(!holds(secret.as_bytes()) && !holds(&raw), "the secret went to a stranger");
    Ok(())
}

/// The node that already has the name is unaffected, and the token still works for the same host under another name.
pub(crate) fn a_duplicate_hostname_is_rejected(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(2)?;
    let (member, joiner) = (cluster.host(1), cluster.host(3));
    let before = member.jaco_json(&["node", "list"])?;
    joiner.start_jacod(&options().set("hostname", "host2"))?;
    let token = cluster.token(1, &[])?;
    check_error(&join(joiner, member, &token)?, 7, &["node_already_member"])?;
    let after = member.jaco_json(&["node", "list"])?;
    for field in ["hostname", "address", "status"] {
        ensure!(before["nodes"][1][field] == after["nodes"][1][field], "the record changed: {before} {after}");
    }
    expect_error(joiner, &["node", "list"], 6, &["cluster_uninitialized"])?;
    joiner.jacod().stop()?;
    joiner.start_jacod(&options())?;
    join(joiner, member, &token)?.ok()?;
    cluster.wait_ready(&[1, 2, 3])
}
