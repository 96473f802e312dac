//! Tests proxy selection, and requests through a proxy on loopback. The settings never come from the process environment.

use std::net::SocketAddr;
use std::sync::Arc;

use jaco_identity::{HelloReader, SessionTickets, SystemWallClock, WallClock, WebAcceptor, WebCertificate};
use jaco_types::Domain;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{Client, Proxies, Request};

const OK: &str = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok";
/// `ann:hunter2`.
const CREDENTIALS: &str = "Basic YW5uOmh1bnRlcjI=";

fn settings(variables: &[(&str, &str)]) -> Proxies {
    let variable = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
    Proxies::new(variable, |host| ["node1", "10.244.0.9"].contains(&host))
}

/// The host of the selected proxy, or `direct`.
fn selected(variables: &[(&str, &str)], url: &str) -> String {
    let proxy = settings(variables).select(&url.parse().unwrap());
    proxy.map_or("direct".to_owned(), |proxy| proxy.uri().host().unwrap().to_owned())
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Sends a GET through a proxy that needs credentials. Returns the body or the error.
async fn get(scheme: &str, proxy: &str, url: &str, roots: &str) -> Result<String, String> {
    let client = Client::new(settings(&[("ALL_PROXY", &format!("{scheme}://ann:hunter2@{proxy}"))]));
    let reply = Box::pin(client.send(Request::get(url.parse().unwrap()), roots)).await;
    reply.map(|reply| String::from_utf8_lossy(&reply.body).into_owned()).map_err(|error| error.to_string())
}

/// Reads a request head, sends `response`, and returns the head.
async fn respond(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), response: &str) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    String::from_utf8(head).unwrap()
}

/// Returns a root certificate, and an acceptor with a certificate for `name`.
fn certified(name: &str) -> (String, WebAcceptor) {
    let (domain, now_ms) = (Domain::new(name).unwrap(), SystemWallClock.now_ms());
    let root = WebCertificate::new_root("proxy test root", std::slice::from_ref(&domain), now_ms).unwrap();
    let tickets = Arc::new(SessionTickets::new(SystemWallClock));
    let acceptor = WebAcceptor::new(&root.issue(&domain, now_ms).unwrap(), &tickets).unwrap();
    (root.chain, acceptor)
}

async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
    acceptor: &WebAcceptor,
    mut stream: S,
) -> std::io::Result<impl AsyncRead + AsyncWrite + Unpin + use<S>> {
    let mut reader = HelloReader::default();
    loop {
        if let Some(hello) = reader.read(&[stream.read_u8().await?])? {
            return Box::pin(acceptor.accept(hello, stream)).await;
        }
    }
}

#[test]
fn the_variable_for_the_scheme_precedes_all_proxy_and_uppercase_precedes_lowercase() {
    let both = |variables: &[(&str, &str)]| ["https://a.test", "http://a.test"].map(|url| selected(variables, url));
    assert_eq!(both(&[]), ["direct", "direct"]);
    assert_eq!(both(&[("HTTPS_PROXY", "http://s:1")]), ["s", "direct"]);
    assert_eq!(both(&[("http_proxy", "p:1"), ("all_proxy", "https://all")]), ["all", "p"]);
    assert_eq!(both(&[("HTTPS_PROXY", "upper:1"), ("https_proxy", "lower:1")]), ["upper", "direct"]);
    assert_eq!(both(&[("HTTP_PROXY", ""), ("http_proxy", "lower:1")]), ["direct", "lower"]);
}

#[test]
fn loopback_the_cluster_and_no_proxy_bypass_the_proxy() {
    let variables = [("ALL_PROXY", "http://p:1"), ("no_proxy", "corp.test, 192.0.2.0/25")];
    let loopback = ["localhost", "a.localhost", "127.0.0.2", "[::1]", "[::ffff:127.0.0.1]", "0.0.0.0"];
    let others = ["db.shop.jaco.internal", "NODE1", "10.244.0.9", "corp.test", "git.corp.test", "192.0.2.1"];
    for host in loopback.into_iter().chain(others) {
        assert_eq!(selected(&variables, &format!("https://{host}:8443/path")), "direct", "{host}");
    }
    for host in ["notcorp.test", "localhost.test", "192.0.2.200", "[2001:db8::1]"] {
        assert_eq!(selected(&variables, &format!("https://{host}/")), "p", "{host}");
        assert_eq!(selected(&[variables[0], ("NO_PROXY", "*")], &format!("https://{host}/")), "direct", "{host}");
    }
}

#[test]
fn socks_and_urls_with_ambiguous_credentials_are_ignored() {
    for url in ["socks5://p:1", "http://ann:12/34@p:1", "http://ann:a@b@p:1", "http://ann:1#2@p:1", "a b", "/p"] {
        assert_eq!(selected(&[("HTTPS_PROXY", url)], "https://a.test"), "direct", "{url}");
    }
    assert_eq!(selected(&[("HTTPS_PROXY", "http://ann:a%40b%2F@p:1/")], "https://a.test"), "p");
}

#[tokio::test]
async fn plain_http_is_forwarded_with_an_absolute_uri() {
    let (listener, address) = listen().await;
    let proxy = async { respond(&mut listener.accept().await.unwrap().0, OK).await };
    let address = address.to_string();
    let (body, head) = tokio::join!(get("http", &address, "http://me:pw@a.test:81/hook?a=b", ""), proxy);
    assert_eq!(body.unwrap(), "ok");
    assert!(head.starts_with("GET http://a.test:81/hook?a=b HTTP/1.1\r\n"), "{head}");
    assert!(head.contains("host: a.test:81\r\n"), "{head}");
    assert!(head.contains(&format!("proxy-authorization: {CREDENTIALS}\r\n")), "{head}");
}

#[tokio::test]
async fn https_is_tunneled_and_the_server_does_not_receive_the_proxy_credentials() {
    let ((listener, address), (root, acceptor)) = (listen().await, certified("a.test"));
    let proxy = async {
        let mut stream = listener.accept().await.unwrap().0;
        let connect = respond(&mut stream, "HTTP/1.1 200 OK\r\n\r\n").await;
        (connect, respond(&mut accept_tls(&acceptor, stream).await.unwrap(), OK).await)
    };
    let address = address.to_string();
    let (body, (connect, head)) = tokio::join!(get("http", &address, "https://a.test/secret", &root), proxy);
    assert_eq!(body.unwrap(), "ok");
    assert!(connect.starts_with("CONNECT a.test:443 ") && connect.contains(CREDENTIALS), "{connect}");
    assert!(head.starts_with("GET /secret HTTP/1.1\r\n") && !head.contains(CREDENTIALS), "{head}");
}

#[tokio::test]
async fn an_https_proxy_is_not_verified_with_the_cas_of_the_destination() {
    let ((listener, address), (root, acceptor)) = (listen().await, certified("localhost"));
    let proxy = async { accept_tls(&acceptor, listener.accept().await.unwrap().0).await.is_ok() };
    let address = format!("localhost:{}", address.port());
    let (result, is_trusted) = tokio::join!(get("https", &address, "https://a.test/", &root), proxy);
    let error = result.unwrap_err();
    assert!(
        !is_trusted && error.starts_with(&format!("proxy {address}: ")) && error.contains("UnknownIssuer"),
        "{error}"
    );
}

#[tokio::test]
async fn a_proxy_failure_names_the_proxy_without_its_credentials() {
    let denied = "HTTP/1.1 407 ann:hunter2\r\ncontent-length: 0\r\n\r\n";
    for (url, response, reason) in [
        ("https://a.test/", denied, "requires authentication (HTTP 407); set valid credentials"),
        ("http://a.test/", denied, "requires authentication (HTTP 407); set valid credentials"),
        ("https://a.test/", "HTTP/1.1 403 Forbidden\r\n\r\n", "the proxy blocks the server or cannot reach it"),
        ("https://a.test/", "", "unexpected end of file"),
        ("http://a.test/", "", "connection closed"),
    ] {
        let (listener, address) = listen().await;
        let proxy = async { respond(&mut listener.accept().await.unwrap().0, response).await };
        let address = address.to_string();
        let error = tokio::join!(get("http", &address, url, ""), proxy).0.unwrap_err();
        assert!(error.starts_with(&format!("proxy {address}: ")) && error.contains(reason), "{error}");
        assert!(!error.replace("cannot", "").contains("ann") && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn a_403_for_a_forwarded_request_names_the_proxy_without_its_credentials() {
    let (listener, address) = listen().await;
    let forbidden = "HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n";
    let proxy = async { respond(&mut listener.accept().await.unwrap().0, forbidden).await };
    let client = Client::new(settings(&[("ALL_PROXY", &format!("http://ann:hunter2@{address}"))]));
    let request = Box::pin(client.send(Request::get("http://a.test/".parse().unwrap()), ""));
    let text = tokio::join!(request, proxy).0.unwrap().status_text();
    assert!(text.starts_with(&format!("proxy {address} or the server returned 403 Forbidden; ")), "{text}");
}

#[tokio::test]
async fn the_timeout_of_an_unresponsive_proxy_names_the_proxy() {
    let (listener, address) = listen().await;
    let proxy = async {
        let mut stream = listener.accept().await.unwrap().0;
        respond(&mut stream, "").await;
        tokio::time::pause();
        stream
    };
    let address = address.to_string();
    let (result, _open) = tokio::join!(get("http", &address, "https://a.test/", ""), proxy);
    let error = result.unwrap_err();
    assert!(error.starts_with(&format!("proxy {address}: ")) && error.contains("10 s"), "{error}");
}

#[tokio::test]
async fn a_server_on_loopback_is_contacted_directly() {
    let ((listener, server), (_unused, proxy)) = (listen().await, listen().await);
    let serve = async { respond(&mut listener.accept().await.unwrap().0, OK).await };
    let (proxy, url) = (proxy.to_string(), format!("http://{server}/hook"));
    let (body, head) = tokio::join!(get("http", &proxy, &url, ""), serve);
    assert_eq!(body.unwrap(), "ok");
    assert!(head.starts_with("GET /hook HTTP/1.1\r\n") && !head.contains(CREDENTIALS), "{head}");
}
