//! Tests the limits for HTTP/2 clients: unread answers, uploads that wait, cancellations and silence.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use jaco_ingress::{Limits, UpstreamProtocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::support::*;

const SHORT: Duration = Duration::from_millis(300);

/// Answers `/big` with 4 MiB, everything else with its path.
async fn replica() -> Replica {
    let big = Bytes::from(vec![b'x'; 4 * 1024 * 1024]);
    Replica::start(move |request: Request<Incoming>| {
        let answer = if request.uri().path() == "/big" { big.clone() } else { request.uri().path().to_owned().into() };
        async move { Response::new(text(answer)) }
    })
    .await
}

/// Answers with the length of the request's body.
async fn reading_replica() -> Replica {
    Replica::start(async |request: Request<Incoming>| {
        let length = request.into_body().collect().await.map_or(0, |body| body.to_bytes().len());
        Response::new(text(length.to_string()))
    })
    .await
}

/// A client that allows the ingress to send without limit, but reads only when the test asks for it.
struct SlowReader(TcpStream);

impl SlowReader {
    const DATA: u8 = 0;
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const WINDOW_UPDATE: u8 = 8;
    const MOST: u32 = (1 << 31) - 1;

    async fn connect(address: std::net::SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        // Small, so that the kernel takes hardly anything that the client does not read.
        socket.set_recv_buffer_size(4096).unwrap();
        let mut stream = socket.connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut client = SlowReader(stream);
        let initial_window = [&4u16.to_be_bytes()[..], &Self::MOST.to_be_bytes()].concat();
        client.send(Self::SETTINGS, 0, 0, &initial_window).await;
        client.send(Self::WINDOW_UPDATE, 0, 0, &(Self::MOST - 65_535).to_be_bytes()).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.0.write_all(&Self::frame(kind, flags, stream, payload)).await.unwrap();
    }

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    /// Asks for a path on the stream of this number.
    async fn get(&mut self, path: &str, number: u32) {
        // End of stream, end of headers.
        self.request("GET", path, number, 0x5).await;
    }

    async fn request(&mut self, method: &str, path: &str, number: u32, flags: u8) {
        self.0.write_all(&Self::head(method, path, number, flags)).await.unwrap();
    }

    fn head(method: &str, path: &str, number: u32, flags: u8) -> Vec<u8> {
        let fields = [(":method", method), (":scheme", "http"), (":path", path), (":authority", "a.example")];
        let mut block = Vec::new();
        for text in fields.iter().flat_map(|(name, value)| [name, value]) {
            // A name begins a literal field that is in no table (RFC 7541, 6.2.2).
            if text.starts_with(':') {
                block.push(0);
            }
            block.push(u8::try_from(text.len()).unwrap());
            block.extend_from_slice(text.as_bytes());
        }
        Self::frame(Self::HEADERS, flags, 2 * number + 1, &block)
    }

    /// Begins an upload on the stream of this number.
    async fn post(&mut self, path: &str, number: u32) {
        self.request("POST", path, number, 0x4).await;
    }

    /// Reads until the window of this stream grows; returns by how much. `None`: the connection has ended.
    async fn window_update(&mut self, stream: u32) -> Option<usize> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.ok()?;
            let [high, middle, low, kind, _flags, number @ ..] = head;
            let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
            self.0.read_exact(&mut payload).await.ok()?;
            if kind == Self::WINDOW_UPDATE && u32::from_be_bytes(number) == stream {
                return Some(u32::from_be_bytes(payload.try_into().unwrap()) as usize);
            }
        }
    }

    async fn read_until(&mut self, end: &[u8]) {
        let mut read = Vec::new();
        while !read.ends_with(end) {
            let length = tokio::time::timeout(PATIENCE, self.0.read_buf(&mut read)).await.unwrap().unwrap();
            assert_ne!(length, 0, "the connection was closed");
        }
    }

    async fn read_a_little(&mut self) {
        let mut buffer = [0; 1024];
        self.0.read_exact(&mut buffer).await.unwrap();
    }
}

#[tokio::test]
async fn http2_clients_that_read_slowly_hold_little_memory() {
    const CONNECTIONS: usize = 4;
    let replica = replica().await;
    let limits = Limits::default();
    let streams = CONNECTIONS * limits.http2_streams as usize;
    let (ingress, address) = start_with(&table(&[replica.address]), limits.clone());
    let mut slow = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut client = SlowReader::connect(address).await;
        for number in 0..limits.http2_streams {
            client.get("/big", number).await;
        }
        slow.push(client);
    }
    jaco_testkit::eventually("all requests are under way", async || replica.count() == streams).await;
    let mut most = 0;
    for round in 0..50 {
        for client in &mut slow {
            client.read_a_little().await;
        }
        let reply = fetch(address, get(&format!("/{round}"))).await;
        assert_eq!(reply.text(), format!("/{round}"));
        most = most.max(ingress.stats().waiting_bytes);
    }
    // Each answer holds one piece, however much more there is.
    assert!(most > 0 && most <= (streams * limits.piece_bytes) as u64, "{most} bytes wait for {streams} answers");
    drop(slow);
    jaco_testkit::eventually("nothing is held any more", async || ingress.stats().waiting_bytes == 0).await;
}

#[tokio::test]
async fn a_client_whose_requests_hold_too_much_is_refused_and_others_are_not() {
    let replica = replica().await;
    // Room for about ten of the requests below.
    let limits = Limits { memory_per_client: 700 * 1024, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut client = SlowReader::connect(address).await;
        for number in 0..5 {
            client.get("/big", number).await;
        }
        slow.push(client);
    }
    jaco_testkit::eventually("some are refused, the others under way", async || {
        ingress.stats().finished.requests[3] == 5 && replica.count() == 10
    })
    .await;
    let refused = fetch(address, get("/")).await;
    assert_eq!((refused.status, &refused.headers["server"].to_str().unwrap()), (429, &"jaco"));
    let second_client = TcpSocket::new_v4().unwrap();
    second_client.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut second_client = second_client.connect(address).await.unwrap();
    second_client.write_all(b"GET /other HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut answer = String::new();
    second_client.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("/other"), "{answer}");
    drop(slow);
    jaco_testkit::eventually("there is room again", async || fetch(address, get("/")).await.status == 200).await;
}

/// A client with this window for each answer. The window of its connection is larger.
async fn client(address: std::net::SocketAddr, window: u32, tasks: &mut JoinSet<()>) -> http2::SendRequest<TestBody> {
    let stream = TcpStream::connect(address).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder.initial_stream_window_size(window).initial_connection_window_size(1 << 20);
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tasks.spawn(async move {
        let _end = connection.await;
    });
    sender
}

fn request_for(path: &str) -> Request<TestBody> {
    Request::get(format!("http://a.example{path}")).body(empty()).unwrap()
}

#[tokio::test]
async fn an_answer_that_is_not_taken_ends_alone() {
    let replica = replica().await;
    let limits = Limits { stall_timeout: SHORT, upstream_idle: 0, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut tasks = JoinSet::new();
    // First the client takes a part of the piece, then nothing of it.
    for window in [10_000, 0] {
        let mut client = client(address, window, &mut tasks).await;
        let neglected = client.send_request(request_for("/big")).await.unwrap();
        jaco_testkit::eventually("a piece waits", async || ingress.stats().waiting_bytes > 0).await;
        jaco_testkit::eventually("it is given up", async || ingress.stats().waiting_bytes == 0).await;
        jaco_testkit::eventually("its replica is free", async || replica.connections.load(Ordering::SeqCst) == 0).await;
        assert!(neglected.into_body().collect().await.is_err());
        // The connection still works; an answer without a body needs no window.
        let mut head = request_for("/small");
        *head.method_mut() = http::Method::HEAD;
        assert_eq!(client.send_request(head).await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn an_upload_that_stalls_ends_alone_and_one_that_is_being_answered_may_pause() {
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
    let ended = tokio::time::timeout(PATIENCE, client.send_request(hangs)).await;
    assert!(ended.expect("its replica took nothing").is_err());
    echoed.send(http_body::Frame::data(Bytes::from_static(b"late"))).await.unwrap();
    assert_eq!(echo.frame().await.unwrap().unwrap().into_data().unwrap(), "late");
}

#[tokio::test]
async fn a_client_that_answers_no_ping_is_dropped_and_a_silent_one_that_does_is_kept() {
    let replica = replica().await;
    let limits = Limits { stall_timeout: SHORT, ping_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut tasks = JoinSet::new();
    let mut silent = http2(address, &mut tasks).await;
    // Twice, so that the silent client has had more than one ping.
    for _ in 0..2 {
        let mut deaf = SlowReader::connect(address).await;
        let ended = tokio::time::timeout(PATIENCE, deaf.window_update(1)).await;
        assert_eq!(ended.expect("its connection ends"), None);
    }
    let answer = silent.send_request(get("http://gone.example/")).await.unwrap();
    assert_eq!(answer.status(), 404);
    assert!(answer.headers().contains_key("date") && answer.headers().contains_key("content-length"), "{answer:?}");
}

#[tokio::test]
async fn an_upload_that_is_reset_without_an_error_does_not_reach_its_replica_as_whole() {
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        assert!(!replica_takes_a_reset_upload_as_whole(protocol).await, "{protocol:?}");
    }
}

async fn replica_takes_a_reset_upload_as_whole(protocol: UpstreamProtocol) -> bool {
    let (report, mut bodies) = tokio::sync::mpsc::unbounded_channel();
    let replica = Replica::start(move |request: Request<Incoming>| {
        // The test reads the body, as a server may drop its handler at the reset.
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
    let body = tokio::time::timeout(PATIENCE, bodies.recv()).await.unwrap().unwrap();
    client.send(SlowReader::RESET, 0, 1, &[0; 4]).await;
    tokio::time::timeout(PATIENCE, body.collect()).await.unwrap().is_ok()
}

#[tokio::test]
async fn a_client_may_cancel_all_its_requests_at_once_and_none_of_them_reaches_a_replica() {
    let (replica, limits) = (replica().await, Limits::default());
    let (_ingress, address) = start(&table(&[replica.address]));
    let mut client = SlowReader::connect(address).await;
    let mut burst = Vec::new();
    for number in 0..limits.http2_streams {
        burst.extend(SlowReader::head("GET", "/", number, 0x5));
        burst.extend(SlowReader::frame(SlowReader::RESET, 0, 2 * number + 1, &8_u32.to_be_bytes()));
    }
    client.0.write_all(&burst).await.unwrap();
    client.get("/after", limits.http2_streams).await;
    client.read_until(b"/after").await;
    assert_eq!(replica.count(), 1);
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
        let answer = tokio::time::timeout(PATIENCE, client.send_request(request)).await;
        answer.expect("an answer").unwrap_or_else(|error| panic!("upload {number}: {error}"))
    };
    for number in 0..300 {
        let (sender, body) = fed_body();
        let feed = async move {
            for piece in ["hello", ""] {
                sender.send(http_body::Frame::data(Bytes::from_static(piece.as_bytes()))).await.unwrap();
            }
        };
        let request = Request::post("http://a.example/").body(body).unwrap();
        let ((), answer) = tokio::join!(feed, send(request, number));
        assert_eq!(answer.into_body().collect().await.unwrap().to_bytes(), "hello");
    }
    for number in 0..1500 {
        let request = Request::post("http://gone.example/").body(text(vec![b'x'; 48 * 1024])).unwrap();
        assert_eq!(send(request, number).await.status(), 404);
    }
}

/// An address at which connections are neither accepted nor refused, with the sockets that keep its queue full.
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

/// Sends small frames on stream 1, each followed by a large one on stream 3, whose replica reads it. Returns how many small frames the
/// ingress took.
///
/// The large frames put each small one into another buffer of the HTTP/2 library.
async fn send_small_frames(client: &mut SlowReader, most: usize) -> usize {
    let frames =
        [SlowReader::frame(SlowReader::DATA, 0, 1, b"x"), SlowReader::frame(SlowReader::DATA, 0, 3, &[b'y'; LARGE])]
            .concat();
    // The protocol's initial window, as this client acknowledges no settings.
    let mut window = 65_535;
    for sent in 0..most {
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
    most
}

#[tokio::test]
async fn small_frames_that_no_replica_reads_hold_up_no_other_upload() {
    const FRAMES: usize = 5000;
    let limits =
        Limits { memory_per_client: 1024 * 1024, read_ahead: 0, connect_timeout: PATIENCE, ..Limits::default() };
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

/// Sends `most` bytes to `path`, until the client's side has stood still for a while. Returns how many were taken.
async fn upload(client: &mut http2::SendRequest<TestBody>, path: &str, most: usize, tasks: &mut JoinSet<()>) -> usize {
    let (feed, body) = fed_body();
    let answer = client.send_request(request("POST", &format!("http://a.example{path}"), body));
    let (piece, mut sent) = (Bytes::from(vec![0; 16 * 1024]), 0);
    while sent < most && feed.send_timeout(http_body::Frame::data(piece.clone()), 2 * SHORT).await.is_ok() {
        sent += piece.len();
    }
    tasks.spawn(async move {
        let _kept = (answer.await, feed);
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
        let (_ingress, address) = start_with(&table, Limits { connect_timeout: PATIENCE, ..Limits::default() });
        let mut client = http2(address, &mut tasks).await;
        let sent = upload(&mut client, "/", 64 << 20, &mut tasks).await;
        assert!((8 << 20..10 << 20).contains(&sent), "{protocol:?}: {sent}");
        let answer = tokio::time::timeout(PATIENCE / 2, client.send_request(get("http://a.example/other"))).await;
        assert_eq!(answer.unwrap().unwrap().status(), 200);
    }
}

#[tokio::test]
async fn calls_that_their_replica_holds_back_leave_the_window_to_other_calls() {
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
async fn without_room_in_the_pool_a_replica_may_answer_while_it_reads() {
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
        let answer = client(address, 65_535, &mut tasks).await.send_request(upload).await.unwrap();
        let echoed = tokio::time::timeout(PATIENCE, Reply::read(answer)).await.expect("it does not stand still");
        assert_eq!(echoed.body.len(), 32 << 20, "{protocol:?}");
    }
}

#[tokio::test]
async fn without_room_in_the_pool_an_upload_is_read_only_as_fast_as_its_replica_takes_it() {
    let (mut tasks, (full, _listener, _waiting)) = (JoinSet::new(), full_listener().await);
    let reading = reading_replica().await;
    let mut table = table(&[full]);
    table.routes.push(route("/read", false, 1));
    table.backends.push(backend(&[reading.address]));
    let wide = 1 << 30;
    let limits = Limits { read_ahead: 0, http2_stream_window: wide, http2_window: wide, ..Limits::default() };
    let (_ingress, address) = start_with(&table, Limits { connect_timeout: PATIENCE, ..limits });
    let mut client = http2(address, &mut tasks).await;
    let body = Bytes::from(vec![0; 16 << 20]);
    // What is still on its way after a refusal belongs to no upload, and must not keep the connection from being read.
    for (host, expected) in [("unknown.example", 404), ("a.example", 200)] {
        let answer = client.send_request(request("POST", &format!("http://{host}/read"), text(body.clone())));
        assert_eq!(tokio::time::timeout(PATIENCE, answer).await.unwrap().unwrap().status(), expected);
    }
    // Only the buffers of the two sockets take anything.
    let sent = upload(&mut client, "/", 128 << 20, &mut tasks).await;
    assert!(sent < 64 << 20, "{sent}");
}
