//! Serves one client connection: detects its protocol, and closes it when the client is too slow or at a stop.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{HttpService, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::client::ClientConnection;
use crate::client::activity::{Activity, ClientStream, TimerDecision};
use crate::client::admission::ClientGuard;
use crate::client::unread_frames::{FrameReader, UnreadFrames};
use crate::listen;
use crate::proxy;
use crate::proxy::response_body::ResponseBody;
use crate::proxy::streams::StreamExecutor;
use crate::worker::Worker;

/// Time for which idle connections are still served after a stop has begun; their next answer has `Connection: close`. Closing them at
/// once would cut off requests that are on their way.
const LINGER: Duration = Duration::from_millis(500);

/// The first bytes from a client that speaks HTTP/2 by prior knowledge (RFC 9113, 3.4).
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Serves a client until it leaves, is too slow, or the ingress stops.
pub(crate) async fn serve(
    worker: Arc<Worker>,
    mut stream: TcpStream,
    client: SocketAddr,
    guard: ClientGuard,
) -> io::Result<()> {
    if let Err(error) = listen::prepare(&stream) {
        worker.closed();
        return Err(error);
    }
    let limits = &worker.shared.limits;
    let detected = tokio::select! {
        detected = tokio::time::timeout(limits.header_timeout, detect(&mut stream)) => Some(detected),
        () = lingered(&worker) => None,
    };
    let address = HeaderValue::try_from(client.ip().to_canonical().to_string()).map_err(io::Error::other)?;
    let (prefix, multiplexed) = match detected {
        Some(Ok(Ok(found))) => found,
        Some(Ok(Err(error))) => {
            worker.closed();
            return Err(error);
        }
        Some(Err(_)) | None => {
            worker.closed();
            return Ok(());
        }
    };
    let activity = Arc::new(Activity::new(Arc::clone(limits), worker.shared.clock, multiplexed));
    let connection = Arc::new(ClientConnection {
        worker: Arc::clone(&worker),
        activity: Arc::clone(&activity),
        address,
        guard,
        unread: UnreadFrames::default(),
    });
    let frames = multiplexed.then(|| FrameReader::new(Arc::clone(&connection)));
    let io = TokioIo::new(ClientStream::new(stream, prefix, Arc::clone(&activity), frames));
    let streams = StreamExecutor(Arc::clone(&connection));
    let service = service_fn(move |request| proxy::serve(Arc::clone(&connection), request));
    if multiplexed {
        // Fixed windows: adaptive ones grow with the client's bandwidth, beyond these limits.
        let served = http2::Builder::new(streams)
            .timer(TokioTimer::new())
            .keep_alive_interval(Some(limits.stall_timeout))
            .max_header_list_size(u32::try_from(limits.header_bytes).unwrap_or(u32::MAX))
            .max_concurrent_streams(limits.http2_streams)
            .initial_stream_window_size(limits.http2_stream_window)
            .initial_connection_window_size(limits.http2_window)
            .max_send_buf_size(limits.piece_bytes)
            .serve_connection(io, service);
        drive(&worker, served, &activity).await;
    } else {
        let served = http1::Builder::new()
            .header_read_timeout(None)
            .max_header_size(limits.header_bytes)
            .max_buf_size(limits.header_bytes)
            .serve_connection(io, service)
            .with_upgrades();
        drive(&worker, served, &activity).await;
    }
    Ok(())
}

/// Resolves when [`LINGER`] has passed since the stop began.
async fn lingered(worker: &Worker) {
    worker.draining.cancelled().await;
    tokio::time::sleep(LINGER).await;
}

/// Runs a connection until it ends, is too slow, or has finished its requests after a stop.
async fn drive<C: ServedConnection>(worker: &Worker, connection: C, activity: &Activity) {
    let mut connection = pin!(connection);
    let mut timer = pin!(tokio::time::sleep_until(Instant::now().into()));
    let mut lingered = pin!(lingered(worker));
    let mut registered = false;
    let mut closing = false;
    poll_fn(|cx| {
        if connection.as_mut().poll_served(cx).is_ready() {
            return Poll::Ready(());
        }
        while timer.as_mut().poll(cx).is_ready() {
            match activity.decision(Instant::now()) {
                TimerDecision::Until(next) => timer.as_mut().reset(next.into()),
                TimerDecision::Close => return Poll::Ready(()),
            }
        }
        // After its first poll, `lingered` wakes this task by itself, so it need not be polled again with every request.
        if !closing && (!registered || worker.is_draining()) {
            registered = true;
            if lingered.as_mut().poll(cx).is_ready() {
                closing = true;
                connection.as_mut().close_gracefully();
                return connection.as_mut().poll_served(cx);
            }
        }
        Poll::Pending
    })
    .await;
}

/// Reads until it is clear which protocol the client speaks. Returns the bytes read, and whether they begin HTTP/2.
async fn detect(stream: &mut TcpStream) -> io::Result<(Bytes, bool)> {
    let mut read = Vec::with_capacity(HTTP2_PREFACE.len());
    while HTTP2_PREFACE.starts_with(&read) && read.len() < HTTP2_PREFACE.len() {
        let missing = (HTTP2_PREFACE.len() - read.len()) as u64;
        if (&mut *stream).take(missing).read_buf(&mut read).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let multiplexed = read == HTTP2_PREFACE;
    Ok((read.into(), multiplexed))
}

/// The common interface of hyper's HTTP/1 and HTTP/2 connections.
trait ServedConnection {
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()>;
    fn close_gracefully(self: Pin<&mut Self>);
}

type ClientIo = TokioIo<ClientStream>;

impl<S> ServedConnection for http1::UpgradeableConnection<ClientIo, S>
where
    S: HttpService<Incoming, ResBody = ResponseBody>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.poll(cx).map(log_end)
    }

    fn close_gracefully(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

impl<S> ServedConnection for http2::Connection<ClientIo, S, StreamExecutor>
where
    S: HttpService<Incoming, ResBody = ResponseBody>,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    S::Future: Send + 'static,
{
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.poll(cx).map(log_end)
    }

    fn close_gracefully(self: Pin<&mut Self>) {
        self.graceful_shutdown();
    }
}

fn log_end(result: hyper::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "client connection ended");
    }
}
