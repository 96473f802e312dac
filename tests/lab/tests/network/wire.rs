//! Tests packets on the wire: their encryption, source addresses and size.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::Host;
use socket2::{Domain, Socket, Type};

use super::fixture::{Container, Fixture};
use crate::support::cluster::options;
use crate::support::hosts::{shell, within};

const IO_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// Opens a TCP connection and returns both ends. The server must see the client's own address.
pub(crate) fn connect(from: &Container<'_>, to: &Container<'_>) -> anyhow::Result<(TcpStream, TcpStream)> {
    let listener = to.inside(|| TcpListener::bind((to.address(), 0)))?;
    let client = from.inside(|| TcpStream::connect_timeout(&listener.local_addr()?, Duration::from_secs(5)))?;
    let (server, source) = listener.accept()?;
    ensure!(source.ip() == from.address(), "the source is {source}");
    client.set_write_timeout(IO_TIMEOUT)?;
    server.set_read_timeout(IO_TIMEOUT)?;
    Ok((client, server))
}

pub(crate) fn transfer((client, server): &mut (TcpStream, TcpStream), data: &[u8]) -> anyhow::Result<()> {
    let mut received = vec![0; data.len()];
    std::thread::scope(|scope| {
        scope.spawn(|| client.write_all(data));
        server.read_exact(&mut received)
    })?;
    ensure!(received == data, "the data has changed on its way");
    Ok(())
}

pub(crate) fn no_plaintext_passes_between_hosts(fixture: &mut Fixture) -> anyhow::Result<()> {
    const SECRET: &[u8] = b"a secret between containers";
    let [from, to] = fixture.named(["shop-web-host1", "shop-web-host2"])?;
    let every_protocol = Some(i32::from(3_u16.to_be()).into());
    let capture =
        fixture.lab.network().inside(|| Socket::new(Domain::PACKET, Type::RAW.nonblocking(), every_protocol))??;
    rustix::net::sockopt::set_socket_recv_buffer_size_force(&capture, 32 << 20)?;
    let has_seen_secret = || {
        let (mut packet, mut seen) = (vec![0; 1 << 16], false);
        while let Ok(length) = (&capture).read(&mut packet) {
            seen |= packet[..length].windows(SECRET.len()).any(|part| part == SECRET);
        }
        seen
    };
    let send = |address| from.inside(|| UdpSocket::bind("0.0.0.0:0")?.send_to(SECRET, (address, 9)));
    transfer(&mut connect(&from, &to)?, &SECRET.repeat(1000))?;
    ensure!(!has_seen_secret(), "through the mesh");
    from.host.jacod().stop()?;
    shell(from.host, "ip link delete jaco0; ip route flush proto 74")?;
    send(to.address())?;
    from.host.start_jacod(&options())?;
    ensure!(!has_seen_secret(), "without the device and the routes");
    send(fixture.lab.network().address())?;
    within(5, "the capture shows what is sent in clear", || {
        has_seen_secret().then_some(()).ok_or(anyhow::anyhow!("nothing"))
    })
}

pub(crate) fn forged_sources_are_dropped(fixture: &mut Fixture) -> anyhow::Result<()> {
    let [near, far, foreign] = fixture.named(["shop-web-host1", "shop-web-host2", "blog-web-host1"])?;
    let receiver = far.inside(|| UdpSocket::bind("0.0.0.0:7778"))?;
    receiver.set_read_timeout(IO_TIMEOUT)?;
    let send = |sender: &Container<'_>, source: Ipv4Addr, tag: u8| {
        // The kernel fills in the length and the checksum of the IP header.
        let ip = [&[0x45, 0, 0, 0, 0, 0, 0, 0, 64, 17, 0, 0], &source.octets()[..], &far.address().octets()].concat();
        let packet = [&ip[..], &[9_u16, 7778, 9, 0].map(u16::to_be_bytes).concat(), &[tag]].concat();
        sender.inside(|| {
            UdpSocket::from(Socket::new(Domain::IPV4, Type::RAW, Some(255.into()))?)
                .send_to(&packet, (far.address(), 0))
        })
    };
    let [neighbor] = fixture.named(["shop-api-host2"])?;
    send(&foreign, near.address(), 1)?;
    for source in [neighbor.address(), foreign.address(), [10, 243, 0, 1].into(), [192, 0, 2, 1].into()] {
        send(&near, source, 2)?;
    }
    send(&near, near.address(), 3)?;
    let mut tag = [0];
    let (_, source) = receiver.recv_from(&mut tag)?;
    ensure!(tag == [3], "a forged packet has arrived from {source}");
    let counted = shell(near.host, "nft list chain inet jaco prerouting | grep 'has forged'")?;
    ensure!(!counted.contains("packets 0 "), "{counted}");
    Ok(())
}

pub(crate) fn tailscale_finds_no_path_through_the_mesh(fixture: &mut Fixture) -> anyhow::Result<()> {
    let [near, far] = fixture.named(["shop-web-host1", "shop-web-host2"])?;
    let listen = |port: u16| far.host.inside(|| UdpSocket::bind(("0.0.0.0", port)));
    let (tailscale, control) = (listen(41641)??, listen(7779)??);
    control.set_read_timeout(IO_TIMEOUT)?;
    tailscale.set_nonblocking(true)?;
    // The source addresses of these routes are the mesh address and a bridge gateway.
    for peer in [near.address(), far.address()] {
        let address = shell(far.host, &format!("ip route get {peer} | sed -n 's/.* src \\([^ ]*\\).*/\\1/p'"))?;
        let address: Ipv4Addr = address.trim().parse()?;
        for port in [41641, 7779] {
            near.host.inside(|| UdpSocket::bind("0.0.0.0:0")?.send_to(b"x", (address, port)))??;
        }
        control.recv(&mut [0])?;
        ensure!(tailscale.recv(&mut [0]).is_err(), "a packet has arrived at {address}");
    }
    Ok(())
}

pub(crate) fn the_mtu_follows_a_path_that_drops_large_packets(fixture: &mut Fixture) -> anyhow::Result<()> {
    let [from, to] = fixture.named(["shop-web-host1", "shop-web-host2"])?;
    let data: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
    transfer(&mut connect(&from, &to)?, &data)?;
    // With offloads enabled, the rule would see whole batches. The restart also triggers an immediate path MTU
    // measurement.
    let restart = |host: &Host, offload| {
        host.jacod().stop().and_then(|_| host.start_jacod(&options().set("mesh_offload", offload)).map(drop))
    };
    shell(
        to.host,
        "nft 'table ip narrow { chain input { type filter hook input priority 0; \
         udp dport 51820 meta length > 1400 drop; }; }'",
    )?;
    restart(from.host, "false")?;
    let narrow = within(20, "the route has the measured MTU", || {
        shell(from.host, &format!("ip route get {} | grep 'mtu 13'", to.address()))
    })
    .and_then(|_| transfer(&mut connect(&from, &to)?, &data))
    .and_then(|()| shell(from.host, "jaco doctor | grep 'mesh host2 .*encrypted.*MTU 13.*Mbit'"));
    shell(to.host, "nft delete table ip narrow")?;
    restart(from.host, "true")?;
    narrow.map(drop)
}
