//! (t) Measures what redirects cost calls between containers, and uploads over a link of 50 ms.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_e2e::{Project, WEB_IMAGE};
use jaco_lab::Host;

use super::{Container, comparison, in_turn, long_link, shell, when_ready};
use crate::report::{Bar, Figure, Report};
use crate::{Settings, hosts};

const PORT: u16 = 9000;
const UPLOAD_BYTES: u64 = 256 << 20;

fn apply(host: &Host, routes: &str) -> anyhow::Result<()> {
    let services = ["callee", "caller", "plain", "stale"];
    let placed = services.map(|name| format!("{{name: {name}, placement: hosts, hosts: [host1]}}")).join(", ");
    let compose = services.map(|name| format!("{name}: {{image: '{WEB_IMAGE}', stop_grace_period: 0s}}")).join(", ");
    let project = Project::new(
        &format!("{{deployment: bench, services: [{placed}], routes: [{routes}]}}"),
        &format!("services: {{{compose}}}"),
    )?;
    host.jaco_json(&["apply", &project.jaco(), "--wait"]).map(drop)
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = hosts::start_lab("(t) calls and uploads", 3, report)? else { return Ok(()) };
    hosts::form(&lab)?;
    let host = lab.host(1);
    apply(host, "")?;
    let retired = Container::of_service(host, "callee")?.address;
    host.jaco(&["exec", "bench/stale", "wget", "-qO-", "callee:8080/cgi-bin/show"])?;
    host.jaco_json(&["restart", "bench/callee", "--wait"])?;
    // The old container may still be stopping.
    let [callee, caller, plain, stale] =
        ["callee", "caller", "plain", "stale"].map(|name| when_ready(|| Container::of_service(host, name)));
    let (callee, caller, plain, stale) = (callee?, caller?, plain?, stale?);
    ensure!(callee.address != retired, "the new container has the old address");
    shell(host, &plain.enter("nft delete table inet jaco"))?;
    let listener = callee.inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))?;
    // It ends with the process.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream))));

    let (rounds, length) = (settings.rounds(9, 1), settings.seconds(1.0, 0.3));
    // Each way has its own caller. The two ways of one caller would contend for its ports at this rate.
    let ways = [(&caller, callee.address), (&plain, callee.address), (&stale, retired)];
    let rates = in_turn(rounds, &ways, |(from, to)| from.inside(|| calls_per_second(*to, length)))?;
    let bar = Some(Bar::RatioAtLeast(0.95));
    for (name, ours) in [("calls between containers", &rates[0]), ("calls to a retired address", &rates[2])] {
        report.add(Figure { part: 't', ..comparison(name, "calls/s", ours, ("without rules", &rates[1]), bar) });
    }

    apply(host, &format!("{{domain: upload.test, service: callee, port: {PORT}, tls: off}}"))?;
    let client = lab.host(2);
    long_link::join(client, host, Duration::from_millis(25))?;
    shell(client, &format!("truncate --size {UPLOAD_BYTES} /run/upload"))?;
    let rates = in_turn(settings.rounds(5, 1), &["--http2-prior-knowledge", "--http1.1"], |version| {
        let fields = "-H 'Host: upload.test' -H Expect: --write-out '%{speed_upload}'";
        let curl = format!("curl -sSf --noproxy '*' {version} {fields} -T /run/upload {}/", long_link::FAR_END);
        Ok(shell(client, &curl)?.trim().parse::<f64>()? * 8.0 / 1e6)
    })?;
    let figure = comparison(
        "an upload over HTTP/2 at 50 ms",
        "Mbit/s",
        &rates[0],
        ("HTTP/1.1", &rates[1]),
        Some(Bar::RatioAtLeast(0.8)),
    );
    report.add(Figure { part: 't', ..figure });
    Ok(())
}

/// Reads one request with its body, and answers it.
fn answer(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut length) = (BufReader::with_capacity(1 << 16, stream), 0);
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        length = line.strip_prefix("content-length: ").and_then(|number| number.parse().ok()).unwrap_or(length);
    }
    io::copy(&mut reader.take(length), &mut io::sink())?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
}

/// Each call has a connection of its own, as only the first packet of a connection passes the rules.
fn calls_per_second(callee: Ipv4Addr, length: Duration) -> io::Result<f64> {
    let (begun, mut calls) = (Instant::now(), 0_u32);
    while begun.elapsed() < length {
        let mut stream = TcpStream::connect_timeout(&(callee, PORT).into(), Duration::from_secs(5))?;
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n")?;
        stream.read_to_end(&mut Vec::new())?;
        calls += 1;
    }
    Ok(f64::from(calls) / begun.elapsed().as_secs_f64())
}
