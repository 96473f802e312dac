//! Tests operators who connect over TLS from outside the cluster.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Lab, Output, announce, binary_path, eventually};

use super::fixture::{CLUSTER_NAME, CONTEXT_FILE, Fixture};
use crate::support::cluster::check_error;

/// Every node must reject a revoked token within this time.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A CLI on a machine outside the cluster, with its own home directory.
struct RemoteClient<'a> {
    lab: &'a Lab,
    home: tempfile::TempDir,
}

impl<'a> RemoteClient<'a> {
    fn new(lab: &'a Lab) -> anyhow::Result<RemoteClient<'a>> {
        Ok(RemoteClient { lab, home: tempfile::tempdir()? })
    }

    /// Runs `jaco` on that machine and returns its output, even if it fails.
    fn jaco(&self, arguments: &[&str]) -> anyhow::Result<Output> {
        let mut command = Command::new("timeout");
        command.arg("60").arg(binary_path("jaco")).args(arguments).stdin(std::process::Stdio::null());
        command.env("HOME", self.home.path()).env("XDG_CONFIG_HOME", self.home.path());
        for variable in [
            "JACO_CONTEXT",
            "JACO_SERVER",
            "JACO_SERVER_NAME",
            "JACO_TOKEN",
            "JACO_CA_CERT",
            "JACO_CA_FINGERPRINT",
            "JACO_SOCKET",
        ] {
            command.env_remove(variable);
        }
        let output = self.lab.network().inside(|| command.output())?.context("jaco")?;
        Ok(Output {
            status: output.status.code().unwrap_or(-1),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }
}

/// `cluster init` writes a context. After it is imported on another machine, every command works there.
pub(crate) fn a_context_works_from_outside(fixture: &mut Fixture) -> anyhow::Result<()> {
    let lab = &fixture.lab;
    let outside = RemoteClient::new(lab)?;
    let file = outside.home.path().join("context.yaml");
    let written = lab.host(1).path(CONTEXT_FILE)?;
    std::fs::copy(&written, &file)?;
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&written)?) & 0o777;
    ensure!(mode == 0o600, "the context, which holds a key, has mode {mode:o}");
    outside.jaco(&["context", "import", &file.display().to_string()])?.ok()?;
    let contexts = outside.jaco(&["context", "list"])?.ok()?;
    ensure!(contexts.contains(CLUSTER_NAME), "{contexts}");

    let project = crate::support::workload::idle_project("remote")?;
    for arguments in [
        &["cluster", "status"][..],
        &["node", "list"],
        &["apply", &project.jaco()],
        &["status"],
        &["get", "deployment", "remote"],
        &["history", "remote"],
        &["node", "issue-join-token"],
        &["audit"],
        &["delete", "remote"],
    ] {
        let mut all = vec!["--context", CLUSTER_NAME, "-o", "json"];
        all.extend(arguments);
        outside.jaco(&all)?.ok().with_context(|| format!("jaco {} from outside", arguments.join(" ")))?;
    }
    let mut wrong = vec!["-o", "json", "--context", "nobody"];
    wrong.extend(["node", "list"]);
    ensure!(!outside.jaco(&wrong)?.is_success(), "a context that is not there serves");
    Ok(())
}

/// The first operator's token works on every node. Another operator's token is rejected on every node soon after it is
/// revoked.
pub(crate) fn a_revoked_token_is_rejected_on_every_node(fixture: &mut Fixture) -> anyhow::Result<()> {
    let lab = &fixture.lab;
    let cluster = fixture.cluster();
    let outside = RemoteClient::new(lab)?;
    let fingerprint = cluster.init_output["ca_fingerprint"].as_str().context("no fingerprint")?.to_owned();
    let operator = cluster.init_output["operator_token"].as_str().context("no operator token")?.to_owned();
    let list_nodes = |number: usize, token: &str, fingerprint: &str| {
        let server = format!("{}:7000", cluster.host(number).address());
        outside.jaco(&[
            "-o",
            "json",
            "--server",
            &server,
            "--token",
            token,
            "--ca-fingerprint",
            fingerprint,
            "node",
            "list",
        ])
    };
    for number in 1..=3 {
        list_nodes(number, &operator, &fingerprint)?.ok().with_context(|| format!("host{number}"))?;
        check_error(&list_nodes(number, &"0".repeat(64), &fingerprint)?, 5, &["token_invalid"])?;
    }
    check_error(&list_nodes(1, &operator, &"ab".repeat(32))?, 5, &["ca_fingerprint_mismatch"])?;

    let issued = cluster.host(2).jaco_json(&["token", "issue", "--name", "short", "--role", "viewer"])?;
    let token = issued["token"].as_str().context("no token")?.to_owned();
    for number in 1..=3 {
        eventually(Duration::from_secs(5), "the new token serves", || {
            let output = list_nodes(number, &token, &fingerprint).map_err(|error| format!("{error:#}"))?;
            output.ok().map_err(|error| format!("{error:#}"))
        })?;
    }
    let server = format!("{}:7000", cluster.host(3).address());
    let remote = ["-o", "json", "--server", &server, "--token", &token, "--ca-fingerprint", &fingerprint];
    let mut issue = remote.to_vec();
    issue.extend(["token", "issue", "--name", "sneaky"]);
    check_error(&outside.jaco(&issue)?, 5, &["permission_denied"])?;

    let begin = Instant::now();
    cluster.host(1).jaco(&["token", "revoke", "short"])?.ok()?;
    for number in 1..=3 {
        let left = REVOCATION_TIMEOUT.saturating_sub(begin.elapsed());
        eventually(left, &format!("host{number} refuses the revoked token"), || {
            let output = list_nodes(number, &token, &fingerprint).map_err(|error| format!("{error:#}"))?;
            check_error(&output, 5, &["token_revoked"]).map(|_| ()).map_err(|error| format!("{error:#}"))
        })?;
    }
    announce(&format!("refused on every node {:.2?} after its revocation", begin.elapsed()));
    Ok(())
}
