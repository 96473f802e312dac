//! Provides scripted HTTP and HTTPS servers on loopback, and a client for them.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::TryStreamExt;
use jaco_http_client::Proxies;
use jaco_identity::{HelloReader, SessionTickets, SystemWallClock, WebAcceptor, WebCertificate};
use jaco_types::Domain;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::{Login, RegistryClient, RegistryError, Repository, Upstream};

pub(super) const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
const TLS_HANDSHAKE: u8 = 0x16;

/// A client with an empty `certs.d`, on a paused clock that skips waits.
pub(super) struct Fixture {
    pub(super) client: RegistryClient,
    certs_d: TempDir,
    _clock: JoinSet<()>,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Fixture::with_proxies(Proxies::default())
    }

    pub(super) fn with_proxies(proxies: Proxies) -> Self {
        tokio::time::pause();
        // A paused clock jumps to the next timer whenever all tasks are waiting, even on a socket. Small steps keep it
        // from jumping to the timeouts.
        let mut clock = JoinSet::new();
        clock.spawn(async {
            loop {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        let certs_d = tempfile::tempdir().unwrap();
        Fixture { client: RegistryClient::new(certs_d.path().to_owned(), proxies), certs_d, _clock: clock }
    }

    pub(super) fn install(&self, registry: &str, file: &str, content: &str) {
        let dir = self.certs_d.path().join(registry);
        std::fs::create_dir_all(&dir).unwrap();
        std::fs::write(dir.join(file), content).unwrap();
    }

    pub(super) fn trust(&self, registry: &Server) {
        self.install(&registry.host, "ca.crt", &registry.root);
    }

    pub(super) async fn manifest(&self, upstream: &Upstream) -> Result<String, RegistryError> {
        Ok(String::from_utf8(self.client.manifest(upstream, "1.0").await?.into()).unwrap())
    }

    pub(super) async fn blob(&self, upstream: &Upstream) -> Result<String, RegistryError> {
        let bytes = self.client.blob(upstream, DIGEST).await?.bytes.map_ok(Vec::from).try_concat().await;
        Ok(String::from_utf8(bytes.map_err(|error| error.downcast::<RegistryError>().unwrap())?).unwrap())
    }
}

pub(super) async fn skip_seconds(seconds: u64) {
    tokio::time::advance(Duration::from_secs(seconds)).await;
}

pub(super) fn with_login(upstream: Upstream, password: &str) -> Upstream {
    Upstream { login: Some(Login { username: "deploy".to_owned(), password: password.to_owned() }), ..upstream }
}

#[track_caller]
pub(super) fn assert_message_contains(error: &RegistryError, words: &str) {
    assert!(error.to_string().contains(words), "`{words}` is not in: {error}");
}

#[derive(Clone, Debug)]
pub(super) struct Request {
    /// The request's index on its server, starting at 0.
    pub(super) number: usize,
    pub(super) time: Instant,
    pub(super) is_head: bool,
    /// Path and query.
    pub(super) target: String,
    headers: HashMap<String, String>,
}

impl Request {
    /// Returns a header value, or an empty string if it is missing.
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }
}

/// The bytes that a server sends before it closes the connection.
pub(super) struct Reply {
    bytes: String,
    stalls: bool,
    /// The delay before the headers, and before each byte of the body.
    delay: Duration,
}

impl Reply {
    pub(super) fn raw(bytes: &str) -> Self {
        Reply { bytes: bytes.to_owned(), stalls: false, delay: Duration::ZERO }
    }

    pub(super) fn new(status: u16, body: &str) -> Self {
        Reply::raw(&format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
    }

    pub(super) fn error(status: u16, message: &str) -> Self {
        Reply::new(status, &serde_json::json!({ "errors": [{ "message": message }] }).to_string())
    }

    pub(super) fn redirect(location: &str) -> Self {
        Reply::new(307, "").header("location", location)
    }

    pub(super) fn challenge(challenge: &str) -> Self {
        Reply::new(401, "").header("www-authenticate", challenge)
    }

    pub(super) fn header(self, name: &str, value: &str) -> Self {
        Reply { bytes: self.bytes.replacen("\r\n", &format!("\r\n{name}: {value}\r\n"), 1), ..self }
    }

    pub(super) fn without_last(mut self, bytes: usize) -> Self {
        self.bytes.truncate(self.bytes.len() - bytes);
        self
    }

    /// Keeps the connection open until the client closes it.
    pub(super) fn stalling(self) -> Self {
        Reply { stalls: true, ..self }
    }

    pub(super) fn slow(self, delay: Duration) -> Self {
        Reply { delay, ..self }
    }
}

pub(super) trait Script: Fn(&Request) -> Reply + Send + Sync + 'static {}
impl<F: Fn(&Request) -> Reply + Send + Sync + 'static> Script for F {}

struct Shared {
    script: Box<dyn Script>,
    acceptor: Option<WebAcceptor>,
    requests: Mutex<Vec<Request>>,
    /// For each connection, whether the client started with TLS.
    connections: Mutex<Vec<bool>>,
}

pub(super) struct Server {
    /// The host and port.
    pub(super) host: String,
    pub(super) url: String,
    /// The CA certificate of an HTTPS server, in PEM format.
    pub(super) root: String,
    shared: Arc<Shared>,
    _task: JoinSet<()>,
}

impl Server {
    pub(super) async fn plain(script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        Server::on(TcpListener::bind("127.0.0.1:0").await.unwrap(), script)
    }

    pub(super) fn on(listener: TcpListener, script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let host = listener.local_addr().unwrap().to_string();
        Server::start(listener, host, None, Box::new(script))
    }

    pub(super) async fn tls(script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        Server::certified_for("localhost", script).await
    }

    /// Starts a server at `localhost` with its own CA.
    pub(super) async fn certified_for(name: &str, script: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> Self {
        let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        let domain = Domain::new(name).unwrap();
        let listener = TcpListener::bind("localhost:0").await.unwrap();
        let host = format!("localhost:{}", listener.local_addr().as_ref().map(SocketAddr::port).unwrap());
        let root = WebCertificate::new_root(&host, std::slice::from_ref(&domain), now_ms).unwrap();
        let tickets = Arc::new(SessionTickets::new(SystemWallClock));
        let acceptor = WebAcceptor::new(&root.issue(&domain, now_ms).unwrap(), &tickets).unwrap();
        Server { root: root.chain, ..Server::start(listener, host, Some(acceptor), Box::new(script)) }
    }

    fn start(listener: TcpListener, host: String, acceptor: Option<WebAcceptor>, script: Box<dyn Script>) -> Self {
        let url = format!("{}://{host}", if acceptor.is_some() { "https" } else { "http" });
        let shared = Arc::new(Shared { script, acceptor, requests: Mutex::default(), connections: Mutex::default() });
        let (mut task, served) = (JoinSet::new(), shared.clone());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                connections.spawn(served.clone().serve(listener.accept().await.unwrap().0));
            }
        });
        Server { host, url, root: String::new(), shared, _task: task }
    }

    /// Returns the server's `team/app` repository, marked insecure if the server has no TLS.
    pub(super) fn upstream(&self) -> Upstream {
        Upstream { is_insecure: self.shared.acceptor.is_none(), ..upstream_at(&self.host) }
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        self.shared.requests.lock().unwrap().clone()
    }

    /// Returns this header from each request so far.
    pub(super) fn headers(&self, name: &str) -> Vec<String> {
        self.requests().iter().map(|request| request.header(name).to_owned()).collect()
    }

    /// Returns, for each connection so far, whether the client started with TLS.
    pub(super) fn connections(&self) -> Vec<bool> {
        self.shared.connections.lock().unwrap().clone()
    }
}

pub(super) fn upstream_at(host: &str) -> Upstream {
    Upstream { repository: Repository::of(&format!("{host}/team/app")).unwrap(), login: None, is_insecure: true }
}

impl Shared {
    /// Closes a connection that uses the wrong protocol.
    async fn serve(self: Arc<Self>, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut buffer = [0; 4096];
        stream.peek(&mut buffer).await?;
        let is_tls = buffer[0] == TLS_HANDSHAKE;
        self.connections.lock().unwrap().push(is_tls);
        match (&self.acceptor, is_tls) {
            (None, false) => self.respond(stream).await,
            (Some(acceptor), true) => {
                let mut reader = HelloReader::default();
                while let length @ 1.. = stream.read(&mut buffer).await? {
                    if let Some(hello) = reader.read(&buffer[..length])? {
                        return self.respond(acceptor.accept(hello, stream).await?).await;
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    async fn respond(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        let mut lines = BufReader::new(stream).lines();
        let first = lines.next_line().await?.unwrap_or_default();
        let target = first.split(' ').nth(1).unwrap_or_default().to_owned();
        let mut headers = HashMap::new();
        while let Some((name, value)) = lines.next_line().await?.unwrap_or_default().split_once(": ") {
            headers.insert(name.to_owned(), value.to_owned());
        }
        let reply = {
            let mut requests = self.requests.lock().unwrap();
            let request = Request {
                number: requests.len(),
                time: Instant::now(),
                is_head: first.starts_with("HEAD "),
                target,
                headers,
            };
            requests.push(request.clone());
            (self.script)(&request)
        };
        let mut stream = lines.into_inner();
        if reply.delay.is_zero() {
            stream.write_all(reply.bytes.as_bytes()).await?;
        } else {
            let (head, body) = reply.bytes.as_bytes().split_at(reply.bytes.find("\r\n\r\n").unwrap() + 4);
            for chunk in [head].into_iter().chain(body.chunks(1)) {
                tokio::time::sleep(reply.delay).await;
                stream.write_all(chunk).await?;
            }
        }
        stream.flush().await?;
        if reply.stalls {
            stream.read_to_end(&mut Vec::new()).await?;
        }
        stream.shutdown().await
    }
}
