//! Starts labs, and forms a three-node cluster with the real binaries and default daemon settings.

use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Capability, Host, JacodOptions, Lab, LabOptions, LockError, eventually, need};

use crate::report::Report;

const HOSTS: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// Starts hosts that have the web image. Returns `None` if the part is skipped.
pub(crate) fn start_lab(title: &str, hosts: usize, report: &mut Report) -> anyhow::Result<Option<Lab>> {
    start_lab_with(title, LabOptions { hosts, ..LabOptions::default() }, report)
}

/// Like [`start_lab`], with custom options.
pub(crate) fn start_lab_with(title: &str, options: LabOptions, report: &mut Report) -> anyhow::Result<Option<Lab>> {
    if need(&[Capability::Docker, Capability::Busybox]).is_err() {
        report.skip(title, "requires root, namespaces, dockerd and busybox");
        return Ok(None);
    }
    let lab = match Lab::start(options) {
        Ok(lab) => lab,
        Err(error) if error.is::<LockError>() => {
            report.skip(title, "another lab is up on this machine");
            return Ok(None);
        }
        Err(error) => return Err(error),
    };
    lab.build_web_image()?;
    Ok(Some(lab))
}

/// Adds the hosts after the first three as workers.
pub(crate) fn add_workers(lab: &Lab) -> anyhow::Result<()> {
    let mut hosts = lab.hosts().iter().skip(HOSTS);
    hosts.try_for_each(|host| join(lab.host(1), host, &JacodOptions::default(), true))
}

/// Forms a cluster from the first three hosts.
pub(crate) fn form(lab: &Lab) -> anyhow::Result<()> {
    form_with(lab, &JacodOptions::default()).map(drop)
}

/// Like [`form`], with custom daemon options. Returns the recovery key.
pub(crate) fn form_with(lab: &Lab, options: &JacodOptions) -> anyhow::Result<String> {
    let first = lab.host(1);
    first.start_jacod(options)?;
    let initialized = first.jaco_json(&["cluster", "init", "--no-systemd-enable"])?;
    (2..=HOSTS).try_for_each(|number| join(first, lab.host(number), options, false))?;
    Ok(initialized["recovery_key"].as_str().context("no recovery key")?.to_owned())
}

fn join(first: &Host, host: &Host, options: &JacodOptions, is_worker: bool) -> anyhow::Result<()> {
    host.start_jacod(options)?;
    // Part r also runs releases that have no `--role`.
    let role: &[&str] = if is_worker { &["--role", "worker"] } else { &[] };
    let issued = first.jaco_json(&[&["node", "issue-join-token"], role].concat())?;
    let (token, peer) = (issued["token"].as_str().context("no token was issued")?, format!("{}:7000", first.address()));
    host.jaco_json(&["node", "join", "--no-systemd-enable", "--peer", &peer, "--token", token])?;
    wait_until_ready(first, host)
}

/// Waits until `observer` reports a host as ready.
fn wait_until_ready(observer: &Host, host: &Host) -> anyhow::Result<()> {
    eventually(READY_TIMEOUT, &format!("{} is ready", host.name()), || {
        let status = observer.jaco_json(&["cluster", "status"]).map_err(|error| format!("{error:#}"))?;
        let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
        let is_ready = nodes.iter().any(|node| node["hostname"] == host.name() && node["status"] == "ready");
        if is_ready { Ok(()) } else { Err(status.to_string()) }
    })
}
