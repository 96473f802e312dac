//! Sends requests to the ingress and to a published port of each host.
//!
//! All requests are POSTs or upgrades, so no ingress retry can hide a failure.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

use anyhow::ensure;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::body::Bytes;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::{Host, Lab};

pub(super) const PUBLISHED_PORT: u16 = 9080;
const REQUEST_INTERVAL: Duration = Duration::from_millis(40);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const UPLOAD_BYTES: usize = 128 << 10;

/// The results of all requests in one measurement period.
#[derive(Debug, Default)]
pub struct Requests {
    /// The number of requests and WebSocket sessions.
    pub sent: usize,
    /// The latency of each request in milliseconds, excluding WebSocket sessions.
    pub latencies: Vec<f64>,
    /// A description of each failure.
    pub failures: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    NewConnections,
    KeepAlive,
    Http2,
    Upload,
    WebSocket,
    PublishedPort,
}

/// A connector that resolves every URL to the same host.
type Connector = HttpConnector<
    tower::util::BoxCloneSyncService<
        hyper_util::client::legacy::connect::dns::Name,
        std::iter::Once<std::net::SocketAddr>,
        std::io::Error,
    >,
>;

fn client(host: &Host, kind: Kind) -> Client<Connector, Full<Bytes>> {
    let address = (host.address(), if kind == Kind::PublishedPort { PUBLISHED_PORT } else { 80 }).into();
    let resolver =
        tower::util::BoxCloneSyncService::new(tower::service_fn(move |_| async move { Ok(std::iter::once(address)) }));
    let mut connector = HttpConnector::new_with_resolver(resolver);
    connector.set_nodelay(true);
    Client::builder(TokioExecutor::new())
        .http2_only(kind == Kind::Http2)
        .pool_max_idle_per_host(usize::from(!matches!(kind, Kind::NewConnections | Kind::PublishedPort)))
        .build(connector)
}

async fn send(client: &Client<Connector, Full<Bytes>>, kind: Kind) -> anyhow::Result<()> {
    if kind == Kind::WebSocket {
        let request = Request::get("http://load.test/").header("connection", "upgrade").header("upgrade", "websocket");
        let mut socket = TokioIo::new(hyper::upgrade::on(client.request(request.body(Full::default())?).await?).await?);
        for message in 0..20 {
            socket.write_u8(message).await?;
            ensure!(socket.read_u8().await? == message);
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
        return Ok(());
    }
    let size = if kind == Kind::Upload { UPLOAD_BYTES } else { 1 };
    let response = client
        .request(Request::post("http://load.test/").body(vec![0; size].into())?)
        .await?
        .collect()
        .await?
        .to_bytes();
    ensure!(response == format!("{size:8}"), "{response:?}");
    Ok(())
}

/// Runs the clients while `work` runs. `work` can pause the clients of one host by storing that host's number.
pub(super) fn during(lab: &Lab, work: impl FnOnce(&AtomicUsize) -> anyhow::Result<()>) -> anyhow::Result<Requests> {
    let (is_over, paused_host, start) = (AtomicBool::new(false), AtomicUsize::new(0), Instant::now());
    let keep_sending = async |host: &Host, kind, requests: &RefCell<Requests>| {
        let client = client(host, kind);
        while !is_over.load(SeqCst) {
            if paused_host.load(SeqCst) != host.number() {
                let begun = Instant::now();
                let result = tokio::time::timeout(REQUEST_TIMEOUT, send(&client, kind))
                    .await
                    .unwrap_or_else(|late| Err(late.into()));
                let mut requests = requests.borrow_mut();
                requests.sent += 1;
                requests.latencies.extend((kind != Kind::WebSocket).then(|| begun.elapsed().as_secs_f64() * 1e3));
                requests.failures.extend(
                    result
                        .err()
                        .map(|error| format!("{kind:?} at {} after {:.1?}: {error:#}", host.name(), start.elapsed())),
                );
            }
            tokio::time::sleep(REQUEST_INTERVAL).await;
        }
    };
    let run_all = || {
        let requests = RefCell::default();
        let kinds =
            [Kind::NewConnections, Kind::KeepAlive, Kind::Http2, Kind::Upload, Kind::WebSocket, Kind::PublishedPort];
        let clients = lab.hosts().iter().flat_map(|host| kinds.map(|kind| keep_sending(host, kind, &requests)));
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(futures_util::future::join_all(clients));
        Ok(requests.into_inner())
    };
    std::thread::scope(|scope| {
        let clients = scope.spawn(|| lab.network().inside(run_all));
        let worked = work(&paused_host);
        is_over.store(true, SeqCst);
        worked.and(clients.join().map_err(|_| anyhow::anyhow!("a client has panicked"))??)
    })
}
