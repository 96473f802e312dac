//! Provides the clients and the replica for the HTTP/2 tests.

use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::support::*;

pub(crate) const SHORT: Duration = Duration::from_millis(300);

/// Starts a replica that responds to `/big` with 4 MiB, and to everything else with the path.
pub(crate) async fn replica() -> Replica {
    let big = Bytes::from(vec![b'x'; 4 * 1024 * 1024]);
    Replica::start(move |request: Request<Incoming>| {
        let body = if request.uri().path() == "/big" { big.clone() } else { request.uri().path().to_owned().into() };
        async move { Response::new(text(body)) }
    })
    .await
}

/// A client that lets the ingress send without limit, but reads only when the test tells it to.
pub(crate) struct SlowReader(pub TcpStream);

impl SlowReader {
    pub(crate) const DATA: u8 = 0;
    pub(crate) const HEADERS: u8 = 1;
    pub(crate) const RESET: u8 = 3;
    pub(crate) const SETTINGS: u8 = 4;
    pub(crate) const WINDOW_UPDATE: u8 = 8;
    pub(crate) const MAX_WINDOW: u32 = (1 << 31) - 1;

    pub(crate) async fn connect(address: std::net::SocketAddr) -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        // Small, so that the kernel buffers hardly anything that the client does not read.
        socket.set_recv_buffer_size(4096).unwrap();
        let mut stream = socket.connect(address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut client = SlowReader(stream);
        let initial_window = [&4u16.to_be_bytes()[..], &Self::MAX_WINDOW.to_be_bytes()].concat();
        client.send(Self::SETTINGS, 0, 0, &initial_window).await;
        client.send(Self::WINDOW_UPDATE, 0, 0, &(Self::MAX_WINDOW - 65_535).to_be_bytes()).await;
        client
    }

    pub(crate) async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.0.write_all(&Self::frame(kind, flags, stream, payload)).await.unwrap();
    }

    pub(crate) fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    /// Requests a path on the stream with this number.
    pub(crate) async fn get(&mut self, path: &str, number: u32) {
        // End of stream, end of headers.
        self.request("GET", path, number, 0x5).await;
    }

    pub(crate) async fn request(&mut self, method: &str, path: &str, number: u32, flags: u8) {
        self.0.write_all(&Self::head(method, path, number, flags)).await.unwrap();
    }

    pub(crate) fn head(method: &str, path: &str, number: u32, flags: u8) -> Vec<u8> {
        let fields = [(":method", method), (":scheme", "http"), (":path", path), (":authority", "a.example")];
        let mut block = Vec::new();
        for text in fields.iter().flat_map(|(name, value)| [name, value]) {
            // A name starts a literal header field that is not indexed (RFC 7541, 6.2.2).
            if text.starts_with(':') {
                block.push(0);
            }
            block.push(u8::try_from(text.len()).unwrap());
            block.extend_from_slice(text.as_bytes());
        }
        Self::frame(Self::HEADERS, flags, 2 * number + 1, &block)
    }

    /// Starts an upload on the stream with this number.
    pub(crate) async fn post(&mut self, path: &str, number: u32) {
        self.request("POST", path, number, 0x4).await;
    }

    /// Reads until this stream's window grows, and returns the increment, or `None` if the connection closed.
    pub(crate) async fn window_update(&mut self, stream: u32) -> Option<usize> {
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

    pub(crate) async fn read_until(&mut self, end: &[u8]) {
        let mut read = Vec::new();
        while !read.ends_with(end) {
            let length = tokio::time::timeout(TEST_TIMEOUT, self.0.read_buf(&mut read)).await.unwrap().unwrap();
            assert_ne!(length, 0, "the connection was closed");
        }
    }

    pub(crate) async fn read_a_little(&mut self) {
        let mut buffer = [0; 1024];
        self.0.read_exact(&mut buffer).await.unwrap();
    }
}

/// Connects a client with this window for each response. Its connection window is larger.
pub(crate) async fn client(
    address: std::net::SocketAddr,
    window: u32,
    tasks: &mut JoinSet<()>,
) -> http2::SendRequest<TestBody> {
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

pub(crate) fn request_for(path: &str) -> Request<TestBody> {
    Request::get(format!("http://a.example{path}")).body(empty()).unwrap()
}
