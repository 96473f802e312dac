//! Tests port URLs. The test itself acts as the application in the sandbox.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use super::*;

const BROWSER: (&str, &str) = ("accept", "text/html");

async fn program(sandbox: &v1::Sandbox) -> (TcpListener, String) {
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
async fn answer_once(listener: &TcpListener, answer: &str) -> (String, BufReader<TcpStream>) {
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let head = read_head(&mut stream).await;
    stream.write_all(answer.as_bytes()).await.unwrap();
    (head, stream)
}

#[tokio::test]
async fn the_program_of_a_private_sandbox_gets_only_requests_with_the_token_and_never_the_token() {
    let scene = Scene::start().await;
    let sandbox = scene.create(true).await;
    let ((listener, host), tokens) = (program(&sandbox).await, sandbox.tokens.as_ref().unwrap());
    for fields in [&[][..], &[("e2b-traffic-access-token", "")], &[("cookie", "jaco_sandbox=")]] {
        assert_eq!(scene.send(&host, "GET /?jaco_token=", fields, "").await.status, 403);
    }
    let fields = [("e2b-traffic-access-token", tokens.url.as_str())];
    let (reply, (head, _stream)) = tokio::join!(
        scene.send(&host, "GET /page?a=1", &fields, ""),
        answer_once(&listener, "HTTP/1.0 200 OK\r\ncontent-length: 2\r\n\r\nhi")
    );
    assert_eq!((reply.status, reply.text().as_str()), (200, "hi"));
    assert!(head.starts_with("GET /page?a=1 ") && !head.contains(&tokens.url), "{head}");
}

#[tokio::test]
async fn a_browser_gets_a_page_that_reloads_until_the_program_listens_and_not_after_the_end() {
    let scene = Scene::start().await;
    let sandbox = scene.create(false).await;
    // Nothing listens on this port.
    let host = format!("1-{}.boxes.test", sandbox.id);
    let page = scene.send(&host, "GET /", &[BROWSER], "").await;
    assert!(page.status == 502 && page.text().contains("Starting") && page.text().contains("refresh"));
    assert_eq!(scene.send(&host, "GET /", &[], "").await.json()["code"], 502);

    let page = scene.send("1-<b>.boxes.test", "GET /", &[BROWSER], "").await;
    assert!(
        page.status == 404 && page.text().contains("&lt;b>") && !page.text().contains("refresh"),
        "{}",
        page.text()
    );
}

#[tokio::test]
async fn a_program_that_speaks_no_http_gives_an_error() {
    let scene = Scene::start().await;
    let (listener, host) = program(&scene.create(false).await).await;
    let (reply, _) = tokio::join!(scene.send(&host, "GET /", &[], ""), answer_once(&listener, "SSH-2.0\r\n"));
    assert!(reply.status == 502 && reply.text().contains("no answer of HTTP"), "{}", reply.text());
}

#[tokio::test]
async fn a_websocket_carries_both_ways_and_ends_with_its_visitor() {
    let scene = Scene::start().await;
    let (listener, host) = program(&scene.create(false).await).await;
    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n\r\n";
    let talk = async {
        let mut visitor = BufReader::new(TcpStream::connect(scene.address).await.unwrap());
        visitor.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\n{upgrade}").as_bytes()).await.unwrap();
        let (_, mut program) = answer_once(&listener, &format!("HTTP/1.1 101 Switching Protocols\r\n{upgrade}!")).await;
        assert!(read_head(&mut visitor).await.starts_with("HTTP/1.1 101"));
        assert_eq!(visitor.read_u8().await.unwrap(), b'!');
        visitor.write_all(b"bye").await.unwrap();
        drop(visitor);
        let mut heard = String::new();
        program.read_to_string(&mut heard).await.unwrap();
        heard
    };
    assert_eq!(tokio::time::timeout(Duration::from_secs(60), talk).await.unwrap(), "bye");
}
