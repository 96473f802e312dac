//! Tests `cluster init`, the fields of JSON output, and lookups of missing objects.

use anyhow::ensure;
use jaco_lab::{Project, web_compose, web_jaco};
use serde_json::Value;

use crate::support::node::Node;

pub(crate) fn a_second_init_is_rejected(node: &mut Node) -> anyhow::Result<()> {
    let before = node.cluster_id()?;
    node.expect_error(&["cluster", "init", "--no-systemd-enable"], 7, "cluster_already_initialized")?;
    ensure!(node.cluster_id()? == before, "a refused init changed the cluster");
    Ok(())
}

/// Checks that the value has all of these fields.
fn check_fields(value: &Value, what: &str, names: &[&str]) -> anyhow::Result<()> {
    let missing: Vec<&&str> = names.iter().filter(|name| value.get(name).is_none()).collect();
    ensure!(missing.is_empty(), "{what} lacks {missing:?}: {value}");
    Ok(())
}

/// Returns the first element of a list.
fn first<'a>(value: &'a Value, what: &str) -> anyhow::Result<&'a Value> {
    value.get(0).ok_or_else(|| anyhow::anyhow!("{what} is no list with an element: {value}"))
}

const REPLICA_FIELDS: &[&str] = &[
    "id",
    "deployment",
    "service",
    "index",
    "state",
    "host",
    "image",
    "revision",
    "container_id",
    "restart_count",
    "started_at",
    "state_history",
];
const ROUTE_FIELDS: &[&str] = &["domain", "path", "deployment", "service", "port", "tls", "strip_path"];

pub(crate) fn json_output_has_the_documented_fields(node: &mut Node) -> anyhow::Result<()> {
    let status = node.json(&["status"])?;
    for name in ["deployments", "replicas", "routes", "rollouts"] {
        ensure!(
            status[name].as_array().is_some_and(Vec::is_empty),
            "{name} of an empty cluster is no empty list: {status}"
        );
    }
    let project = Project::new(&web_jaco("shapes", 1), &web_compose("one"))?;
    let applied = node.apply(&project)?;
    check_fields(&applied, "apply", &["deployment", "applied_revision", "changed", "diff", "waited", "result"])?;
    ensure!(
        applied["applied_revision"] == 1 && applied["result"] == "active" && applied["waited"] == true,
        "{applied}"
    );
    node.apply(&project)?;

    let cluster = node.json(&["cluster", "status"])?;
    check_fields(
        &cluster,
        "cluster status",
        &["initialized", "cluster_id", "cluster_name", "leader", "leader_addr", "raft_index", "quorum", "nodes"],
    )?;
    let member = first(&cluster["nodes"], "nodes")?;
    check_fields(member, "a node", &["hostname", "address", "grpc_address", "status", "suffrage", "version"])?;
    ensure!(member["hostname"] == "node-a" && member["status"] == "ready" && member["suffrage"] == "voter", "{member}");

    let status = node.json(&["status", "shapes/web"])?;
    check_fields(
        first(&status["deployments"], "deployments")?,
        "a deployment",
        &["name", "applied_revision", "previous_revision", "status"],
    )?;
    let replica = first(&status["replicas"], "replicas")?;
    check_fields(
        replica,
        "a replica",
        &["id", "state", "host", "container_id", "deployment", "service", "revision", "spec_current"],
    )?;
    ensure!(
        replica["state"] == "running" && replica["spec_current"] == true && replica["host"] == "node-a",
        "{replica}"
    );
    check_fields(first(&status["routes"], "routes")?, "a route", ROUTE_FIELDS)?;

    let deployment = node.json(&["get", "deployment", "shapes"])?;
    check_fields(
        &deployment,
        "get deployment",
        &["name", "applied_revision", "previous_revision", "status", "services", "jaco_yaml", "compose_yaml"],
    )?;
    check_fields(first(&deployment["services"], "services")?, "a service", &["name", "replicas", "placement"])?;
    let list = node.json(&["get", "deployments"])?;
    ensure!(first(&list, "get deployments")?["services"] == serde_json::json!(["web"]), "{list}");
    check_fields(
        first(&node.json(&["get", "replicas", "--deployment", "shapes"])?, "get replicas")?,
        "a replica",
        REPLICA_FIELDS,
    )?;
    check_fields(&node.replica("shapes-web-0")?, "get replica", REPLICA_FIELDS)?;
    check_fields(
        first(&node.json(&["get", "routes", "--domain", "shapes.test"])?, "get routes")?,
        "a route",
        ROUTE_FIELDS,
    )?;
    let route = node.json(&["get", "route", "shapes.test"])?;
    let row = first(&route["routes"], "get route")?;
    check_fields(row, "a row", &["path", "catch_all", "deployment", "service", "port", "tls", "strip_path"])?;
    ensure!(row["ready_replicas"] == 1 && row["total_replicas"] == 1, "{row}");
    ensure!(row["hosts"].as_array().is_some_and(|hosts| hosts.len() == 1), "{row}");

    let history = node.json(&["history", "shapes"])?;
    check_fields(
        first(&history["revisions"], "history")?,
        "a revision",
        &["revision", "applied_at", "identity", "kind", "active", "result"],
    )?;
    let numbers: Vec<u64> =
        history["revisions"].as_array().into_iter().flatten().filter_map(|r| r["revision"].as_u64()).collect();
    ensure!(numbers == [2, 1], "newest first: {history}");
    ensure!(history["revisions"][0]["active"] == true && history["revisions"][1]["active"] == false, "{history}");
    ensure!(history["revisions"][0]["identity"] == "local", "{history}");

    let table = node.run(&["status"])?;
    for heading in ["Deployments:", "Replicas:", "Routes:", "DEPLOYMENT", "REPLICA_ID", "DOMAIN"] {
        ensure!(table.contains(heading), "{heading} is missing in\n{table}");
    }
    let yaml = node.run(&["-o", "yaml", "get", "deployments"])?;
    ensure!(yaml.contains("name: shapes"), "{yaml}");
    Ok(())
}

pub(crate) fn lookups_of_missing_objects_fail(node: &mut Node) -> anyhow::Result<()> {
    node.expect_error(&["get", "deployment", "nobody"], 4, "deployment_not_found")?;
    node.expect_error(&["status", "nobody"], 4, "deployment_not_found")?;
    node.expect_error(&["history", "nobody"], 4, "deployment_not_found")?;
    node.expect_error(&["rollback", "nobody"], 4, "deployment_not_found")?;
    node.expect_error(&["delete", "nobody"], 4, "deployment_not_found")?;
    node.expect_error(&["logs", "nobody/web"], 4, "deployment_not_found")?;
    node.expect_error(&["get", "replica", "nobody-web-0"], 4, "replica_not_found")?;
    node.expect_error(&["get", "route", "nobody.test"], 4, "route_not_found")?;
    node.expect_error(&["node", "status", "nobody"], 4, "node_not_found")?;
    let project = Project::new(&web_jaco("lookups", 0), &web_compose("one"))?;
    node.apply(&project)?;
    node.expect_error(&["get", "deployment", "lookups", "--revision", "9"], 4, "revision_not_found")?;
    node.expect_error(&["rollback", "lookups", "--to", "9"], 4, "revision_not_found")?;
    node.expect_error(&["rollback", "lookups"], 7, "no_previous_revision")?;
    node.expect_error(&["logs", "lookups/nobody"], 3, "unknown_service")?;
    Ok(())
}
