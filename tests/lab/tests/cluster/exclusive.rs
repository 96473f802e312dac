//! Tests that the containers of exclusive services keep running when only `jacod` is upgraded or crashes.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Project, Unit, binary_path, eventually, pause, web_compose};
use serde_json::Value;

use super::Rig;
use crate::support::cluster::{Cluster, options};
use crate::support::workload::apply;

/// The lease duration plus a margin, in seconds.
const LEASE_SECONDS: f64 = 7.0;

/// The running binary is deleted, as an upgrade does before it restarts `jacod`. A guard can still be started. Then
/// `jacod` crashes, and restarts before the lease expires.
pub(crate) fn an_exclusive_service_outlives_an_upgrade_and_a_crash(rig: &mut Rig) -> anyhow::Result<()> {
    let host = rig.lab().host(1);
    let copy = "/run/lab/jacod";
    std::fs::copy(binary_path("jacod"), host.path(copy)?)?;
    host.start_jacod(&options().binary(copy))?;
    std::fs::remove_file(host.path(copy)?)?;
    let cluster = Cluster::init(rig.lab(), &[])?;
    cluster.wait_ready(&[1])?;
    let jaco = "deployment: solo\nservices:\n  - name: web\n    replicas: 1\n    exclusive: true\n";
    apply(host, &Project::new(jaco, &web_compose("solo"))?).with_context(|| host.jacod().log_tail(20))?;

    let started = started(host)?;
    let killed = uptime()?;
    host.jacod().kill9()?;
    let restart = Unit::jacod()?.restart_delay.as_secs_f64();
    while uptime()? < killed + restart {
        pause();
    }
    host.start_jacod(&options())?;
    eventually(Duration::from_secs(20), "the guard knows a newer lease", || {
        let until = lease_expiry(host).map_err(|error| format!("{error:#}"))?;
        if until > killed + LEASE_SECONDS { Ok(()) } else { Err(format!("until {until} s, killed at {killed} s")) }
    })?;
    ensure!(self::started(host)? == started, "the container was stopped");
    Ok(())
}

/// Returns the container's start time. Fails if the container is not running.
fn started(host: &Host) -> anyhow::Result<String> {
    let state = host.docker(&["inspect", "--format", "{{.State.Running}} {{.State.StartedAt}}", "solo-web-0"])?;
    state.strip_prefix("true ").map(str::to_owned).with_context(|| format!("it does not run: {state}"))
}

/// Returns the seconds since the machine booted, on the clock that leases use.
fn uptime() -> anyhow::Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    Ok(text.split(' ').next().context("/proc/uptime")?.parse()?)
}

/// Returns the expiry time of the newest lease that the guard knows.
fn lease_expiry(host: &Host) -> anyhow::Result<f64> {
    let charge = std::fs::read_to_string(host.path("/run/jaco/guard/charge")?)?;
    let body: Value = serde_json::from_str(charge.lines().nth(1).context("no charge")?)?;
    body["lease_until"]["secs"].as_f64().context("no lease")
}
