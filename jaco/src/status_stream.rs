//! Reads the status of deployments immediately, and again after every change.

use std::time::Duration;

use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{StatusRequest, StatusResponse};
use jaco_types::{ErrorCode, UserError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::resumable_stream::{RECONNECT_DELAY, RECONNECT_TIMEOUT, is_transient};

/// Timeout for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The polling interval for a daemon that cannot watch the status, because it has no quorum or runs an older release.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An unbounded stream of status snapshots.
pub struct StatusStream<'a> {
    client: &'a Client,
    request: StatusRequest,
    stream: Option<Events<StatusResponse>>,
    has_started: bool,
    /// When the daemon stopped responding.
    disconnected_at: Option<Instant>,
    /// Whether the node closed the watch because it lost quorum, and still has none.
    has_lost_quorum: bool,
    tolerates_quorum_loss: bool,
    connected: watch::Sender<bool>,
}

impl<'a> StatusStream<'a> {
    /// Creates a status stream for this request.
    pub fn new(client: &'a Client, request: StatusRequest) -> Self {
        let connected = watch::Sender::new(true);
        StatusStream {
            client,
            request,
            stream: None,
            has_started: false,
            disconnected_at: None,
            has_lost_quorum: false,
            tolerates_quorum_loss: false,
            connected,
        }
    }

    /// Keeps the stream going while the node has no quorum, instead of failing with `quorum_lost`. Use it for waits
    /// that have a deadline.
    pub fn tolerate_quorum_loss(self) -> Self {
        StatusStream { tolerates_quorum_loss: true, ..self }
    }

    /// Returns whether the last attempt to reach the daemon succeeded.
    pub fn is_connected(&self) -> bool {
        *self.connected.borrow()
    }

    /// Returns a receiver that reports disconnects and reconnects.
    pub fn connection(&self) -> watch::Receiver<bool> {
        self.connected.subscribe()
    }

    /// Returns the first status immediately, and each later one after a change, or when `tick` elapses without a
    /// change. It may equal the previous status.
    ///
    /// Fails with any error from the daemon, or with `unreachable` after 15 s without a connection. This method is
    /// cancel safe.
    pub async fn next(&mut self, tick: Option<Duration>) -> Result<StatusResponse, UserError> {
        loop {
            let response = match tick {
                Some(tick) if self.has_started => match timeout(tick, self.next_change()).await {
                    Ok(response) => response,
                    // Poll, because image pull progress does not trigger a watch event.
                    Err(_) => self.read().await,
                },
                Some(_) | None => self.next_change().await,
            };
            match response {
                Ok(status) => {
                    (self.has_started, self.disconnected_at) = (true, None);
                    self.has_lost_quorum &= status.stale_ms.is_some();
                    self.connected.send_replace(true);
                    return Ok(status);
                }
                Err(error) if self.has_started && self.tolerates_quorum_loss && error.code == ErrorCode::QuorumLost => {
                    self.on_quorum_lost()
                }
                Err(error)
                    if self.has_started
                        && is_transient(&error)
                        && self.on_disconnect(&error).elapsed() < RECONNECT_TIMEOUT =>
                {
                    sleep(RECONNECT_DELAY).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn next_change(&mut self) -> Result<StatusResponse, UserError> {
        if self.has_lost_quorum {
            sleep(POLL_INTERVAL).await;
            return self.read().await;
        }
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => match self.client.watch_status(self.request.clone(), Deadline::after(REQUEST_TIMEOUT)).await {
                Ok(stream) => none.insert(stream),
                Err(error) if error.code == ErrorCode::VersionIncompatible => {
                    if self.has_started {
                        sleep(POLL_INTERVAL).await;
                    }
                    return self.read().await;
                }
                Err(error) => return Err(error),
            },
        };
        let closed_error = || UserError::new(ErrorCode::Unreachable, "the daemon closed the watch");
        let status = stream.next().await?.ok_or_else(closed_error)?;
        self.client.record_staleness(status.stale_ms);
        Ok(status)
    }

    async fn read(&self) -> Result<StatusResponse, UserError> {
        self.client.status(self.request.clone(), Deadline::after(REQUEST_TIMEOUT)).await
    }

    /// Switches to polling. A node without a quorum closes the streams of remote clients, because it may have missed a
    /// token revocation, but it still serves single reads. The cause may be only a slow election, from which the
    /// cluster recovers.
    fn on_quorum_lost(&mut self) {
        self.stream = None;
        if !std::mem::replace(&mut self.has_lost_quorum, true) {
            tracing::warn!("the node has no quorum; waiting for it to recover");
        }
    }

    /// Records that the daemon is unreachable, and returns since when.
    fn on_disconnect(&mut self, error: &UserError) -> Instant {
        self.stream = None;
        if self.disconnected_at.is_none() {
            self.connected.send_replace(false);
            tracing::warn!(reason = error.message, "lost the connection to the daemon; reconnecting");
        }
        *self.disconnected_at.get_or_insert_with(Instant::now)
    }
}
