//! Tests HTTP/2 uploads that stall, are reset, or run ahead of their replica.

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use jaco_ingress::{Limits, UpstreamProtocol};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::http2_support::*;
use crate::support::*;

/// Starts a replica that responds with the length of the request body.
async fn reading_replica() -> Replica {
    Replica::start(async |request: Request<Incoming>| {
        let length = request.into_body().collect().await.map_or(0, |body| body.to_bytes().len());
        Response::new(text(length.to_string()))
    })
    .await
}

#[tokio::test]
async fn stalled_upload_aborts_only_its_stream_and_may_pause_once_response_starts() {
    let replica = Replica::start(|request: Request<Incoming>| async move {
        if request.uri().path() == "/hangs" {
            return std::future::pending().await;
        }
        if request.uri().path() != "/echo" {
            let got = request.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
            return Response::new(text(got));
        }
        Response::new(request.into_body().map_err(BoxError::from).boxed_unsync())
    })
    .await;
    let limits = Limits { stall_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut tasks = JoinSet::new();
    let mut client = client(address, 65_535, &mut tasks).await;
    let upload = |path: &str| {
        let (sender, body) = fed_body();
        (sender, Request::post(format!("http://a.example{path}")).body(body).unwrap())
    };
    let (echoed, request) = upload("/echo");
    let mut echo = client.send_request(request).await.unwrap().into_body();
    let (_stalled, request) = upload("/");
    assert!(client.send_request(request).await.is_err());
    let hangs = Request::post("http://a.example/hangs").body(text(vec![b'x'; 64 * 1024 * 1024])).unwrap();
    let ended = tokio::time::timeout(TEST_TIMEOUT, client.send_request(hangs)).await;
    assert!(ended.expect("its replica took nothing").is_err());
    echoed.send(http_body::Frame::data(Bytes::from_static(b"late"))).await.unwrap();
    assert_eq!(echo.frame().await.unwrap().unwrap().into_data().unwrap(), "late");
}

#[tokio::test]
async fn upload_reset_with_no_error_does_not_reach_its_replica_as_complete() {
    error_of_a_reset_upload(UpstreamProtocol::Http1).await;
    let error = error_of_a_reset_upload(UpstreamProtocol::H2c).await;
    assert!(format!("{error:?}").contains("CANCEL"), "{error:?}");
}

async fn error_of_a_reset_upload(protocol: UpstreamProtocol) -> hyper::Error {
    let (report, mut bodies) = tokio::sync::mpsc::unbounded_channel();
    let replica = Replica::start(move |request: Request<Incoming>| {
        // The test reads the body itself, because a server may drop its handler on a reset.
        report.send(request.into_body()).unwrap();
        std::future::pending::<Response<TestBody>>()
    })
    .await;
    let mut table = table(&[replica.address]);
    table.backends[0].protocol = protocol;
    let (_ingress, address) = start(&table);
    let mut client = SlowReader::connect(address).await;
    client.post("/", 0).await;
    client.send(SlowReader::DATA, 0, 1, b"half").await;
    let body = tokio::time::timeout(TEST_TIMEOUT, bodies.recv()).await.unwrap().unwrap();
    client.send(SlowReader::RESET, 0, 1, &[0; 4]).await;
    tokio::time::timeout(TEST_TIMEOUT, body.collect()).await.unwrap().unwrap_err()
}

/// Some clients end each upload with an empty frame, and some keep sending to a domain that no longer exists.
#[tokio::test]
async fn a_connection_survives_many_odd_uploads() {
    let replica = Replica::start(|request: Request<Incoming>| async move {
        Response::new(text(request.into_body().collect().await.unwrap().to_bytes()))
    })
    .await;
    let (_ingress, address) = start_with(&table(&[replica.address]), Limits::default());
    let mut tasks = JoinSet::new();
    let mut client = client(address, 65_535, &mut tasks).await;
    let mut send = async |request: Request<TestBody>, number: usize| {
        let response = tokio::time::timeout(TEST_TIMEOUT, client.send_request(request)).await;
        response.expect("an answer").unwrap_or_else(|error| panic!("upload {number}: {error}"))
    };
    for number in 0..300 {
        let (sender, body) = fed_body();
        let feed = async move {
            for chunk in ["hello", ""] {
                sender.send(http_body::Frame::data(Bytes::from_static(chunk.as_bytes()))).await.unwrap();
            }
        };
        let request = Request::post("http://a.example/").body(body).unwrap();
        let ((), response) = tokio::join!(feed, send(request, number));
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), "hello");
    }
    for number in 0..1500 {
        let request = Request::post("http://gone.example/").body(text(vec![b'x'; 48 * 1024])).unwrap();
        assert_eq!(send(request, number).await.status(), 404);
    }
}

/// Returns an address at which connections are neither accepted nor refused, and the sockets that keep its backlog
/// full.
async fn full_listener() -> (std::net::SocketAddr, TcpListener, Vec<TcpStream>) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(1).unwrap();
    let address = listener.local_addr().unwrap();
    let mut waiting = Vec::new();
    while let Ok(connected) = tokio::time::timeout(SHORT, TcpStream::connect(address)).await {
        waiting.push(connected.unwrap());
    }
    (address, listener, waiting)
}

const LARGE: usize = 8 * 1024;

/// Sends small frames on stream 1, each followed by a large frame on stream 3, which its replica reads. Returns how
/// many small frames the ingress accepted.
///
/// The large frames put each small frame into a separate buffer of the HTTP/2 library.
async fn send_small_frames(client: &mut SlowReader, max: usize) -> usize {
    let frames =
        [SlowReader::frame(SlowReader::DATA, 0, 1, b"x"), SlowReader::frame(SlowReader::DATA, 0, 3, &[b'y'; LARGE])]
            .concat();
    // The protocol's initial window, because this client acknowledges no settings.
    let mut window = 65_535;
    for sent in 0..max {
        while window < LARGE {
            match client.window_update(3).await {
                Some(more) => window += more,
                None => return sent,
            }
        }
        if client.0.write_all(&frames).await.is_err() {
            return sent;
        }
        window -= LARGE;
    }
    max
}

#[tokio::test]
async fn small_frames_that_no_replica_reads_hold_up_no_other_upload() {
    const FRAMES: usize = 5000;
    let limits =
        Limits { memory_per_client: 1024 * 1024, read_ahead: 0, connect_timeout: TEST_TIMEOUT, ..Limits::default() };
    let (full, _listener, _waiting) = full_listener().await;
    let reading = Replica::start(|request: Request<Incoming>| async move {
        let mut body = request.into_body();
        let mut length = 0;
        while let Some(Ok(frame)) = body.frame().await {
            length += frame.data_ref().map_or(0, Bytes::len);
        }
        Response::new(text(format!("{length} bytes")))
    })
    .await;
    let mut table = table(&[reading.address]);
    table.routes.push(route("/wait", false, 1));
    table.backends.push(backend(&[full]));
    let (_ingress, address) = start_with(&table, limits);

    let mut client = SlowReader::connect(address).await;
    client.post("/wait", 0).await;
    client.post("/", 1).await;
    assert_eq!(send_small_frames(&mut client, FRAMES).await, FRAMES);
    client.send(SlowReader::DATA, 1, 3, b"x").await;
    client.read_until(format!("{} bytes", FRAMES * LARGE + 1).as_bytes()).await;
}

/// Sends up to `max` bytes to `path`, until the client has been blocked for a while. Returns how many bytes were
/// accepted.
async fn upload(client: &mut http2::SendRequest<TestBody>, path: &str, max: usize, tasks: &mut JoinSet<()>) -> usize {
    let (feed, body) = fed_body();
    let response = client.send_request(request("POST", &format!("http://a.example{path}"), body));
    let (chunk, mut sent) = (Bytes::from(vec![0; 16 * 1024]), 0);
    while sent < max && feed.send_timeout(http_body::Frame::data(chunk.clone()), 2 * SHORT).await.is_ok() {
        sent += chunk.len();
    }
    tasks.spawn(async move {
        let _kept = (response.await, feed);
    });
    sent
}

#[tokio::test]
async fn an_upload_runs_megabytes_ahead_of_its_replica_and_holds_up_no_other_request() {
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        let (mut tasks, (full, _listener, _waiting)) = (JoinSet::new(), full_listener().await);
        let (other, mut table) = (replica().await, table(&[full]));
        table.backends[0].protocol = protocol;
        table.routes.push(route("/other", false, 1));
        table.backends.push(backend(&[other.address]));
        let (_ingress, address) = start_with(&table, Limits { connect_timeout: TEST_TIMEOUT, ..Limits::default() });
        let mut client = http2(address, &mut tasks).await;
        let sent = upload(&mut client, "/", 64 << 20, &mut tasks).await;
        assert!((8 << 20..10 << 20).contains(&sent), "{protocol:?}: {sent}");
        let response = tokio::time::timeout(TEST_TIMEOUT / 2, client.send_request(get("http://a.example/other"))).await;
        assert_eq!(response.unwrap().unwrap().status(), 200);
    }
}

#[tokio::test]
async fn blocked_calls_leave_the_window_to_other_calls() {
    let (mut tasks, other) = (JoinSet::new(), reading_replica().await);
    let holding =
        Replica::start(async |_unread: Request<Incoming>| std::future::pending::<Response<TestBody>>().await).await;
    let mut table = table(&[holding.address]);
    table.backends[0].protocol = UpstreamProtocol::H2c;
    table.routes.push(route("/other", false, 1));
    table.backends.push(backend(&[other.address]));
    let (_ingress, address) = start(&table);
    let mut client = http2(address, &mut tasks).await;
    for _ in 0..5 {
        let sent = upload(&mut client, "/", 64 << 20, &mut tasks).await;
        assert!(sent >= 8 << 20, "{sent}");
    }
    assert_eq!(upload(&mut client, "/other", 1 << 20, &mut tasks).await, 1 << 20);
}

#[tokio::test]
async fn replica_may_respond_while_reading_when_the_pool_is_exhausted() {
    let mut tasks = JoinSet::new();
    let echo = Replica::start(async |request: Request<Incoming>| {
        Response::new(request.into_body().map_err(BoxError::from).boxed_unsync())
    })
    .await;
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        let mut table = table(&[echo.address]);
        table.backends[0].protocol = protocol;
        let (_ingress, address) = start_with(&table, Limits { read_ahead: 0, ..Limits::default() });
        let upload = request("POST", "http://a.example/", text(vec![0; 32 << 20]));
        let response = client(address, 65_535, &mut tasks).await.send_request(upload).await.unwrap();
        let echoed = tokio::time::timeout(TEST_TIMEOUT, Reply::read(response)).await.expect("it does not stand still");
        assert_eq!(echoed.body.len(), 32 << 20, "{protocol:?}");
    }
}

#[tokio::test]
async fn upload_is_read_at_the_replicas_pace_when_the_pool_is_exhausted() {
    let (mut tasks, (full, _listener, _waiting)) = (JoinSet::new(), full_listener().await);
    let reading = reading_replica().await;
    let mut table = table(&[full]);
    table.routes.push(route("/read", false, 1));
    table.backends.push(backend(&[reading.address]));
    let wide = 1 << 30;
    let limits = Limits { read_ahead: 0, http2_stream_window: wide, http2_window: wide, ..Limits::default() };
    let (_ingress, address) = start_with(&table, Limits { connect_timeout: TEST_TIMEOUT, ..limits });
    let mut client = http2(address, &mut tasks).await;
    let body = Bytes::from(vec![0; 16 << 20]);
    // Data that is still in transit after a rejection belongs to no upload, and must not stop the connection from being
    // read.
    for (host, expected) in [("unknown.example", 404), ("a.example", 200)] {
        let response = client.send_request(request("POST", &format!("http://{host}/read"), text(body.clone())));
        assert_eq!(tokio::time::timeout(TEST_TIMEOUT, response).await.unwrap().unwrap().status(), expected);
    }
    // Only the buffers of the two sockets accept any data.
    let sent = upload(&mut client, "/", 128 << 20, &mut tasks).await;
    assert!(sent < 64 << 20, "{sent}");
}
