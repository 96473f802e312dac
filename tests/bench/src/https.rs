//! (m) Measures HTTPS, compared with nginx, haproxy and caddy. All use the same P-256 certificate, TLS 1.3, and two
//! workers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::binary_path;

use crate::engine::{Engine, require_docker};
use crate::ingress::{Sample, cpu_per_request, p99_latency, publish, wrk};
use crate::network::when_ready;
use crate::node::{Node, free_addresses};
use crate::process::{Process, cpu_seconds, memory, with_children};
use crate::report::{Measure, Report, Row, Threshold};
use crate::rounds::{Candidate, Series, alternate, rounds_for};
use crate::{Settings, image, peers, progress};

/// The measurements that can run individually.
pub(crate) const MEASUREMENTS: &[&str] = &["requests", "handshakes", "idle"];
const PEERS: [&str; 3] = ["nginx", "haproxy", "caddy"];
const HANDSHAKES: u32 = 1000;
const IDLE_CONNECTIONS: u32 = 10_000;
const HANDSHAKES_NOTE: &str =
    "connections with one request each, per second of server CPU time, because the client is the bottleneck";
const TAIL_NOTE: &str = "each sample starts with 64 handshakes; requests queued behind them are included";
const IDLE_NOTE: &str = "anonymous memory growth of a server that is restarted for each round; haproxy \
                         and caddy run one round, which is paired with JACO's first";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Proxy {
    Jaco,
    Nginx,
    Haproxy,
    Caddy,
}

/// The proxies in front of one upstream. A peer is started when it is first sampled.
struct Proxies {
    peers: BTreeMap<Proxy, Peer>,
    node: Node,
    upstream: SocketAddr,
    pem: String,
    // Must be the last field, so that the peers exit before their directory is removed.
    dir: tempfile::TempDir,
}

struct Peer {
    address: SocketAddr,
    process: Process,
}

struct Server {
    address: SocketAddr,
    pid: u32,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() || PEERS.iter().any(|peer| Command::new(peer).arg("-v").output().is_err()) {
        report.skip("(m) HTTPS", "requires root, dockerd and the peers; run `make bench`");
        return Ok(());
    }
    let engine = Engine::start()?;
    image::build(&engine)?;
    let (node, dir) = (Node::start(&engine.socket())?, tempfile::tempdir()?);
    let pem = dir.path().join("tls.pem").display().to_string();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost \
                   -addext subjectAltName=DNS:localhost -keyout -";
    std::fs::write(&pem, Command::new("openssl").args(request.split(' ')).output()?.stdout)?;
    node.jaco(&["certificate", "add", &pem])?;
    let upstream = publish(&node, &engine, "auto")?;
    let mut proxies = Proxies { peers: BTreeMap::new(), node, upstream, pem, dir };
    if settings.wants("requests") {
        requests(settings, report, &mut proxies);
    }
    if settings.wants("handshakes") {
        handshakes(settings, report, &mut proxies);
    }
    if settings.wants("idle") {
        idle(settings, report, &mut proxies);
    }
    Ok(())
}

fn candidates() -> [Candidate<Proxy>; 4] {
    [
        Candidate::ours("jaco", Proxy::Jaco),
        Candidate::other("nginx", Proxy::Nginx),
        Candidate::other("haproxy", Proxy::Haproxy),
        Candidate::other("caddy", Proxy::Caddy),
    ]
}

/// Returns one row for each peer.
fn rows<V>(
    name: &str,
    unit: &'static str,
    [ours, peers @ ..]: &[Series<V>; 4],
    measure: impl Fn(&Series<V>) -> Measure,
) -> [Row; 3] {
    peers.each_ref().map(|peer| Row::new('m', name, unit, measure(ours)).versus(peer.name, measure(peer)))
}

fn requests(settings: &Settings, report: &mut Report, proxies: &mut Proxies) {
    let (nginx_threshold, caddy_threshold) = (Threshold::RatioAtMost(0.9), Threshold::RatioAtLeast(3.0));
    let variants = [
        Candidate::ours("jaco", Some(Proxy::Jaco)),
        Candidate::other("nginx", Some(Proxy::Nginx)),
        Candidate::other("haproxy", Some(Proxy::Haproxy)),
        Candidate::other("caddy", Some(Proxy::Caddy)),
        Candidate::other("direct, without TLS", None),
    ];
    let mut load = |variant: Option<Proxy>, length: Duration| -> anyhow::Result<Sample> {
        let Some(proxy) = variant else { return wrk(&format!("http://{}/", proxies.upstream), length, None) };
        let server = proxies.ready(proxy)?;
        wrk(&format!("https://localhost:{}/", server.address.port()), length, Some(server.pid))
    };
    // Warm-up: opens the upstream connections and fills caches.
    alternate(report, "(m) warming up", 1, &variants, |variant| load(*variant, Duration::from_secs(1)));
    let (rounds, length) =
        (settings.pairs(rounds_for(&[nginx_threshold, caddy_threshold]), 2), settings.seconds(2.0, 1.0));
    let [loads @ .., direct] = alternate(report, "(m) requests", rounds, &variants, |variant| load(*variant, length));
    let cpu_rows = rows("HTTPS, CPU time per request", "µs", &loads, cpu_per_request);
    for (row, threshold) in cpu_rows.into_iter().zip([Some(nginx_threshold), None, None]) {
        report.add(row.threshold(threshold));
    }
    let rate = |variant: &Series<Sample>| variant.measure(|sample| sample.load.per_second);
    let thresholds = [None, None, Some(caddy_threshold)];
    for (row, threshold) in rows("HTTPS keep-alive", "req/s", &loads, rate).into_iter().zip(thresholds) {
        report.add(row.baseline(direct.name, rate(&direct)).threshold(threshold));
    }
    for row in rows("HTTPS keep-alive, p99", "ms", &loads, p99_latency) {
        report.add(row.baseline(direct.name, p99_latency(&direct)).note(TAIL_NOTE));
    }
}

fn handshakes(settings: &Settings, report: &mut Report, proxies: &mut Proxies) {
    for (mode, nginx_threshold) in [("full", Some(Threshold::RatioAtLeast(0.9))), ("resumed", None)] {
        let (name, rounds) = (format!("{mode} handshakes"), settings.pairs(rounds_for(nginx_threshold.as_slice()), 1));
        let rates = alternate(report, &format!("(m) {name}"), rounds, &candidates(), |proxy| {
            Ok(f64::from(HANDSHAKES) / proxies.ready(*proxy)?.growth(HANDSHAKES, mode, cpu_seconds)?)
        });
        let thresholds = [nginx_threshold, None, None];
        for (row, threshold) in rows(&name, "per core-second", &rates, Series::plain).into_iter().zip(thresholds) {
            report.add(row.threshold(threshold).note(HANDSHAKES_NOTE));
        }
    }
}

fn idle(settings: &Settings, report: &mut Report, proxies: &mut Proxies) {
    let nginx_threshold = Threshold::RatioAtMost(1.0);
    let rounds = settings.pairs(rounds_for(&[nginx_threshold]), 1);
    let mut sample = |proxy: &Proxy| -> anyhow::Result<f64> {
        // Restart the server, because it would reuse memory that it allocated earlier.
        proxies.reset(*proxy)?;
        let growth = proxies.ready(*proxy)?.growth(IDLE_CONNECTIONS, "idle", |pid| Ok(memory(pid)?.anonymous))?;
        progress(&format!("    {proxy:?}: {growth:.1} MiB"));
        Ok(growth)
    };
    let [jaco, nginx, haproxy, caddy] = candidates();
    let [jaco, nginx] = alternate(report, "(m) idle connections", rounds, &[jaco, nginx], &mut sample);
    // The handshakes of one sample take half a minute, so peers without a threshold are sampled only once.
    let [haproxy, caddy] = alternate(report, "(m) idle connections, other peers", 1, &[haproxy, caddy], &mut sample);
    let growths = [jaco, nginx, haproxy, caddy];
    let thresholds = [Some(nginx_threshold), None, None];
    for (row, threshold) in
        rows("10,000 idle TLS connections", "MiB", &growths, Series::plain).into_iter().zip(thresholds)
    {
        report.add(row.threshold(threshold).note(IDLE_NOTE));
    }
}

impl Proxies {
    /// Returns a proxy's server once it has responded to a request.
    fn ready(&mut self, proxy: Proxy) -> anyhow::Result<Server> {
        let server = self.server(proxy)?;
        when_ready(|| server.growth(1, "full", cpu_seconds))?;
        Ok(server)
    }

    fn server(&mut self, proxy: Proxy) -> anyhow::Result<Server> {
        self.peers.retain(|_, peer| !peer.process.has_exited());
        let peer = match self.peers.entry(proxy) {
            Entry::Occupied(running) => running.into_mut(),
            Entry::Vacant(missing) => {
                let [address] = free_addresses::<1>()?;
                let (dir, upstream, pem) = (self.dir.path(), self.upstream, self.pem.as_str());
                let process = match proxy {
                    Proxy::Jaco => return Ok(Server { address: self.node.https, pid: self.node.pid() }),
                    Proxy::Nginx => peers::nginx(dir, address, upstream, Some(pem))?,
                    Proxy::Haproxy => peers::haproxy(dir, address, upstream, Some(pem))?,
                    Proxy::Caddy => peers::caddy(dir, address, upstream, pem)?,
                };
                missing.insert(Peer { address, process })
            }
        };
        Ok(Server { address: peer.address, pid: peer.process.id() })
    }

    /// Stops a proxy's processes, so that its next sample uses new ones.
    fn reset(&mut self, proxy: Proxy) -> anyhow::Result<()> {
        if proxy == Proxy::Jaco {
            return self.node.restart_as(&binary_path("jacod"));
        }
        self.peers.remove(&proxy);
        Ok(())
    }
}

impl Server {
    /// Returns how much a metric of the server's processes grows while the client opens its connections.
    fn growth(&self, count: u32, mode: &str, metric: fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
        let sum = || with_children(self.pid, metric);
        let before = sum()?;
        let arguments =
            ["-c", include_str!("tls_client.py"), &self.address.port().to_string(), &count.to_string(), mode];
        let mut client = Command::new("python3")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        BufReader::new(client.stdout.as_mut().context("no pipe")?).read_line(&mut String::new())?;
        let after = sum();
        let ended = client.wait_with_output()?;
        ensure!(ended.status.success(), "{}: {}", self.address, String::from_utf8_lossy(&ended.stderr));
        Ok(after? - before)
    }
}
