//! Runs one Nomad agent on loopback, with its containers on the given Docker daemon.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{WEB_IMAGE, eventually};

use crate::node::free_addresses;
use crate::process::Process;

pub(super) const NOMAD: &str = "/var/cache/jaco-lab/nomad/bin/nomad";

pub(super) struct Nomad {
    http: SocketAddr,
    _agent: Process,
    // Must be the last field, so that the agent exits before its directory is removed.
    dir: tempfile::TempDir,
}

impl Nomad {
    /// Starts an agent that contacts no cloud or other service. It collects no container metrics, which would compete
    /// with the browser for CPU.
    pub(super) fn start(engine_socket: &Path) -> anyhow::Result<Nomad> {
        let dir = tempfile::Builder::new().prefix("nomad-").tempdir()?;
        let [http, rpc, serf] = free_addresses()?;
        let ports = serde_json::json!({ "http": http.port(), "rpc": rpc.port(), "serf": serf.port() });
        let docker = serde_json::json!({
            "endpoint": format!("unix://{}", engine_socket.display()),
            "disable_log_collection": true,
            "gc": { "image": false },
        });
        let options = serde_json::json!({
            "driver.allowlist": "docker",
            "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean,consul,vault",
        });
        let config = serde_json::json!({
            "ports": ports,
            "disable_update_check": true,
            "consul": { "auto_advertise": false, "server_auto_join": false, "client_auto_join": false },
            "telemetry": { "collection_interval": "1h", "in_memory_collection_interval": "1h", "in_memory_retention_period": "2h" },
            "client": { "cpu_total_compute": 10_000, "gc_max_allocs": 1000, "options": options },
            "plugin": [{ "docker": { "config": docker } }],
        });
        let path = dir.path().join("agent.json");
        std::fs::write(&path, config.to_string())?;
        let mut command = Command::new(NOMAD);
        command.args(["agent", "-dev", "-log-level", "warn", "-config"]).arg(path);
        let nomad = Nomad { http, _agent: Process::start(command, &dir.path().join("agent.log"))?, dir };
        eventually(Duration::from_secs(60), "Nomad's node is ready", || match nomad.cli(&["node", "status"]) {
            Ok(nodes) if nodes.contains("ready") => Ok(()),
            other => Err(format!("{other:?} {:?}", std::fs::read_to_string(nomad.dir.path().join("agent.log")))),
        })?;
        Ok(nomad)
    }

    pub(super) fn url(&self) -> String {
        format!("http://{}", self.http)
    }

    /// Runs a job, and waits until all its containers are running.
    pub(super) fn run_job(&self, name: &str, count: u32) -> anyhow::Result<()> {
        let task = serde_json::json!({
            "Name": "web",
            "Driver": "docker",
            "Config": { "image": WEB_IMAGE, "network_mode": "none" },
            "Resources": { "CPU": 10, "MemoryMB": 16 },
            "LogConfig": { "Disabled": true },
        });
        let update = serde_json::json!({ "MaxParallel": count, "MinHealthyTime": 1_000_000_000 });
        let group = serde_json::json!({
            "Name": "web", "Count": count, "Tasks": [task], "Update": update, "EphemeralDisk": { "SizeMB": 101 },
        });
        let path = self.dir.path().join("job.json");
        std::fs::write(&path, serde_json::json!({ "Job": { "ID": name, "TaskGroups": [group] } }).to_string())?;
        self.cli(&["job", "run", "-json", &path.display().to_string()]).map(drop)
    }

    fn cli(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new(NOMAD).args(arguments).env("NOMAD_ADDR", self.url()).output()?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        ensure!(output.status.success(), "nomad {arguments:?}: {text}");
        Ok(text)
    }
}
