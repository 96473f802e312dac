//! Runs the release build of `jacod` as a user would, in its own directory.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, bail};
use jaco_client::{Client, Endpoint};
use jaco_lab::{binary_path, eventually, run_command};
use serde_json::Value;

use crate::process::Process;

/// A single-node cluster. It does not use the default address pool, so that none of its traffic reaches the bridges of
/// other tests on this machine.
pub(crate) struct Node {
    process: Process,
    http: SocketAddr,
    pub(crate) https: SocketAddr,
    // Must be the last field, so that the daemon exits before its directory is removed.
    dir: tempfile::TempDir,
}

impl Node {
    /// Starts the daemon and initializes a cluster. Uses the default settings, except those that two daemons on one
    /// machine cannot share.
    pub(crate) fn start(engine_socket: &Path) -> anyhow::Result<Node> {
        let dir = tempfile::Builder::new().prefix("node-").tempdir()?;
        let ports = free_addresses::<5>()?;
        let [listen, cluster, http, https, metrics] = ports;
        let path = |name: &str| dir.path().join(name);
        let config = format!(
            "data_dir: {}\nunix_socket: {}\ndocker_socket: {}\nhostname: bench-node\nlisten_addr: {listen}\n\
             cluster_addr: {cluster}\nhttp_addr: {http}\nhttps_addr: {https}\nmetrics_addr: {metrics}\nipam_pool: 10.199.0.0/16\n",
            path("data").display(),
            path("jaco.sock").display(),
            engine_socket.display(),
        );
        std::fs::write(path("jacod.yaml"), config)?;
        let process = start_daemon(&binary_path("jacod"), dir.path())?;
        let mut node = Node { process, http, https, dir };
        node.wait_until_up()?;
        node.jaco(&["cluster", "init", "--no-systemd-enable"])?;
        Ok(node)
    }

    /// Stops the daemon and its data plane, and starts this `jacod` binary on the same data directory.
    pub(crate) fn restart_as(&mut self, jacod: &Path) -> anyhow::Result<()> {
        self.process.stop();
        self.process = start_daemon(jacod, self.dir.path())?;
        self.wait_until_up()
    }

    /// Restarts the daemon with one more line in its configuration.
    pub(crate) fn restart_with(&mut self, line: &str) -> anyhow::Result<()> {
        let path = self.dir.path().join("jacod.yaml");
        std::fs::write(&path, format!("{}{line}\n", std::fs::read_to_string(&path)?))?;
        self.restart_as(&binary_path("jacod"))
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    fn wait_until_up(&mut self) -> anyhow::Result<()> {
        let responded = eventually(Duration::from_secs(20), "jacod responds", || {
            self.jaco(&["cluster", "status"]).map_err(|error| format!("{error:#}"))
        });
        if let Err(error) = responded {
            let ended = if self.process.has_exited() { "it exited" } else { "it is running" };
            bail!("{error:#}; {ended}; {}", self.log_tail());
        }
        Ok(())
    }

    /// Starts the daemon without Docker, for measurements that need no containers.
    pub(crate) fn start_without_engine() -> anyhow::Result<Node> {
        Node::start(Path::new("/nonexistent/docker.sock"))
    }

    /// Builds a `jaco` command for this daemon, without starting it.
    pub(crate) fn jaco_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary_path("jaco"));
        command.arg("--socket").arg(self.socket()).args(arguments).stdin(Stdio::null());
        command
    }

    /// Runs `jaco`, which must succeed within two minutes, and returns its standard output.
    pub(crate) fn jaco(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let what = format!("jaco {}", arguments.join(" "));
        run_command(self.jaco_command(arguments), &what, Duration::from_secs(120))?.ok().context(what)
    }

    pub(crate) fn jaco_json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.jaco(&[&["-o", "json"], arguments].concat())?)?)
    }

    /// Opens a new connection to the daemon.
    pub(crate) async fn client(&self) -> anyhow::Result<Client> {
        Client::connect(Endpoint::Socket(self.socket())).await.map_err(|error| anyhow::anyhow!("{}", error.message))
    }

    /// Returns the HTTP address of the ingress.
    pub(crate) fn http(&self) -> SocketAddr {
        self.http
    }

    /// Returns the daemon's PID.
    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Writes a project to the node's directory. Returns the path of its `jaco.yaml`.
    pub(crate) fn project(&self, jaco_yaml: &str, compose_yaml: &str) -> anyhow::Result<String> {
        let dir = self.dir.path().join("project");
        std::fs::create_dir_all(&dir)?;
        std::fs::write(dir.join("compose.yaml"), compose_yaml)?;
        std::fs::write(dir.join("jaco.yaml"), jaco_yaml)?;
        Ok(dir.join("jaco.yaml").display().to_string())
    }

    /// Returns the index of the last entry in the replicated log.
    pub(crate) fn raft_index(&self) -> anyhow::Result<u64> {
        let status = self.jaco_json(&["cluster", "status"])?;
        status["raft_index"].as_u64().with_context(|| format!("no raft_index in {status}"))
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.dir.path().join("jaco.sock")
    }

    fn log_tail(&self) -> String {
        let text = std::fs::read_to_string(self.dir.path().join("jacod.log")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(10).collect();
        format!("jacod's log ends with: {}", lines.into_iter().rev().collect::<Vec<_>>().join(" | "))
    }
}

fn start_daemon(jacod: &Path, dir: &Path) -> anyhow::Result<Process> {
    let mut command = Command::new(jacod);
    command.arg("--config").arg(dir.join("jacod.yaml")).env_remove("JACO_LOG");
    Process::start(command, &dir.join("jacod.log"))
}

/// Returns loopback addresses that were free a moment ago.
pub(crate) fn free_addresses<const COUNT: usize>() -> anyhow::Result<[SocketAddr; COUNT]> {
    let listeners = (0..COUNT).map(|_| TcpListener::bind(("127.0.0.1", 0))).collect::<Result<Vec<_>, _>>()?;
    let addresses = listeners.iter().map(TcpListener::local_addr).collect::<Result<Vec<_>, _>>()?;
    addresses.try_into().map_err(|_| anyhow::anyhow!("no free ports"))
}
