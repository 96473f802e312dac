//! Runs the test CAs: Pebble with its DNS server, and scripted CAs.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use jaco_identity::{HelloReader, SessionTickets, SystemWallClock, WallClock, WebAcceptor};
use serde_json::{Value, json};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::leader::{Leader, domain, until};

pub(crate) const INSTALLED: &str = "/usr/bin";

/// Returns the directory of a Pebble build with ARI, profiles and DNS-PERSIST-01. If there is none, prints that the
/// test is skipped.
pub(crate) fn newest_pebble(test: &str) -> Option<&'static str> {
    let dir = Some("/var/cache/jaco-lab/sid").filter(|dir| Path::new(dir).join("pebble").exists());
    if dir.is_none() {
        println!("SKIPPED {test}: the Pebble of Debian sid is not installed");
    }
    dir
}

/// Returns a free port below the ephemeral range, so that no connection takes it in the meantime.
fn free_port() -> u16 {
    std::iter::repeat_with(|| rand::random_range(10_000..20_000))
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .unwrap()
}

pub(crate) struct Pebble {
    pub(crate) directory: String,
    pub(crate) management: String,
    pub(crate) dns_management: String,
    dir: tempfile::TempDir,
    _processes: [Child; 2],
}

impl Pebble {
    /// Starts Pebble. Every name resolves to the leader's ingress. `more` is merged into Pebble's configuration.
    pub(crate) async fn start(bin_dir: &str, leader: &Leader, more: Value) -> Pebble {
        Pebble::with_resolver(bin_dir, leader, more, None).await
    }

    /// Starts Pebble, which sends its DNS queries to `resolver` if there is one.
    pub(crate) async fn with_resolver(
        bin_dir: &str,
        leader: &Leader,
        more: Value,
        resolver: Option<SocketAddr>,
    ) -> Pebble {
        let dir = tempfile::tempdir().unwrap();
        let (port, own) = (free_port(), Ipv4Addr::new(127, 9, rand::random(), rand::random()));
        let certificate = leader.ca_root.issue(&domain("localhost"), SystemWallClock.now_ms()).unwrap();
        let mut config = json!({"listenAddress": format!("127.0.0.1:{port}"), "managementListenAddress": format!("{own}:9000"),
            "certificate": "tls", "privateKey": "tls", "httpPort": leader.http.port(), "retryAfter": {"authz": 1, "order": 1}});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        std::fs::write(dir.path().join("tls"), certificate.chain + certificate.key.reveal()).unwrap();
        std::fs::write(dir.path().join("config"), json!({"pebble": config}).to_string()).unwrap();
        // The flags differ between the versions in Debian 12, 13 and sid.
        let help = Command::new(Path::new(bin_dir).join("pebble-challtestsrv")).arg("-h").output().await.unwrap();
        let has = |flag: &&str| String::from_utf8_lossy(&help.stderr).contains(flag.trim_end_matches('='));
        let dns = Vec::from_iter(["-doh=", "-dns01", "-dnsserver"].into_iter().filter(has)).join(" ");
        let resolver = resolver.unwrap_or(SocketAddr::from((own, 9002)));
        let processes = [
            (
                "pebble-challtestsrv",
                format!("-http01= -https01= -tlsalpn01= -defaultIPv6= -management {own}:9001 {dns} {own}:9002"),
            ),
            ("pebble", format!("-config config -dnsserver {resolver}")),
        ]
        .map(|(name, arguments)| {
            let mut command = Command::new(Path::new(bin_dir).join(name));
            command
                .args(arguments.split(' '))
                .env_clear()
                .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "50")]);
            command.stdout(std::fs::File::create(dir.path().join(name)).unwrap()).stderr(Stdio::null());
            command.current_dir(dir.path()).kill_on_drop(true).spawn().unwrap()
        });
        let addresses = [(Ipv4Addr::LOCALHOST, port), (own, 9001), (own, 9002)].map(SocketAddr::from);
        until(|| addresses.iter().try_for_each(|address| std::net::TcpStream::connect(address).map(drop))).await;
        let directory = format!("https://localhost:{port}/dir");
        Pebble {
            directory,
            management: format!("https://{own}:9000"),
            dns_management: format!("http://{own}:9001"),
            dir,
            _processes: processes,
        }
    }

    /// Returns how often this text appears in Pebble's log.
    pub(crate) fn logged(&self, text: &str) -> usize {
        std::fs::read_to_string(self.dir.path().join("pebble")).unwrap().matches(text).count()
    }

    pub(crate) fn orders(&self) -> usize {
        self.logged("Added order")
    }
}

pub(crate) async fn post(base: &str, path: &str, body: Value) {
    let arguments = ["-fksS", "--noproxy", "*", "-d", &body.to_string(), &format!("{base}/{path}")];
    assert!(Command::new("curl").args(arguments).status().await.unwrap().success());
}

/// The response of a [`ScriptedCa`] to a signed request.
pub(crate) struct CaResponse {
    pub(crate) status: u16,
    /// Headers, each with its line break.
    pub(crate) fields: String,
    pub(crate) body: Value,
}

impl CaResponse {
    pub(crate) fn problem(kind: &str, fields: &str) -> CaResponse {
        let body = json!({"type": format!("urn:ietf:params:acme:error:{kind}")});
        CaResponse { status: 403, fields: fields.to_owned(), body }
    }

    pub(crate) fn created(url: &str, body: Value) -> CaResponse {
        CaResponse { status: 201, fields: format!("Location: {url}\r\n"), body }
    }
}

/// A signed request to a [`ScriptedCa`].
pub(crate) struct CaRequest<'a> {
    /// The URL of the CA, without a path.
    pub(crate) base: &'a str,
    /// `/account`, `/order`, or a path that the script has returned.
    pub(crate) path: &'a str,
    /// The number of this request for this path, starting at 1.
    pub(crate) number: usize,
    /// The signed JSON, or null if the request has none.
    pub(crate) payload: Value,
}

/// A CA for what Pebble cannot simulate: CAA records, rate limits, and orders that never complete. It verifies no
/// signatures.
pub(crate) struct ScriptedCa {
    pub(crate) directory: String,
    paths: Arc<Mutex<Vec<String>>>,
    _server: JoinSet<()>,
}

impl ScriptedCa {
    pub(crate) async fn start(
        leader: &Leader,
        script: impl Fn(&CaRequest<'_>) -> CaResponse + Send + 'static,
    ) -> ScriptedCa {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let base = format!("https://localhost:{}", listener.local_addr().unwrap().port());
        let directory = format!("{base}/directory");
        let certificate = leader.ca_root.issue(&domain("localhost"), SystemWallClock.now_ms()).unwrap();
        let acceptor = WebAcceptor::new(&certificate, &Arc::new(SessionTickets::new(SystemWallClock))).unwrap();
        let paths: Arc<Mutex<Vec<String>>> = Arc::default();
        let seen = Arc::clone(&paths);
        let respond_to = move |request_line: &str, payload: Value| {
            let Some(path) = request_line.strip_prefix("POST ").and_then(|rest| rest.split(' ').next()) else {
                let [nonce, account, order] = ["nonce", "account", "order"].map(|path| format!("{base}/{path}"));
                let body = json!({"newNonce": nonce, "newAccount": account, "newOrder": order, "renewalInfo": base});
                return CaResponse { status: 200, fields: String::new(), body };
            };
            let mut seen = seen.lock().unwrap();
            seen.push(path.to_owned());
            let number = seen.iter().filter(|other| *other == path).count();
            script(&CaRequest { base: &base, path, number, payload })
        };
        let serve = async move {
            let mut bytes = vec![0; 4096];
            while let Ok((mut stream, _)) = listener.accept().await {
                let length = stream.read(&mut bytes).await.unwrap();
                let hello = HelloReader::default().read(&bytes[..length]).unwrap().unwrap();
                let mut stream = BufReader::new(acceptor.accept(hello, stream).await.unwrap());
                let mut request_line = String::new();
                stream.read_line(&mut request_line).await.unwrap();
                let payload = read_payload(&mut stream).await;
                let CaResponse { status, fields, body } = respond_to(&request_line, payload);
                let body = body.to_string();
                let head = format!("HTTP/1.1 {status} \r\nReplay-Nonce: n\r\n{fields}Content-Length: {}", body.len());
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
                let _closed = stream.read_to_end(&mut Vec::new()).await;
            }
        };
        ScriptedCa { directory, paths, _server: JoinSet::from_iter([serve]) }
    }

    /// Starts a CA that responds to every signed request with this problem.
    pub(crate) async fn rejecting(leader: &Leader, problem: &'static str, fields: &'static str) -> ScriptedCa {
        ScriptedCa::start(leader, move |_| CaResponse::problem(problem, fields)).await
    }

    /// Returns the paths of the signed requests so far.
    pub(crate) fn requests(&self) -> Vec<String> {
        self.paths.lock().unwrap().clone()
    }
}

/// Reads the rest of a request after its first line, and decodes the payload of its JWS.
async fn read_payload(stream: &mut (impl AsyncBufRead + Unpin)) -> Value {
    let mut body = Vec::new();
    let mut lines = stream.lines();
    while let Some(header) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
        if let Some(length) = header.to_lowercase().strip_prefix("content-length: ") {
            body.resize(length.parse().unwrap(), 0);
        }
    }
    stream.read_exact(&mut body).await.unwrap();
    let jws: Value = serde_json::from_slice(&body).unwrap_or_default();
    let payload = BASE64_URL_SAFE_NO_PAD.decode(jws["payload"].as_str().unwrap_or_default()).unwrap();
    serde_json::from_slice(&payload).unwrap_or_default()
}
