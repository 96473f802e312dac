//! Runs a private Docker daemon for a benchmark, alongside the machine's own.
//!
//! A lab host would put the daemon in a different cgroup than the load generator and the compared servers, which would
//! skew their CPU shares.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Capability, WEB_IMAGE, WEB_IMAGE_CHANGES, announce, eventually, need, pack_web_image};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A real `dockerd` with its own data root, socket, containerd and default bridge. It does not modify the machine's
/// firewall. Without its own bridge, it would remove the bridge of the machine's Docker daemon.
pub(crate) struct Engine {
    dir: tempfile::TempDir,
    bridge: String,
    child: Option<Child>,
}

impl Engine {
    pub(crate) fn start() -> anyhow::Result<Engine> {
        let dir = tempfile::Builder::new().prefix("jaco-engine-").tempdir()?;
        let bridge = create_bridge(dir.path())?;
        let mut engine = Engine { dir, bridge, child: None };
        engine.boot()?;
        Ok(engine)
    }

    /// Returns the path of the Docker socket.
    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("docker.sock")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn boot(&mut self) -> anyhow::Result<()> {
        let log = std::fs::File::create(self.path("dockerd.log"))?;
        // Otherwise dockerd reads the machine's `daemon.json`, whose keys may conflict with the flags.
        std::fs::write(self.path("daemon.json"), "{}")?;
        let mut command = Command::new("dockerd");
        command
            .arg(format!("--config-file={}", self.path("daemon.json").display()))
            .arg(format!("--host=unix://{}", self.socket().display()))
            .arg(format!("--data-root={}", self.path("data").display()))
            .arg(format!("--exec-root={}", self.path("exec").display()))
            .arg(format!("--pidfile={}", self.path("dockerd.pid").display()))
            .arg(format!("--bridge={}", self.bridge))
            .args(["--iptables=false", "--ip6tables=false", "--log-level=warn"])
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        self.child = Some(command.spawn().context("cannot start dockerd")?);
        eventually(Duration::from_secs(60), "the private dockerd responds", || {
            self.try_docker(&["version"]).map(|_| ())
        })
        .with_context(|| self.log_tail())
    }

    /// Runs the `docker` CLI against this daemon and returns its output.
    pub(crate) fn docker(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.try_docker(arguments).map_err(|text| anyhow::anyhow!("docker {}: {text}", arguments.join(" ")))
    }

    fn try_docker(&self, arguments: &[&str]) -> Result<String, String> {
        let output = Command::new("timeout")
            .args(["--signal=KILL", "90", "docker"])
            .arg(format!("--host=unix://{}", self.socket().display()))
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .map_err(|error| error.to_string())?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
        }
    }

    /// Imports a root file system as an image.
    pub(crate) fn import(&self, tar: &Path, tag: &str, changes: &[&str]) -> anyhow::Result<()> {
        let mut arguments = vec!["import"];
        for change in changes {
            arguments.extend(["--change", change]);
        }
        let tar = tar.display().to_string();
        arguments.extend([tar.as_str(), tag]);
        self.docker(&arguments).map(|_| ())
    }

    /// Returns the names of all containers with a label, including stopped ones.
    pub(crate) fn containers(&self, label: &str) -> anyhow::Result<Vec<String>> {
        let filter = format!("label={label}");
        let output = self.docker(&["ps", "--all", "--no-trunc", "--filter", &filter, "--format", "{{.Names}}"])?;
        let mut names: Vec<String> = output.lines().map(str::to_owned).collect();
        names.sort();
        Ok(names)
    }

    /// Removes every container, network and volume.
    fn clear(&self) -> anyhow::Result<()> {
        for (list, remove) in [
            (&["ps", "--all", "--quiet"][..], &["rm", "--force", "--volumes"][..]),
            (&["network", "ls", "--quiet", "--filter", "type=custom"], &["network", "rm"]),
            (&["volume", "ls", "--quiet"], &["volume", "rm", "--force"]),
        ] {
            let found = self.docker(list)?;
            if !found.is_empty() {
                let mut arguments = remove.to_vec();
                arguments.extend(found.lines());
                // `jacod` also removes the networks of a deleted deployment, and may get there first.
                self.docker(&arguments)
                    .or_else(|error| if self.docker(list)?.is_empty() { Ok(String::new()) } else { Err(error) })?;
            }
        }
        Ok(())
    }

    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.path("dockerd.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("the dockerd log ends with:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        // Only stopping Docker would leave the bridges of user-defined networks behind.
        if let Err(error) = self.clear() {
            announce(&format!("cannot clean up the private dockerd: {error:#}"));
        }
        if let Some(mut child) = self.child.take() {
            let _ = kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGTERM);
            let _ = child.wait();
        }
        self.unmount();
        let _ = Command::new("ip").args(["link", "delete", &self.bridge]).output();
    }
}

impl Engine {
    /// Unmounts whatever a killed Docker daemon left mounted in its directory, so that the directory can be removed.
    fn unmount(&self) {
        let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
        let prefix = self.dir.path().display().to_string();
        for target in
            mounts.lines().filter_map(|line| line.split(' ').nth(1)).filter(|target| target.starts_with(&prefix))
        {
            let _ = Command::new("umount").args(["--lazy", target]).output();
        }
    }
}

/// Fails unless this machine can run Docker and build the web image.
pub(crate) fn require_docker() -> anyhow::Result<()> {
    need(&[Capability::Docker, Capability::Busybox])
}

/// Builds [`WEB_IMAGE`] on this Docker daemon.
pub(crate) fn build_web_image(engine: &Engine) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    engine.import(&pack_web_image(dir.path())?, WEB_IMAGE, WEB_IMAGE_CHANGES)
}

/// Creates the bridge for one Docker daemon. It is named after the daemon's directory, and uses the first free subnet
/// of 10.255.0.0/16.
fn create_bridge(dir: &Path) -> anyhow::Result<String> {
    let unique = dir.file_name().and_then(|name| name.to_str()).and_then(|name| name.rsplit('-').next());
    let name = format!("jt-{}", unique.context("the Docker directory has no name")?);
    run_ip(&["link", "add", "name", &name, "type", "bridge"])?;
    let addresses = run_ip(&["-4", "-oneline", "address", "show"])?;
    let free = (0..=255).find(|number| !addresses.contains(&format!("10.255.{number}.")));
    let number = free.context("no free subnet for the Docker bridge")?;
    run_ip(&["address", "add", &format!("10.255.{number}.1/24"), "dev", &name])?;
    run_ip(&["link", "set", &name, "up"])?;
    Ok(name)
}

fn run_ip(arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("ip").args(arguments).output().context("ip")?;
    ensure!(output.status.success(), "ip {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
