//! Runs a single-node cluster on a one-host lab, and reads its state for tests.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{
    Capability, Host, JacodOptions, Lab, LabOptions, Project, Reply, Shared, Traffic, eventually, get, lab_name, need,
    try_get,
};
use serde_json::Value;

use super::cluster::expect_error;
use super::hosts::shell;
use super::workload::apply;

/// The ingress address, reachable only from [`Host::inside`]. Unlike port 80, which a service may share, this port is reserved.
pub(crate) const INGRESS: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 8000));
/// The address of `/metrics` and `/ready`, also reachable only from [`Host::inside`].
pub(crate) const METRICS_ADDRESS: SocketAddr = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, 7002));

const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A `jacod` that is the only node of its cluster. By default, its host runs Docker with live restore.
pub(crate) struct Node<const HAS_DOCKER: bool = true> {
    lab: Lab,
}

/// A node that starts faster, for cases that need no containers.
pub(crate) type NodeWithoutDocker = Node<false>;

pub(crate) fn daemon_options() -> JacodOptions {
    JacodOptions::default()
        .set("hostname", "node-a")
        .set("http_addr", &INGRESS.to_string())
        .set("log_level", "debug")
        .set("default_monitor", "1s")
}

/// Returns options for a lab that a case starts alongside its suite's lab.
pub(crate) fn extra_lab(hosts: usize) -> LabOptions {
    LabOptions { name: format!("{}-extra", lab_name()), hosts, docker: false, ..LabOptions::default() }
}

/// Starts a daemon, and waits until its socket responds.
pub(crate) fn start_daemon(host: &Host, options: &JacodOptions) -> anyhow::Result<()> {
    host.spawn_jacod(options)?.wait_until_up(START_TIMEOUT)
}

/// Starts a daemon and makes it the first node of a cluster.
pub(crate) fn start_cluster(host: &Host) -> anyhow::Result<()> {
    start_daemon(host, &daemon_options())?;
    host.jaco_json(&["cluster", "init", "--no-systemd-enable"]).map(drop).with_context(|| host.jacod().log_tail(30))
}

impl<const HAS_DOCKER: bool> Shared for Node<HAS_DOCKER> {
    fn start() -> anyhow::Result<Self> {
        let docker_args = vec!["--live-restore".to_owned()];
        let node = Self::start_lab(LabOptions { hosts: 1, docker_args, ..LabOptions::default() })?;
        start_cluster(node.host())?;
        Ok(node)
    }

    fn diagnostics(&self) -> String {
        let state = shell(self.host(), "exec 2>&1; jaco status || true; docker ps --all || true");
        format!("{}\n{}", self.host().jacod().log_tail(40), state.unwrap_or_else(|error| format!("{error:#}")))
    }

    /// Also fails if the daemon has exited or logged a panic.
    fn clear(&mut self) -> anyhow::Result<()> {
        let (host, daemon) = (self.host(), self.host().jacod());
        // A failed case may leave Docker or the daemon stopped, which must not fail the next case.
        if HAS_DOCKER && !host.has_engine_process() {
            self.start_docker()?;
        }
        let exit_log = (!daemon.is_running()).then(|| daemon.log_tail(20));
        if exit_log.is_some() {
            self.start_daemon()?;
        }
        let wait: &[&str] = if HAS_DOCKER { &["--wait", "--timeout", "60s"] } else { &[] };
        for name in self.deployments()? {
            self.run(&[&["delete", &name], wait].concat())?;
        }
        if HAS_DOCKER {
            let left = self.containers()?;
            ensure!(left.is_empty(), "containers of deleted deployments: {left:?}");
            let script = "docker ps --all --quiet | xargs -r docker rm --force --volumes\n\
                          docker network prune --force\n\
                          docker volume ls --quiet | xargs -r docker volume rm --force";
            shell(host, script)?;
        }
        ensure!(exit_log.is_none(), "the daemon ended: {}", exit_log.unwrap_or_default());
        ensure!(!daemon.logs().contains("panicked"), "a panic: {}", daemon.log_tail(50));
        Ok(())
    }
}

impl<const HAS_DOCKER: bool> Node<HAS_DOCKER> {
    fn start_lab(options: LabOptions) -> anyhow::Result<Self> {
        need(if HAS_DOCKER { &[Capability::Docker, Capability::Busybox] } else { &[] })?;
        let lab = Lab::start(LabOptions { docker: HAS_DOCKER, ..options })?;
        if HAS_DOCKER {
            lab.build_web_image()?;
        }
        Ok(Node { lab })
    }

    /// Runs a case on a new lab, for options that differ from those of its suite. The case starts the daemon.
    pub(crate) fn with_lab(
        options: LabOptions,
        case: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut node = Self::start_lab(options)?;
        case(&mut node).with_context(|| node.diagnostics())
    }

    pub(crate) fn host(&self) -> &Host {
        self.lab.host(1)
    }

    pub(crate) fn start_daemon(&self) -> anyhow::Result<()> {
        start_daemon(self.host(), &daemon_options())
    }

    /// Starts Docker after a stop or a kill, and waits until it responds.
    pub(crate) fn start_docker(&self) -> anyhow::Result<()> {
        self.host().start_docker()?;
        self.host().wait_for_docker(Duration::from_secs(60))
    }

    /// Runs `jaco`, which must succeed, and returns its standard output.
    pub(crate) fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        self.host().jaco(arguments)?.ok().with_context(|| format!("jaco {}", arguments.join(" ")))
    }

    pub(crate) fn json(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        self.host().jaco_json(arguments)
    }

    /// Runs `jaco` and checks that it fails with this exit code and error code. Returns the error object from
    /// `-o json`.
    pub(crate) fn expect_error(&self, arguments: &[&str], exit: i32, code: &str) -> anyhow::Result<Value> {
        let error = expect_error(self.host(), arguments, exit, &[code])?;
        ensure!(error["exit_code"] == exit, "exit_code {exit} expected in the object; {error}");
        Ok(error)
    }

    /// Returns the names of all deployments.
    pub(crate) fn deployments(&self) -> anyhow::Result<Vec<String>> {
        let list = self.json(&["get", "deployments"])?;
        let names = list.as_array().into_iter().flatten().filter_map(|deployment| deployment["name"].as_str());
        Ok(names.map(str::to_owned).collect())
    }

    /// Returns the cluster ID.
    pub(crate) fn cluster_id(&self) -> anyhow::Result<String> {
        let status = self.json(&["cluster", "status"])?;
        Ok(status["cluster_id"].as_str().context("no cluster id")?.to_owned())
    }

    /// Applies a project, waits until it is running, and returns the JSON output.
    pub(crate) fn apply(&self, project: &Project) -> anyhow::Result<Value> {
        apply(self.host(), project)
    }

    /// Returns the details of a replica.
    pub(crate) fn replica(&self, id: &str) -> anyhow::Result<Value> {
        self.json(&["get", "replica", id])
    }

    /// Waits until a replica satisfies the condition, and returns it.
    pub(crate) fn wait_for_replica(
        &self,
        id: &str,
        what: &str,
        wanted: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        eventually(Duration::from_secs(40), &format!("replica {id} {what}"), || {
            let replica = self.replica(id).map_err(|error| format!("{error:#}"))?;
            if wanted(&replica) { Ok(replica) } else { Err(replica.to_string()) }
        })
    }

    /// Sends a request to the ingress.
    pub(crate) fn get(&self, domain: &str, path: &str) -> anyhow::Result<Reply> {
        self.host().inside(|| get(INGRESS, domain, path))?
    }

    /// Retries a request to the ingress until the response has this status.
    pub(crate) fn wait_for_status(&self, domain: &str, path: &str, status: u16) -> anyhow::Result<Reply> {
        let what = format!("{status} from {domain}{path}");
        self.host().inside(|| eventually(Duration::from_secs(30), &what, || try_get(INGRESS, domain, path, status)))?
    }

    /// Starts clients that send requests to the ingress in the background.
    pub(crate) fn traffic(&self, clients: usize, domain: &str, path: &str) -> anyhow::Result<Traffic> {
        self.host().inside(|| Traffic::start(clients, INGRESS, domain, path))
    }

    /// Returns the names of this cluster's containers, including stopped ones.
    pub(crate) fn containers(&self) -> anyhow::Result<Vec<String>> {
        self.list(&["ps", "--all", "--format", "{{.Names}}"])
    }

    /// Returns the names of this cluster's Docker networks.
    pub(crate) fn networks(&self) -> anyhow::Result<Vec<String>> {
        self.list(&["network", "ls", "--format", "{{.Name}}"])
    }

    /// Runs a Docker list command, filtered by this cluster's label, and returns the sorted lines.
    fn list(&self, command: &[&str]) -> anyhow::Result<Vec<String>> {
        let filter = format!("--filter=label=jaco.cluster_id={}", self.cluster_id()?);
        let output = self.host().docker(&[command, &[&filter]].concat())?;
        let mut names = Vec::from_iter(output.lines().map(str::to_owned));
        names.sort();
        Ok(names)
    }

    /// Returns a container field, selected by a `docker inspect` template.
    pub(crate) fn inspect(&self, name: &str, template: &str) -> anyhow::Result<String> {
        self.host().docker(&["inspect", "--type", "container", "--format", template, name])
    }

    /// Returns the Docker ID of the named container.
    pub(crate) fn container_id(&self, name: &str) -> anyhow::Result<String> {
        let id = self.inspect(name, "{{.Id}}")?;
        ensure!(!id.is_empty(), "container {name} has no id");
        Ok(id)
    }

    /// Returns the Docker IDs of these containers.
    pub(crate) fn container_ids(&self, names: &[&str]) -> anyhow::Result<Vec<String>> {
        names.iter().map(|name| self.container_id(name)).collect()
    }

    /// Runs a command in a container with `docker exec`, and returns its output.
    pub(crate) fn exec(&self, name: &str, command: &[&str]) -> anyhow::Result<String> {
        self.host().docker(&[&["exec", name], command].concat())
    }
}
