//! Tests that no healthy node drops out of the cluster because of expired certificates, clock jumps or a long downtime.
//!
//! Certificates are valid for only seconds here, so that a case covers several renewals.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Capability, Host, JacodOptions, announce, eventually, need};

use super::Rig;
use super::links::{change_address, wait_for_address};
use crate::support::cluster::{Cluster, check_error, cluster_status, expect_error, join, options};
use crate::support::workload::{apply, idle_project};
use crate::support::writers::{sleep_for, while_writing};

/// Certificate lifetime. A certificate is renewed after two thirds of it.
const CERTIFICATE_TTL: Duration = Duration::from_secs(9);

const DAY: i64 = 86_400;

fn short_lived() -> JacodOptions {
    options().argument(&format!("--certificate-life={}s", CERTIFICATE_TTL.as_secs()))
}

/// Every node renews its certificate several times. Meanwhile, one node is down for longer than the certificate
/// lifetime, one clock jumps by two months, and the leader is killed.
pub(crate) fn certificates_are_renewed_under_writes(rig: &mut Rig) -> anyhow::Result<()> {
    need(&[Capability::Faketime])?;
    let options = short_lived().with_own_clock();
    let cluster = Cluster::form_with(rig.lab(), 3, &options)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let (stopped, jumping) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let all = cluster.hosts(&[1, 2, 3]);
    let ((), report) = while_writing(&all, || {
        cluster.host(stopped).jacod().stop()?;
        cluster.host(jumping).shift_clock(65 * DAY)?;
        wait_for_renewals(cluster.host(leader), 1)?;
        sleep_for(CERTIFICATE_TTL);
        cluster.host(jumping).shift_clock(0)?;
        cluster.host(stopped).start_jacod(&options)?;
        cluster.wait_ready(&[1, 2, 3])?;
        cluster.host(leader).jacod().kill9()?;
        sleep_for(CERTIFICATE_TTL);
        cluster.host(leader).start_jacod(&options)?;
        cluster.wait_ready(&[1, 2, 3])
    })?;
    announce(&report.summary());
    // After a restart, all connections are new and use the installed certificates.
    for host in &all {
        host.jacod().stop()?;
        host.start_jacod(&options)?;
    }
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_renewals(cluster.host(leader), 3)?;
    wait_for_renewals(cluster.host(stopped), 3)?;
    // This node's last certificate was signed while its clock was ahead. It expires later than a new one would, so it
    // is kept.
    wait_for_renewals(cluster.host(jumping), 1)?;
    report.check(&all)
}

/// Host 3 is down while host 1 changes its address and renews its certificate. Then host 2 goes down. Hosts 1 and 3
/// form a quorum, and neither mistakes the other for a removed node.
pub(crate) fn a_node_with_old_state_removes_no_other(rig: &mut Rig) -> anyhow::Result<()> {
    let options = short_lived();
    let cluster = Cluster::form_with(rig.lab(), 3, &options)?;
    cluster.host(3).jacod().stop()?;
    let address = change_address(cluster.host(1), &options)?;
    wait_for_address(cluster.host(2), 1, address)?;
    apply(cluster.host(1), &idle_project("newest")?)?;
    sleep_for(CERTIFICATE_TTL);
    cluster.host(2).jacod().stop()?;
    cluster.host(3).start_jacod(&options)?;
    let begin = Instant::now();
    apply(cluster.host(1), &idle_project("majority")?).context("two of three nodes are up")?;
    announce(&format!("two of three write {:.1?} after the second one is back", begin.elapsed()));
    sleep_for(Duration::from_secs(5));
    check_is_member(cluster.host(1))?;
    check_is_member(cluster.host(3))?;
    cluster.host(2).start_jacod(&options)?;
    cluster.wait_ready(&[1, 2, 3])
}

/// The CA rotation waits for a node that is down, and completes when the node returns. After that, no node trusts the
/// old CA.
pub(crate) fn the_ca_is_rotated_under_writes(rig: &mut Rig) -> anyhow::Result<()> {
    let options = short_lived();
    let cluster = Cluster::form_with(rig.lab(), 3, &options)?;
    let host = cluster.host(1);
    let old_token = cluster.token(1, &[])?;
    let old = cluster.init_output["ca_fingerprint"].as_str().context("no fingerprint")?;
    let (new, report) = while_writing(&cluster.hosts(&[1, 2]), || {
        cluster.host(3).jacod().stop()?;
        cluster.wait_for_node(1, 3, &["down"], Duration::from_secs(20))?;
        expect_error(host, &["cluster", "rotate-ca"], 2, &["usage"])?;
        let response = host.jaco_json(&["cluster", "rotate-ca", "--yes"])?;
        let new = response["ca_fingerprint"].as_str().context("no fingerprint")?.to_owned();
        let status = cluster_status(host)?;
        ensure!(status["authority_waits_for"] == serde_json::json!(["host3"]), "{status}");
        cluster.host(3).start_jacod(&options)?;
        eventually(Duration::from_secs(40), "the old authority is gone", || {
            let status = cluster_status(host).map_err(|error| format!("{error:#}"))?;
            if status["authority_changing"].is_null() { Ok(()) } else { Err(status.to_string()) }
        })?;
        Ok(new)
    })?;
    announce(&report.summary());
    ensure!(new != old, "it is the same authority");
    for host in cluster.hosts(&[1, 2, 3]) {
        host.jacod().stop()?;
        host.start_jacod(&options)?;
    }
    cluster.wait_ready(&[1, 2, 3])?;
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    cluster.host(4).start_jacod(&options)?;
    check_error(&join(cluster.host(4), host, &old_token)?, 5, &["ca_fingerprint_mismatch"])?;
    cluster.add(4, 2)?;
    cluster.wait_ready(&[1, 2, 3, 4])
}

/// Waits until the audit log records this many renewals of this host's certificate.
fn wait_for_renewals(host: &Host, times: usize) -> anyhow::Result<()> {
    eventually(Duration::from_secs(30), &format!("{} has renewed its certificate {times} times", host.name()), || {
        let events = host.jaco_json(&["audit", "--type", "cert_rotated", "--since", "1h"]);
        let events = events.map_err(|error| format!("{error:#}"))?;
        let own = events.as_array().into_iter().flatten().filter(|event| event["payload"]["hostname"] == host.name());
        let count = own.count();
        if count >= times { Ok(()) } else { Err(format!("{count} times so far")) }
    })
}

fn check_is_member(host: &Host) -> anyhow::Result<()> {
    let status = cluster_status(host)?;
    ensure!(status["initialized"] == true, "{} has left its cluster by itself: {status}", host.name());
    Ok(())
}
