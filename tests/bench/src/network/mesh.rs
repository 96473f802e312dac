//! Measures the throughput between containers of two hosts, and the pause when a daemon restarts.

use std::net::UdpSocket;
use std::path::Path;
use std::time::{Duration, Instant};

use jaco_lab::{Host, JacodOptions, NEWEST_PROGRAMS, Process};

use super::{Container, comparison, duration, in_turn, iperf, serve, shell, when_ready};
use crate::Settings;
use crate::report::{Bar, Report};

pub(super) fn throughput(
    settings: &Settings,
    report: &mut Report,
    from: &Container<'_>,
    to: &Container<'_>,
) -> anyhow::Result<()> {
    let current = format!("{NEWEST_PROGRAMS}/wireguard-go");
    let mut peers = vec![("plain veth", None, None), ("wireguard-go of Debian 12", Some("wireguard-go"), Some(1.5))];
    if Path::new(&current).exists() {
        peers.push(("wireguard-go of sid", Some(&current), Some(1.0)));
    } else {
        report.skip("(l) wireguard-go of sid", "it could not be installed");
    }
    let (mut pairs, mut servers) = (vec![(from.clone(), to.clone())], Vec::new());
    for (number, (_, program, _)) in peers.iter().enumerate() {
        pairs.push((routed_container(from.host, to.host, number)?, routed_container(to.host, from.host, number)?));
        if let Some(program) = program {
            servers
                .extend([tunnel(from.host, to.host, number, program)?, tunnel(to.host, from.host, number, program)?]);
        }
    }
    for (_, to) in &pairs {
        servers.push(serve(to.host, &to.enter("iperf3 --server"))?);
    }
    for (streams, name) in [(1, "between containers, 1 stream"), (8, "between containers, 8 streams")] {
        let values = in_turn(settings.rounds(5, 1), &pairs, |(from, to)| {
            iperf(settings, from.host, &from.enter(&format!("iperf3 --client {} --parallel {streams}", to.address)))
        })?;
        for ((peer, _, bar), theirs) in peers.iter().zip(&values[1..]) {
            report.add(comparison(name, "Gbit/s", &values[0], (peer, theirs), bar.map(Bar::RatioAtLeast)));
        }
    }
    Ok(())
}

fn subnet(host: &Host, number: usize) -> String {
    format!("10.90.{}.0/24", host.number() * 10 + number)
}

/// A container behind a bridge like ours, with a plain route to its counterpart on the other host.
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

/// Moves the route of [`routed_container`] into a tunnel of wireguard-go.
fn tunnel(host: &Host, other: &Host, number: usize, program: &str) -> anyhow::Result<Process> {
    let process = serve(host, &format!("{program} --foreground wg{number}"))?;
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

/// The time from the stop signal until a packet passes again. That is an upper bound: packets still pass while the daemon stops.
pub(super) fn restart(
    settings: &Settings,
    report: &mut Report,
    from: &Container<'_>,
    to: &Container<'_>,
) -> anyhow::Result<()> {
    let sender = from.inside(|| UdpSocket::bind("0.0.0.0:0"))?;
    let mut pauses = Vec::new();
    for _ in 0..settings.rounds(5, 1) {
        let receiver = to.inside(|| UdpSocket::bind((to.address, 0)))?;
        receiver.set_read_timeout(Some(Duration::from_millis(5)))?;
        let begun = Instant::now();
        to.host.jacod().stop()?;
        let daemon = to.host.spawn_jacod(&JacodOptions::default())?;
        while receiver.recv(&mut [0]).is_err() && begun.elapsed() < Duration::from_secs(30) {
            sender.send_to(&[0], receiver.local_addr()?)?;
        }
        pauses.push(begun.elapsed());
        daemon.wait_until_up(Duration::from_secs(30))?;
    }
    report.add(duration("jacod restarts, longest pause of the mesh", &pauses, 1.0, 1000.0));
    Ok(())
}
