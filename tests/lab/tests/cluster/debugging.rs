//! Tests commands that target other nodes, and the debug bundle.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, Project, announce, eventually, web_compose, web_jaco};

use super::Rig;
use crate::support::cluster::{Cluster, expect_error};
use crate::support::workload::apply;

/// Returns the secrets that must not appear in a bundle, each with the place where it was planted.
fn planted_secrets(
    cluster: &Cluster<'_>,
    join_token: &str,
    operator: &str,
) -> anyhow::Result<Vec<(&'static str, String)>> {
    let init_field = |field: &str| cluster.init_output[field].as_str().map(str::to_owned).context("init tells it");
    let (secret, _) = join_token.split_once('.').context("a join token")?;
    let mut texts = vec![
        ("an environment variable", "planted-plain".to_owned()),
        ("a variable that is called a password", "planted-password".to_owned()),
        ("the environment file", "planted-file".to_owned()),
        ("a label", "planted-label".to_owned()),
        ("a command", "planted-argument".to_owned()),
        ("the first operator's token", init_field("operator_token")?),
        ("the recovery key", init_field("recovery_key")?),
        ("another operator's token", operator.to_owned()),
        ("a join token", secret.to_owned()),
    ];
    for number in 1..=3 {
        for file in ["node.key", "seal.key"] {
            let path = cluster.host(number).path(&format!("/var/lib/jaco/node/{file}"))?;
            let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            let body =
                text.lines().map(str::trim).filter(|line| !line.starts_with("-----")).max_by_key(|line| line.len());
            texts.push(("a key of a node", body.context("an empty key")?.to_owned()));
        }
    }
    ensure!(texts.iter().all(|(_, text)| text.len() >= 12), "too short to be looked for");
    Ok(texts)
}

fn project_with_secrets() -> anyhow::Result<Project> {
    let more =
        "      DB_PASSWORD: planted-password\n      FROM_FILE: ${FROM_FILE}\n    labels: {note: planted-label}\n";
    let value = "      VALUE: planted-plain\n";
    let compose = web_compose("planted-plain").replacen(value, &format!("{value}{more}"), 1)
        + "  job:\n    image: jaco.test/web:1\n    pull_policy: never\n    command: [sh, -c, \
             \"exec sleep 3600\", planted-argument]\n";
    let project = Project::new(&web_jaco("secretive", 3), &compose)?;
    project.write(".env", "FROM_FILE=planted-file\n")?;
    Ok(project)
}

/// Returns the concatenated files of a bundle, each preceded by its name.
fn read_bundle(host: &Host, path: &str) -> anyhow::Result<String> {
    host.run(&["sh", "-ec", &format!("tar -xzf {path} --to-command='echo \"== $TAR_REALNAME\"; cat'")])?.ok()
}

/// One node collects the files of all nodes. The bundle names any unresponsive node, and contains no secrets.
pub(crate) fn a_bundle_shows_every_node_and_no_secret(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let host = cluster.host(1);
    let join_token = cluster.token(2, &[])?;
    let operator = host.jaco_json(&["token", "issue", "--name", "ci"])?;
    let operator = operator["token"].as_str().context("a token")?.to_owned();
    let project = project_with_secrets()?;
    apply(host, &project)?;

    for number in 1..=3 {
        let name = format!("host{number}");
        let status = host.jaco_json(&["node", "status", &name])?;
        ensure!(status["hostname"] == name.as_str() && status["status"] == "ready", "{status}");
        ensure!(status["loops"].as_array().is_some_and(|loops| loops.len() > 5), "{status}");
    }
    let level = host.jaco_json(&["node", "log-level", "info", "host2"])?;
    ensure!(level["hostname"] == "host2" && cluster.host(2).jaco_json(&["node", "status"])?["log_level"] == "info");
    ensure!(host.jaco_json(&["node", "status"])?["log_level"] == "debug");
    host.jaco(&["node", "log-level", "debug", "host2"])?.ok()?;

    // The hosts share this directory with the test.
    let bundle = |name: &str| project.path(&format!("{name}.tar.gz")).display().to_string();
    let begin = Instant::now();
    let all = bundle("all");
    let output = host.jaco(&["debug", "--file", &all])?.ok()?;
    announce(&format!("a bundle of three nodes took {:.2?}: {}", begin.elapsed(), output.trim()));
    let text = read_bundle(host, &all)?;
    for (place, secret) in planted_secrets(&cluster, &join_token, &operator)? {
        ensure!(!text.contains(&secret), "{place} is in the bundle");
    }
    for number in 1..=3 {
        for file in ["config.yaml", "engine.json", "host.json", "log.jsonl", "metrics.txt", "raft.json", "status.json"]
        {
            let path = format!("/nodes/host{number}/{file}\n");
            ensure!(text.contains(&path), "{path} is not in the bundle");
        }
    }
    // The bundle must still be useful, so it contains the containers, the log and the events.
    for part in
        ["secretive-web-0", "secretive-web-2", "jacod is ready", "jaco_raft_commit_latency_seconds", "token_issue"]
    {
        ensure!(text.contains(part), "{part} is not in the bundle");
    }

    cluster.host(3).jacod().kill9()?;
    expect_error(host, &["node", "status", "host3"], 6, &["unreachable"])?;
    let two = bundle("two");
    let response = host.jaco_json(&["debug", "--file", &two])?;
    let collected: Vec<bool> =
        response["nodes"].as_array().into_iter().flatten().map(|node| node["collected"] == true).collect();
    ensure!(collected == [true, true, false], "{response}");
    let text = read_bundle(host, &two)?;
    ensure!(text.contains("host3 is not responding"), "about.json does not say why");

    cluster.host(2).jacod().kill9()?;
    check_without_quorum(host, &bundle("one"))
}

/// On the last of three nodes, reads are marked stale, changes are rejected immediately, and a bundle can still be
/// created.
fn check_without_quorum(host: &Host, bundle: &str) -> anyhow::Result<()> {
    let begin = Instant::now();
    eventually(Duration::from_secs(15), "reads are marked as old", || {
        let read = host.jaco(&["-o", "json", "status"]).map_err(|error| format!("{error:#}"))?;
        let marked = read.stdout.contains("\"stale\": true") && read.stderr.contains("\"code\":\"stale\"");
        if read.is_success() && marked { Ok(()) } else { Err(format!("{read:?}")) }
    })?;
    announce(&format!("reads are marked {:.2?} after the majority was lost", begin.elapsed()));
    let begin = Instant::now();
    expect_error(host, &["delete", "secretive"], 6, &["quorum_lost"])?;
    expect_error(host, &["token", "issue", "--name", "late"], 6, &["quorum_lost"])?;
    ensure!(begin.elapsed() < Duration::from_secs(2), "two refusals took {:.2?}", begin.elapsed());
    let status = host.jaco_json(&["cluster", "status"])?;
    ensure!(status["quorum"] == false && status["leader"].is_null(), "{status}");
    let response = host.jaco_json(&["debug", "--file", bundle])?;
    ensure!(response["nodes"][0]["collected"] == true, "{response}");
    Ok(())
}
