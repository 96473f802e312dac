//! Runs the CAs of the tests: Pebble with its DNS server, and one that refuses everything.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use jaco_identity::{HelloReader, SessionTickets, SystemWallClock, WallClock, WebAcceptor};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::task::JoinSet;

use crate::leader::{Leader, domain, until};

pub(crate) const DEBIAN_12: &str = "/usr/bin";

/// The folder of a Pebble with ARI, profiles and DNS-PERSIST-01. Without one, prints that the test is skipped.
pub(crate) fn newest(test: &str) -> Option<&'static str> {
    let folder = Some("/var/cache/jaco-lab/sid").filter(|folder| Path::new(folder).join("pebble").exists());
    if folder.is_none() {
        println!("SKIPPED {test}: .ci/install could not get Pebble from Debian sid");
    }
    folder
}

/// A free port below those that the system hands out, so that no connection takes it meanwhile.
fn free_port() -> u16 {
    std::iter::repeat_with(|| rand::random_range(10_000..20_000))
        .find(|port| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .unwrap()
}

pub(crate) struct Pebble {
    pub(crate) directory: String,
    pub(crate) management: String,
    pub(crate) dns_management: String,
    folder: tempfile::TempDir,
    _processes: [Child; 2],
}

impl Pebble {
    /// Every name leads to the leader's ingress. `more` is added to Pebble's configuration.
    pub(crate) async fn start(programs: &str, leader: &Leader, more: Value) -> Pebble {
        let folder = tempfile::tempdir().unwrap();
        let (port, own) = (free_port(), Ipv4Addr::new(127, 9, rand::random(), rand::random()));
        let certificate = leader.ca_root.issue(&domain("localhost"), SystemWallClock.now_ms()).unwrap();
        let mut config = json!({"listenAddress": format!("127.0.0.1:{port}"), "managementListenAddress": format!("{own}:9000"),
            "certificate": "tls", "privateKey": "tls", "httpPort": leader.http.port(), "retryAfter": {"authz": 1, "order": 1}});
        config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        std::fs::write(folder.path().join("tls"), certificate.chain + certificate.key.reveal()).unwrap();
        std::fs::write(folder.path().join("config"), json!({"pebble": config}).to_string()).unwrap();
        let dns = if programs == DEBIAN_12 { "-dns01" } else { "-doh= -dnsserver" };
        let processes = [
            (
                "pebble-challtestsrv",
                format!("-http01= -https01= -tlsalpn01= -defaultIPv6= -management {own}:9001 {dns} {own}:9002"),
            ),
            ("pebble", format!("-config config -dnsserver {own}:9002")),
        ]
        .map(|(name, arguments)| {
            let mut command = Command::new(Path::new(programs).join(name));
            command
                .args(arguments.split(' '))
                .env_clear()
                .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "50")]);
            command.stdout(std::fs::File::create(folder.path().join(name)).unwrap()).stderr(Stdio::null());
            command.current_dir(folder.path()).kill_on_drop(true).spawn().expect("Pebble is missing: .ci/install test")
        });
        let addresses = [(Ipv4Addr::LOCALHOST, port), (own, 9001), (own, 9002)].map(SocketAddr::from);
        until(|| addresses.iter().try_for_each(|address| std::net::TcpStream::connect(address).map(drop))).await;
        let directory = format!("https://localhost:{port}/dir");
        Pebble {
            directory,
            management: format!("https://{own}:9000"),
            dns_management: format!("http://{own}:9001"),
            folder,
            _processes: processes,
        }
    }

    /// How often its log has this text.
    pub(crate) fn logged(&self, text: &str) -> usize {
        std::fs::read_to_string(self.folder.path().join("pebble")).unwrap().matches(text).count()
    }

    pub(crate) fn orders(&self) -> usize {
        self.logged("Added order")
    }
}

pub(crate) async fn post(base: &str, path: &str, body: Value) {
    let arguments = ["-fksS", "--noproxy", "*", "-d", &body.to_string(), &format!("{base}/{path}")];
    assert!(Command::new("curl").args(arguments).status().await.unwrap().success());
}

/// Serves a directory that answers every signed request with this problem. Pebble knows neither CAA records nor limits.
pub(crate) async fn refusing(leader: &Leader, problem: &'static str, fields: &'static str) -> (String, JoinSet<()>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://localhost:{}/", listener.local_addr().unwrap().port());
    let certificate = leader.ca_root.issue(&domain("localhost"), SystemWallClock.now_ms()).unwrap();
    let acceptor = WebAcceptor::new(&certificate, &Arc::new(SessionTickets::new(SystemWallClock))).unwrap();
    let problem_type = format!("urn:ietf:params:acme:error:{problem}");
    let body = json!({"newNonce": url, "newAccount": url, "newOrder": url, "type": problem_type}).to_string();
    let serve = async move {
        let mut bytes = vec![0; 4096];
        while let Ok((mut stream, _)) = listener.accept().await {
            let length = stream.read(&mut bytes).await.unwrap();
            let hello = HelloReader::default().read(&bytes[..length]).unwrap().unwrap();
            let mut stream = acceptor.accept(hello, stream).await.unwrap();
            let status = if stream.read_u8().await.unwrap() == b'P' { 403 } else { 200 };
            let answer = format!(
                "HTTP/1.1 {status} \r\nReplay-Nonce: n\r\n{fields}Content-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(answer.as_bytes()).await.unwrap();
            let _closed = stream.read_to_end(&mut Vec::new()).await;
        }
    };
    (url, JoinSet::from_iter([serve]))
}
