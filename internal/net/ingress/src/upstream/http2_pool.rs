//! Shares the HTTP/2 connections to one upstream among requests, up to the upstream's stream limit per connection.
//!
//! Beyond that limit, the HTTP library would queue a request until a stream ends, which an event stream never does.

use std::sync::{Arc, Mutex, Weak};

use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;

use super::body::RequestBody;
use super::executor::TrackedExecutor;
use super::lock;

/// The part of a connection that its task drives. Only this part exposes the upstream's stream limit.
pub(super) type Driver = Mutex<http2::Connection<TokioIo<TcpStream>, RequestBody, TrackedExecutor>>;

/// How much of each response an upstream may send before the client reads it. This is fixed per connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Window {
    /// One chunk, which is enough on the same node.
    Narrow,
    /// Enough for a remote node.
    Wide,
}

/// An HTTP/2 connection. Each request holds a clone for the lifetime of its stream.
#[derive(Clone)]
pub(crate) struct Http2Connection {
    pub(crate) sender: http2::SendRequest<RequestBody>,
    window: Window,
    /// Its strong count is the number of clones.
    driver: Arc<Weak<Driver>>,
}

impl Http2Connection {
    pub(super) fn new(sender: http2::SendRequest<RequestBody>, window: Window, driver: &Arc<Driver>) -> Self {
        Http2Connection { sender, window, driver: Arc::new(Arc::downgrade(driver)) }
    }

    /// Returns the number of clones, excluding the pool's own.
    fn streams(&self) -> usize {
        Arc::strong_count(&self.driver) - 1
    }

    fn has_capacity(&self) -> bool {
        self.driver.upgrade().is_some_and(|driver| self.streams() < lock(&driver).current_max_send_streams())
    }
}

/// One worker's connections to one upstream.
#[derive(Default)]
pub(super) struct Http2Pool(Vec<Http2Connection>);

impl Http2Pool {
    /// Returns the oldest connection with free capacity, so that connections opened during a burst become idle.
    pub(super) fn find_available(&mut self, window: Window) -> Option<Http2Connection> {
        self.0.retain(|connection| !connection.sender.is_closed());
        self.0.iter().find(|connection| connection.window == window && connection.has_capacity()).cloned()
    }

    /// Adds a connection to the pool. Beyond `max_connections` connections, it serves only the request that opened it.
    pub(super) fn add(&mut self, connection: &Http2Connection, max_connections: usize) {
        if self.0.len() < max_connections {
            self.0.push(connection.clone());
        }
    }

    pub(super) fn close_idle(&mut self) {
        self.0.retain(|connection| !connection.sender.is_closed() && connection.streams() > 0);
    }
}
