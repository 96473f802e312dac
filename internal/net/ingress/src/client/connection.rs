//! Serves one client connection, and closes it if the client is too slow or the ingress shuts down.

use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use tokio::net::TcpStream;

use crate::client::ClientConnection;
use crate::client::activity::{Activity, ClientStream, TimerDecision};
use crate::client::http1::Http1Connection;
use crate::client::http2::Http2Connection;
use crate::client::opening::{self, Opened, Remote};
use crate::client::read_batch::ReadBatch;
use crate::client::transport::{PushbackStream, Transport};
use crate::listen;
use crate::routes::live_route::LiveRoute;
use crate::upstream::relay::relay;
use crate::worker::Worker;

/// How long idle connections are still served after shutdown begins. Their next response has `Connection: close`.
/// Closing them immediately would drop requests that are in transit.
const SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Serves a client until it disconnects or times out, or the ingress shuts down.
///
/// Each stage is boxed, so that an idle connection holds only the memory for its current stage and protocol.
pub(super) async fn serve(worker: Arc<Worker>, stream: TcpStream, mut remote: Remote) -> io::Result<()> {
    let opening = Box::pin(async {
        listen::set_socket_options(&stream)?;
        with_setup_timeout(&worker, opening::open(&worker, stream, &mut remote)).await?
    });
    let result = match opening.await {
        Ok(Opened::Http { transport, prefix, multiplexed }) => {
            return serve_http(&worker, remote, transport, prefix, multiplexed).await;
        }
        Ok(Opened::Passthrough(stream, route)) => Box::pin(pass_through(&worker, &remote, stream, &route)).await,
        Err(error) => Err(error),
    };
    // An HTTP connection records its own close, because a tunnel may outlive this task.
    worker.record_closed();
    result
}

async fn pass_through(worker: &Worker, remote: &Remote, stream: PushbackStream, route: &LiveRoute) -> io::Result<()> {
    if !route.allows(remote.addresses.client.ip().to_canonical()) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let Some(counters) = route.state.counters.get(worker.index) else { return Ok(()) };
    counters.connections.fetch_add(1, Relaxed);
    let result = relay(&worker.shared, &route.upstreams, stream, &remote.addresses, Some(counters)).await;
    counters.connections.fetch_sub(1, Relaxed);
    result
}

async fn serve_http(
    worker: &Arc<Worker>,
    remote: Remote,
    stream: Transport,
    prefix: Bytes,
    multiplexed: bool,
) -> io::Result<()> {
    let limits = &worker.shared.limits;
    let activity = Arc::new(Activity::new(Arc::clone(limits), worker.shared.clock, multiplexed));
    let connection = Arc::new(ClientConnection {
        worker: Arc::clone(worker),
        activity: Arc::clone(&activity),
        address: HeaderValue::try_from(remote.addresses.client.ip().to_canonical().to_string())
            .map_err(io::Error::other)?,
        remote,
        first_route: OnceLock::new(),
    });
    if multiplexed {
        let batch = Arc::new(ReadBatch::default());
        let stream = ClientStream::new(stream, prefix, Arc::clone(&activity), Some(Arc::clone(&batch)));
        let opening = Box::pin(async {
            let opened = with_setup_timeout(worker, Http2Connection::open(connection, stream, batch)).await?;
            opened.map(Box::pin).map_err(io::Error::other)
        });
        let served = opening.await?;
        drive(worker, served, &activity).await;
    } else {
        let stream = ClientStream::new(stream, prefix, Arc::clone(&activity), None);
        drive(worker, Box::pin(Http1Connection::new(connection, stream)), &activity).await;
    }
    Ok(())
}

/// Runs a connection setup step, with the same timeout as a request head.
async fn with_setup_timeout<T>(worker: &Worker, step: impl Future<Output = T>) -> io::Result<T> {
    tokio::select! {
        result = tokio::time::timeout(worker.shared.limits.header_timeout, step) => Ok(result?),
        () = grace_period_after(worker.draining.cancelled()) => Err(io::Error::other("the ingress is shutting down")),
    }
}

/// Resolves [`SHUTDOWN_GRACE_PERIOD`] after `start`.
async fn grace_period_after(start: impl Future<Output = ()>) {
    start.await;
    tokio::time::sleep(SHUTDOWN_GRACE_PERIOD).await;
}

/// Runs a connection until it closes, times out, or has finished its requests after keep-alive has ended.
async fn drive<C: ServedConnection>(worker: &Worker, mut connection: Pin<Box<C>>, activity: &Activity) {
    let mut timer = pin!(tokio::time::sleep_until(Instant::now().into()));
    let mut grace_period_elapsed = pin!(grace_period_after(worker.until_keep_alive_ends()));
    let mut registered = false;
    let mut closing = false;
    poll_fn(|cx| {
        if connection.as_mut().poll_served(cx).is_ready() {
            return Poll::Ready(());
        }
        while timer.as_mut().poll(cx).is_ready() {
            match activity.decision(Instant::now()) {
                TimerDecision::RecheckAt(next) => timer.as_mut().reset(next.into()),
                TimerDecision::Close => return Poll::Ready(()),
            }
        }
        // After its first poll, `grace_period_elapsed` wakes this task itself, so it does not need to be polled on every
        // request.
        if !closing && (!registered || worker.ends_keep_alive()) {
            registered = true;
            if grace_period_elapsed.as_mut().poll(cx).is_ready() {
                closing = true;
                connection.as_mut().close_gracefully();
                return connection.as_mut().poll_served(cx);
            }
        }
        Poll::Pending
    })
    .await;
}

/// The common interface of HTTP/1 and HTTP/2 connections.
trait ServedConnection {
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()>;
    fn close_gracefully(self: Pin<&mut Self>);
}

impl ServedConnection for Http1Connection {
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.get_mut().poll_closed(cx).map(log_close)
    }

    fn close_gracefully(self: Pin<&mut Self>) {
        self.get_mut().go_away();
    }
}

impl ServedConnection for Http2Connection {
    fn poll_served(self: Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> Poll<()> {
        self.get_mut().poll_closed(cx).map(log_close)
    }

    fn close_gracefully(self: Pin<&mut Self>) {
        self.get_mut().go_away();
    }
}

fn log_close(result: Result<(), impl std::fmt::Display>) {
    if let Err(error) = result {
        tracing::debug!(%error, "client connection closed");
    }
}
