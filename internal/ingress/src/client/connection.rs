//! Serves one client connection, and closes it when the client is too slow or at a stop.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper::service::{HttpService, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpStream;

use crate::client::ClientConnection;
use crate::client::activity::{Activity, ClientStream, TimerDecision};
use crate::client::opening::{self, Opened, Peer};
use crate::client::transport::{Replay, Transport};
use crate::client::unread_frames::{FrameReader, UnreadFrames};
use crate::listen;
use crate::proxy;
use crate::proxy::response_body::ResponseBody;
use crate::proxy::streams::StreamExecutor;
use crate::routes::live_route::LiveRoute;
use crate::upstream::relay::relay;
use crate::worker::Worker;

/// Time for which idle connections are still served after a stop has begun; their next answer has `Connection: close`. Closing them at
/// once would cut off requests that are on their way.
const STOP_GRACE: Duration = Duration::from_millis(500);

/// Serves a client until it leaves, is too slow, or the ingress stops.
///
/// Each stage is boxed, so that an idle connection holds only the memory of its own stage and protocol.
pub(super) async fn serve(worker: Arc<Worker>, stream: TcpStream, mut peer: Peer) -> io::Result<()> {
    let opening = Box::pin(async {
        listen::prepare(&stream)?;
        tokio::select! {
            opened = tokio::time::timeout(worker.shared.limits.header_timeout, opening::open(&worker, stream, &mut peer)) => opened?,
            () = grace_is_over(&worker) => Err(io::Error::other("the ingress stops")),
        }
    });
    let result = match opening.await {
        Ok(Opened::Http { transport, prefix, multiplexed }) => {
            return serve_http(&worker, peer, transport, prefix, multiplexed).await;
        }
        Ok(Opened::Passthrough(stream, route)) => Box::pin(pass_through(&worker, &peer, stream, &route)).await,
        Err(error) => Err(error),
    };
    // An HTTP connection counts its own end, as a tunnel may outlive this task.
    worker.closed();
    result
}

async fn pass_through(worker: &Worker, peer: &Peer, stream: Replay, route: &LiveRoute) -> io::Result<()> {
    if !route.allows(peer.addresses.client.ip().to_canonical()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let Some(counters) = route.state.counters.get(worker.index) else { return Ok(()) };
    counters.connections.fetch_add(1, Relaxed);
    let result = relay(&worker.shared, &route.upstreams, stream, &peer.addresses, Some(counters)).await;
    counters.connections.fetch_sub(1, Relaxed);
    result
}

async fn serve_http(
    worker: &Arc<Worker>,
    peer: Peer,
    stream: Transport,
    prefix: Bytes,
    multiplexed: bool,
) -> io::Result<()> {
    let limits = &worker.shared.limits;
    let activity = Arc::new(Activity::new(Arc::clone(limits), worker.shared.clock, multiplexed));
    let (stream_window, window) = limits.http2_windows(peer.may_reach_h2c);
    let connection = Arc::new(ClientConnection {
        worker: Arc::clone(worker),
        activity: Arc::clone(&activity),
        address: HeaderValue::try_from(peer.addresses.client.ip().to_canonical().to_string())
            .map_err(io::Error::other)?,
        peer,
        first_route: OnceLock::new(),
        unread: UnreadFrames::default(),
    });
    let frames = multiplexed.then(|| FrameReader::new(Arc::clone(&connection)));
    let io = TokioIo::new(ClientStream::new(stream, prefix, Arc::clone(&activity), frames));
    let streams = StreamExecutor(Arc::clone(&connection));
    let service = service_fn(move |request| Box::pin(proxy::serve(Arc::clone(&connection), request)));
    if multiplexed {
        // Fixed windows: adaptive ones grow with the client's bandwidth, beyond these limits. `FrameReader` guards the memory.
        let served = http2::Builder::new(streams)
            .timer(TokioTimer::new())
            .keep_alive_interval(Some(limits.stall_timeout))
            .max_header_list_size(u32::try_from(limits.header_bytes).unwrap_or(u32::MAX))
            .max_concurrent_streams(limits.http2_streams)
            .initial_stream_window_size(stream_window)
            .initial_connection_window_size(window)
            .max_send_buf_size(limits.piece_bytes)
            .serve_connection(io, service);
        drive(worker, Box::pin(served), &activity).await;
    } else {
        let served = http1::Builder::new()
            .header_read_timeout(None)
            .max_header_size(limits.header_bytes)
            .max_buf_size(limits.header_bytes)
            .serve_connection(io, service)
            .with_upgrades();
        drive(worker, Box::pin(served), &activity).await;
    }
    Ok(())
}

/// Resolves when [`STOP_GRACE`] has passed since the stop began.
async fn grace_is_over(worker: &Worker) {
    worker.draining.cancelled().await;
    tokio::time::sleep(STOP_GRACE).await;
}

/// Runs a connection until it ends, is too slow, or has finished its requests after a stop.
async fn drive<C: ServedConnection>(worker: &Worker, mut connection: Pin<Box<C>>, activity: &Activity) {
    let mut timer = pin!(tokio::time::sleep_until(Instant::now().into()));
    let mut grace_is_over = pin!(grace_is_over(worker));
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
        // After its first poll, `grace_is_over` wakes this task by itself, so it need not be polled again with every request.
        if !closing && (!registered || worker.is_draining()) {
            registered = true;
            if grace_is_over.as_mut().poll(cx).is_ready() {
                closing = true;
                connection.as_mut().close_gracefully();
                return connection.as_mut().poll_served(cx);
            }
        }
        Poll::Pending
    })
    .await;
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
