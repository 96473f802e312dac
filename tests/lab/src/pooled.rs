//! Runs the application in `tests/programs/pooled`, and a client for it outside the cluster.
//!
//! The client sends at a fixed rate, regardless of the outcome of earlier requests, so an outage appears as a run of
//! failed requests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::{Host, Lab, Process, binary_path, eventually};

/// The application's directory.
pub const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../programs/pooled");
/// A request fails if it gets no response within this time.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const INTERVAL: Duration = Duration::from_millis(100);
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// The services that a request depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Path {
    /// nginx and the application, which have a replica on each host.
    Ping,
    /// Also Postgres, Redis and the worker, which have one replica each.
    Order,
}

/// A completed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// Unique per client. An order is stored under this number.
    pub number: u64,
    /// The services that the request depends on.
    pub path: Path,
    /// When the request was sent.
    pub sent: Instant,
    /// When the request completed.
    pub ended: Instant,
    /// The error, or `None` if the response had status 200.
    pub failure: Option<String>,
}

/// Deploys the application on JACO: the database and the worker on one host, Redis on `single`, and the rest on every
/// host.
pub fn deploy(lab: &Lab, database: &Host, single: &Host) -> anyhow::Result<()> {
    deploy_database(lab, database)?;
    scale_up(lab, database, single)
}

/// Like [`deploy`], but the database's volume is replicated, and the worker can move too. The hosts use the stand-in for
/// DRBD from `tests/drbd` until the returned processes are dropped.
pub fn deploy_replicated(lab: &Lab, database: &Host, single: &Host) -> anyhow::Result<Vec<Process>> {
    let [stand_in, volumes] =
        [binary_path("jaco-drbd-lab"), lab.dir().join("volumes")].map(|path| path.display().to_string());
    let stand_ins = lab.hosts().iter().map(|host| host.spawn(&[&stand_in, "stand-in", &volumes]));
    let stand_ins = stand_ins.collect::<anyhow::Result<_>>()?;
    deploy_database(lab, database)?;
    stored_orders(database)?;
    let script = format!(
        "cp -r '{PROJECT}' /run/pooled; cd /run/pooled; sed -i 's/hostname ==/hostname !=/' compose.yml; \
         echo 'volumes: {{data: {{copies: 2, size: 256m}}}}' >>jaco.yaml; jaco apply -e DATABASE_HOST=none --wait"
    );
    database.run(&["sh", "-ec", &script])?.ok()?;
    scale_up(lab, database, single).map(|()| stand_ins)
}

fn deploy_database(lab: &Lab, database: &Host) -> anyhow::Result<()> {
    let host = format!("DATABASE_HOST={}", database.name());
    lab.host(1).jaco_within(START_TIMEOUT, &["apply", PROJECT, "-e", &host, "--wait"])?.ok().map(drop)
}

fn scale_up(lab: &Lab, database: &Host, single: &Host) -> anyhow::Result<()> {
    let jaco = |arguments: &[&str]| lab.host(1).jaco_within(START_TIMEOUT, arguments)?.ok().map(drop);
    let others = || lab.hosts().iter().filter(|host| host.name() != single.name());
    others().try_for_each(|host| jaco(&["node", "cordon", host.name()]))?;
    jaco(&["scale", "pooled/cache=1", "--wait"])?;
    others().try_for_each(|host| jaco(&["node", "uncordon", host.name()]))?;
    stored_orders(database)?;
    let replicas = lab.hosts().len();
    ["app", "proxy"].iter().try_for_each(|service| jaco(&["scale", &format!("pooled/{service}={replicas}"), "--wait"]))
}

/// Waits until the database accepts connections, and returns the stored order numbers. Queries the database directly,
/// because the application may hang.
pub fn stored_orders(database: &Host) -> anyhow::Result<BTreeSet<u64>> {
    let script = "docker exec $(docker ps --quiet --filter 'name=pooled.db') \
                  psql --host localhost --username pooled --tuples-only --no-align --command 'SELECT number FROM orders'";
    let query = || database.run(&["sh", "-ec", script])?.ok();
    let rows = eventually(START_TIMEOUT, "the database responds", || query().map_err(|error| format!("{error:#}")))?;
    rows.lines().map(|row| row.parse().with_context(|| format!("no order: {row}"))).collect()
}

/// A client that sends ten requests per second, alternating between the paths and between its addresses.
#[derive(Debug, Default)]
pub struct Client {
    addresses: Mutex<Vec<Ipv4Addr>>,
    next_number: AtomicU64,
    ended: Mutex<Vec<Request>>,
}

impl Client {
    /// Directs subsequent requests to these hosts, as a load balancer with a perfect health check would.
    pub fn use_hosts<'a>(&self, hosts: impl IntoIterator<Item = &'a Host>) {
        *self.addresses() = hosts.into_iter().map(Host::address).collect();
    }

    /// Directs subsequent requests to one address, such as a floating IP.
    pub fn use_address(&self, address: Ipv4Addr) {
        *self.addresses() = vec![address];
    }

    fn addresses(&self) -> MutexGuard<'_, Vec<Ipv4Addr>> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the completed requests, in the order in which they were sent.
    pub fn requests(&self) -> Vec<Request> {
        let mut requests = self.ended.lock().unwrap_or_else(PoisonError::into_inner).clone();
        requests.sort_by_key(|request| request.number);
        requests
    }

    /// Waits until requests sent after this call have succeeded without interruption for `length`.
    pub fn wait_until_served(&self, length: Duration, timeout: Duration) -> anyhow::Result<()> {
        let first = self.next_number.load(SeqCst);
        eventually(timeout, "the client is served", || {
            let requests = self.requests();
            // A request that is still in flight may yet fail.
            let without_gap = requests.iter().skip_while(|request| request.number < first).zip(first..);
            let settled = Vec::from_iter(without_gap.take_while(|(request, number)| request.number == *number));
            let served = settled.iter().rev().take_while(|(request, _)| request.failure.is_none()).count();
            let failure = || settled.iter().rev().find_map(|(request, _)| request.failure.clone()).unwrap_or_default();
            if served as u128 >= length.as_millis() / INTERVAL.as_millis() { Ok(()) } else { Err(failure()) }
        })
    }

    /// Sends requests while `work` runs, and then waits for those still in flight.
    pub fn during<T>(&self, lab: &Lab, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
        let is_over = AtomicBool::new(false);
        let send_all = async || {
            let ticks = stream::unfold(tokio::time::interval(INTERVAL), async |mut interval| {
                interval.tick().await;
                (!is_over.load(SeqCst)).then_some(((), interval))
            });
            ticks.for_each_concurrent(None, |()| self.send()).await;
        };
        let run = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map(|runtime| runtime.block_on(send_all()))
        };
        std::thread::scope(|scope| {
            let client = scope.spawn(|| lab.network().inside(run));
            let result = work();
            is_over.store(true, SeqCst);
            client.join().map_err(|_| anyhow::anyhow!("the client has panicked"))???;
            result
        })
    }

    async fn send(&self) {
        let number = self.next_number.fetch_add(1, SeqCst);
        let (path, line) = match number % 2 {
            0 => (Path::Ping, "GET /ping".to_owned()),
            _ => (Path::Order, format!("POST /orders/{number}")),
        };
        let hosts = self.addresses().clone();
        let exchange = async {
            let host = hosts.get((number as usize / 2) % hosts.len().max(1)).context("the client has no host")?;
            let mut stream = TcpStream::connect((*host, 80)).await?;
            let head =
                format!("{line} HTTP/1.1\r\nHost: pooled.test\r\nContent-Length: 0\r\nConnection: close\r\n\r\n");
            stream.write_all(head.as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            let status = response.lines().next().unwrap_or("no response");
            ensure!(status.starts_with("HTTP/1.1 200"), "{status}");
            Ok(())
        };
        let sent = Instant::now();
        let result = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.unwrap_or_else(|late| Err(late.into()));
        let failure = result.err().map(|error| format!("{error:#}"));
        let request = Request { number, path, sent, ended: Instant::now(), failure };
        self.ended.lock().unwrap_or_else(PoisonError::into_inner).push(request);
    }
}

/// Returns the orders that were confirmed to the client but are missing from the database.
pub fn lost_orders(requests: &[Request], stored: &BTreeSet<u64>) -> Vec<u64> {
    let confirmed = requests.iter().filter(|request| request.path == Path::Order && request.failure.is_none());
    confirmed.map(|request| request.number).filter(|number| !stored.contains(number)).collect()
}
