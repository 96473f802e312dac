//! (t) Measures what redirects cost calls between containers, and uploads over a link of 50 ms.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_e2e::{Project, WEB_IMAGE};
use jaco_lab::Host;

use super::{Container, comparison, in_turn, long_link, shell};
use crate::report::{Bar, Figure, Report};
use crate::{Settings, hosts};

const PORT: u16 = 9000;
const UPLOAD_BYTES: u64 = 256 << 20;
const SERVICES: [&str; 5] = ["callee", "caller", "plain", "stale", "both"];
/// The ways take turns this often within a round: the speed of a shared machine changes by more than the bar from second to second.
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
    // It ends with the process.
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(answer(&stream))));

    let slice = settings.seconds(1.0, 0.3) / SLICES as u32;
    let ways = [
        ("without rules", &plain, vec![callee.address]),
        ("calls between containers", &caller, vec![callee.address]),
        ("calls to a retired address", &stale, vec![retired]),
        ("calls to a retired address and its successor", &both, vec![retired, callee.address]),
    ];
    let mut rates = vec![Vec::new(); ways.len()];
    for _ in 0..settings.rounds(9, 1) {
        let slices = in_turn(SLICES, &ways, |(_, from, to)| from.inside(|| count_calls(to, slice)))?;
        for (rates, slices) in rates.iter_mut().zip(slices) {
            let (calls, times): (Vec<u32>, Vec<Duration>) = slices.into_iter().unzip();
            rates.push(f64::from(calls.iter().sum::<u32>()) / times.iter().sum::<Duration>().as_secs_f64());
        }
    }
    let bar = Some(Bar::RatioAtLeast(0.95));
    for ((name, ..), ours) in ways.iter().zip(&rates).skip(1) {
        report.add(Figure { part: 't', ..comparison(name, "calls/s", ours, (ways[0].0, &rates[0]), bar) });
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
