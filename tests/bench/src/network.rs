//! (l) Measures the network on lab hosts: the mesh, the firewall, DNS and published ports.
//!
//! Three hosts form a cluster. The fourth is the client for published ports, and runs only the firewall. The machine's
//! own tools are run inside the containers' network namespaces.

mod cable;
pub(crate) mod calls;
mod delayed_link;
mod dns;
mod firewall;
mod mesh;
mod ports;
mod queries;

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use jaco_lab::{Host, Lab, Process, Project, WEB_IMAGE, eventually};
use jaco_types::label;
use serde_json::Value;

use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{median, quantile};
use crate::{Settings, engine_api, hosts};

/// The measurements that can run individually, in execution order.
pub(crate) const MEASUREMENTS: &[&str] = &["mesh", "resolver", "ports", "propagation", "restart", "cable", "firewall"];

const JACO: &str = "deployment: bench
services:
  - {name: web, placement: global}
  - {name: listener, placement: hosts, hosts: [host1], keep_client_address: false}
  - {name: kernel, placement: hosts, hosts: [host1], keep_client_address: true}";

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let wants_any = |names: &[&str]| names.iter().any(|name| settings.wants(name));
    let has_cluster = MEASUREMENTS.iter().any(|name| *name != "firewall" && settings.wants(name));
    let nodes = if has_cluster { 3 } else { 0 };
    let count = nodes + usize::from(wants_any(&["ports", "firewall"]));
    let Some(lab) = hosts::start_lab("(l) the network", count, report)? else { return Ok(()) };
    if has_cluster {
        hosts::form(&lab)?;
        let project = if wants_any(&["ports", "propagation"]) { project(0)? } else { web_only_project()? };
        lab.host(1).jaco_json(&["apply", &project.jaco(), "--wait"])?;
    }
    for name in MEASUREMENTS.iter().filter(|name| settings.wants(name)) {
        if let Err(error) = measure(name, settings, report, &lab) {
            report.fail(format!("(l) {name}"), format!("{error:#}"));
        }
    }
    Ok(())
}

fn measure(name: &str, settings: &Settings, report: &mut Report, lab: &Lab) -> anyhow::Result<()> {
    let web = |number: usize| Container::of_service(lab.host(number), "web");
    let outside = lab.host(lab.hosts().len());
    match name {
        "mesh" => mesh::throughput(settings, report, &web(1)?, &web(2)?),
        "resolver" => dns::queries(settings, report, &web(1)?),
        "ports" => ports::measure(settings, report, lab.host(1), outside),
        "propagation" => dns::propagation(settings, report, &[web(1)?, web(2)?, web(3)?]),
        "restart" => mesh::restart(settings, report, &web(1)?, &web(2)?),
        "cable" => cable::measure(settings, report, lab),
        "firewall" => firewall::measure(settings, report, outside),
        _ => anyhow::bail!("unknown measurement"),
    }
}

/// Returns the deployment for measurements without published ports.
fn web_only_project() -> anyhow::Result<Project> {
    let compose = format!("services: {{web: {{image: '{WEB_IMAGE}', stop_grace_period: 0s}}}}");
    Project::new("deployment: bench\nservices: [{name: web, placement: global}]", &compose)
}

/// Returns the measured deployment. Each version has its own alias and published port.
///
/// A new alias requires a new container. Its health verification is not measured, so it is kept short.
fn project(version: u16) -> anyhow::Result<Project> {
    let (base, port) = (format!("image: '{WEB_IMAGE}', stop_grace_period: 0s"), port_of_version(version));
    let compose = format!(
        "services:
  web: {{{base}}}
  listener: {{{base}, ports: ['9001:5201', '9011:80']}}
  kernel: {{{base}, ports: ['9002:5201', '9012:80']}}
  changing: {{{base}, deploy: {{update_config: {{monitor: 1s}}}}, ports: ['{port}:8080'], \
             networks: {{default: {{aliases: [version{version}]}}}}}}"
    );
    Project::new(JACO, &compose)
}

fn port_of_version(version: u16) -> u16 {
    9100 + version
}

/// A container with one network.
#[derive(Clone)]
struct Container<'a> {
    host: &'a Host,
    namespace: String,
    address: Ipv4Addr,
    gateway: Ipv4Addr,
}

impl<'a> Container<'a> {
    /// Returns the only container of a service on a host.
    fn of_service(host: &'a Host, service: &str) -> anyhow::Result<Self> {
        let mut running = engine_api::list(host, "/containers/json")?;
        running.retain(|container| container["Labels"][label::SERVICE] == service);
        let [container] = running.as_slice() else {
            anyhow::bail!("{} runs {} containers of {service}", host.name(), running.len())
        };
        Self::inspect(host, container["Id"].as_str().unwrap_or_default())
    }

    /// Starts a container that does not belong to the cluster.
    fn start(host: &'a Host, options: &str) -> anyhow::Result<Self> {
        Self::inspect(host, &shell(host, &format!("docker run --detach {options} {WEB_IMAGE}"))?)
    }

    fn inspect(host: &'a Host, id: &str) -> anyhow::Result<Self> {
        let container = engine_api::get(host, &format!("/containers/{}/json", id.trim()))?;
        let settings = &container["NetworkSettings"];
        let network = settings["Networks"].as_object().and_then(|networks| networks.values().next());
        let address = |key: &str| {
            let found = network.and_then(|network| network[key].as_str()?.parse::<Ipv4Addr>().ok());
            found.with_context(|| format!("no {key} in {settings}"))
        };
        let namespace = settings["SandboxKey"].as_str().unwrap_or_default().to_owned();
        Ok(Container { host, namespace, address: address("IPAddress")?, gateway: address("Gateway")? })
    }

    /// Returns a command line that runs `command` in the container's network namespace.
    fn enter(&self, command: &str) -> String {
        format!("nsenter --net={} {command}", self.namespace)
    }

    fn inside<T: Send>(&self, work: impl FnOnce() -> std::io::Result<T> + Send) -> anyhow::Result<T> {
        Ok(self.host.inside_container(&self.namespace, work)??)
    }
}

pub(crate) fn shell(host: &Host, script: &str) -> anyhow::Result<String> {
    host.run(&["sh", "-ec", script])?.ok()
}

/// Starts a server, which is stopped when the result is dropped.
pub(crate) fn serve(host: &Host, command: &str) -> anyhow::Result<Process> {
    host.spawn(&["sh", "-c", &format!("exec {command}")])
}

/// Retries a step that fails until its server is listening.
pub(crate) fn when_ready<T>(mut step: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually(Duration::from_secs(15), "the server responds", || step().map_err(|error| format!("{error:#}")))
}

/// Runs an iperf3 client command. Returns the throughput in Gbit/s.
fn iperf(settings: &Settings, host: &Host, command: &str) -> anyhow::Result<f64> {
    let command = format!("{command} --json --connect-timeout 3000 --time {}", settings.seconds(2.0, 1.0).as_secs());
    when_ready(|| {
        let result: Value = serde_json::from_str(&shell(host, &command)?)?;
        Ok(result["end"]["sum_received"]["bits_per_second"].as_f64().with_context(|| result["error"].to_string())?
            / 1e9)
    })
}

/// Returns the result for the quantile `share` of some durations.
fn duration(name: &str, rounds: &[Duration], share: f64, max_ms: f64) -> Figure {
    let times: Vec<f64> = rounds.iter().map(|took| took.as_secs_f64() * 1e3).collect();
    let ours =
        Measure::of(quantile(&times, share)).detail(format!("median {:.2}, {} rounds", median(&times), times.len()));
    Figure {
        part: 'l',
        name: name.to_owned(),
        unit: "ms",
        ours,
        baseline: None,
        ratio: None,
        threshold: Some(Threshold::AtMost(max_ms)),
        note: String::new(),
    }
}
