//! Tests that hosts form a cluster.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::announce;

use super::Rig;
use crate::support::cluster::{Cluster, cluster_status, expect_error, nodes, options};

/// The second host joins through the first, and the third through the second. Every node then reports the same cluster.
pub(crate) fn three_hosts_become_one_cluster(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab();
    let before = lab.host(2).start_jacod(&options()).and_then(|_| cluster_status(lab.host(2)))?;
    ensure!(before["initialized"] == false, "{before}");
    expect_error(lab.host(2), &["node", "list"], 6, &["cluster_uninitialized"])?;

    let cluster = Cluster::init(lab, &["--name", "first"])?;
    for field in ["cluster_id", "operator_token", "recovery_key", "ca_fingerprint"] {
        ensure!(
            cluster.init_output[field].as_str().is_some_and(|text| text.len() >= 32),
            "no {field}: {}",
            cluster.init_output
        );
    }
    let mut joins = Vec::new();
    for (number, peer) in [(2, 1), (3, 2)] {
        let begin = Instant::now();
        cluster.add(number, peer)?;
        cluster.wait_for_node(1, number, &["ready"], Duration::from_secs(20))?;
        joins.push(begin.elapsed());
    }
    let begin = Instant::now();
    cluster.wait_ready(&[1, 2, 3])?;
    announce(&format!("joined and ready after {joins:.2?}, three voters {:.2?} later", begin.elapsed()));

    let mut reports = Vec::new();
    for host in cluster.hosts(&[1, 2, 3]) {
        let status = cluster_status(host)?;
        ensure!(status["cluster_name"] == "first" && status["quorum"] == true, "{status}");
        let text = host.jaco(&["cluster", "status"])?.ok()?;
        ensure!(text.contains("Nodes (3):") && text.contains("[READY, VOTER]"), "{text}");
        let list = host.jaco_json(&["node", "list"])?;
        let names: Vec<&str> = nodes(&list).iter().filter_map(|node| node["hostname"].as_str()).collect();
        ensure!(names == ["host1", "host2", "host3"], "{list}");
        for (number, node) in nodes(&list).iter().enumerate() {
            let address = cluster.host(number + 1).address().to_string();
            ensure!(node["address"].as_str().is_some_and(|text| text.starts_with(&address)), "{node}");
        }
        let table = host.jaco(&["node", "list"])?.ok()?;
        ensure!(table.matches("NODE_STATUS_READY").count() == 3, "{table}");
        reports.push((status["cluster_id"].clone(), status["leader"].clone(), status["leader_addr"].clone()));
    }
    reports.dedup();
    ensure!(reports.len() == 1, "the nodes disagree: {reports:?}");
    expect_error(cluster.host(3), &["cluster", "init", "--no-systemd-enable"], 7, &["cluster_already_initialized"])?;
    Ok(())
}
