//! Tests published ports, DNS service names within networks, and routes.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, WEB_IMAGE, eventually, web_compose, web_jaco};

use crate::support::hosts::within;
use crate::support::node::Node;

fn connect(node: &Node, port: u16) -> anyhow::Result<std::io::Result<TcpStream>> {
    node.host().inside(|| TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), Duration::from_secs(5)))
}

fn request_tcp(node: &Node, port: u16) -> anyhow::Result<String> {
    let mut stream = connect(node, port)??;
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// Sends a datagram to a published port, and echoes it from port 9000 in the container's network namespace, because the
/// image has no UDP server.
fn request_udp(node: &Node, container: &str, port: u16, text: &str) -> anyhow::Result<String> {
    let receive = |socket: &UdpSocket| {
        let mut bytes = [0_u8; 2048];
        socket.set_read_timeout(Some(Duration::from_millis(500)))?;
        let (length, peer) = socket.recv_from(&mut bytes)?;
        anyhow::Ok((String::from_utf8_lossy(&bytes[..length]).into_owned(), peer))
    };
    let namespace = node.inspect(container, "{{.NetworkSettings.SandboxKey}}")?;
    let server = node.host().inside_container(&namespace, || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 9000)))??;
    let client = node.host().inside(|| UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))??;
    client.send_to(text.as_bytes(), (Ipv4Addr::LOCALHOST, port))?;
    let (request, peer) = receive(&server)?;
    server.send_to(format!("echo {request}").as_bytes(), peer)?;
    Ok(receive(&client)?.0)
}

pub(crate) fn published_ports_carry_tcp_and_udp(node: &mut Node) -> anyhow::Result<()> {
    let (tcp, udp) = (20_080, 20_090);
    let with_ports = web_compose("one") + &format!("    ports:\n      - \"{tcp}:8080\"\n      - \"{udp}:9000/udp\"\n");
    let project = Project::new(&web_jaco("ports", 1), &with_ports)?;
    node.apply(&project)?;
    let response = within(10, "the published TCP port answers", || request_tcp(node, tcp))?;
    ensure!(response.contains("hello from jaco"), "{response}");
    let response = within(10, "the published UDP port answers", || request_udp(node, "ports-web-0", udp, "hello"))?;
    ensure!(response == "echo hello", "{response}");
    let bindings = node.inspect("ports-web-0", "{{json .HostConfig.PortBindings}}")?;
    ensure!(matches!(bindings.as_str(), "{}" | "null"), "the engine publishes the port itself: {bindings}");

    let other = Project::new(&web_jaco("thief", 1), &with_ports)?;
    let error = node.expect_error(&["apply", &other.jaco()], 7, "port_conflict")?;
    ensure!(error.to_string().contains(&tcp.to_string()), "{error}");
    ensure!(node.deployments()? == ["ports"], "a refused apply left something behind");

    project.write("compose.yml", &web_compose("one"))?;
    node.apply(&project)?;
    eventually(Duration::from_secs(5), "the listener is gone", || match connect(node, tcp) {
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionRefused => Ok(()),
        other => Err(format!("{other:?}")),
    })?;
    Ok(())
}

pub(crate) fn a_port_in_use_by_another_process_is_reported(node: &mut Node) -> anyhow::Result<()> {
    let other = node.host().inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)))??;
    let port = other.local_addr()?.port();
    let compose = web_compose("one") + &format!("    ports: [\"{port}:8080\"]\n");
    let project = Project::new(&web_jaco("taken", 1), &compose)?;
    let error = node.expect_error(&["apply", &project.jaco(), "--wait", "--timeout", "60s"], 9, "rollout_aborted")?;
    ensure!(error["details"]["cause"] == "port_conflict", "{error}");
    ensure!(
        error["message"].as_str().is_some_and(|text| text.contains(&format!("cannot open port {port}/tcp on "))),
        "{error}"
    );
    drop(other);
    let response = within(10, "the port is opened once it is free", || request_tcp(node, port))?;
    ensure!(response.contains("hello from jaco"), "{response}");
    eventually(Duration::from_secs(10), "the deployment has no complaint", || {
        let status = node.json(&["status", "taken"]).map_err(|error| format!("{error:#}"))?;
        let deployment = &status["deployments"][0];
        let is_healthy = deployment["status"] == "active" && deployment["status_details"].is_null();
        if is_healthy { Ok(()) } else { Err(status.to_string()) }
    })
}

/// Resolves a name from inside a container.
fn resolve(node: &Node, from: &str, name: &str) -> anyhow::Result<String> {
    node.exec(from, &["timeout", "2", "nslookup", name])
}

pub(crate) fn networks_isolate_names(node: &mut Node) -> anyhow::Result<()> {
    let service = |name: &str, networks: &str| {
        format!("  {name}:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    networks: {networks}\n")
    };
    let compose = format!(
        "services:\n{}{}{}networks:\n  front:\n  back:\n",
        service("web", "[front]"),
        service("middle", "[front, back]"),
        service("db", "{back: {aliases: [storage]}}"),
    );
    let project = Project::new(&web_jaco("nets", 1), &compose)?;
    node.apply(&project)?;
    let other = Project::new(&web_jaco("apart", 1), &web_compose("one"))?;
    node.apply(&other)?;
    let networks = node.networks()?;
    ensure!(networks == ["jaco_apart__default", "jaco_nets_back", "jaco_nets_front"], "{networks:?}");
    for (from, name) in [
        ("nets-web-0", "middle"),
        ("nets-middle-0", "web"),
        ("nets-middle-0", "db"),
        ("nets-db-0", "middle"),
        ("nets-middle-0", "storage"),
    ] {
        let response = resolve(node, from, name);
        ensure!(
            response.as_ref().is_ok_and(|text| text.contains("Address")),
            "{from} does not find {name}: {response:?}"
        );
    }
    for (from, name) in
        [("nets-web-0", "db"), ("nets-db-0", "web"), ("apart-web-0", "middle"), ("nets-web-0", "apart-web-0")]
    {
        let response = resolve(node, from, name);
        ensure!(response.is_err(), "{from} finds {name}: {response:?}");
    }
    Ok(())
}

pub(crate) fn routes_choose_by_host_and_path(node: &mut Node) -> anyhow::Result<()> {
    let compose = web_compose("web")
        + &format!("  api:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    environment:\n      VALUE: api\n");
    let jaco = web_jaco("paths", 1)
        + "  - domain: paths.test\n    path: /api\n    strip_path: true\n    service: api\n    port: 8080\n    tls: off\n";
    let project = Project::new(&jaco, &compose)?;
    node.apply(&project)?;
    for (path, ending) in [("/cgi-bin/show", "web\n"), ("/api/cgi-bin/show?x=1", "api\n")] {
        let reply = node.get("paths.test", path)?;
        ensure!(reply.status == 200 && reply.body.ends_with(ending), "{path}: {reply:?}");
    }
    // A prefix matches only whole path segments. This path therefore matches the catch-all route, whose service has no
    // such page.
    let beside = node.get("paths.test", "/apix/cgi-bin/show")?;
    ensure!(beside.status == 404 && !beside.head.to_lowercase().contains("server: jaco"), "{beside:?}");
    let thief = Project::new(&web_jaco("thief", 1).replace("thief.test", "PATHS.test"), &web_compose("one"))?;
    node.expect_error(&["apply", &thief.jaco()], 7, "route_conflict")?;
    ensure!(node.deployments()? == ["paths"], "a refused apply left something behind");
    Ok(())
}
