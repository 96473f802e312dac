//! Tests port URLs. The test itself acts as the application in the sandbox.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::*;

const BROWSER: (&str, &str) = ("accept", "text/html");

async fn application(sandbox: &v1::Sandbox) -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let host = format!("{}-{}.boxes.test", listener.local_addr().unwrap().port(), sandbox.id);
    (listener, host)
}

async fn read_head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(stream.read_line(&mut head).await.unwrap() > 0, "{head}");
    }
    head
}

/// Responds to one request, and returns the request head and the connection.
async fn respond_once(listener: &TcpListener, response: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let head = read_head(&mut stream).await;
    stream.write_all(response.as_bytes()).await.unwrap();
    (head, stream)
}

#[tokio::test]
async fn a_private_sandbox_requires_the_token_and_hides_it_from_the_application() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(true).await;
    let ((listener, host), tokens) = (application(&sandbox).await, sandbox.tokens.as_ref().unwrap());
    for headers in [&[][..], &[("e2b-traffic-access-token", "")], &[("cookie", "jaco_sandbox=")]] {
        assert_eq!(fixture.send(&host, "GET /?jaco_token=", headers, "").await.status, 403);
    }
    let headers = [("e2b-traffic-access-token", tokens.url.as_str())];
    let (reply, (head, _stream)) = tokio::join!(
        fixture.send(&host, "GET /page?a=1", &headers, ""),
        respond_once(&listener, "HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nhi")
    );
    assert_eq!((reply.status, reply.text().as_str()), (200, "hi"));
    assert!(head.starts_with("GET /page?a=1 ") && !head.contains(&tokens.url), "{head}");
}

#[tokio::test]
async fn the_browser_page_reloads_until_the_port_opens_unless_the_sandbox_is_gone() {
    let fixture = Fixture::start().await;
    let sandbox = fixture.create(false).await;
    // Nothing listens on this port.
    let host = format!("1-{}.boxes.test", sandbox.id);
    let page = fixture.send(&host, "GET /", &[BROWSER], "").await;
    assert!(page.status == 502 && page.text().contains("Starting") && page.text().contains("refresh"));
    assert_eq!(fixture.send(&host, "GET /", &[], "").await.json()["code"], 502);

    let page = fixture.send("1-<b>.boxes.test", "GET /", &[BROWSER], "").await;
    assert!(
        page.status == 404 && page.text().contains("&lt;b>") && !page.text().contains("refresh"),
        "{}",
        page.text()
    );
}

#[tokio::test]
async fn a_non_http_response_is_an_error() {
    let fixture = Fixture::start().await;
    let (listener, host) = application(&fixture.create(false).await).await;
    let (reply, _) = tokio::join!(fixture.send(&host, "GET /", &[], ""), respond_once(&listener, "SSH-2.0\r\n"));
    assert!(reply.status == 502 && reply.text().contains("did not return a valid HTTP response"), "{}", reply.text());
}

#[tokio::test]
async fn a_websocket_is_bidirectional_and_closes_with_its_client() {
    let fixture = Fixture::start().await;
    let (listener, host) = application(&fixture.create(false).await).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let talk = async {
        let mut client = BufReader::new(TcpStream::connect(fixture.address).await.unwrap());
        client.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n{upgrade}").as_bytes()).await.unwrap();
        let (_, mut application) =
            respond_once(&listener, &format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}!")).await;
        assert!(read_head(&mut client).await.starts_with("HTTP/1.1 101"));
        assert_eq!(client.read_u8().await.unwrap(), b'!');
        client.write_all(b"bye").await.unwrap();
        drop(client);
        let mut received = String::new();
        application.read_to_string(&mut received).await.unwrap();
        received
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), talk).await.unwrap(), "bye");
}
