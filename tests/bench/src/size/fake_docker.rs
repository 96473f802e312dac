//! Serves the fake Docker daemons over HTTP, each on a Unix socket, from threads of this process.
//!
//! `jacod` opens a connection for each request, so every response closes its connection. That also ends a stream.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use anyhow::Context;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::engine::{ApiRequest, ApiResponse, Engine};
use crate::progress;

const STREAM: &[u8] = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n";
const DONE: &[u8] = b"HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n";

/// The fake Docker daemons of all hosts. Dropping this value stops them.
pub(super) struct FakeDockers {
    /// Owns all their tasks.
    _runtime: Runtime,
    engines: Vec<watch::Sender<Engine>>,
}

/// One fake Docker daemon.
#[derive(Clone)]
struct Server {
    /// Each event wakes this channel's receivers.
    engine: watch::Sender<Engine>,
    /// The kinds of unsupported requests that any fake has already logged.
    unknown: Arc<Mutex<BTreeSet<String>>>,
}

impl FakeDockers {
    /// Serves an empty fake on each of these sockets, which must not exist yet.
    pub(super) fn start(sockets: &[PathBuf]) -> anyhow::Result<FakeDockers> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let unknown: Arc<Mutex<BTreeSet<String>>> = Arc::default();
        let mut engines = Vec::new();
        for (position, socket) in sockets.iter().enumerate() {
            let _entered = runtime.enter();
            let listener = UnixListener::bind(socket).with_context(|| socket.display().to_string())?;
            // The daemon does not run as root.
            std::fs::set_permissions(socket, Permissions::from_mode(0o666))?;
            let engine = watch::Sender::new(Engine::new(position + 1));
            engines.push(engine.clone());
            runtime.spawn(Server { engine, unknown: Arc::clone(&unknown) }.serve(listener));
        }
        Ok(FakeDockers { _runtime: runtime, engines })
    }

    /// Returns the number of running containers on each fake.
    pub(super) fn running(&self) -> Vec<usize> {
        self.engines.iter().map(|engine| engine.borrow().running()).collect()
    }

    /// Returns how often containers have started or stopped, on all fakes.
    pub(super) fn starts_and_stops(&self) -> usize {
        let is_counted = |event: &&String| event.contains(r#""Action":"start""#) || event.contains(r#""Action":"die""#);
        self.engines.iter().map(|engine| engine.borrow().events().iter().filter(is_counted).count()).sum()
    }
}

impl Server {
    async fn serve(self, listener: UnixListener) {
        let mut connections = JoinSet::new();
        let error = loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    connections.spawn(self.clone().exchange(stream));
                }
                Err(error) => break error,
            }
            // An exchange fails only if the daemon canceled its request.
            while connections.try_join_next().is_some() {}
        };
        progress(&format!("  a fake Docker daemon stopped: {error}; `ulimit -n` must allow about 50 files per node"));
    }

    async fn exchange(self, mut stream: UnixStream) -> io::Result<()> {
        let call = read_request(&mut stream).await?;
        match self.reply(&call) {
            ApiResponse::Found(found) => send_json(&mut stream, 200, &found).await,
            ApiResponse::Done => stream.write_all(DONE).await,
            ApiResponse::Rejected { status, message } => {
                send_json(&mut stream, status, &json!({ "message": message })).await
            }
            ApiResponse::Events => self.send_events(&mut stream).await,
            ApiResponse::Stream { bytes, followed } => {
                stream.write_all(STREAM).await?;
                stream.write_all(&bytes).await?;
                let Some(id) = followed else { return Ok(()) };
                let mut changes = self.engine.subscribe();
                changes.wait_for(|engine| !engine.is_running(&id)).await.map_err(io::Error::other)?;
                Ok(())
            }
            ApiResponse::Unknown => {
                let message = self.log_unknown(&call);
                send_json(&mut stream, 404, &json!({ "message": message })).await
            }
        }
    }

    fn reply(&self, call: &ApiRequest) -> ApiResponse {
        let mut reply = ApiResponse::Unknown;
        self.engine.send_if_modified(|engine| {
            let events = engine.events().len();
            reply = engine.reply(call, SystemTime::now());
            engine.events().len() > events
        });
        reply
    }

    /// Logs the first unsupported request of each kind, and returns the error message for the daemon.
    fn log_unknown(&self, call: &ApiRequest) -> String {
        let message = format!("the fake Docker daemon does not support {}", call.kind());
        if self.unknown.lock().unwrap_or_else(PoisonError::into_inner).insert(call.kind()) {
            progress(&format!("  UNKNOWN CALL: {message}"));
        }
        message
    }

    /// Streams all events from the first one, regardless of the requested start time. An old event only makes the
    /// daemon inspect a container again.
    async fn send_events(&self, stream: &mut UnixStream) -> io::Result<()> {
        stream.write_all(STREAM).await?;
        let mut changes = self.engine.subscribe();
        let mut sent = 0;
        loop {
            let lines: Vec<String> = changes.borrow_and_update().events().iter().skip(sent).cloned().collect();
            sent += lines.len();
            stream.write_all(lines.concat().as_bytes()).await?;
            changes.changed().await.map_err(io::Error::other)?;
        }
    }
}

async fn read_request(stream: &mut UnixStream) -> io::Result<ApiRequest> {
    let mut reader = BufReader::new(stream);
    let mut first = String::new();
    if reader.read_line(&mut first).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut length: usize = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).await?;
        let Some((name, value)) = line.split_once(':') else { break };
        if name.eq_ignore_ascii_case("content-length") {
            length = value.trim().parse::<usize>().map_err(io::Error::other)?;
        }
    }
    let mut body = vec![0_u8; length];
    reader.read_exact(&mut body).await?;
    Ok(ApiRequest::new(&first, &body))
}

async fn send_json(stream: &mut UnixStream, status: u16, document: &Value) -> io::Result<()> {
    let body = format!("{document}\n");
    let fields = format!("Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    let reply = format!("HTTP/1.1 {status} -\r\n{fields}\r\n\r\n{body}");
    stream.write_all(reply.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use futures_util::StreamExt;
    use jaco_runtime::engine::{NewContainer, NewNetwork};
    use jaco_runtime::{DockerEngine, LogOptions};

    use super::*;

    async fn use_engine(engine: &dyn jaco_runtime::Engine) {
        assert_eq!(engine.version().await.unwrap().api.to_string(), "1.47");
        assert!(engine.history("of", "us").await.unwrap().signals.is_empty());
        assert!(engine.image("registry.test/web:1").await.unwrap().is_some());
        let labels = BTreeMap::from([("of".to_owned(), "us".to_owned())]);
        let (subnet, gateway) = ("10.244.0.0/26".parse().unwrap(), "10.244.0.1".parse().unwrap());
        let name = "net".to_owned();
        let network =
            NewNetwork { name, labels: labels.clone(), options: BTreeMap::new(), subnet, gateway, ipv6: None };
        engine.create_network(network).await.unwrap();
        assert_eq!(engine.network("net").await.unwrap().unwrap().subnet, Some(subnet));
        assert_eq!(engine.networks("of", "us").await.unwrap().len(), 1);

        let id = engine.create_container("web", None, NewContainer { labels, ..Default::default() }).await.unwrap();
        let mut events = engine.events("of", "us", 0);
        assert_eq!(events.next().await.unwrap().unwrap().action, "create");
        engine.start(&id).await.unwrap();
        assert_eq!(events.next().await.unwrap().unwrap().action, "start");
        assert_eq!(engine.list("of", "us").await.unwrap(), [id.as_str()]);
        assert_eq!(engine.inspect(&id).await.unwrap().unwrap().network_namespace, "/run/netns/0");
        assert!(engine.counters(&id).await.unwrap().is_some());
        let mut log = engine.logs(&id, LogOptions { follow: true, since: None, tail: None });
        assert!(log.next().await.unwrap().unwrap().bytes.ends_with(b"Z listening\n"));
        engine.stop(&id, Duration::from_secs(10)).await.unwrap();
        assert!(log.next().await.is_none());
        engine.remove(&id, &BTreeSet::new()).await.unwrap();
        assert!(engine.inspect(&id).await.unwrap().is_none());
    }

    #[test]
    fn the_docker_driver_works_with_the_fake() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("engine.sock");
        let _fakes = FakeDockers::start(std::slice::from_ref(&socket)).unwrap();
        let engine = DockerEngine::new(socket.display().to_string());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let used = async { tokio::time::timeout(Duration::from_secs(30), Box::pin(use_engine(&engine))).await };
        runtime.block_on(used).unwrap();
    }
}
