//! Measures the resolver beside unbound and dnsmasq, and the time until a change is in force on every node.

use std::net::{TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};

use super::{Container, comparison, duration, in_turn, port_of_version, project, serve, shell, when_ready};
use crate::Settings;
use crate::report::{Bar, Report};
use crate::stats::quantile;

/// All three servers listen on the container's gateway, and answer one name with three addresses.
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
    let _servers = [serve(host, "unbound -d -c /run/unbound.conf")?, serve(host, &dnsmasq)?];

    let (rounds, ports) = (settings.rounds(5, 1), [53, 5301, 5302]);
    let dnsperf = |port: &u16, options: &str| {
        when_ready(|| resolves(client, *port, "web")?.then_some(()).context("no address"))?;
        shell(host, &client.enter(&format!("dnsperf -s {gateway} -p {port} -d /run/queries -c 8 -t 1 {options}")))
    };
    let rates = in_turn(rounds, &ports, |port| {
        let text = dnsperf(port, "-l 2")?;
        last_numbers(&text, "Queries per second").first().copied().context(text)
    })?;
    let tails = in_turn(rounds, &ports, |port| {
        let latencies = last_numbers(&dnsperf(port, "-n 30000 -v >/run/latencies; cat /run/latencies")?, "> NOERROR");
        ensure!(latencies.len() > 29_700, "only {} answers", latencies.len());
        Ok(quantile(&latencies, 0.99) * 1e3)
    })?;
    for (index, peer) in [(1, "unbound"), (2, "dnsmasq")] {
        report.add(comparison("resolver", "queries/s", &rates[0], (peer, &rates[index]), Some(Bar::RatioAtLeast(1.0))));
        report.add(comparison("resolver p99", "ms", &tails[0], (peer, &tails[index]), Some(Bar::RatioAtMost(1.0))));
    }
    Ok(())
}

/// The numbers at the ends of the lines that contain a text.
fn last_numbers(output: &str, text: &str) -> Vec<f64> {
    output
        .lines()
        .filter(|line| line.contains(text))
        .filter_map(|line| line.split_whitespace().last()?.parse().ok())
        .collect()
}

/// Whether a name of one label is answered with an address within 20 ms.
fn resolves(client: &Container<'_>, port: u16, name: &str) -> anyhow::Result<bool> {
    let socket = client.inside(|| UdpSocket::bind("0.0.0.0:0"))?;
    socket.set_read_timeout(Some(Duration::from_millis(20)))?;
    let (header, type_a) = ([0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0], [0, 0, 1, 0, 1]);
    socket.send_to(
        &[&header[..], &[u8::try_from(name.len())?], name.as_bytes(), &type_a].concat(),
        (client.gateway, port),
    )?;
    let mut answer = [0; 512];
    Ok(socket.recv(&mut answer).is_ok() && answer[7] > 0)
}

/// Counts from the start of `jaco apply`, which is before the commit. The pass that sets the names also sets peers and rules.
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
            while !(resolves(client, 53, &format!("version{version}"))? && listens()?) {
                ensure!(begun.elapsed() < Duration::from_secs(30), "{} never has the change", client.host.name());
            }
        }
        times.push(begun.elapsed());
        clients[0].host.jaco_json(&["apply", &project.jaco(), "--wait"])?;
    }
    report.add(duration("apply until name and port are on 3 nodes, p99", &times, 0.99, 500.0));
    Ok(())
}
