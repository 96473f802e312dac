//! Measures the DNS resolver, compared with unbound and dnsmasq, and the time until a change takes effect on every
//! node.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::queries::{RESOLVER_PORT, addresses};
use super::{Container, duration, port_of_version, project, serve, shell, when_ready};
use crate::Settings;
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, rounds_for};
use crate::stats::quantile;

const UNBOUND_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.0);
const DNSMASQ_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.1);
const P99_THRESHOLD: Threshold = Threshold::RatioAtMost(1.0);

/// One sample of a DNS server.
struct DnsSample {
    per_second: f64,
    /// The p99 latency in milliseconds.
    p99: f64,
}

/// All servers listen on the container's gateway, and resolve one name to three addresses.
pub(super) fn queries(settings: &Settings, report: &mut Report, client: &Container<'_>) -> anyhow::Result<()> {
    let Container { host, gateway, .. } = client;
    let records = |each: fn(u8) -> String| [1, 2, 3].map(each).concat();
    let unbound = format!(
        "server:\ninterface: {gateway}@5301\nnum-threads: 2\nusername: ''\nchroot: ''\naccess-control: 0.0.0.0/0 allow\n{}",
        records(|last| format!("local-data: 'web. 5 A 10.0.0.{last}'\n"))
    );
    std::fs::write(host.path("/run/unbound.conf")?, unbound)?;
    std::fs::write(host.path("/run/queries")?, "web A\n")?;
    let hosts = records(|last| format!(" --host-record=web,10.0.0.{last}"));
    let dnsmasq = format!(
        "dnsmasq --no-daemon --conf-file=/dev/null --port=5302 --bind-interfaces --listen-address={gateway}{hosts}"
    );
    let bare = format!("jaco-floors resolver {gateway}:5303");
    let _servers = [serve(host, "unbound -d -c /run/unbound.conf")?, serve(host, &dnsmasq)?, serve(host, &bare)?];

    let ports = [
        Candidate::other("fixed response", 5303),
        Candidate::ours("jaco", RESOLVER_PORT),
        Candidate::other("dnsmasq", 5302),
        Candidate::other("unbound", 5301),
    ];
    let rounds = settings.pairs(rounds_for(&[UNBOUND_THRESHOLD, DNSMASQ_THRESHOLD, P99_THRESHOLD]), 1);
    let [bare, ours, dnsmasq, unbound] = alternate(report, "(l) resolver", rounds, &ports, |port| load(client, *port));
    let rate = |series: &Series<DnsSample>| series.measure(|sample| sample.per_second);
    let tail = |series: &Series<DnsSample>| series.measure(|sample| sample.p99);
    for (peer, threshold) in [(unbound, UNBOUND_THRESHOLD), (dnsmasq, DNSMASQ_THRESHOLD)] {
        let rates = Row::new('l', "resolver", "queries/s", rate(&ours)).versus(peer.name, rate(&peer));
        report.add(rates.baseline(bare.name, rate(&bare)).threshold(threshold));
        let tails = Row::new('l', "resolver p99", "ms", tail(&ours)).versus(peer.name, tail(&peer));
        report.add(tails.baseline(bare.name, tail(&bare)).threshold(P99_THRESHOLD));
    }
    Ok(())
}

/// Runs dnsperf twice, because printing each latency lowers its query rate.
fn load(client: &Container<'_>, port: u16) -> anyhow::Result<DnsSample> {
    when_ready(|| resolves(client, port, "web")?.then_some(()).context("no address"))?;
    let dnsperf = |options: &str| {
        let command = format!("dnsperf -s {} -p {port} -d /run/queries -c 8 -t 1 {options}", client.gateway);
        shell(client.host, &client.enter(&command))
    };
    let text = dnsperf("-l 2")?;
    let rate = last_numbers(&text, "Queries per second").first().copied();
    let latencies = last_numbers(&dnsperf("-n 30000 -v >/run/latencies; cat /run/latencies")?, "> NOERROR");
    ensure!(latencies.len() > 29_700, "only {} responses", latencies.len());
    Ok(DnsSample { per_second: rate.context(text)?, p99: quantile(&latencies, 0.99) * 1e3 })
}

/// Returns the last number of each line that contains `text`.
fn last_numbers(output: &str, text: &str) -> Vec<f64> {
    output
        .lines()
        .filter(|line| line.contains(text))
        .filter_map(|line| line.split_whitespace().last()?.parse().ok())
        .collect()
}

/// Whether a single-label name resolves to an address within 20 ms.
fn resolves(client: &Container<'_>, port: u16, name: &str) -> anyhow::Result<bool> {
    Ok(!addresses(client, port, name)?.is_empty())
}

/// Measures from the start of `jaco apply`, which is before the commit. The sync pass that updates DNS also updates the
/// mesh peers and firewall rules.
pub(super) fn propagation(
    settings: &Settings,
    report: &mut Report,
    clients: &[Container<'_>; 3],
) -> anyhow::Result<()> {
    let mut times = Vec::new();
    for version in (1..).take(settings.rounds(20, 2)) {
        let (project, begun) = (project(version)?, Instant::now());
        clients[0].host.jaco_json(&["apply", &project.jaco()])?;
        for client in clients {
            let listens =
                || client.host.inside(|| TcpStream::connect((client.host.address(), port_of_version(version))).is_ok());
            while !(resolves(client, RESOLVER_PORT, &format!("version{version}"))? && listens()?) {
                ensure!(begun.elapsed() < Duration::from_secs(30), "the change never reached {}", client.host.name());
            }
        }
        times.push(begun.elapsed());
        clients[0].host.jaco_json(&["apply", &project.jaco(), "--wait"])?;
    }
    report.add(duration("apply until DNS and port are on 3 nodes, p99", &times, 0.99, 500.0));
    Ok(())
}
