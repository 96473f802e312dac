//! Tests the IPv6 traffic that enters and leaves the cluster. The matrix covers the traffic inside it.

use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::{Context, ensure};

use super::fixture::Fixture;
use super::{lan, matrix};
use crate::support::cluster::options;
use crate::support::hosts::{shell, within};

const IO_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn ipv6_leaves_from_the_hosts_address_except_from_internal_networks(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    lan::add_addresses(&fixture.lab)?;
    let outside = fixture.lab.network().inside(|| UdpSocket::bind((lan::SWITCH, 7780)))??;
    outside.set_read_timeout(Some(IO_TIMEOUT))?;
    for host in fixture.lab.hosts() {
        let [db, api] = fixture.named([&format!("shop-db-{}", host.name()), &format!("shop-api-{}", host.name())])?;
        let sender = api.inside(|| UdpSocket::bind("[::]:0"))?;
        sender.set_read_timeout(Some(IO_TIMEOUT))?;
        db.inside(|| UdpSocket::bind("[::]:0")?.send_to(b"d", (lan::SWITCH, 7780)))?;
        sender.send_to(b"a", (lan::SWITCH, 7780))?;
        let mut tag = [0];
        let (_, from) = outside.recv_from(&mut tag).with_context(|| format!("from {}", api.name))?;
        ensure!(tag == *b"a" && from.ip() == lan::address(host.number()), "{tag:?} has arrived from {from}");
        outside.send_to(b"r", from)?;
        sender.recv(&mut tag).with_context(|| format!("the response to {}", api.name))?;
    }
    Ok(())
}

pub(crate) fn a_published_port_shows_the_ipv6_client_once_its_network_has_ipv6(
    fixture: &mut Fixture,
) -> anyhow::Result<()> {
    lan::add_addresses(&fixture.lab)?;
    let names = ["dual-web-host1", "dual-web-host2", "dual-web-host3"];
    for has_ipv6 in [false, true, false] {
        let compose = format!(
            "services: {{web: {{$, deploy: {{mode: global}}, ports: ['9000:7']}}}}\n\
             networks: {{default: {{enable_ipv6: {has_ipv6}}}}}"
        );
        fixture.deploy("dual", "", &compose)?;
        for name in names {
            within(20, &format!("{name} sees the client: {has_ipv6}"), || {
                let [web] = fixture.named([name])?;
                ensure!(web.ipv6_addresses.is_empty() != has_ipv6, "it has {:?}", web.ipv6_addresses);
                let listener = web.inside(|| TcpListener::bind("[::]:7"))?;
                listener.set_nonblocking(true)?;
                let port = (lan::address(web.host.number()), 9000).into();
                let _client = fixture.lab.network().inside(|| TcpStream::connect_timeout(&port, IO_TIMEOUT))??;
                let (_, source) = within(2, "the connection arrives", || Ok(listener.accept()?))?;
                ensure!((source.ip() == lan::SWITCH) == has_ipv6, "the source is {source}");
                Ok(())
            })?;
        }
        matrix::check_addresses(fixture, None)?;
    }
    let compose = "services: {web: {$, deploy: {mode: global}, ports: ['9000:7']}}
networks: {default: {enable_ipv6: true, ipam: {config: [{subnet: 'fd00:7::/64'}]}}}";
    fixture.host(1).docker(&["network", "create", "--ipv6", "--subnet", "fd00:7::/64", "taken"])?;
    let failed = fixture.deploy("dual", "", compose);
    fixture.host(1).docker(&["network", "rm", "taken"])?;
    let error = format!("{:#}", failed.err().context("the overlapping subnet was accepted")?);
    ensure!(error.contains("Docker network taken has fd00:7::/64"), "{error}");
    Ok(())
}

/// After the boot, Docker enables forwarding before jacod starts, and the kernel deletes the route.
pub(crate) fn hosts_keep_their_advertised_ipv6_route_also_after_a_reboot(fixture: &mut Fixture) -> anyhow::Result<()> {
    fixture.lab.each(|host| shell(host, "grep 1 /proc/sys/net/ipv6/conf/eth0/forwarding").map(drop))?;
    lan::wait_for_default_routes(&fixture.lab)?;
    lan::with_router(&fixture.lab, || {
        let host = fixture.host(2);
        host.kill()?;
        host.boot()?;
        host.start_jacod(&options())?;
        matrix::check_all(fixture)?;
        lan::wait_for_default_routes(&fixture.lab)
    })
}
