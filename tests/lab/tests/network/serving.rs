//! Tests that the ingress and the published ports of every node reach replicas on any node.

use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Host, Traffic, get};

use super::fixture::{Container, Fixture};
use crate::support::hosts::within;
use crate::support::workload::wait_for_ingress;

/// Returns the `routes` section of a jaco.yaml for one service.
pub(crate) fn route(deployment: &str, service: &str) -> String {
    format!("routes: [{{domain: {deployment}.test, service: {service}, port: 8080, tls: off}}]\n")
}

pub(crate) fn wait_for_all_ingresses(fixture: &Fixture, deployment: &str) -> anyhow::Result<()> {
    fixture.lab.each(|host| wait_for_ingress(&fixture.lab, host, deployment, Duration::from_secs(5)))
}

/// Sends a datagram to port 9001 of a host, and replies from port 7 of a container. Returns the source address that the
/// container saw.
fn udp_exchange(client: &UdpSocket, host: &Host, container: &Container<'_>) -> anyhow::Result<IpAddr> {
    udp_exchange_at(client, host.address().into(), container)
}

fn udp_exchange_at(client: &UdpSocket, address: IpAddr, container: &Container<'_>) -> anyhow::Result<IpAddr> {
    let server = container.inside(|| UdpSocket::bind("0.0.0.0:7"))?;
    [client, &server].iter().try_for_each(|socket| socket.set_read_timeout(Some(Duration::from_secs(1))))?;
    within(5, &format!("UDP through {address}"), || {
        client.send_to(b"?", (address, 9001))?;
        let (_, source) = server.recv_from(&mut [0])?;
        server.send_to(b"!", source)?;
        client.recv(&mut [0])?;
        Ok(source.ip())
    })
}

/// Deploys a typical project, one of whose ports is already in use on host 3.
pub(crate) fn every_node_serves_routes_and_ports(fixture: &mut Fixture) -> anyhow::Result<()> {
    let _taken = fixture.host(3).inside(|| TcpListener::bind("0.0.0.0:9000"))??;
    let compose = "
services:
  web: {$, deploy: {replicas: 3}, depends_on: [db], links: ['cache:redis']}
  cache: {$, ports: ['9000:8080', '9001:7/udp'], container_name: memory}
  db: {$, volumes: ['data:/data'], healthcheck: {test: 'wget -qO- http://db:8080/', interval: 1s}}
  worker: {$, networks: {default: {aliases: [jobs]}}}
volumes: {data: {}}";
    fixture.deploy("app", &route("app", "worker"), compose)?;
    wait_for_all_ingresses(fixture, "app")?;
    let [cache, webs @ ..] = fixture.named(["memory", "app-web-0", "app-web-1", "app-web-2"])?;
    ensure!(
        fixture.lab.hosts().iter().all(|host| webs.iter().any(|web| web.host.number() == host.number())),
        "web is not spread"
    );
    let outside = fixture.lab.network();
    for web in &webs {
        ["db", "redis", "memory", "jobs", "0.web"].iter().try_for_each(|name| web.fetch(name).map(drop))?;
        udp_exchange(&outside.inside(|| UdpSocket::bind("0.0.0.0:0"))??, web.host, &cache)?;
    }
    for host in [fixture.host(1), fixture.host(2)] {
        ensure!(outside.inside(|| get((host.address(), 9000).into(), "any", "/"))??.status == 200);
    }
    let status = fixture.host(1).jaco_json(&["status", "app"])?.to_string();
    ensure!(status.contains("cannot open port 9000/tcp on host3"), "{status}");
    Ok(())
}

/// Host 2 is the client. Host 1 has two addresses, so a UDP reply could come from the wrong one.
pub(crate) fn a_new_cluster_serves_routes_and_ports_over_ipv6(fixture: &mut Fixture) -> anyhow::Result<()> {
    let compose = "services: {web: {$, ports: ['9000:8080', '9001:7/udp']}}";
    fixture.deploy("six", &route("six", "web"), compose)?;
    wait_for_all_ingresses(fixture, "six")?;
    let [web] = fixture.named(["six-web-0"])?;
    let (server, client) = (fixture.host(1), fixture.host(2));
    let addresses = [(server, "fd00::1"), (server, "fd00::11"), (client, "fd00::2")];
    let set = |verb: &str| {
        addresses.iter().try_for_each(|(host, address)| {
            let script =
                format!("sysctl -w net.ipv6.conf.eth0.disable_ipv6=0; ip address {verb} {address}/64 dev eth0 nodad");
            host.run(&["sh", "-ec", &script])?.ok().map(drop)
        })
    };
    set("add")?;
    for (_, address) in &addresses[..2] {
        let address: IpAddr = address.parse()?;
        for port in [80, 9000] {
            ensure!(client.inside(|| get((address, port).into(), "six.test", "/"))??.status == 200, "port {port}");
        }
        let socket = client.inside(|| UdpSocket::bind("[::]:0"))??;
        // A connected socket accepts no datagrams from other addresses.
        socket.connect((address, 9001))?;
        udp_exchange_at(&socket, address, &web)?;
    }
    set("delete")
}

/// Two-second requests are in flight through every node when the old container is stopped.
pub(crate) fn a_rollout_fails_no_request_on_any_node(fixture: &mut Fixture) -> anyhow::Result<()> {
    let deploy = |value| {
        let compose = format!(
            "services: {{web: {{$, environment: [VALUE={value}], networks: [a, b]}}}}\n\
             networks: {{a: {{internal: true}}, b: {{}}}}"
        );
        fixture.deploy("roll", &route("roll", "web"), &compose)
    };
    deploy(1)?;
    wait_for_all_ingresses(fixture, "roll")?;
    let [old] = fixture.named(["roll-web-0"])?;
    let others = fixture.lab.hosts().iter().filter(|host| host.number() != old.host.number());
    let start = |host: &Host| {
        ["/", "/cgi-bin/slow"].map(|path| Traffic::start(1, (host.address(), 80).into(), "roll.test", path))
    };
    let traffic: Vec<Traffic> = fixture.lab.network().inside(|| others.flat_map(start).collect())?;
    deploy(2)?;
    within(20, "the old container is gone", || {
        old.host.docker(&["inspect", &old.id]).err().ok_or(anyhow::anyhow!("it is there"))
    })?;
    traffic.into_iter().try_for_each(|traffic| traffic.stop_and_check().map(drop))
}

pub(crate) fn the_kernel_path_keeps_the_address_of_the_client(fixture: &mut Fixture) -> anyhow::Result<()> {
    let jaco =
        "services: [{name: web, keep_client_address: true, replicas: 2, placement: hosts, hosts: [host2, host3]}]";
    let outside = fixture.lab.network();
    // One flow spans both revisions, and must switch to the new container.
    let client = outside.inside(|| UdpSocket::bind("0.0.0.0:0"))??;
    for value in [1, 2] {
        fixture.deploy(
            "keep",
            jaco,
            &format!(
                "services: {{web: {{$, environment: [VALUE={value}], ports: ['9000:7', '9001:7/udp', '9002:8080']}}}}"
            ),
        )?;
        for web in within(5, "both replicas run", || fixture.named(["keep-web-0", "keep-web-1"]))? {
            ensure!(udp_exchange(&client, web.host, &web)? == outside.address());
            let listener = web.inside(|| TcpListener::bind("0.0.0.0:7"))?;
            listener.set_nonblocking(true)?;
            let _client = outside
                .inside(|| TcpStream::connect_timeout(&(web.host.address(), 9000).into(), Duration::from_secs(3)))??;
            ensure!(within(3, "the connection arrives", || Ok(listener.accept()?))?.1.ip() == outside.address());
        }
    }
    ensure!(outside.inside(|| get((fixture.host(1).address(), 9002).into(), "any", "/"))??.status == 200);
    let status = fixture.host(1).jaco(&["status", "keep"])?.ok()?;
    ensure!(status.contains("not preserved on host1"), "{status}");
    Ok(())
}
