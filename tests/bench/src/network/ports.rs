//! Measures published ports from another host: the userspace listener compared with haproxy, and kernel forwarding
//! compared with `docker -p`.

use std::net::{Ipv4Addr, SocketAddr};

use jaco_lab::{Host, Process, get};

use super::{Container, iperf, serve, shell, when_ready};
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, rounds_for};
use crate::{Settings, image, ingress};

const STREAM_THRESHOLD: Threshold = Threshold::RatioAtLeast(0.9);
const REQUESTS_THRESHOLD: Threshold = Threshold::RatioAtLeast(1.0);
const KERNEL_THRESHOLD: Threshold = Threshold::RatioAtLeast(0.95);
const NOTE: &str = "the client is on another host; for the keep_client_address baseline it is on the container's host \
                    and uses the container's address, so it also skips the link between the hosts";

/// One path to the servers in a container.
struct Variant<'a> {
    client: &'a Host,
    address: Ipv4Addr,
    stream_port: u16,
    http_port: u16,
}

pub(super) fn measure(settings: &Settings, report: &mut Report, host: &Host, client: &Host) -> anyhow::Result<()> {
    let _servers = start_servers(host)?;
    let published =
        |stream_port: u16, http_port: u16| Variant { client, address: host.address(), stream_port, http_port };
    let address = Container::of_service(host, "listener")?.address;
    // Each JACO variant is listed next to its peer, so that the samples of a pair are close in time in most rounds.
    let variants = [
        Candidate::other("minimal relay", published(9005, 9015)),
        Candidate::ours("published port", published(9001, 9011)),
        Candidate::other("haproxy", published(9003, 9013)),
        Candidate::ours("keep_client_address", published(9002, 9012)),
        Candidate::other("docker -p", published(9004, 9014)),
        Candidate::other("direct", Variant { client: host, address, stream_port: 5201, http_port: 80 }),
    ];
    let rounds = settings.pairs(rounds_for(&[STREAM_THRESHOLD, REQUESTS_THRESHOLD, KERNEL_THRESHOLD]), 1);
    let streams = alternate(report, "(l) ports, one stream", rounds, &variants, |variant| {
        iperf(settings, variant.client, &format!("iperf3 --client {} --port {}", variant.address, variant.stream_port))
    });
    add_figures(report, "Gbit/s", &streams, STREAM_THRESHOLD);
    let requests = alternate(report, "(l) ports, requests", rounds, &variants, |variant| {
        let server = SocketAddr::from((variant.address, variant.http_port));
        when_ready(|| variant.client.inside(|| get(server, "localhost", "/"))?)?;
        let wrk = format!("wrk --latency -t1 -c64 -d{}s http://{server}/", settings.seconds(2.0, 1.0).as_secs());
        Ok(ingress::parse_wrk(&shell(variant.client, &wrk)?)?.per_second)
    });
    add_figures(report, "req/s", &requests, REQUESTS_THRESHOLD);
    Ok(())
}

fn add_figures(report: &mut Report, unit: &'static str, all: &[Series<f64>; 6], listener_threshold: Threshold) {
    let [bare, listener, haproxy, kernel, engine, direct] = all;
    for (ours, peer, baseline, threshold) in
        [(listener, haproxy, bare, listener_threshold), (kernel, engine, direct, KERNEL_THRESHOLD)]
    {
        let row = Row::new('l', ours.name, unit, ours.plain()).versus(peer.name, peer.plain());
        report.add(row.baseline(baseline.name, baseline.plain()).threshold(threshold).note(NOTE));
    }
}

fn start_servers(host: &Host) -> anyhow::Result<Vec<Process>> {
    let targets = [
        Container::of_service(host, "listener")?,
        Container::of_service(host, "kernel")?,
        Container::start(host, "-p 9004:5201 -p 9014:80")?,
    ];
    let haproxy = format!(
        "global\n nbthread 2\n maxconn 400\ndefaults\n mode tcp\n timeout connect 3s\n timeout client 1m\n timeout server 1m\n\
         listen stream\n bind :9003\n server one {0}:5201\nlisten requests\n bind :9013\n server one {0}:80\n",
        targets[0].address
    );
    std::fs::write(host.path("/run/haproxy.cfg")?, haproxy)?;
    std::fs::write(host.path("/run/nginx.conf")?, image::configuration(80))?;
    let mut servers = vec![serve(host, "haproxy -db -f /run/haproxy.cfg")?];
    for (published, port) in [(9005, 5201), (9015, 80)] {
        servers.push(serve(host, &format!("jaco-floors relay 0.0.0.0:{published} {}:{port}", targets[0].address))?);
    }
    for target in &targets {
        servers.push(serve(host, &target.enter("iperf3 --server"))?);
        servers.push(serve(host, &target.enter("nginx -c /run/nginx.conf -g 'master_process off;'"))?);
    }
    Ok(servers)
}
