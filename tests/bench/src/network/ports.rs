//! Measures published ports from another host: the listener beside haproxy, and the kernel's path beside the engine's own.

use jaco_lab::{Host, Process};

use super::{Container, comparison, in_turn, iperf, serve, shell, when_ready};
use crate::report::{Bar, Report};
use crate::{Settings, image, ingress};

pub(super) fn measure(settings: &Settings, report: &mut Report, host: &Host, client: &Host) -> anyhow::Result<()> {
    let _servers = start_servers(host)?;
    let (rounds, address) = (settings.rounds(5, 1), host.address());
    // In this order: listener, kernel's path, haproxy, engine.
    let streams = in_turn(rounds, &[9001, 9002, 9003, 9004], |port| {
        iperf(settings, client, &format!("iperf3 --client {address} --port {port}"))
    })?;
    let requests = in_turn(rounds, &[9011, 9012, 9013, 9014], |port| {
        let wrk = format!("wrk --latency -t1 -c64 -d1s http://{address}:{port}/");
        Ok(when_ready(|| ingress::load_of(&shell(client, &wrk)?))?.per_second)
    })?;
    for (unit, values) in [("Gbit/s", streams), ("req/s", requests)] {
        report.add(comparison(
            "published port",
            unit,
            &values[0],
            ("haproxy", &values[2]),
            Some(Bar::RatioAtLeast(0.9)),
        ));
        report.add(comparison(
            "keep_client_address",
            unit,
            &values[1],
            ("docker -p", &values[3]),
            Some(Bar::RatioAtLeast(0.95)),
        ));
    }
    Ok(())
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
    for target in &targets {
        servers.push(serve(host, &target.enter("iperf3 --server"))?);
        servers.push(serve(host, &target.enter("nginx -c /run/nginx.conf -g 'master_process off;'"))?);
    }
    Ok(servers)
}
