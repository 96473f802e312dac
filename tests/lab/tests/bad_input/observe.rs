//! Tests what an operator can inspect and change on a running daemon: metrics, control loops and the log level.

use anyhow::ensure;
use jaco_lab::get;

use crate::support::node::{METRICS_ADDRESS, NodeWithoutDocker};

/// Metrics that the manual documents.
const METRICS: &[&str] = &[
    "jaco_raft_commit_latency_seconds",
    "jaco_apply_duration_seconds",
    "jaco_scheduler_reconcile_lag_seconds",
    "jaco_replica_state",
    "jaco_ingress_requests_total",
    "jaco_ingress_duration_seconds",
    "jaco_runtime_container_starts_total",
];

pub(crate) fn metrics_and_readiness_are_served(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let request = |path| node.host().inside(|| get(METRICS_ADDRESS, "localhost", path))?;
    ensure!(node.get("nobody.test", "/")?.status == 404);
    let reply = request("/metrics")?;
    ensure!(reply.status == 200 && reply.head.to_lowercase().contains("openmetrics-text"), "{reply:?}");
    let missing: Vec<_> = METRICS.iter().filter(|name| !reply.body.contains(**name)).collect();
    ensure!(missing.is_empty(), "{missing:?} are missing in\n{}", reply.body);
    ensure!(reply.body.ends_with("# EOF\n"), "{}", reply.body);
    ensure!(reply.body.contains("jaco_ingress_requests_total{class=\"4xx\"}"), "{}", reply.body);
    let ready = request("/ready")?;
    ensure!(ready.status == 200, "{ready:?}");
    ensure!(request("/else")?.status == 404);
    Ok(())
}

pub(crate) fn loops_are_shown_and_the_log_level_can_be_changed(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let status = node.json(&["node", "status"])?;
    let names: Vec<&str> =
        status["loops"].as_array().into_iter().flatten().filter_map(|l| l["name"].as_str()).collect();
    for name in ["api", "ingress-routes", "metrics", "runtime", "scheduler"] {
        ensure!(names.contains(&name), "no loop {name} in {names:?}");
    }
    for row in status["loops"].as_array().into_iter().flatten() {
        for field in ["name", "state", "runs", "errors_in_a_row", "lag_ms"] {
            ensure!(row.get(field).is_some(), "a loop without {field}: {row}");
        }
    }
    ensure!(status["hostname"] == "node-a" && status["log_level"] == "debug", "{status}");
    ensure!(node.run(&["node", "status"])?.contains("scheduler"));

    let changes = || node.host().jacod().logs().matches("log level changed").count();
    let before = changes();
    node.run(&["node", "log-level", "error"])?;
    ensure!(node.json(&["node", "status"])?["log_level"] == "error");
    ensure!(changes() == before, "an event below the new level was logged");
    ensure!(node.json(&["node", "log-level", "info"])?["level"] == "info");
    ensure!(changes() == before + 1, "an event of the new level was not logged");
    let wrong = node.host().jaco(&["node", "log-level", "loud"])?;
    ensure!(wrong.status == 2, "{wrong:?}");
    Ok(())
}
