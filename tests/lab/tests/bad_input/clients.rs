//! Tests clients that send garbage, or disconnect in the middle of a call.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::process::Stdio;
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, eventually, get, web_compose, web_jaco};

use crate::support::node::{INGRESS, METRICS_ADDRESS, NodeWithoutDocker};

/// Returns pseudo-random bytes that are the same in every run.
fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_u32;
    let mut next = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (state >> 24) as u8
    };
    (0..length).map(|_| next()).collect()
}

/// Returns initial payloads that no real client would send.
fn garbage_payloads() -> Vec<Vec<u8>> {
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    let mut half_way = preface.to_vec();
    half_way.extend([0, 0, 0, 4, 0, 0, 0, 0, 0]);
    let mut wild = half_way.clone();
    wild.extend(noise(100_000));
    let mut huge = half_way.clone();
    huge.extend([0xff, 0xff, 0xff, 1, 5, 0, 0, 0, 1]);
    vec![
        Vec::new(),
        b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        b"{\"apply\": \"please\"}\n".to_vec(),
        noise(64 * 1024),
        preface.get(..10).unwrap_or_default().to_vec(),
        preface.to_vec(),
        half_way,
        wild,
        huge,
        vec![0; 1 << 20],
    ]
}

fn count_descriptors(node: &NodeWithoutDocker) -> anyhow::Result<usize> {
    Ok(std::fs::read_dir(format!("/proc/{}/fd", node.host().jacod().pid()?))?.count())
}

/// Waits until the daemon has closed the file descriptors of disconnected clients.
fn wait_for_closed_descriptors(node: &NodeWithoutDocker, before: usize) -> anyhow::Result<()> {
    eventually(Duration::from_secs(20), "descriptors are given back", || {
        let now = count_descriptors(node).map_err(|error| error.to_string())?;
        // The daemon may have opened a few for its own work.
        if now <= before + 5 { Ok(()) } else { Err(format!("{now} are open, {before} were")) }
    })
}

pub(crate) fn garbage_on_the_control_socket_disturbs_no_other_client(
    node: &mut NodeWithoutDocker,
) -> anyhow::Result<()> {
    let before = count_descriptors(node)?;
    for round in 0..20 {
        for payload in garbage_payloads() {
            let mut stream = UnixStream::connect(node.host().path("/run/jaco/jaco.sock")?)?;
            stream.set_write_timeout(Some(Duration::from_secs(5)))?;
            stream.set_read_timeout(Some(Duration::from_millis(20)))?;
            // The daemon may close the connection before everything is written.
            let _ = stream.write_all(&payload);
            if round % 2 == 0 {
                let _ = stream.read(&mut [0; 1024]);
            }
        }
    }
    ensure!(node.json(&["cluster", "status"])?["initialized"] == true);
    wait_for_closed_descriptors(node, before)
}

pub(crate) fn disconnected_clients_leave_no_descriptors_open(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("hangup", 1), &web_compose("one"))?;
    node.run(&["apply", &project.jaco()])?;
    let before = count_descriptors(node)?;
    let path = project.jaco();
    let commands: &[&[&str]] = &[
        &["status", "-w"],
        &["logs", "-f", "hangup/web"],
        &["apply", &path, "--wait"],
        &["apply", &path],
        &["get", "replicas"],
    ];
    for round in 0..8 {
        let mut clients = Vec::new();
        for arguments in commands.iter().cycle().take(10) {
            clients.push(node.host().jaco_command(arguments)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        }
        for _ in 0..round {
            jaco_lab::pause();
        }
        for mut client in clients {
            client.kill()?;
            client.wait()?;
        }
    }
    let deployment = node.json(&["get", "deployment", "hangup"])?;
    let history = node.json(&["history", "hangup"])?;
    ensure!(history["revisions"][0]["revision"] == deployment["applied_revision"], "{history} {deployment}");
    wait_for_closed_descriptors(node, before)
}

pub(crate) fn garbage_at_the_ingress_disturbs_no_other_client(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    node.host().inside(send_garbage)?
}

fn send_garbage() -> anyhow::Result<()> {
    for payload in garbage_payloads() {
        let mut stream = TcpStream::connect_timeout(&INGRESS, Duration::from_secs(5))?;
        stream.set_write_timeout(Some(Duration::from_secs(5)))?;
        stream.set_read_timeout(Some(Duration::from_millis(100)))?;
        let _ = stream.write_all(&payload);
        let _ = stream.read(&mut [0; 4096]);
    }
    let long = "x".repeat(200_000);
    let mut stream = TcpStream::connect_timeout(&INGRESS, Duration::from_secs(5))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let _ = write!(stream, "GET / HTTP/1.1\r\nHost: a.test\r\nX-Long: {long}\r\n\r\n");
    let mut response = [0; 64];
    let length = stream.read(&mut response).unwrap_or(0);
    let status = String::from_utf8_lossy(response.get(..length).unwrap_or_default()).into_owned();
    ensure!(length == 0 || status.starts_with("HTTP/1.1 4"), "a header of 200 kB was answered with {status:?}");
    ensure!(get(INGRESS, "nobody.test", "/")?.status == 404);
    let mut metrics = TcpStream::connect_timeout(&METRICS_ADDRESS, Duration::from_secs(5))?;
    let _ = metrics.write_all(&noise(10_000));
    drop(metrics);
    ensure!(get(METRICS_ADDRESS, "localhost", "/ready")?.status == 200);
    Ok(())
}

pub(crate) fn wrong_command_lines_are_usage_errors(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    for arguments in [
        &["aply"][..],
        &["apply", "--wiat"],
        &["status", "a/b/c"],
        &["get", "deployment", "x", "--revision", "minus"],
        &["logs", "one/two/three"],
        &["apply", "x", "--exit-code"],
        &["status", "--timeout", "soon"],
    ] {
        node.expect_error(arguments, 2, "usage")?;
    }
    let format = node.host().jaco(&["-o", "xml", "status"])?;
    ensure!(format.status == 2 && format.stderr.contains("xml"), "{format:?}");
    let response = node.expect_error(&["--socket", "/nonexistent/jaco.sock", "status"], 6, "unreachable")?;
    ensure!(response["message"].as_str().is_some_and(|text| text.contains("/nonexistent/jaco.sock")), "{response}");
    let without = node.host().jaco(&["--server", "127.0.0.1:1", "status"])?;
    ensure!(without.status == 5 && without.stderr.contains("token_invalid"), "{without:?}");
    let token = "0".repeat(64);
    let unverified = node.host().jaco(&["--server", "127.0.0.1:1", "--token", &token, "--ca-cert", "", "status"])?;
    ensure!(unverified.status != 0 && unverified.stderr.contains("JACO_CA_CERT"), "{unverified:?}");
    let remote = node.host().jaco(&[
        "--server",
        "127.0.0.1:1",
        "--token",
        &token,
        "--ca-fingerprint",
        &"ab".repeat(32),
        "status",
    ])?;
    ensure!(remote.status == 6 && remote.stderr.contains("unreachable"), "{remote:?}");
    Ok(())
}
