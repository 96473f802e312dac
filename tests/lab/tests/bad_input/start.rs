//! Tests daemon starts that must fail with a clear reason, and API calls before `cluster init`.

use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, web_compose, web_jaco};

use crate::support::node::{INGRESS, METRICS_ADDRESS, NodeWithoutDocker, extra_lab};

pub(crate) fn calls_before_init_are_rejected(_node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    NodeWithoutDocker::with_lab(extra_lab(1), call_before_init)
}

fn call_before_init(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    node.start_daemon()?;
    let status = node.json(&["cluster", "status"])?;
    ensure!(status["initialized"] == false, "{status}");
    ensure!(node.run(&["cluster", "status"])?.contains("uninitialized"));
    let project = Project::new(&web_jaco("early", 1), &web_compose("one"))?;
    for arguments in
        [&["apply", &project.jaco()][..], &["status"], &["get", "deployments"], &["delete", "x"], &["history", "x"]]
    {
        node.expect_error(arguments, 6, "cluster_uninitialized")?;
    }
    Ok(())
}

/// Returns a valid configuration that shares no path or port with the suite's daemon.
fn second_config(directory: &Path) -> String {
    format!(
        "data_dir: {0}/data\nunix_socket: {0}/jaco.sock\nhostname: node-a\nlisten_addr: 127.0.0.1:20000\n\
         cluster_addr: 127.0.0.1:20001\nmetrics_addr: 127.0.0.1:20002\nhttp_addr: 127.0.0.1:20080\n\
         https_addr: 127.0.0.1:20443\nlog_level: debug\n",
        directory.display()
    )
}

/// Runs a daemon that must promptly exit with code 1, and returns its standard error.
fn expect_start_failure(node: &NodeWithoutDocker, directory: &Path, config: &[u8]) -> anyhow::Result<String> {
    let path = directory.join("jacod.yaml");
    std::fs::write(&path, config)?;
    let output = node.host().run_within(Duration::from_secs(20), &["jacod", "--config", &path.to_string_lossy()])?;
    let code = output.status;
    ensure!(code == 1, "a start that must fail ended with {code:?}: {}", output.stderr);
    Ok(output.stderr)
}

pub(crate) fn an_invalid_configuration_is_rejected_and_the_key_is_named(
    node: &mut NodeWithoutDocker,
) -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let good = second_config(directory.path());
    let wrong: &[(&str, &[&str])] = &[
        ("unix_soket: /tmp/x.sock\n", &["unix_soket"]),
        ("log_level: loud\n", &["log_level", "loud"]),
        ("hostname: node-b\n", &["hostname"]),
        ("node_down_after: 1s\n", &["node_down_after"]),
        ("dns: {forwarders: [127.0.0.11], speed: fast}\n", &["speed"]),
        ("wg_port: 0\nacme_ca: http://example.test\n", &["wg_port", "acme_ca"]),
        ("log_level: [\n", &["line"]),
    ];
    for (addition, named) in wrong {
        let text = if addition.starts_with("log_level: loud") {
            good.replace("log_level: debug\n", addition)
        } else {
            good.clone() + addition
        };
        let errors = expect_start_failure(node, directory.path(), text.as_bytes())?;
        for name in *named {
            ensure!(errors.contains(name), "{addition:?}: {name} is not named in {errors}");
        }
        ensure!(errors.contains("jacod.yaml"), "{addition:?}: the file is not named in {errors}");
    }
    expect_start_failure(node, directory.path(), &[0xff, 0xfe, 0x00, 0x9f, 0x92, 0x96])?;
    std::fs::write(directory.path().join("jacod.yaml"), &good)?;
    let script =
        format!("LISTEN_PID=$$ LISTEN_FDS=1 exec jacod --config {}/jacod.yaml 3<&-", directory.path().display());
    let errors = node.host().run_within(Duration::from_secs(20), &["sh", "-c", &script])?.stderr;
    ensure!(errors.contains("cannot inherit the sockets"), "a socket that was not passed is reported as {errors}");
    let exists = |name| directory.path().join(name).exists();
    ensure!(!exists("data") && !exists("jaco.sock"), "a refused start left something behind");
    Ok(())
}

pub(crate) fn a_second_daemon_fails_to_start(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let address = node.host().address();
    for (shared, value, word) in [
        ("data_dir:", "/var/lib/jaco".to_owned(), "in use"),
        ("unix_socket:", "/run/jaco/jaco.sock".to_owned(), "in use"),
        ("http_addr:", INGRESS.to_string(), "http_addr"),
        ("metrics_addr:", METRICS_ADDRESS.to_string(), "metrics_addr"),
        ("listen_addr:", format!("{address}:7000"), "listen_addr"),
        ("cluster_addr:", format!("{address}:7001"), "cluster_addr"),
    ] {
        let directory = tempfile::tempdir()?;
        let own = second_config(directory.path());
        let others = String::from_iter(own.split_inclusive('\n').filter(|line| !line.starts_with(shared)));
        let config = format!("{others}{shared} {value}\n");
        let errors = expect_start_failure(node, directory.path(), config.as_bytes())?;
        ensure!(errors.contains(word), "the same {shared} is refused with {errors}");
        ensure!(node.host().jaco(&["cluster", "status"])?.is_success(), "the first daemon was disturbed by {shared}");
    }
    Ok(())
}
