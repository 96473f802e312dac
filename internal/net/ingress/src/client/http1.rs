//! Serves the requests of an HTTP/1 connection, and frees its buffers while it is idle.
//!
//! The HTTP library holds at least 16 KiB for every connection that it owns. An idle connection is therefore taken back
//! from the library and *parked* as a bare stream until the client sends its next byte.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper_util::rt::TokioIo;
use tokio::time::{Instant, Sleep, sleep};

use crate::client::ClientConnection;
use crate::client::activity::ClientStream;
use crate::proxy;
use crate::proxy::exchange::Exchange;
use crate::proxy::request_body::ClientBody;
use crate::proxy::response_body::ResponseBody;

pub(super) struct Http1Connection {
    client: Arc<ClientConnection>,
    state: State,
}

enum State {
    Serving(Box<Serving>),
    Parked(ClientStream),
    Ended,
}

struct Serving {
    connection: http1::UpgradeableConnection<TokioIo<ClientStream>, RequestService>,
    /// When to check whether the connection can be parked. `None` once it is closing.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl Http1Connection {
    pub(super) fn new(client: Arc<ClientConnection>, stream: ClientStream) -> Self {
        Http1Connection { state: State::Serving(Serving::begin(&client, stream)), client }
    }

    pub(super) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        loop {
            match &mut self.state {
                State::Serving(serving) => {
                    if let Poll::Ready(end) = Pin::new(&mut serving.connection).poll(cx) {
                        return Poll::Ready(end);
                    }
                    ready!(serving.poll_idle(&self.client, cx));
                    ready!(serving.poll_release(&self.client, cx))?;
                    self.park();
                }
                State::Parked(stream) => {
                    if ready!(stream.poll_next_byte(cx)).is_err() {
                        return Poll::Ready(Ok(()));
                    }
                    self.unpark();
                }
                State::Ended => return Poll::Ready(Ok(())),
            }
        }
    }

    /// Closes the connection immediately if it is idle, and otherwise after the current request.
    pub(super) fn go_away(&mut self) {
        self.unpark();
        if let State::Serving(serving) = &mut self.state {
            serving.close_gracefully();
        }
    }

    fn park(&mut self) {
        let State::Serving(serving) = std::mem::replace(&mut self.state, State::Ended) else { return };
        // After a protocol upgrade, the tunnel owns the stream, so hyper has nothing to return.
        let Some(parts) = serving.connection.into_parts() else { return };
        let mut stream = parts.io.into_inner();
        // The start of the next request may have arrived with the previous one. The empty line that some clients send
        // after a body does not count.
        let line_ends = parts.read_buf.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        stream.put_back(parts.read_buf.get(line_ends..).unwrap_or_default());
        self.state = State::Parked(stream);
        if let Some(stats) = self.client.worker.stats() {
            stats.parks.fetch_add(1, Relaxed);
        }
    }

    fn unpark(&mut self) {
        self.state = match std::mem::replace(&mut self.state, State::Ended) {
            State::Parked(stream) => State::Serving(Serving::begin(&self.client, stream)),
            other => other,
        };
    }
}

impl Serving {
    fn begin(client: &Arc<ClientConnection>, stream: ClientStream) -> Box<Self> {
        let limits = &client.worker.shared.limits;
        let connection = http1::Builder::new()
            .header_read_timeout(None)
            .max_header_size(limits.header_bytes)
            .max_buf_size(limits.header_bytes)
            .serve_connection(TokioIo::new(stream), RequestService(Arc::clone(client)))
            .with_upgrades();
        Box::new(Serving { connection, next_check: Some(Box::pin(sleep(limits.park_after))) })
    }

    /// Ready when the connection has been idle long enough to be parked.
    fn poll_idle(&mut self, client: &ClientConnection, cx: &mut Context<'_>) -> Poll<()> {
        let Some(next_check) = &mut self.next_check else { return Poll::Pending };
        let park_after = client.worker.shared.limits.park_after;
        loop {
            ready!(next_check.as_mut().poll(cx));
            let now = Instant::now();
            let park_at = client.activity.idle_since().map_or(now, Instant::from_std) + park_after;
            if park_at <= now {
                return Poll::Ready(());
            }
            next_check.as_mut().reset(park_at);
        }
    }

    /// Makes hyper release the connection without closing it. Only hyper can tell whether it has anything left to read
    /// or write. If it has, it completes that first and then really closes the connection.
    fn poll_release(&mut self, client: &ClientConnection, cx: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.close_gracefully();
        client.activity.with_shutdown_suppressed(|| Pin::new(&mut self.connection).poll(cx))
    }

    fn close_gracefully(&mut self) {
        self.next_check = None;
        Pin::new(&mut self.connection).graceful_shutdown();
    }
}

/// Passes a connection's requests to the proxy.
struct RequestService(Arc<ClientConnection>);

impl Service<Request<Incoming>> for RequestService {
    type Response = Response<ResponseBody>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        Box::pin(proxy::serve(Exchange::begin(&self.0), request.map(ClientBody::from_http1)).map(Ok))
    }
}
