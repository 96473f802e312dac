//! Controls a host's Docker daemon, which uses the default paths.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;

use super::{Host, lock};
use crate::agent::{ENGINE_BIN_LINK, engine_arguments};
use crate::eventually;
use crate::namespace::inside_namespace;
use crate::process::{Process, read_lossy};

/// The directory into which `.ci/install` unpacks the binaries from Debian sid.
pub const NEWEST_BIN_DIR: &str = "/var/cache/jaco-lab/sid";

/// How long to wait for Docker to respond.
const START_TIMEOUT: Duration = Duration::from_secs(60);

impl Host {
    /// Waits until Docker responds, runs the `docker` CLI on the host, and returns its output.
    ///
    /// # Errors
    /// Fails if the command exits with a nonzero code.
    pub fn docker(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.wait_for_docker(START_TIMEOUT)?;
        let mut command = vec!["docker"];
        command.extend(arguments);
        let output = self.run(&command)?.ok();
        output
            .map(|text| text.trim().to_owned())
            .with_context(|| format!("docker {} on {}", arguments.join(" "), self.name()))
    }

    /// Waits until the Docker daemon responds.
    pub fn wait_for_docker(&self, timeout: Duration) -> anyhow::Result<()> {
        ensure!(self.spec.docker, "{} has no Docker daemon; see LabOptions::docker", self.name());
        eventually(timeout, &format!("Docker on {} responds", self.name()), || {
            self.ping().map_err(|error| format!("{error:#}"))
        })
        .with_context(|| read_lossy(&self.log_dir().join("dockerd.log")))
    }

    /// Pings the Docker daemon from outside the host, which avoids starting a client process.
    fn ping(&self) -> anyhow::Result<()> {
        let mut stream = UnixStream::connect(self.path("/run/docker.sock")?)?;
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(b"GET /_ping HTTP/1.0\r\nHost: docker\r\n\r\n")?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        ensure!(response.contains(" 200 "), "{response}");
        Ok(())
    }

    /// Returns whether the host has a `dockerd` process. Starts nothing on the host, which may be out of memory.
    pub fn has_engine_process(&self) -> bool {
        let processes = self.path("/proc").ok().and_then(|dir| std::fs::read_dir(dir).ok());
        processes.into_iter().flatten().flatten().any(|process| read_lossy(&process.path().join("comm")) == "dockerd\n")
    }

    /// Starts Docker again after it was stopped or killed, without waiting for it.
    pub fn start_docker(&self) -> anyhow::Result<()> {
        self.ensure_not_frozen()?;
        let arguments = engine_arguments(&self.spec);
        let mut command = vec!["env"];
        command.extend(arguments.iter().map(String::as_str));
        let mut process = Process::start(self.enter(&command), "dockerd", self.log_dir().join("dockerd.log"))?;
        process.detach();
        lock(&self.helpers).push(process);
        Ok(())
    }

    /// Replaces Docker with the version in [`NEWEST_BIN_DIR`], keeping its data. Running containers stop.
    pub fn upgrade_docker(&self) -> anyhow::Result<()> {
        self.wait_for_docker(START_TIMEOUT)?;
        self.stop_docker()?;
        self.run(&["ln", "-sfn", NEWEST_BIN_DIR, ENGINE_BIN_LINK])?.ok()?;
        self.start_docker()?;
        self.wait_for_docker(START_TIMEOUT)
    }

    /// Runs `work` on a thread in a container's network namespace. `namespace` is the container's `SandboxKey`.
    pub fn inside_container<T: Send>(&self, namespace: &str, work: impl FnOnce() -> T + Send) -> anyhow::Result<T> {
        // `/var/run` is a symlink that would resolve outside the host.
        inside_namespace(&self.path(namespace.trim_start_matches("/var"))?, work)
    }

    /// Stops Docker gracefully and waits for it to exit.
    pub fn stop_docker(&self) -> anyhow::Result<()> {
        self.terminate_docker(Signal::TERM)
    }

    /// Kills Docker with SIGKILL. The container shims keep running, but its containerd exits.
    pub fn kill_docker(&self) -> anyhow::Result<()> {
        self.terminate_docker(Signal::KILL)
    }

    fn terminate_docker(&self, signal: Signal) -> anyhow::Result<()> {
        let number = if signal == Signal::KILL { "-KILL" } else { "-TERM" };
        // Its containerd exits a moment later, and a new Docker daemon must not connect to the old one.
        let script = "engine=$(cat /run/docker.pid); containerd=$(cat /run/docker/containerd/containerd.pid || true)\n\
                      kill $0 $engine\n\
                      while [ -d /proc/$engine ] || [ -n \"$containerd\" -a -d /proc/$containerd ]; do sleep 0.05; done\n\
                      rm -f /run/docker.pid";
        self.run(&["sh", "-c", script, number])?.ok().map(|_| ()).context("cannot stop Docker")
    }

    /// Loads images from a `docker save` archive.
    pub fn load_image(&self, tar: &Path) -> anyhow::Result<()> {
        self.with_file(tar, |inside| self.docker(&["load", "--quiet", "--input", inside]).map(|_| ()))
    }

    /// Imports a root file system as an image. `changes` are Dockerfile instructions.
    pub fn import_image(&self, tar: &Path, tag: &str, changes: &[&str]) -> anyhow::Result<()> {
        self.with_file(tar, |inside| {
            let mut arguments = vec!["import"];
            for change in changes {
                arguments.extend(["--change", change]);
            }
            arguments.extend([inside, tag]);
            self.docker(&arguments).map(|_| ())
        })
    }

    /// Runs `work` with a copy of the file that the host can read, because some of the machine's directories are not
    /// visible on a host.
    fn with_file(&self, file: &Path, work: impl FnOnce(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let copy = self.dir.path().join("image.tar");
        std::fs::copy(file, &copy).with_context(|| file.display().to_string())?;
        let result = work(&copy.display().to_string());
        let _ = std::fs::remove_file(&copy);
        result
    }
}
