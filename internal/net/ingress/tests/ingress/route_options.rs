//! Tests route options, trusted proxies, requests that wait for a replica, and the access log.

use std::io::Read;
use std::net::SocketAddr;
use std::time::Duration;

use http::Response;
use http_body::Frame;
use jaco_ingress::{AccessLogOptions, AccessLogTarget, Ingress, Limits, Options, Table};
use jaco_types::{RateLimit, RouteOptions};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::support::*;

fn table_with(replicas: &[SocketAddr], options: Value) -> Table {
    let (mut table, options) = (table(replicas), serde_json::from_value::<RouteOptions>(options).unwrap());
    table.routes[0].options = options.without_secrets();
    table.secrets.route_options.insert("a.example".into(), options);
    table
}

async fn get_with(address: SocketAddr, path: &str, fields: &[(&'static str, &str)]) -> Reply {
    let mut request = get(path);
    for (name, value) in fields {
        request.headers_mut().append(*name, value.parse().unwrap());
    }
    fetch(address, request).await
}

#[tokio::test]
async fn allow_and_rate_limit_honor_only_trusted_proxies() {
    let replica = Replica::describing().await;
    let table =
        table_with(&[replica.address], json!({"allow": ["192.0.2.0/24"], "rate_limit": {"per_second": 1, "burst": 3}}));
    let (_ingress, open) = start(&table);
    assert_eq!(get_with(open, "/", &[("x-forwarded-for", "192.0.2.1")]).await.status, 403);
    let ingress =
        Ingress::start(Options { trusted_proxies: vec!["127.0.0.0/8".parse().unwrap()], ..options() }).unwrap();
    ingress.apply(&table);
    let from = async |list| {
        get_with(ingress.addresses()[0], "/", &[("x-forwarded-for", list), ("x-forwarded-proto", "https")]).await
    };
    assert_eq!([from("192.0.2.1, 203.0.113.1").await.status, from("192.0.2.1, junk").await.status], [403, 403]);
    let mut served = 0;
    while served < 30 && from("192.0.2.1").await.status == 200 {
        served += 1;
    }
    let rejection = from("192.0.2.1").await;
    assert!((3..30).contains(&served) && rejection.status == 429 && rejection.headers["retry-after"] == "1");
    let other = from("10.0.0.1, 192.0.2.2, 127.0.0.9").await;
    assert!(other.text().contains("x-forwarded-for: 192.0.2.2\n") && other.text().contains("proto: https"));
}

#[tokio::test]
async fn basic_auth_hides_the_password_limits_guesses_and_fails_closed() {
    const RIGHT: &str = "Basic dTpw";
    let replica = Replica::describing().await;
    let with =
        |password| table_with(&[replica.address], json!({"basic_auth": {"u": bcrypt::hash(password, 4).unwrap()}}));
    let (ingress, address) =
        start_with(&with("p"), Limits { password_checks: RateLimit { per_second: 1, burst: 8 }, ..Limits::default() });
    let login = async |value| get_with(address, "/", &[("authorization", value), ("x-forwarded-user", "root")]).await;
    assert!(get_with(address, "/", &[]).await.headers.contains_key("www-authenticate"));
    for _ in 0..20 {
        let seen = login(RIGHT).await;
        assert!(
            seen.text().contains("x-forwarded-user: u\n")
                && !seen.text().contains("Basic")
                && !seen.text().contains("root")
        );
    }
    assert_eq!(login("Basic eDpw").await.status, 401, "the right password of another user");
    ingress.apply(&with("new"));
    assert_eq!(login(RIGHT).await.status, 401);
    ingress.apply(&Table { secrets: Default::default(), ..with("p") });
    assert_eq!(login(RIGHT).await.status, 503);
    ingress.apply(&with("p"));
    assert_eq!(login(RIGHT).await.status, 200);
    let guessing = async { while login("Basic dTp4").await.status == 401 {} };
    tokio::time::timeout(TEST_TIMEOUT, guessing).await.unwrap();
    assert_eq!(login(RIGHT).await.status, 429, "a guess over the limit learns nothing");
}

#[tokio::test]
async fn forward_auth_decides_and_its_fields_cannot_be_forged() {
    let replica = Replica::describing().await;
    let auth = Replica::start(|request| async move {
        let is_open = request.uri() == "/verify" && request.headers()["x-forwarded-uri"] == "/open?a";
        Response::builder().status(if is_open { 200 } else { 302 }).header("user", "u").body(text("log in")).unwrap()
    })
    .await;
    let mut table = table_with(
        &[replica.address],
        json!({"forward_auth": {"service": "a", "port": 1, "path": "/verify", "copy_headers": ["user", "group"]}}),
    );
    table.backends.push(backend(&[auth.address]));
    table.routes[0].auth_backend = Some(1);
    let (_ingress, address) = start(&table);
    let seen = get_with(address, "/open?a", &[("user", "root"), ("group", "root")]).await;
    assert!(seen.text().contains("user: u\n") && !seen.text().contains("root"), "{}", seen.text());
    assert!(fetch(address, request("POST", "/open?a", text("body"))).await.text().ends_with("body"));
    let rejection = get_with(address, "/closed", &[("x-forwarded-uri", "/open?a")]).await;
    assert_eq!((rejection.status, rejection.text()), (302, "log in"));
    drop(auth);
    assert_eq!((get_with(address, "/open?a", &[]).await.status, replica.count()), (503, 2));
}

#[tokio::test]
async fn headers_max_body_redirect_and_timeout() {
    let (replica, silent) = (Replica::describing().await, Replica::start(|_| std::future::pending()).await);
    let changes = json!({"set": {"a": "new"}, "remove": ["b", "server"]});
    let (ingress, address) = start(&table_with(
        &[replica.address],
        json!({"max_body": 4, "request_headers": changes, "response_headers": changes}),
    ));
    let seen = get_with(address, "/", &[("a", "old"), ("a", "old"), ("b", "old"), ("connection", "a")]).await;
    assert!(seen.text().contains("a: new") && !seen.text().contains("old") && seen.headers["a"] == "new");
    assert_eq!(fetch(address, request("PUT", "/", text("1234"))).await.status, 200);
    let (feed, chunked) = fed_body();
    feed.send(Frame::data("12345".into())).await.unwrap();
    for body in [text("12345"), chunked] {
        let rejection = fetch(address, request("PUT", "/", body)).await;
        assert!(rejection.status == 413 && !rejection.headers.contains_key("server"));
    }
    ingress
        .apply(&table_with(&[], json!({"redirect": {"to": "https://b.example/", "status": 301, "keep_path": true}})));
    assert_eq!(get_with(address, "//x?y", &[]).await.headers["location"], "https://b.example//x?y");
    ingress.apply(&table_with(&[silent.address], json!({"timeout_ms": 50})));
    assert_eq!(get_with(address, "/", &[]).await.status, 504);
}

#[tokio::test]
async fn a_sticky_cookie_works_on_another_node_and_moves_on_when_its_replica_dies() {
    let mut replicas = vec![Replica::named().await, Replica::named().await];
    let table = table_with(&[replicas[0].address, replicas[1].address], json!({"sticky": true}));
    let [(_one, first), (_other, second)] = [start(&table), start(&table)];
    let welcome = get_with(first, "/", &[]).await;
    let cookie = format!("a=b; {}", welcome.headers["set-cookie"].to_str().unwrap().split(';').next().unwrap());
    for _ in 0..20 {
        let again = get_with(second, "/", &[("cookie", &cookie)]).await;
        assert!(again.body == welcome.body && !again.headers.contains_key("set-cookie"));
    }
    replicas.retain(|replica| replica.address.to_string() != welcome.text());
    assert_ne!(
        get_with(second, "/", &[("cookie", &cookie)]).await.headers["set-cookie"],
        welcome.headers["set-cookie"]
    );
}

#[tokio::test]
async fn text_is_compressed_as_the_client_accepts_while_there_is_an_encoder() {
    let page = || "hello ".repeat(50_000);
    let replica = Replica::start(move |request| async move {
        Response::builder()
            .header("content-type", &request.uri().path()[1..])
            .header("etag", "\"1\"")
            .body(text(page()))
            .unwrap()
    })
    .await;
    let table = table_with(&[replica.address], json!({"compress": ["zstd", "gzip"]}));
    let [(_none, full), (_one, address)] =
        [0, 2].map(|encoders| start_with(&table, Limits { encoders, ..Limits::default() }));
    for accepted in ["gzip, zstd", "zstd;q=0, gzip;q=0.5", "zstd"] {
        let reply = get_with(address, "/text/html", &[("accept-encoding", accepted)]).await;
        let decoder: Box<dyn Read> = match accepted.ends_with("zstd") {
            true => Box::new(zstd::Decoder::new(&*reply.body).unwrap()),
            false => Box::new(flate2::read::GzDecoder::new(&*reply.body)),
        };
        assert!(std::io::read_to_string(decoder).unwrap() == page() && reply.body.len() < 10_000);
        assert!(reply.headers["etag"] == "W/\"1\"" && reply.headers["vary"] == "accept-encoding");
    }
    for (address, path, accepted) in [
        (address, "/image/png", "gzip"),
        (address, "/text/event-stream", "gzip"),
        (address, "/text/html", "br"),
        (full, "/text/html", "gzip"),
    ] {
        assert!(get_with(address, path, &[("accept-encoding", accepted)]).await.text() == page(), "{path} {accepted}");
    }
}

fn starting() -> Table {
    let mut table = table(&[]);
    table.backends[0].is_starting = true;
    table
}

#[tokio::test]
async fn a_bounded_number_of_requests_waits_until_the_starting_replica_listens() {
    let (ingress, address) = start_with(&starting(), Limits { waiting_requests: 16, ..Limits::default() });
    let mut clients: JoinSet<_> = (0..3).map(|_| fetch(address, request("POST", "/", text("order")))).collect();
    assert_eq!(clients.join_next().await.unwrap().unwrap().status, 503, "a client has an eighth of the places");
    let later = dead_address();
    ingress.apply(&table(&[later]));
    until(|| ingress.stats().upstream_failures > 8).await;
    let _replica = Replica::start_at(later, |_| async { Response::new(empty()) }).await;
    assert!(clients.join_all().await.iter().all(|reply| reply.status == 200));
}

#[tokio::test]
async fn replica_wait_ends_on_timeout_or_when_the_replica_fails() {
    let (_ingress, address) =
        start_with(&starting(), Limits { replica_wait_timeout: Duration::from_millis(200), ..Limits::default() });
    assert_eq!(get_with(address, "/", &[]).await.status, 503);
    let (ingress, address) =
        start_with(&starting(), Limits { replica_wait_timeout: 9 * TEST_TIMEOUT, ..Limits::default() });
    let fail = async {
        until(|| ingress.stats().routes["a.example"].in_flight == 1).await;
        ingress.apply(&table(&[]));
    };
    assert_eq!(
        tokio::join!(tokio::time::timeout(TEST_TIMEOUT, get_with(address, "/", &[])), fail).0.unwrap().status,
        503
    );
}

#[tokio::test]
async fn requests_are_counted_by_route_and_logged_with_their_query_only_if_enabled() {
    let replica = Replica::named().await;
    for with_query in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        std::fs::File::create(&file).unwrap().set_len(128 << 20).unwrap();
        let ingress = Ingress::start(Options {
            access_log: Some(AccessLogOptions {
                file: AccessLogTarget::File(file.clone()).open().unwrap(),
                max_bytes: None,
                with_query,
            }),
            ..options()
        })
        .unwrap();
        assert!(dir.path().join("log.1").exists(), "a full file is moved aside");
        ingress.apply(&table(&[replica.address]));
        let sent = fetch(ingress.addresses()[0], request("POST", "/x?token", text("123"))).await.body.len() as u64;
        until(|| file.metadata().unwrap().len() > 0 && ingress.stats().routes["a.example"].connections == 0).await;
        let line: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        assert!(
            line["path"] == "/x" && line["status"] == 200 && line.to_string().contains("token") == with_query,
            "{line}"
        );
        ingress.apply(&table(&[]));
        let route = &ingress.stats().routes["a.example"];
        assert_eq!(
            (route.finished.requests[1], route.received_bytes, route.sent_bytes, route.in_flight),
            (1, 3, sent, 0)
        );
    }
}

#[tokio::test]
async fn underscore_headers_are_forwarded_unless_they_alias_a_controlled_header() {
    let replica = Replica::describing().await;
    let options = json!({"request_headers": {"set": {"x-tenant": "a"}, "remove": ["remote_user"]}});
    let (_ingress, address) = start(&table_with(&[replica.address], options));
    let fields = [("api_key", "k"), ("x_tenant", "forged"), ("remote-user", "forged"), ("remote_user", "forged")];
    let reply = get_with(address, "/", &fields).await;
    let seen = reply.text();
    assert!(seen.contains("api_key: k\n") && seen.contains("x-tenant: a\n") && !seen.contains("forged"), "{seen}");
}

#[tokio::test]
async fn failed_request_is_reported_with_its_container_and_without_its_query() {
    let status = |request: http::Request<_>| {
        let status = if request.uri().path() == "/bad" { 500 } else { 404 };
        async move { Response::builder().status(status).body(empty()).unwrap() }
    };
    let (replica, dead, (sender, mut failed)) =
        (Replica::start(status).await, dead_address(), tokio::sync::mpsc::channel(9));
    let ingress = Ingress::start(Options { failed_requests: Some(sender), ..options() }).unwrap();
    for (replicas, status, is_from_container) in
        [(&[replica.address][..], 500, true), (&[dead], 502, false), (&[], 503, false)]
    {
        ingress.apply(&table(replicas));
        if is_from_container {
            assert_eq!(get_with(ingress.addresses()[0], "/missing", &[]).await.status, 404);
        }
        assert_eq!(get_with(ingress.addresses()[0], "/bad?token", &[]).await.status, status);
        let reported = failed.try_recv().unwrap();
        assert_eq!(
            (reported.route.as_str(), reported.method.as_str(), reported.path.as_str()),
            ("a.example", "GET", "/bad")
        );
        let tried = replicas.first().copied().map(container);
        assert_eq!(
            (reported.status, reported.is_from_container, reported.container),
            (status, is_from_container, tried)
        );
    }
}
