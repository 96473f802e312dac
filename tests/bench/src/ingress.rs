//! (c) Measures the ingress of a real daemon, compared with nginx, haproxy, a minimal proxy built on the same HTTP
//! library, and direct requests to the upstream.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use jaco_lab::{eventually, try_get};
use serde_json::{Value, json};

use crate::engine::{Engine, require_docker};
use crate::image::{RESPONSE_BYTES, UPSTREAM_IMAGE, UPSTREAM_PORT};
use crate::node::{Node, free_addresses};
use crate::process::{cpu_seconds, with_children};
use crate::report::{Measure, Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, rounds_for};
use crate::stats::{Load, micros};
use crate::{Settings, image, peers};

/// The maximum CPU time per request, relative to nginx.
const THRESHOLD: Threshold = Threshold::RatioAtMost(1.0);
const CONNECTIONS: &str = "64";
const DOMAIN: &str = "localhost";
const NOTE: &str = "the ingress of a jacod release build with a route to the upstream container; wrk with 2 threads and 64 \
                    keep-alive connections, 256-byte responses; the order rotates; ratios are medians of per-round ratios; \
                    the load generator and the upstream share the cores with the measured proxy";

/// The result of one run of wrk.
pub(crate) struct Sample {
    pub(crate) load: Load,
    /// The proxy's CPU time per request, in microseconds. It varies less than the request rate, which also depends on
    /// how the kernel shares the cores between wrk, the proxy and the upstream.
    pub(crate) cpu_micros: f64,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() {
        report.skip("(c) ingress", "requires root and dockerd");
        return Ok(());
    }
    for program in ["wrk", "nginx", "haproxy"] {
        if Command::new(program).arg("-v").output().is_err() {
            report.skip("(c) ingress", format!("{program} is not installed; run `make bench`"));
            return Ok(());
        }
    }
    let engine = Engine::start()?;
    image::build(&engine)?;
    let node = Node::start(&engine.socket())?;
    let upstream = publish(&node, &engine, "off")?;
    let dir = tempfile::Builder::new().prefix("peers-").tempdir()?;
    let [nginx_address, haproxy_address, bare_address] = free_addresses::<3>()?;
    let nginx = peers::nginx(dir.path(), nginx_address, upstream, None)?;
    let haproxy = peers::haproxy(dir.path(), haproxy_address, upstream, None)?;
    let bare = peers::baseline_proxy(dir.path(), bare_address, upstream)?;
    let variants = [
        Candidate::ours("jaco", (node.http(), Some(node.pid()))),
        Candidate::other("nginx", (nginx_address, Some(nginx.id()))),
        Candidate::other("hyper alone", (bare_address, Some(bare.id()))),
        Candidate::other("haproxy", (haproxy_address, Some(haproxy.id()))),
        Candidate::other("direct", (upstream, None)),
    ];
    let load = |&(address, proxy): &(SocketAddr, Option<u32>), length: Duration| {
        wait_for_upstream("the upstream responds", address)?;
        wrk(&format!("http://{address}/"), length, proxy)
    };
    // Warm-up: opens the upstream connections and fills caches.
    alternate(report, "(c) warming up", 1, &variants, |variant| load(variant, Duration::from_secs(1)));
    let (rounds, length) = (settings.pairs(rounds_for(&[THRESHOLD]), 2), settings.seconds(2.0, 1.0));
    let loads = alternate(report, "(c) requests", rounds, &variants, |variant| load(variant, length));
    add_figures(report, &loads);
    Ok(())
}

/// Applies the deployment with its route. Returns the address of the upstream container.
pub(crate) fn publish(node: &Node, engine: &Engine, tls: &str) -> anyhow::Result<SocketAddr> {
    let jaco_yaml = format!(
        "deployment: bench\nservices:\n  - name: upstream\n    replicas: 1\nroutes:\n  - domain: {DOMAIN}\n    service: upstream\n    \
         port: {UPSTREAM_PORT}\n    tls: {tls}\n"
    );
    let compose_yaml = format!("services:\n  upstream:\n    image: {UPSTREAM_IMAGE}\n    pull_policy: never\n");
    let project = node.project(&jaco_yaml, &compose_yaml)?;
    node.jaco(&["apply", &project, "--wait", "--timeout", "2m"])?;
    let names = engine.containers("jaco.deployment=bench")?;
    let name = names.first().context("the upstream has no container")?;
    let format = "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}";
    let address = engine.docker(&["inspect", "--format", format, name])?;
    Ok(SocketAddr::new(address.trim().parse()?, UPSTREAM_PORT))
}

/// Waits until requests to this address reach the upstream, and checks the response.
pub(crate) fn wait_for_upstream(name: &str, address: SocketAddr) -> anyhow::Result<()> {
    let reply = eventually(Duration::from_secs(15), name, || try_get(address, DOMAIN, "/", 200))?;
    ensure!(reply.body.len() == RESPONSE_BYTES, "{name} responded with {} bytes", reply.body.len());
    Ok(())
}

/// Runs wrk. `proxy` is the PID of the process whose CPU time is measured, including that of its children.
pub(crate) fn wrk(url: &str, length: Duration, proxy: Option<u32>) -> anyhow::Result<Sample> {
    let cpu_time = || proxy.map_or(Ok(0.0), |pid| with_children(pid, cpu_seconds));
    let before = cpu_time()?;
    // wrk has no option to select curves, and its handshakes are part of the measured time. With OpenSSL's defaults, it
    // uses X25519 with every server. A system configuration may prefer P-384, which would add a round trip.
    let output = Command::new("wrk")
        .env("OPENSSL_CONF", "/dev/null")
        .args(["-t2", "-c", CONNECTIONS, "--latency"])
        .arg(format!("-d{}s", length.as_secs().max(1)))
        .args(["-H", &format!("Host: {DOMAIN}")])
        .arg(url)
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "wrk: {text}{}", String::from_utf8_lossy(&output.stderr));
    Ok(Sample { load: parse_wrk(&text)?, cpu_micros: (cpu_time()? - before) * 1e6 / request_count(&text)? })
}

fn request_count(text: &str) -> anyhow::Result<f64> {
    let line = text.lines().find_map(|line| line.split_once(" requests in "));
    Ok(line.with_context(|| format!("wrk printed no request count: {text}"))?.0.trim().parse()?)
}

/// Parses wrk's report. Fails if wrk counted errors, or responses other than 2xx and 3xx.
pub(crate) fn parse_wrk(text: &str) -> anyhow::Result<Load> {
    let after = |key: &str| text.lines().find_map(|line| line.trim().strip_prefix(key)).map(str::trim);
    for error_line in ["Non-2xx or 3xx responses:", "Socket errors:"] {
        if let Some(rest) = after(error_line) {
            bail!("wrk counted errors: {error_line} {rest}");
        }
    }
    let field = |key: &str| after(key).with_context(|| format!("wrk printed no {key}: {text}"));
    Ok(Load {
        per_second: field("Requests/sec:")?.parse()?,
        p50: wrk_micros(field("50%")?)?,
        p99: wrk_micros(field("99%")?)?,
    })
}

fn wrk_micros(text: &str) -> anyhow::Result<f64> {
    for (unit, factor) in [("us", 1.0), ("ms", 1e3), ("s", 1e6)] {
        if let Some(number) = text.strip_suffix(unit) {
            return Ok(number.parse::<f64>()? * factor);
        }
    }
    bail!("{text:?} is not a wrk duration")
}

fn add_figures(report: &mut Report, [jaco, nginx, bare, haproxy, direct]: &[Series<Sample>; 5]) {
    for (peer, threshold) in [(nginx, Some(THRESHOLD)), (haproxy, None), (bare, None)] {
        let row = Row::new('c', "ingress, CPU time per request", "µs", cpu_per_request(jaco));
        report.add(row.versus(peer.name, cpu_per_request(peer)).threshold(threshold));
    }
    let rate_versus = |other: &Series<Sample>| {
        let row = Row::new('c', &format!("ingress, vs. {}", other.name), "req/s", rate(jaco));
        row.versus(other.name, rate(other)).note(NOTE)
    };
    report.add(rate_versus(nginx).baseline(bare.name, rate(bare)));
    report.add(rate_versus(haproxy).baseline(bare.name, rate(bare)));
    report.add(rate_versus(direct));
    for peer in [nginx, haproxy] {
        let row = Row::new('c', &format!("ingress p99, vs. {}", peer.name), "ms", p99_latency(jaco));
        report.add(row.versus(peer.name, p99_latency(peer)).baseline(bare.name, p99_latency(bare)));
    }
}

fn rate(variant: &Series<Sample>) -> Measure {
    let loads: Vec<Load> = variant.values().map(|sample| sample.load).collect();
    let over = Load::over(&loads);
    let rounds: Vec<Value> = loads.iter().map(Load::json).collect();
    variant
        .measure(|sample| sample.load.per_second)
        .detail(format!("p99 {}", micros(over.p99)))
        .numbers(json!({ "p50_us": over.p50, "p99_us": over.p99, "rounds": rounds }))
}

/// Returns the p99 latency in milliseconds.
pub(crate) fn p99_latency(variant: &Series<Sample>) -> Measure {
    variant.measure(|sample| sample.load.p99 / 1e3)
}

pub(crate) fn cpu_per_request(variant: &Series<Sample>) -> Measure {
    variant.measure(|sample| sample.cpu_micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOOD: &str = "Running 5s test @ http://127.0.0.1:1/\n  2 threads and 64 connections\n  Latency Distribution\n     50%  642.00us\n     75%    1.01ms\n     90%    1.51ms\n     99%    3.54ms\n  321 requests in 5.00s, 1.00MB read\nRequests/sec:  62012.34\nTransfer/sec:     11.22MB\n";

    #[test]
    fn a_report_of_wrk_is_read() {
        let load = parse_wrk(GOOD).unwrap();
        assert_eq!((load.per_second, load.p50, load.p99), (62012.34, 642.0, 3540.0));
        assert_eq!(request_count(GOOD).unwrap(), 321.0);
        assert_eq!(wrk_micros("1.50s").unwrap(), 1.5e6);
    }

    #[test]
    fn a_round_with_errors_does_not_count() {
        for line in ["  Non-2xx or 3xx responses: 12\n", "  Socket errors: connect 0, read 3, write 0, timeout 0\n"] {
            assert!(parse_wrk(&format!("{GOOD}{line}")).is_err());
        }
        assert!(parse_wrk("unable to connect").is_err());
    }
}
