//! (t) Measures the overhead of redirects on calls between containers, and uploads over a link with 50 ms latency.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Host, Project, WEB_IMAGE};

use super::{Container, delayed_link, shell};
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, order, rounds_for};
use crate::{Settings, hosts};

const PORT: u16 = 9000;
const UPLOAD_BYTES: u64 = 256 << 20;
const SERVICES: [&str; 5] = ["callee", "caller", "plain", "stale", "both"];
/// How often the variants alternate within a round. The speed of a shared machine varies by more than the threshold
/// from second to second.
const SLICES: usize = 40;

fn apply(host: &Host, routes: &str) -> anyhow::Result<()> {
    let placed = SERVICES.map(|name| format!("{{name: {name}, placement: hosts, hosts: [host1]}}")).join(", ");
    let compose = SERVICES.map(|name| format!("{name}: {{image: '{WEB_IMAGE}', stop_grace_period: 0s}}")).join(", ");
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
    for caller in ["bench/stale", "bench/both"] {
        host.jaco(&["exec", caller, "wget", "-qO-", "callee:8080/cgi-bin/show"])?;
    }
    host.jaco_json(&["restart", "bench/callee", "--wait"])?;
    let [callee, caller, plain, stale, both] = SERVICES.map(|name| Container::of_service(host, name));
    let (callee, caller, plain, stale, both) = (callee?, caller?, plain?, stale?, both?);
    ensure!(callee.address != retired, "the new container has the old address");
    shell(host, &plain.enter("nft delete table inet jaco"))?;
    let listener = callee.inside(|| TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))?;
    // The thread runs until the process exits.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(respond(&stream))));

    let slice = settings.seconds(1.0, 0.3) / SLICES as u32;
    let variants = [
        ("without rules", &plain, vec![callee.address]),
        ("calls between containers", &caller, vec![callee.address]),
        ("calls to a retired address", &stale, vec![retired]),
        ("calls to a retired address and its successor", &both, vec![retired, callee.address]),
    ];
    let threshold = Threshold::RatioAtLeast(0.95);
    let mut rates = variants.each_ref().map(|variant| Series { name: variant.0, rounds: Vec::new() });
    for _ in 0..settings.pairs(rounds_for(&[threshold]), 1) {
        let (mut calls, mut times) = ([0_u32; 4], [Duration::ZERO; 4]);
        for position in (0..SLICES).flat_map(|number| order(number, variants.len())) {
            let (_, from, to) = &variants[position];
            let (count, took) = from.inside(|| count_calls(to, slice))?;
            calls[position] += count;
            times[position] += took;
        }
        for ((series, calls), time) in rates.iter_mut().zip(calls).zip(times) {
            series.rounds.push(Some(f64::from(calls) / time.as_secs_f64()));
        }
    }
    let [without_rules, with_rules @ ..] = &rates;
    for ours in with_rules {
        let row = Row::new('t', ours.name, "calls/s", ours.plain());
        report.add(row.versus(without_rules.name, without_rules.plain()).threshold(threshold));
    }

    apply(host, &format!("{{domain: upload.test, service: callee, port: {PORT}, tls: off}}"))?;
    let client = lab.host(2);
    delayed_link::join(client, host, Duration::from_millis(25))?;
    shell(client, &format!("truncate --size {UPLOAD_BYTES} /run/upload"))?;
    let threshold = Threshold::RatioAtLeast(0.8);
    let versions = [Candidate::ours("HTTP/2", "--http2-prior-knowledge"), Candidate::ours("HTTP/1.1", "--http1.1")];
    let [new, old] =
        alternate(report, "(t) uploads", settings.pairs(rounds_for(&[threshold]), 1), &versions, |version| {
            let fields = "-H 'Host: upload.test' -H Expect: --write-out '%{speed_upload}'";
            let curl = format!("curl -sSf --noproxy '*' {version} {fields} -T /run/upload {}/", delayed_link::FAR_END);
            Ok(shell(client, &curl)?.trim().parse::<f64>()? * 8.0 / 1e6)
        });
    let row = Row::new('t', "HTTP/2 upload at 50 ms latency", "Mbit/s", new.plain());
    report.add(row.versus(old.name, old.plain()).threshold(threshold));
    Ok(())
}

/// Reads one request with its body, and responds to it.
fn respond(mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut length) = (BufReader::with_capacity(1 << 16, stream), 0);
    for line in reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()) {
        length = line.strip_prefix("content-length: ").and_then(|number| number.parse().ok()).unwrap_or(length);
    }
    io::copy(&mut reader.take(length), &mut io::sink())?;
    stream.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
}

/// Opens a new connection for each call, because only the first packet of a connection traverses the rules.
fn count_calls(addresses: &[Ipv4Addr], length: Duration) -> io::Result<(u32, Duration)> {
    let (begun, mut calls) = (Instant::now(), 0);
    for address in addresses.iter().cycle().take_while(|_| begun.elapsed() < length) {
        let mut stream = TcpStream::connect_timeout(&(*address, PORT).into(), Duration::from_secs(5))?;
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n")?;
        stream.read_to_end(&mut Vec::new())?;
        calls += 1;
    }
    Ok((calls, begun.elapsed()))
}
