//! Tests that a node follows the manifest through apply, scale, update, rollback and delete.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, eventually, web_compose, web_jaco};

use crate::support::node::Node;

pub(crate) fn apply_becomes_healthy_containers_behind_the_ingress(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("hello", 2), &web_compose("one"))?;
    node.apply(&project)?;
    ensure!(node.containers()? == ["hello-web-0", "hello-web-1"], "{:?}", node.containers()?);
    let reply = node.get("hello.test", "/")?;
    ensure!(reply.status == 200 && reply.body == "hello from jaco\n", "{reply:?}");
    ensure!(node.get("HELLO.test", "/")?.status == 200, "hosts are compared without case");
    let unknown = node.get("nobody.test", "/")?;
    ensure!(unknown.status == 404 && unknown.head.to_lowercase().contains("server: jaco"), "{unknown:?}");
    let labels = node.inspect("hello-web-0", "{{json .Config.Labels}}")?;
    for label in ["cluster_id", "deployment", "service", "replica_id", "replica_index", "raft_index", "spec_hash"] {
        ensure!(labels.contains(&format!("\"jaco.{label}\"")), "no label jaco.{label}: {labels}");
    }
    let rotation = node.inspect("hello-web-0", "{{json .HostConfig.LogConfig}}")?;
    ensure!(rotation.contains("max-size"), "container logs are not rotated: {rotation}");
    ensure!(node.networks()? == ["jaco_hello__default"], "{:?}", node.networks()?);
    let plain = Project::new(&web_jaco("plain", 1).replace("    tls: off\n", ""), &web_compose("one"))?;
    let applied = node.apply(&plain)?;
    ensure!(
        applied["remarks"].to_string().contains("plain"),
        "no note that the route is served in plain HTTP: {applied}"
    );
    ensure!(node.get("plain.test", "/")?.status == 200);
    Ok(())
}

/// Searches the node's data directory, as someone who stole its disk could.
pub(crate) fn values_of_the_environment_are_not_readable_on_disk(node: &mut Node) -> anyhow::Result<()> {
    const PLANTED: &str = "planted-hunter2";
    let project = Project::new(&web_jaco("sealed", 1), &web_compose(PLANTED))?;
    node.apply(&project)?;
    let environment = node.inspect("sealed-web-0", "{{json .Config.Env}}")?;
    ensure!(environment.contains(PLANTED), "the container did not get its environment: {environment}");
    let shown = node.json(&["get", "deployment", "sealed"])?;
    ensure!(shown["compose_yaml"].to_string().contains(PLANTED), "{shown}");

    let files = files_below(&node.host().path("/var/lib/jaco")?)?;
    let mut has_name = false;
    for file in &files {
        let bytes = std::fs::read(file)?;
        let text = String::from_utf8_lossy(&bytes);
        ensure!(!text.contains(PLANTED), "{} has the value", file.display());
        has_name |= text.contains("sealed-web");
    }
    ensure!(has_name, "nothing of the deployment was found in {files:?}: this test looks in the wrong place");
    Ok(())
}

pub(crate) fn services_are_restarted_stopped_and_started(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("everyday", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let before = node.container_id("everyday-web-0")?;
    let traffic = node.traffic(1, "everyday.test", "/")?;
    node.run(&["restart", "everyday/web", "--wait"])?;
    traffic.stop_and_check()?;
    let after = node.container_id("everyday-web-0")?;
    ensure!(after != before, "the container is the same");

    node.apply(&project)?;
    ensure!(node.container_id("everyday-web-0")? == after, "an equal apply took the restart back");
    node.run(&["stop", "everyday", "--wait"])?;
    eventually(Duration::from_secs(20), "no container is left", || match node.containers() {
        Ok(names) if names.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    node.run(&["start", "everyday", "--wait"])?;
    ensure!(node.containers()? == ["everyday-web-0", "everyday-web-1"], "{:?}", node.containers()?);
    Ok(())
}

fn files_below(dir: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            files.extend(files_below(&entry.path())?);
        } else if kind.is_file() {
            files.push(entry.path());
        }
    }
    Ok(files)
}

pub(crate) fn scale_to_zero_three_and_one(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("scale", 0), &web_compose("one"))?;
    node.apply(&project)?;
    ensure!(node.containers()?.is_empty(), "{:?}", node.containers()?);
    let nobody = node.wait_for_status("scale.test", "/", 503)?;
    ensure!(nobody.head.to_lowercase().contains("server: jaco"), "{nobody:?}");
    project.write("jaco.yaml", &web_jaco("scale", 3))?;
    node.apply(&project)?;
    ensure!(node.containers()? == ["scale-web-0", "scale-web-1", "scale-web-2"], "{:?}", node.containers()?);
    ensure!(node.get("scale.test", "/")?.status == 200);
    let first = node.container_id("scale-web-0")?;
    project.write("jaco.yaml", &web_jaco("scale", 1))?;
    node.apply(&project)?;
    ensure!(node.containers()? == ["scale-web-0"], "--wait did not wait for the others: {:?}", node.containers()?);
    ensure!(node.container_id("scale-web-0")? == first, "scaling replaced a container");
    let status = node.json(&["status", "scale"])?;
    ensure!(status["replicas"].as_array().is_some_and(|list| list.len() == 1), "{status}");
    project.write("jaco.yaml", &web_jaco("scale", 0))?;
    node.apply(&project)?;
    ensure!(node.containers()?.is_empty(), "{:?}", node.containers()?);
    Ok(())
}

pub(crate) fn a_change_replaces_containers_without_failed_requests(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("change", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let names = ["change-web-0", "change-web-1"];
    let before = node.container_ids(&names)?;
    ensure!(node.get("change.test", "/cgi-bin/show")?.body.ends_with("one\n"));
    let traffic = node.traffic(3, "change.test", "/cgi-bin/show")?;
    project.write("compose.yml", &web_compose("two"))?;
    let applied = node.apply(&project)?;
    ensure!(applied["changed"] == true && applied["diff"]["restarts"] == serde_json::json!(names), "{applied}");
    eventually(Duration::from_secs(20), "the old containers are gone", || match node.containers() {
        Ok(found) if found == names => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    let requests = traffic.stop_and_check()?;
    let after = node.container_ids(&names)?;
    ensure!(before.iter().all(|id| !after.contains(id)), "not every container was replaced: {before:?} {after:?}");
    for _ in 0..6 {
        let body = node.get("change.test", "/cgi-bin/show")?.body;
        ensure!(body.ends_with("two\n"), "after the change somebody says {body:?}");
    }
    ensure!(requests > 10, "only {requests} requests were made meanwhile");
    Ok(())
}

pub(crate) fn an_equal_apply_restarts_nothing(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("equal", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let names = ["equal-web-0", "equal-web-1"];
    let before = node.container_ids(&names)?;
    let again = node.apply(&project)?;
    ensure!(again["applied_revision"] == 2 && again["changed"] == false, "{again}");
    // Adding a route and changing the replica count replaces no container.
    let more = web_jaco("equal", 3) + "  - domain: other.test\n    service: web\n    port: 8080\n    tls: off\n";
    project.write("jaco.yaml", &more)?;
    let changed = node.apply(&project)?;
    ensure!(changed["changed"] == true && changed["diff"]["restarts"] == serde_json::json!([]), "{changed}");
    ensure!(node.wait_for_status("other.test", "/", 200)?.status == 200);
    ensure!(node.container_ids(&names)? == before, "a container was replaced without need");
    let replica = node.replica("equal-web-0")?;
    ensure!(replica["restart_count"] == 0, "{replica}");
    Ok(())
}

pub(crate) fn a_dry_run_shows_changes_and_makes_none(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("dry", 1), &web_compose("one"))?;
    let path = project.jaco();
    let dry = node.host().jaco(&["apply", &path, "--dry-run", "--exit-code"])?;
    ensure!(dry.status == 10 && dry.stdout.contains("+ service/web"), "{dry:?}");
    ensure!(node.deployments()?.is_empty() && node.containers()?.is_empty(), "a dry run did something");
    node.apply(&project)?;
    let same = node.host().jaco(&["apply", &path, "--dry-run", "--exit-code"])?;
    ensure!(same.status == 0 && same.stdout == "No changes\n", "{same:?}");
    project.write("compose.yml", &web_compose("two"))?;
    let without = node.host().jaco(&["apply", &path, "--dry-run"])?;
    ensure!(
        without.status == 0 && without.stdout.contains("~ service/web") && without.stdout.contains("dry-web-0"),
        "{without:?}"
    );
    let json = node.json(&["apply", &path, "--dry-run"])?;
    ensure!(json["current_revision"] == 1 && json["changed"] == true, "{json}");
    ensure!(json["diff"]["restarts"] == serde_json::json!(["dry-web-0"]), "{json}");
    ensure!(node.json(&["get", "deployment", "dry"])?["applied_revision"] == 1, "a dry run was committed");
    Ok(())
}

pub(crate) fn rollback_restores_a_stored_revision(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("back", 1), &web_compose("one"))?;
    node.apply(&project)?;
    project.write("compose.yml", &web_compose("two"))?;
    node.apply(&project)?;
    let dry = node.json(&["rollback", "back", "--dry-run"])?;
    ensure!(dry["changed"] == true && dry["diff"]["restarts"] == serde_json::json!(["back-web-0"]), "{dry}");
    let rolled = node.json(&["rollback", "back", "--wait", "--timeout", "60s"])?;
    ensure!(rolled["revision"] == 1 && rolled["previous_revision"] == 2, "{rolled}");
    let deployment = node.json(&["get", "deployment", "back"])?;
    ensure!(deployment["applied_revision"] == 1 && deployment["previous_revision"] == 2, "{deployment}");
    ensure!(deployment["compose_yaml"].as_str().is_some_and(|text| text.contains("VALUE: one")), "{deployment}");
    ensure!(node.get("back.test", "/cgi-bin/show")?.body.ends_with("one\n"));
    let to = node.json(&["rollback", "back", "--to", "2", "--wait", "--timeout", "60s"])?;
    ensure!(to["revision"] == 2, "{to}");
    ensure!(node.get("back.test", "/cgi-bin/show")?.body.ends_with("two\n"));
    ensure!(node.apply(&project)?["applied_revision"] == 3, "the next apply takes the highest number and one");
    Ok(())
}

pub(crate) fn a_service_removed_from_the_manifest_is_torn_down(node: &mut Node) -> anyhow::Result<()> {
    let extra = "  extra:\n    image: jaco.test/web:1\n    pull_policy: never\n";
    let jaco = web_jaco("fewer", 1) + "  - domain: extra.test\n    service: extra\n    port: 8080\n    tls: off\n";
    let project = Project::new(&jaco, &(web_compose("one") + extra))?;
    node.apply(&project)?;
    ensure!(node.wait_for_status("extra.test", "/", 200)?.status == 200);
    let kept = node.container_id("fewer-web-0")?;
    project.write("jaco.yaml", &web_jaco("fewer", 1))?;
    project.write("compose.yml", &web_compose("one"))?;
    node.apply(&project)?;
    node.wait_for_status("extra.test", "/", 404)?;
    eventually(Duration::from_secs(20), "the other service's container is gone", || match node.containers() {
        Ok(names) if names == ["fewer-web-0"] => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    ensure!(node.container_id("fewer-web-0")? == kept);
    Ok(())
}

pub(crate) fn delete_leaves_nothing_but_volumes(node: &mut Node) -> anyhow::Result<()> {
    let compose = web_compose("one") + "    volumes:\n      - data:/data\nvolumes:\n  data:\n";
    let project = Project::new(&web_jaco("gone", 2), &compose)?;
    node.apply(&project)?;
    ensure!(!node.containers()?.is_empty() && !node.networks()?.is_empty());
    let deleted = node.json(&["delete", "gone", "--wait", "--timeout", "60s"])?;
    ensure!(deleted["deployment"] == "gone" && deleted["deleted"] == true, "{deleted}");
    ensure!(node.containers()?.is_empty(), "delete --wait came back too early: {:?}", node.containers()?);
    eventually(Duration::from_secs(20), "the network is gone", || match node.networks() {
        Ok(names) if names.is_empty() => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    let volumes = node.host().docker(&["volume", "ls", "--quiet"])?;
    ensure!(volumes.lines().any(|name| name == "jaco_gone_data"), "the volume was removed: {volumes:?}");
    ensure!(node.get("gone.test", "/")?.status == 404);
    let status = node.json(&["status"])?;
    ensure!(status["replicas"] == serde_json::json!([]) && status["routes"] == serde_json::json!([]), "{status}");
    ensure!(node.apply(&project)?["applied_revision"] == 2, "numbers go on after a delete");
    Ok(())
}
