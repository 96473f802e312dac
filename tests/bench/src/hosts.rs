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

/// Forms a cluster from the first three hosts.
pub(crate) fn form(lab: &Lab) -> anyhow::Result<()> {
    form_with(lab, &JacodOptions::default()).map(drop)
}

/// Like [`form`], with custom daemon options. Returns the recovery key.
pub(crate) fn form_with(lab: &Lab, options: &JacodOptions) -> anyhow::Result<String> {
    let first = lab.host(1);
    first.start_jacod(options)?;
    let initialized = first.jaco_json(&["cluster", "init", "--no-systemd-enable"])?;
    let peer = format!("{}:7000", first.address());
    for number in 2..=HOSTS {
        let host = lab.host(number);
        host.start_jacod(options)?;
        let issued = first.jaco_json(&["node", "issue-join-token"])?;
        let token = issued["token"].as_str().context("no token was issued")?;
        host.jaco_json(&["node", "join", "--no-systemd-enable", "--peer", &peer, "--token", token])?;
        wait_until_ready(first, host)?;
    }
    Ok(initialized["recovery_key"].as_str().context("no recovery key")?.to_owned())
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
