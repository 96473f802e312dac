//! Changes a deployment repeatedly while all kinds of clients send requests to each node's ingress.

mod clients;

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use anyhow::{Context, ensure};

use crate::{JacodOptions, Lab};
use clients::PUBLISHED_PORT;
pub use clients::Requests;

/// Duration of the baseline measurement, during which nothing changes.
const BASELINE_PERIOD: Duration = Duration::from_secs(3);
/// Even the longest-lived client connection closes within this time.
const DRAIN_DELAY: Duration = Duration::from_secs(2);

const JACO: &str = "deployment: load\nroutes: [{domain: load.test, service: web, port: 8080, tls: off}]\n";

/// The deployment settings that the changes vary.
struct Release<'a> {
    lab: &'a Lab,
    dir: &'a Path,
    tag: &'static str,
    value: usize,
    replicas: usize,
}

impl Release<'_> {
    fn apply(&self) -> anyhow::Result<()> {
        let Release { tag, value, replicas, .. } = self;
        let compose = format!(
            "services: {{web: {{image: 'jaco.test/web:{tag}', pull_policy: never, command: [/server], volumes: ['./server:/server:ro'], \
             ports: ['{PUBLISHED_PORT}:8080'], stop_signal: SIGKILL, environment: {{VALUE: {value}}}, deploy: {{replicas: {replicas}, update_config: {{monitor: 1s}}}}}}}}"
        );
        std::fs::write(self.dir.join("compose.yml"), compose)?;
        self.lab.host(1).jaco_json(&["apply", &self.dir.display().to_string(), "--wait", "--timeout", "90s"]).map(drop)
    }

    /// Applies one of six kinds of change.
    fn change(&mut self, number: usize, daemon: &JacodOptions, paused_host: &AtomicUsize) -> anyhow::Result<()> {
        match number % 6 {
            0 => self.tag = if self.tag == "1" { "2" } else { "1" },
            1 => self.replicas = 5,
            2 => self.replicas = 2,
            3 => self.value += 1,
            4 => ensure!(Release { tag: "typo", ..*self }.apply().is_err(), "a bad tag was rolled out"),
            _ => return self.maintain_leader(daemon, paused_host),
        }
        self.apply()
    }

    /// Drains the leader's node and restarts its daemon, with an apply during the drain.
    #[allow(clippy::disallowed_methods)] // The clients need this time to close their connections.
    fn maintain_leader(&mut self, daemon: &JacodOptions, paused_host: &AtomicUsize) -> anyhow::Result<()> {
        let status = self.lab.host(1).jaco_json(&["cluster", "status"])?;
        let leader = self.lab.host_named(status["leader"].as_str().context("no leader")?)?;
        leader.jaco_json(&["node", "drain", leader.name(), "--no-wait"])?;
        (self.value, self.replicas) = (self.value + 1, 3);
        self.apply()?;
        leader.jaco_json(&["node", "drain", leader.name()])?;
        // The lab has no systemd to keep port 80 open, so pause the clients of this node.
        paused_host.store(leader.number(), SeqCst);
        std::thread::sleep(DRAIN_DELAY);
        leader.jacod().stop()?;
        leader.start_jacod(daemon)?;
        leader.jaco_json(&["node", "uncordon", leader.name()])?;
        self.apply().inspect(|()| paused_host.store(0, SeqCst))
    }
}

/// Applies this many changes to a cluster of all hosts. Returns the request statistics of a baseline period before the
/// changes, and of the changes themselves.
#[allow(clippy::disallowed_methods)] // The baseline is measured for a fixed time.
pub fn change_under_load(lab: &Lab, daemon: &JacodOptions, changes: usize) -> anyhow::Result<[Requests; 2]> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("jaco.yaml"), JACO)?;
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/../rollouts/server.rs");
    let mut compile = std::process::Command::new("rustc");
    ensure!(
        compile
            .args(["--edition=2024", "-Ctarget-feature=+crt-static", "-Cstrip=symbols", source, "--out-dir"])
            .arg(dir.path())
            .status()?
            .success()
    );
    lab.each(|host| host.docker(&["tag", "jaco.test/web:1", "jaco.test/web:2"]).map(drop))?;
    let mut release = Release { lab, dir: dir.path(), tag: "1", value: 0, replicas: 3 };
    release.apply()?;
    let baseline = clients::during(lab, |_| {
        std::thread::sleep(BASELINE_PERIOD);
        Ok(())
    })?;
    let busy = clients::during(lab, |paused_host| {
        (0..changes).try_for_each(|number| {
            release.change(number, daemon, paused_host).with_context(|| format!("change {number}"))
        })
    })?;
    lab.host(1).jaco_json(&["delete", "load", "--wait"]).map(|_| [baseline, busy])
}
