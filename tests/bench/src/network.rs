//! (l) Measures the network on hosts of the lab: mesh, firewall, names and published ports.
//!
//! Three hosts form a cluster; the fourth has only the firewall. The tools of the machine run in the network namespaces of containers.

pub(crate) mod calls;
mod firewall;
mod long_link;
mod mesh;
mod names;
mod ports;

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use jaco_e2e::{Project, WEB_IMAGE, eventually};
use jaco_lab::{Host, Process};
use serde_json::{Value, json};

use crate::report::{Bar, Figure, Measure, Report};
use crate::stats::{median, paired_ratio, quantile};
use crate::{Settings, hosts, say};

const JACO: &str = "deployment: bench
services:
  - {name: web, placement: global}
  - {name: listener, placement: hosts, hosts: [host1]}
  - {name: kernel, placement: hosts, hosts: [host1], keep_client_address: true}";

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = hosts::start_lab("(l) the network", 4, report)? else { return Ok(()) };
    hosts::form(&lab)?;
    lab.host(1).jaco_json(&["apply", &project(0)?.jaco(), "--wait"])?;
    let [first, second, third] = [1, 2, 3].map(|number| Container::of_service(lab.host(number), "web"));
    let web = [first?, second?, third?];
    let outcomes = [
        ("mesh", mesh::throughput(settings, report, &web[0], &web[1])),
        ("firewall", firewall::measure(settings, report, lab.host(4))),
        ("resolver", names::queries(settings, report, &web[0])),
        ("published ports", ports::measure(settings, report, lab.host(1), lab.host(4))),
        ("propagation", names::propagation(settings, report, &web)),
        ("restart", mesh::restart(settings, report, &web[0], &web[1])),
    ];
    for (name, outcome) in outcomes {
        outcome.unwrap_or_else(|error| report.fail(format!("(l) {name}"), format!("{error:#}")));
    }
    Ok(())
}

/// The measured deployment. Each version has an alias and a published port of its own.
fn project(version: u16) -> anyhow::Result<Project> {
    let (base, port) = (format!("image: '{WEB_IMAGE}', stop_grace_period: 0s"), port_of_version(version));
    let compose = format!(
        "services:
  web: {{{base}}}
  listener: {{{base}, ports: ['9001:5201', '9011:80']}}
  kernel: {{{base}, ports: ['9002:5201', '9012:80']}}
  changing: {{{base}, ports: ['{port}:8080'], networks: {{default: {{aliases: [version{version}]}}}}}}"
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
    fn of_service(host: &'a Host, service: &str) -> anyhow::Result<Self> {
        Self::inspect(host, &host.docker(&["ps", "--quiet", "--filter", &format!("label=jaco.service={service}")])?)
    }

    /// Starts a container that does not belong to the cluster.
    fn start(host: &'a Host, options: &str) -> anyhow::Result<Self> {
        Self::inspect(host, &shell(host, &format!("docker run --detach {options} {WEB_IMAGE}"))?)
    }

    fn inspect(host: &'a Host, id: &str) -> anyhow::Result<Self> {
        let format =
            "{{with .NetworkSettings}}{{.SandboxKey}} {{range .Networks}}{{.IPAddress}} {{.Gateway}}{{end}}{{end}}";
        let text = host.docker(&["inspect", "--format", format, id.trim()])?;
        let [namespace, address, gateway] = text.split_whitespace().collect::<Vec<_>>()[..] else {
            anyhow::bail!("no address in {text}")
        };
        Ok(Container { host, namespace: namespace.to_owned(), address: address.parse()?, gateway: gateway.parse()? })
    }

    /// The command line that runs a command in the container's network.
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

/// Starts a server, which ends when the result is dropped.
pub(crate) fn serve(host: &Host, command: &str) -> anyhow::Result<Process> {
    host.spawn(&["sh", "-c", &format!("exec {command}")])
}

/// Repeats a step that fails until its server listens.
pub(crate) fn when_ready<T>(mut step: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    eventually(Duration::from_secs(15), "the server answers", || step().map_err(|error| format!("{error:#}")))
}

/// Runs a client command of iperf3. Returns Gbit/s.
fn iperf(settings: &Settings, host: &Host, command: &str) -> anyhow::Result<f64> {
    let command = format!("{command} --json --connect-timeout 3000 --time {}", settings.seconds(2.0, 1.0).as_secs());
    when_ready(|| {
        let result: Value = serde_json::from_str(&shell(host, &command)?)?;
        Ok(result["end"]["sum_received"]["bits_per_second"].as_f64().with_context(|| result["error"].to_string())?
            / 1e9)
    })
}

/// Measures the candidates in turn, round after round. Returns the values of each candidate.
pub(crate) fn in_turn<C, V>(
    rounds: usize,
    candidates: &[C],
    mut measure: impl FnMut(&C) -> anyhow::Result<V>,
) -> anyhow::Result<Vec<Vec<V>>> {
    let mut values: Vec<Vec<V>> = candidates.iter().map(|_| Vec::new()).collect();
    for _ in 0..rounds {
        for (candidate, values) in candidates.iter().zip(&mut values) {
            values.push(measure(candidate)?);
        }
    }
    Ok(values)
}

pub(crate) fn comparison(
    name: &str,
    unit: &'static str,
    ours: &[f64],
    (peer, theirs): (&str, &[f64]),
    bar: Option<Bar>,
) -> Figure {
    let measure = |rounds: &[f64]| Measure::of(median(rounds)).numbers(json!({ "rounds": rounds }));
    let ratio = paired_ratio(ours, theirs);
    say(&format!("  {name}: {ratio:.2} x {peer}"));
    let floor = Some((peer.to_owned(), measure(theirs)));
    Figure {
        part: 'l',
        name: name.to_owned(),
        unit,
        ours: measure(ours),
        floor,
        ratio: Some(ratio),
        bar,
        note: String::new(),
    }
}

/// A figure for the quantile `share` of some durations.
fn duration(name: &str, rounds: &[Duration], share: f64, most_ms: f64) -> Figure {
    let times: Vec<f64> = rounds.iter().map(|took| took.as_secs_f64() * 1e3).collect();
    let ours =
        Measure::of(quantile(&times, share)).detail(format!("median {:.2}, {} rounds", median(&times), times.len()));
    Figure {
        part: 'l',
        name: name.to_owned(),
        unit: "ms",
        ours,
        floor: None,
        ratio: None,
        bar: Some(Bar::AtMost(most_ms)),
        note: String::new(),
    }
}
