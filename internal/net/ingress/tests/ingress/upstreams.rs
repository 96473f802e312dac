//! Tests replicas that use protocols other than plain HTTP/1.1, or that respond before reading the request.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jaco_identity::{HelloReader, SessionTickets, SystemWallClock, WebAcceptor, WebCertificate};
use jaco_ingress::{Limits, RouteRule, Table, UpstreamProtocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::support::*;

async fn server<F: Future<Output = ()> + Send + 'static>(
    tasks: &mut JoinSet<()>,
    serve: impl Fn(TcpStream) -> F + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let mut served = JoinSet::new();
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            served.spawn(serve(stream));
        }
    });
    address
}

fn speaking(protocol: UpstreamProtocol, address: SocketAddr) -> Table {
    let mut table = table(&[address]);
    table.backends[0].protocol = protocol;
    table
}

/// Serves only HTTP/2, allows two streams per connection, and never ends its responses.
fn two_streams(stream: TcpStream) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    fn endless(_: Request<Incoming>) -> Ready<Result<Response<TestBody>, Infallible>> {
        let (feed, body) = fed_body();
        ready(Ok(Response::new(body.map_frame(move |frame| (frame, &feed).0).boxed_unsync())))
    }
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let served = builder.max_concurrent_streams(2).serve_connection(TokioIo::new(stream), service_fn(endless));
    Box::pin(async { drop(served.await) })
}

#[tokio::test]
async fn early_rejection_of_an_upload_reaches_the_client() {
    let mut tasks = JoinSet::new();
    let rejecting = server(&mut tasks, async |mut stream| {
        stream.read_exact(&mut vec![0; 100_000]).await.unwrap();
        stream.write_all(b"HTTP/1.1 413 Too Large\r\ncontent-length: 2\r\nconnection: close\r\n\r\nno").await.unwrap();
    })
    .await;
    let (_ingress, address) = start(&table(&[rejecting]));
    let upload = Bytes::from(vec![0; 8 << 20]);
    for number in 0..40 {
        let mut client = http2(address, &mut tasks).await;
        let response = client.send_request(request("POST", "http://a.example/", text(upload.clone()))).await.unwrap();
        assert_eq!(response.status(), 413, "request {number}");
    }
}

#[tokio::test]
async fn https_container_receives_the_host_of_each_request_as_server_name() {
    let mut tasks = JoinSet::new();
    let secure = server(&mut tasks, async |mut stream| {
        let tickets = Arc::new(SessionTickets::new(SystemWallClock));
        let acceptor = WebAcceptor::new(&WebCertificate::placeholder(1_000_000_000_000).unwrap(), &tickets).unwrap();
        let (mut reader, mut bytes) = (HelloReader::default(), [0; 4096]);
        let hello = loop {
            let length = stream.read(&mut bytes).await.unwrap();
            if let Some(hello) = reader.read(&bytes[..length]).unwrap() {
                break hello;
            }
        };
        let name = hello.server_name().unwrap();
        let service = service_fn(|_| ready(Ok::<_, Infallible>(Response::new(text(name.clone())))));
        let stream = TokioIo::new(acceptor.accept(hello, stream).await.unwrap());
        let _end = http1::Builder::new().serve_connection(stream, service).await;
    })
    .await;
    let mut table = speaking(UpstreamProtocol::Https, secure);
    table.routes.push(RouteRule { domain: "b.example".to_owned(), ..route("", false, 0) });
    let (_ingress, address) = start(&table);
    let mut client = Client::connect(address).await;
    for name in ["a.example", "b.example", "a.example"] {
        let mut request = get("/");
        request.headers_mut().insert("host", format!("{name}:80").parse().unwrap());
        assert_eq!(Reply::read(client.send(request).await.unwrap()).await.text(), name);
    }
}

#[tokio::test]
async fn endless_streams_beyond_the_limit_of_an_h2c_replica_hold_up_no_request() {
    let mut tasks = JoinSet::new();
    let (_ingress, address) = start(&speaking(UpstreamProtocol::H2c, server(&mut tasks, two_streams).await));
    let mut client = http2(address, &mut tasks).await;
    let mut open = Vec::new();
    for number in 0..9 {
        let response = tokio::time::timeout(TEST_TIMEOUT, client.send_request(get("http://a.example/"))).await;
        open.push(response.unwrap_or_else(|_| panic!("stream {number} waits")).unwrap());
    }
    assert!(open.iter().all(|response| response.status() == 200));
}

#[tokio::test]
async fn an_upgrade_reaches_an_h2c_replica_over_http1_if_it_speaks_that() {
    let mut tasks = JoinSet::new();
    let both = Replica::describing().await;
    let upgrade = async |replica| {
        let (ingress, address) = start(&speaking(UpstreamProtocol::H2c, replica));
        let mut request = get("/");
        request.headers_mut().insert("connection", "upgrade".parse().unwrap());
        request.headers_mut().insert("upgrade", "websocket".parse().unwrap());
        let mut client = Client::connect(address).await;
        (client.send(request).await.unwrap(), client, ingress)
    };
    let (response, _client, _ingress) = upgrade(both.address).await;
    let seen = Reply::read(response).await;
    assert!(
        seen.text().starts_with("GET / HTTP/1.1\n") && seen.text().contains("upgrade: websocket"),
        "{}",
        seen.text()
    );
    assert_eq!(upgrade(server(&mut tasks, two_streams).await).await.0.status(), 200);
}

#[tokio::test]
async fn streaming_call_to_an_h2c_replica_may_be_idle_before_the_response() {
    let mut tasks = JoinSet::new();
    let echo = Replica::start(async |request: Request<Incoming>| {
        Response::new(text(request.into_body().collect().await.unwrap().to_bytes()))
    })
    .await;
    let limits = Limits { stall_timeout: Duration::from_millis(200), ..Limits::default() };
    let (_ingress, address) = start_with(&speaking(UpstreamProtocol::H2c, echo.address), limits);
    let (feed, body) = fed_body();
    let response = http2(address, &mut tasks).await.send_request(request("POST", "http://a.example/", body));
    tokio::time::sleep(Duration::from_millis(700)).await;
    feed.send(Frame::data("late".into())).await.unwrap();
    drop(feed);
    assert_eq!(Reply::read(response.await.unwrap()).await.text(), "late");
}

#[tokio::test]
async fn small_messages_stream_both_ways_though_the_client_sends_far_ahead() {
    let without_pool = Limits { read_ahead: 0, ..Limits::default() };
    for (size, limits) in [(300, Limits::default()), (5, Limits::default()), (300, without_pool)] {
        echo_small_messages(size, limits).await;
    }
}

async fn echo_small_messages(size: usize, limits: Limits) {
    const MESSAGES: usize = 60_000;
    let mut tasks = JoinSet::new();
    let echo = Replica::start(async |request: Request<Incoming>| {
        Response::new(request.into_body().map_err(BoxError::from).boxed_unsync())
    })
    .await;
    let (_ingress, address) = start_with(&speaking(UpstreamProtocol::H2c, echo.address), limits);
    let (feed, body) = fed_body();
    let response = http2(address, &mut tasks).await.send_request(request("POST", "http://a.example/", body));
    tasks.spawn(async move {
        for _ in 0..MESSAGES {
            feed.send(Frame::data(Bytes::from(vec![0; size]))).await.unwrap();
        }
    });
    let response = response.await.unwrap();
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(tokio::time::timeout(TEST_TIMEOUT, Reply::read(response)).await.unwrap().body.len(), MESSAGES * size);
}

/// Starts a replica that echoes the body of one request per connection. Once the body of the next request has started,
/// it reports that it will not process that request.
async fn recycling_replica(tasks: &mut JoinSet<()>, by_goaway: bool) -> std::net::SocketAddr {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let serve = move |mut socket: tokio::net::TcpStream| async move {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        const DATA: u8 = 0;
        let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
            let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
            [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
        };
        socket.read_exact(&mut [0; 24]).await?;
        socket.write_all(&frame(4, 0, 0, &[])).await?;
        let mut body = Vec::new();
        loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).await?;
            let [high, middle, low, kind, flags, stream @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            socket.read_exact(&mut payload).await?;
            let reply = match (kind, u32::from_be_bytes(stream)) {
                (DATA, 1) if flags == 0 => {
                    body.extend(payload);
                    continue;
                }
                // The head is `:status 200`.
                (DATA, 1) => [frame(1, 4, 1, &[0x88]), frame(DATA, 1, 1, &[&body[..], &payload].concat())].concat(),
                (DATA, _) if by_goaway => frame(7, 0, 0, &[0, 0, 0, 1, 0, 0, 0, 0]),
                (DATA, stream) => frame(3, 0, stream, &7_u32.to_be_bytes()),
                _ => continue,
            };
            socket.write_all(&reply).await?;
        }
    };
    tasks.spawn(async move {
        let mut connections = JoinSet::<std::io::Result<()>>::new();
        while let Ok((socket, _)) = listener.accept().await {
            connections.spawn(serve(socket));
        }
    });
    address
}

#[tokio::test]
async fn a_request_that_an_h2c_replica_has_not_processed_is_sent_again_with_its_body() {
    for by_goaway in [true, false] {
        let mut tasks = JoinSet::new();
        let (_ingress, address) =
            start(&speaking(UpstreamProtocol::H2c, recycling_replica(&mut tasks, by_goaway).await));
        let mut client = http2(address, &mut tasks).await;
        for number in 0..6 {
            let body = format!("order {number};").repeat(1 + 300 * number);
            let response = client.send_request(request("POST", "http://a.example/", text(body.clone()))).await.unwrap();
            assert_eq!(Reply::read(response).await.text(), body, "by GOAWAY: {by_goaway}");
        }
    }
}

#[tokio::test]
async fn body_rejected_midway_is_resent_completely() {
    let mut tasks = JoinSet::new();
    let (ingress, address) = start(&speaking(UpstreamProtocol::H2c, recycling_replica(&mut tasks, true).await));
    let mut client = Client::connect(address).await;
    let opening = client.send(request("POST", "http://a.example/", text("opens"))).await.unwrap();
    assert_eq!(Reply::read(opening).await.text(), "opens");
    let (feed, body) = fed_body();
    let fed = async move {
        feed.send(Frame::data("first, ".into())).await.unwrap();
        jaco_testkit::eventually("it is tried again", async || ingress.stats().retries == 1).await;
        feed.send(Frame::data("second".into())).await.unwrap();
        ingress
    };
    let (reply, _ingress) = tokio::join!(client.send(request("POST", "http://a.example/", body)), fed);
    assert_eq!(Reply::read(reply.unwrap()).await.text(), "first, second");
}

#[tokio::test]
async fn h2c_replica_may_respond_slowly_after_reading_the_complete_body() {
    const STALL_TIMEOUT: Duration = Duration::from_millis(200);
    let slow = Replica::start(async |request: Request<Incoming>| {
        let body = request.into_body().collect().await.unwrap().to_bytes();
        tokio::time::sleep(4 * STALL_TIMEOUT).await;
        Response::new(text(body))
    })
    .await;
    let limits = Limits { stall_timeout: STALL_TIMEOUT, ..Limits::default() };
    let (_ingress, address) = start_with(&speaking(UpstreamProtocol::H2c, slow.address), limits);
    let (mut tasks, post) = (JoinSet::new(), || request("POST", "http://a.example/", text("order")));
    assert_eq!(fetch(address, post()).await.text(), "order");
    let response = http2(address, &mut tasks).await.send_request(post()).await.unwrap();
    assert_eq!(Reply::read(response).await.text(), "order");
}

#[tokio::test]
async fn retry_buffer_counts_toward_client_memory_until_the_response_starts() {
    const SENT: usize = 200 * 1024;
    let (report, mut received) = tokio::sync::mpsc::unbounded_channel();
    let replica = Replica::start(move |request: Request<Incoming>| {
        let report = report.clone();
        async move {
            if request.method() == http::Method::GET {
                return Response::new(text("small"));
            }
            let (mut body, mut length) = (request.into_body(), 0);
            while length < SENT {
                length += body.frame().await.unwrap().unwrap().into_data().unwrap().len();
            }
            let (finish, may_finish) = tokio::sync::oneshot::channel();
            report.send((finish, body)).unwrap();
            Response::new(may_finish.await.unwrap())
        }
    })
    .await;
    // Enough memory for the upload with its retry buffer, or for the upload without it plus a small request.
    let limits = Limits { memory_per_client: 500 * 1024, ..Limits::default() };
    let (_ingress, address) = start_with(&speaking(UpstreamProtocol::H2c, replica.address), limits);
    let (mut tasks, (feed, body), (_response_feed, response)) = (JoinSet::new(), fed_body(), fed_body());
    let upload = http2(address, &mut tasks).await.send_request(request("POST", "http://a.example/", body));
    feed.send(Frame::data(vec![0; SENT].into())).await.unwrap();
    let (finish, _body) = received.recv().await.unwrap();
    assert_eq!(fetch(address, get("/")).await.status, 429);
    finish.send(response).unwrap();
    let _response = upload.await.unwrap();
    assert_eq!(fetch(address, get("/")).await.status, 200);
}
