//! Tests HTTPS and its limits, with curl and OpenSSL as clients.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_identity::{SystemWallClock, WallClock, WebCertificate, WebConnector};
use jaco_ingress::{HttpListener, Ingress, Limits, Options, PortRule, RouteRule, Table, UpstreamProtocol};
use jaco_testkit::has_executables;
use jaco_types::{Domain, Protocol, RateLimit, RouteTls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::parking;
use crate::support::*;

/// A CA for `example`, and a directory that contains its root certificate.
struct Ca {
    root: WebCertificate,
    dir: tempfile::TempDir,
}

impl Ca {
    fn new() -> Self {
        let root =
            WebCertificate::new_root("test", &[Domain::new("example").unwrap()], SystemWallClock.now_ms()).unwrap();
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("root"), &root.chain).unwrap();
        Ca { root, dir }
    }

    /// Returns a table that serves these domains over HTTPS.
    fn table(&self, replica: &Replica, domains: &[&str]) -> Table {
        let mut table = Table { routes: Vec::new(), ..table(&[replica.address]) };
        table.secrets.tickets.push("secret".to_owned().into());
        for domain in domains {
            table.routes.push(RouteRule { domain: domain.to_string(), https_only: true, ..RouteRule::default() });
            let certificate = self.root.issue(&Domain::new(domain).unwrap(), SystemWallClock.now_ms()).unwrap();
            table.secrets.certificates.insert(domain.to_string(), certificate);
        }
        table
    }

    async fn shell(&self, script: String) -> String {
        let output = tokio::process::Command::new("sh")
            .args(["-c", &script])
            .current_dir(self.dir.path())
            .output()
            .await
            .unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    }

    async fn curl(&self, address: SocketAddr, arguments: &str) -> String {
        self.shell(format!("curl -isS -m 20 --noproxy '*' --cacert root --connect-to ::{address} {arguments}")).await
    }

    async fn connect(&self, address: SocketAddr) -> std::io::Result<impl AsyncRead + AsyncWrite + use<>> {
        WebConnector::new(&self.root.chain).unwrap().connect("a.example", TcpStream::connect(address).await?).await
    }
}

fn serve(table: &Table, options: Options) -> (Ingress, SocketAddr, SocketAddr) {
    let ingress =
        Ingress::start(Options { https: vec![HttpListener::Bind(([127, 0, 0, 1], 0).into())], ..options }).unwrap();
    ingress.apply(table);
    let [http, https] = ingress.addresses().try_into().unwrap();
    (ingress, http, https)
}

#[tokio::test]
async fn names_versions_redirects_and_challenges() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let mut table = ca.table(&replica, &["a.example", "*.b.example", "outside.org"]);
    table.routes.push(RouteRule { domain: "off.example".into(), tls: RouteTls::Off, ..RouteRule::default() });
    table.key_authorizations.push("token.thumb".into());
    let (_ingress, http, https) = serve(&table, options());
    for (address, arguments, expected) in [
        (https, "--tlsv1.3 https://a.example", "HTTP/2 200"),
        (https, "--tls-max 1.2 https://a.example", "HTTP/2 200"),
        (https, "--http1.1 https://A.example", "HTTP/1.1 200"),
        (https, "https://x.b.example", "x-forwarded-proto: https"),
        (https, "-k https://y.x.b.example", "HTTP/2 404"),
        (https, "-k https://off.example", "HTTP/2 404"),
        (https, "https://outside.org", "permitted subtree violation"),
        (http, "http://a.example/x?y=1", "location: https://a.example/x?y=1"),
        (http, "-H 'X-Forwarded-Proto: https' http://a.example", " 308 "),
        (http, "http://off.example", " 200 "),
        (http, "http://unknown/.well-known/acme-challenge/token", "token.thumb"),
        (http, "http://a.example/.well-known/acme-challenge/other", " 200 "),
        (http, "'http://a.example/.well-known/acme-challenge/..%5C..%5Cadmin'", " 308 "),
    ] {
        let response = ca.curl(address, arguments).await;
        assert!(response.contains(expected), "{arguments}: {response}");
    }
}

#[tokio::test]
async fn dashboard_domain_is_served_by_the_daemon_and_only_over_https() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let mut table = ca.table(&replica, &["*.b.example", "jaco.b.example"]);
    table.routes.pop();
    table.dashboard = Some("jaco.b.example".into());
    let (sender, mut requests) = tokio::sync::mpsc::channel(1);
    let (_ingress, http, https) = serve(&table, Options { dashboard: Some(sender), ..options() });
    let echo = async |request: ::http::Request<bytes::Bytes>, client| {
        let echoed = format!("{client} {:?} {:?}", request.headers()["host"], request.body());
        let interruption = (request.uri().path() == "/broken").then_some(Err(()));
        let frames = [Ok(http_body::Frame::data(echoed.into()))].into_iter().chain(interruption);
        Some(::http::Response::new(http_body_util::StreamBody::new(futures_util::stream::iter(frames))))
    };
    let daemon = async {
        while let Some(request) = requests.recv().await {
            request.respond_with(echo).await;
        }
    };
    let clients = async {
        for (address, arguments, expected) in [
            (https, "-d a=1 https://jaco.b.example", r#"127.0.0.1 "jaco.b.example" b"a=1""#),
            (https, "--http1.1 -H 'Host: JACO.b.example.' https://x.b.example", r#"127.0.0.1 "JACO.b.example.""#),
            (https, "https://x.b.example", "x-forwarded-proto: https"),
            (https, "https://jaco.b.example/broken", "curl: ("),
            (https, "--http1.1 --data-binary @/bin/bash https://jaco.b.example", " 413 "),
            (http, "-H 'X-Forwarded-Proto: https' http://jaco.b.example/a", "location: https://jaco.b.example/a"),
        ] {
            let response = ca.curl(address, arguments).await;
            assert!(response.contains(expected), "{arguments}: {response}");
            assert_eq!(response.contains("curl: ("), arguments.ends_with("/broken"), "{arguments}: {response}");
        }
    };
    tokio::select! {
        () = daemon => panic!("the ingress has gone"),
        () = clients => drop(requests),
    }
    assert!(ca.curl(https, "https://jaco.b.example").await.contains("dashboard_busy"));
}

#[tokio::test]
async fn trusted_proxy_may_terminate_tls_for_the_dashboard() {
    if !has_executables(&["curl"]) {
        return;
    }
    let table = Table { dashboard: Some("a.example".into()), ..Table::default() };
    let (sender, mut requests) = tokio::sync::mpsc::channel(1);
    let trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()];
    let (_ingress, http, _) = serve(&table, Options { dashboard: Some(sender), trusted_proxies, ..options() });
    let ca = Ca::new();
    assert!(ca.curl(http, "http://a.example").await.contains("location: https://a.example"));
    let daemon = async {
        let greet = async |_, client| Some(::http::Response::new(format!("hello, {client}")));
        requests.recv().await.unwrap().respond_with(greet).await;
    };
    let client = ca.curl(http, "-H 'X-Forwarded-Proto: https' -H 'X-Forwarded-For: 192.0.2.7' http://a.example");
    let (response, ()) = tokio::join!(client, daemon);
    assert!(response.contains("hello, 192.0.2.7"), "{response}");
}

#[tokio::test]
async fn one_client_takes_only_its_share_of_the_dashboard() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let table = Table { dashboard: Some("a.example".into()), ..ca.table(&replica, &["a.example"]) };
    let (sender, mut requests) = tokio::sync::mpsc::channel(jaco_ingress::MAX_DASHBOARD_REQUESTS as usize);
    let (_ingress, _, https) = serve(&table, Options { dashboard: Some(sender), ..options() });
    let mut waiting = Vec::new();
    for _ in 0..64 {
        let mut connection = ca.connect(https).await.unwrap();
        connection.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n").await.unwrap();
        connection.flush().await.unwrap();
        waiting.push((connection, timeout(Duration::from_secs(20), requests.recv()).await.unwrap()));
    }
    assert!(ca.curl(https, "https://a.example").await.contains("dashboard_busy"));
    tokio::select! {
        response = ca.curl(https, "--interface 127.0.0.2 https://a.example") => panic!("{response}"),
        request = requests.recv() => assert!(request.is_some()),
    }
}

#[tokio::test]
async fn only_tls_1_3_resumes_and_without_early_data() {
    if !has_executables(&["openssl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let (_ingress, _, https) = serve(&ca.table(&replica, &["a.example"]), options());
    let client = |more| {
        ca.shell(format!(
            r"printf 'GET / HTTP/1.0\r\n\r\n' | openssl s_client -ign_eof -connect {https} -servername a.example {more}"
        ))
    };
    assert!(client("-sess_out session").await.contains("Max Early Data: 0"));
    assert!(client("-sess_in session").await.contains("Reused, TLSv1.3"));
    let old = client("-tls1_2").await;
    assert!(old.contains("New, TLSv1.2") && !old.contains("session ticket"), "{old}");
}

/// The service is a second ingress, which terminates TLS and reads the PROXY header.
#[tokio::test]
async fn passthrough_and_the_services_that_publish_80_and_443() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let trusting = Options { trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()], ..options() };
    let mut behind = ca.table(&replica, &["own.example", "rest.example"]);
    behind.routes[1].https_only = false;
    let (_service, service_http, service_https) = serve(&behind, trusting);
    let mut table = ca.table(&replica, &["a.example"]);
    for (position, host_port, address) in [(1, 80, service_http), (2, 443, service_https)] {
        table.backends.push(jaco_ingress::Backend { protocol: UpstreamProtocol::ProxyV2, ..backend(&[address]) });
        table.ports.push(PortRule {
            protocol: Protocol::Tcp,
            host_port,
            backend: position,
            addresses: Default::default(),
        });
    }
    table.routes.push(RouteRule {
        domain: "own.example".into(),
        tls: RouteTls::Passthrough,
        backend: 2,
        ..RouteRule::default()
    });
    table.routes[1].options.allow.push("127.0.0.7/32".parse().unwrap());
    let (ingress, http, https) = serve(&table, options());
    for (address, arguments, expected) in [
        (https, "--interface 127.0.0.7 https://own.example", "x-real-ip: 127.0.0.7"),
        (https, "--interface 127.0.0.8 https://own.example", "curl: (35)"),
        (https, "--interface 127.0.0.8 https://rest.example", "x-real-ip: 127.0.0.8"),
        (http, "--interface 127.0.0.8 http://rest.example", "x-real-ip: 127.0.0.8"),
        (http, "--interface 127.0.0.9 http://rest.example", "x-real-ip: 127.0.0.9"),
        (http, "http://own.example", " 308 "),
        (https, "https://a.example", "HTTP/2 200"),
        (https, "-H 'Host: own.example' https://a.example", "HTTP/2 421"),
        (service_https, "--haproxy-protocol https://own.example", "HTTP/2 200"),
    ] {
        let response = ca.curl(address, arguments).await;
        assert!(response.contains(expected), "{arguments}: {response}");
    }
    // Only a trusted proxy may report the client address. The header and the request are sent in one write, because the
    // ingress closes the connection as soon as it rejects the header, and a second write would fail.
    let proxied = b"PROXY TCP4 192.0.2.1 192.0.2.2 50000 80\r\n\
                    GET / HTTP/1.1\r\nHost: rest.example\r\nConnection: close\r\n\r\n";
    let trusted = raw(service_http, proxied).await;
    assert!(trusted.contains("x-real-ip: 192.0.2.1"), "{trusted:?}");
    let untrusted = raw(http, proxied).await;
    assert!(untrusted.starts_with("HTTP/1.1 400 "), "{untrusted:?}");
    assert!(ingress.stats().routes["own.example"].sent_bytes > 0);

    for (address, is_served) in [([127, 0, 0, 2], false), ([127, 0, 0, 1], true)] {
        table.ports.iter_mut().for_each(|port| port.addresses.addresses = vec![address.into()]);
        ingress.apply(&table);
        for (listener, url) in [(http, "http://rest.example"), (https, "https://rest.example")] {
            assert_eq!(ca.curl(listener, url).await.contains("x-real-ip"), is_served, "{url} on {address:?}");
        }
        let (_trusting, http, _) =
            serve(&table, Options { trusted_proxies: vec!["127.0.0.1/32".parse().unwrap()], ..options() });
        assert_eq!(raw(http, proxied).await.contains("x-real-ip"), is_served, "a PROXY header names another address");
    }
}

#[tokio::test]
async fn slow_large_and_frequent_handshakes_are_rejected() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::describing().await);
    let table = ca.table(&replica, &["a.example"]);
    let with = |limits| serve(&table, Options { limits, ..options() });
    let (_ingress, _, https) = with(Limits { header_timeout: Duration::from_millis(200), ..Limits::default() });
    assert_eq!(raw(https, &[22, 3, 1, 1]).await, "");
    let (ingress, _, https) = with(Limits {
        header_timeout: 9 * TEST_TIMEOUT,
        handshakes: RateLimit { per_second: 1, burst: 3 },
        ..Limits::default()
    });
    assert_eq!(raw(https, &[&[22, 3, 1, 64, 0, 1, 0, 200, 0][..], &[0; 16_380]].concat()).await, "");
    let mut accepted = 0;
    while accepted < 30 && ca.connect(https).await.is_ok() {
        accepted += 1;
    }
    assert!((3..30).contains(&accepted) && ingress.stats().rejected_connections == 1, "{accepted}");
    assert!(ca.curl(https, "--interface 127.0.0.2 https://a.example").await.contains("HTTP/2 200"));
}

#[tokio::test]
async fn a_client_that_does_not_read_loses_its_connection_and_others_get_everything() {
    if !has_executables(&["curl"]) {
        return;
    }
    let (ca, replica) = (Ca::new(), Replica::start(|_| async { http::Response::new(text(vec![0; 32 << 20])) }).await);
    let limits = Limits { stall_timeout: Duration::from_secs(1), ..Limits::default() };
    let (ingress, _, https) = serve(&ca.table(&replica, &["a.example"]), Options { limits, ..options() });
    let mut stream = ca.connect(https).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n").await.unwrap();
    until(|| replica.count() == 1 && ingress.stats().active_connections == 0).await;
    for version in ["--http1.1", "--http2"] {
        assert_eq!(
            ca.curl(https, &format!("{version} -o /dev/null -w %{{size_download}} https://a.example")).await,
            (32 << 20).to_string()
        );
    }
}

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn rapid_resets_and_endless_headers_end_the_connection() {
    const GET: &[u8] = b"\x82\x87\x84\x01\x09a.example";
    let (ca, replica) = (Ca::new(), Replica::start(|_| std::future::pending()).await);
    let (_ingress, _, https) = serve(&ca.table(&replica, &["a.example"]), options());
    let resets =
        (1..20_000).step_by(2).flat_map(|id| [frame(1, 5, id, GET), frame(3, 0, id, &[0, 0, 0, 8])].concat()).collect();
    let endless = [frame(1, 1, 1, GET), frame(9, 0, 1, b"\0\x01a\x01b").repeat(20_000)].concat();
    for flood in [resets, endless] {
        let mut stream = ca.connect(https).await.unwrap();
        let _closed_early = stream
            .write_all(&[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[]), flood].concat())
            .await;
        assert!(timeout(TEST_TIMEOUT, stream.read_to_end(&mut Vec::new())).await.is_ok());
    }
    until(|| replica.connections.load(Ordering::SeqCst) == 0).await;
    assert!(replica.count() <= 100);
}

#[tokio::test]
async fn tls_session_continues_after_its_connection_was_parked() {
    let (ca, replica) = (Ca::new(), parking::path_echo_replica().await);
    let options = Options { limits: parking::parking_limits(), ..options() };
    let (ingress, _, https) = serve(&ca.table(&replica, &["a.example"]), options);
    let mut stream = Box::pin(ca.connect(https).await.unwrap());
    for count in 1..=3 {
        stream.write_all(parking::REQUEST.as_bytes()).await.unwrap();
        parking::expect_response(&mut stream, "/first").await;
        until(|| ingress.stats().parks >= count).await;
    }
}
