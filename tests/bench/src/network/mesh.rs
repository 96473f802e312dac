//! Measures the throughput between containers on two hosts, and the mesh outage during a daemon restart.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use jaco_lab::{Host, JacodOptions, NEWEST_BIN_DIR, Process};

use super::{Container, duration, iperf, serve, shell, when_ready};
use crate::Settings;
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, alternate, rounds_for};

const OLD_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.5);
const CURRENT_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.0);

/// Two containers on different hosts.
struct Link<'a> {
    from: Container<'a>,
    to: Container<'a>,
}

pub(super) fn throughput<'a>(
    settings: &Settings,
    report: &mut Report,
    from: &Container<'a>,
    to: &Container<'a>,
) -> anyhow::Result<()> {
    let current = Some(format!("{NEWEST_BIN_DIR}/wireguard-go")).filter(|binary| Path::new(binary).exists());
    if current.is_none() {
        report.skip("(l) wireguard-go from sid", "it could not be installed");
    }
    let (near, far) = (from.host, to.host);
    let mut servers = vec![serve(far, &to.enter("iperf3 --server"))?];
    let mut link = |number: usize, binary: Option<&str>| -> anyhow::Result<Link<'a>> {
        let link = Link { from: routed_container(near, far, number)?, to: routed_container(far, near, number)? };
        if let Some(binary) = binary {
            servers.extend([tunnel(near, far, number, binary)?, tunnel(far, near, number, binary)?]);
        }
        servers.push(serve(far, &link.to.enter("iperf3 --server"))?);
        Ok(link)
    };
    let links = [
        Candidate::ours("jaco", Link { from: from.clone(), to: to.clone() }),
        Candidate::other("plain veth", link(0, None)?),
        Candidate::other("wireguard-go from Debian 12", link(1, Some("wireguard-go"))?),
        Candidate::optional("wireguard-go from sid", current.as_deref().map(|path| link(2, Some(path))).transpose()?),
    ];
    let rounds = settings.pairs(rounds_for(&[OLD_THRESHOLD, CURRENT_THRESHOLD]), 1);
    for (streams, name) in [(1, "between containers, 1 stream"), (8, "between containers, 8 streams")] {
        let [ours, veth, old, new] = alternate(report, &format!("(l) {name}"), rounds, &links, |link| {
            let client = format!("iperf3 --client {} --parallel {streams}", link.to.address);
            iperf(settings, near, &link.from.enter(&client))
        });
        let row = Row::new('l', name, "Gbit/s", ours.plain());
        report.add(row.clone().versus(veth.name, veth.plain()));
        let row = row.baseline(veth.name, veth.plain());
        report.add(row.clone().versus(old.name, old.plain()).threshold(OLD_THRESHOLD));
        if current.is_some() {
            report.add(row.versus(new.name, new.plain()).threshold(CURRENT_THRESHOLD));
        }
    }
    Ok(())
}

fn subnet(host: &Host, number: usize) -> String {
    format!("10.90.{}.0/24", host.number() * 10 + number)
}

/// Starts a container behind a bridge like JACO's, with a plain route to its counterpart on the other host.
fn routed_container<'a>(host: &'a Host, other: &Host, number: usize) -> anyhow::Result<Container<'a>> {
    let script = format!(
        "docker network create peer{number} --subnet {} -o com.docker.network.driver.mtu=1420 \
            -o com.docker.network.bridge.enable_ip_masquerade=false
        iptables -w -I DOCKER-USER -s {remote} -j ACCEPT; iptables -w -t raw -I PREROUTING -s {remote} -j ACCEPT
        ip route add {remote} via {}",
        subnet(host, number),
        other.address(),
        remote = subnet(other, number),
    );
    shell(host, &script)?;
    Container::start(host, &format!("--network peer{number}"))
}

/// Moves the route of [`routed_container`] into a wireguard-go tunnel.
fn tunnel(host: &Host, other: &Host, number: usize, binary: &str) -> anyhow::Result<Process> {
    let process = serve(host, &format!("{binary} --foreground wg{number}"))?;
    let key = |host: &Host| format!("printf %-32s {} | base64", host.name());
    let script = format!(
        "{} | wg set wg{number} private-key /dev/stdin listen-port 5190{number} \
            peer $({} | wg pubkey) endpoint {}:5190{number} allowed-ips {remote}
        ip link set wg{number} up; ip route replace {remote} dev wg{number}",
        key(host),
        key(other),
        other.address(),
        remote = subnet(other, number),
    );
    when_ready(|| shell(host, &script))?;
    Ok(process)
}

/// Measures the time from the stop signal until a packet passes again. This is an upper bound, because packets still
/// pass while the daemon is stopping.
pub(super) fn restart(
    settings: &Settings,
    report: &mut Report,
    from: &Container<'_>,
    to: &Container<'_>,
) -> anyhow::Result<()> {
    let sender = from.inside(|| UdpSocket::bind("0.0.0.0:0"))?;
    let mut outages = Vec::new();
    for _ in 0..settings.rounds(5, 1) {
        let receiver = to.inside(|| UdpSocket::bind((to.address, 0)))?;
        receiver.set_read_timeout(Some(Duration::from_millis(5)))?;
        let begun = Instant::now();
        to.host.jacod().stop()?;
        let daemon = to.host.spawn_jacod(&JacodOptions::default())?;
        while receiver.recv(&mut [0]).is_err() && begun.elapsed() < Duration::from_secs(30) {
            sender.send_to(&[0], receiver.local_addr()?)?;
        }
        outages.push(begun.elapsed());
        daemon.wait_until_up(Duration::from_secs(30))?;
    }
    report.add(duration("jacod restart, longest mesh outage", &outages, 1.0, 1000.0));
    Ok(())
}
