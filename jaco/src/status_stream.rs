//! Reads the status of deployments at once, and again after every change.

use std::time::Duration;

use jaco_client::{Client, Deadline, Events};
use jaco_proto::v1::{StatusRequest, StatusResponse};
use jaco_types::{ErrorCode, UserError};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::resumable_stream::{PATIENCE, PAUSE, is_lost};

/// Deadline of each single call.
const CALL: Duration = Duration::from_secs(10);

/// How often the status is requested from a daemon that cannot watch it: one without a majority, or of an older release.
const POLL: Duration = Duration::from_secs(1);

/// An endless series of statuses.
pub struct StatusStream<'a> {
    client: &'a Client,
    request: StatusRequest,
    stream: Option<Events<StatusResponse>>,
    begun: bool,
    /// Since when the daemon has not answered.
    lost_at: Option<Instant>,
    /// The node has ended the watch for lack of a majority, and still has none.
    is_cut_off: bool,
    outlasts_elections: bool,
    connected: watch::Sender<bool>,
}

impl<'a> StatusStream<'a> {
    /// Statuses for this request.
    pub fn new(client: &'a Client, request: StatusRequest) -> Self {
        let connected = watch::Sender::new(true);
        StatusStream {
            client,
            request,
            stream: None,
            begun: false,
            lost_at: None,
            is_cut_off: false,
            outlasts_elections: false,
            connected,
        }
    }

    /// Goes on while the node has no majority, where others end with `quorum_lost`. For a wait that has a deadline.
    pub fn through_elections(self) -> Self {
        StatusStream { outlasts_elections: true, ..self }
    }

    /// Whether the daemon could be reached the last time.
    pub fn is_connected(&self) -> bool {
        *self.connected.borrow()
    }

    /// Reports when the daemon is lost, and when it is reached again.
    pub fn connection(&self) -> watch::Receiver<bool> {
        self.connected.subscribe()
    }

    /// Returns the first status at once, and each later one after a change, or after `tick`
    /// without a change. It may equal the previous one.
    ///
    /// Errors: what the daemon refuses; `unreachable` when it has been away for 15 s. The
    /// future can be dropped without losing a change.
    pub async fn next(&mut self, tick: Option<Duration>) -> Result<StatusResponse, UserError> {
        loop {
            let answer = match tick {
                Some(tick) if self.begun => match timeout(tick, self.change()).await {
                    Ok(answer) => answer,
                    // Pulls make progress without a change.
                    Err(_) => self.read().await,
                },
                Some(_) | None => self.change().await,
            };
            match answer {
                Ok(status) => {
                    (self.begun, self.lost_at) = (true, None);
                    self.is_cut_off &= status.stale_ms.is_some();
                    self.connected.send_replace(true);
                    return Ok(status);
                }
                Err(error) if self.begun && self.outlasts_elections && error.code == ErrorCode::QuorumLost => {
                    self.cut_off()
                }
                Err(error) if self.begun && is_lost(&error) && self.lost(&error).elapsed() < PATIENCE => {
                    sleep(PAUSE).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn change(&mut self) -> Result<StatusResponse, UserError> {
        if self.is_cut_off {
            sleep(POLL).await;
            return self.read().await;
        }
        let stream = match &mut self.stream {
            Some(stream) => stream,
            none => match self.client.watch_status(self.request.clone(), Deadline::after(CALL)).await {
                Ok(stream) => none.insert(stream),
                Err(error) if error.code == ErrorCode::VersionIncompatible => {
                    if self.begun {
                        sleep(POLL).await;
                    }
                    return self.read().await;
                }
                Err(error) => return Err(error),
            },
        };
        let ended = || UserError::new(ErrorCode::Unreachable, "the daemon ended the watch");
        let status = stream.next().await?.ok_or_else(ended)?;
        self.client.note_staleness(status.stale_ms);
        Ok(status)
    }

    async fn read(&self) -> Result<StatusResponse, UserError> {
        self.client.status(self.request.clone(), Deadline::after(CALL)).await
    }

    /// A node without a majority ends the streams of remote clients, since it may have missed a revocation. It still answers single reads.
    /// A slow election looks the same, and the cluster goes on after it.
    fn cut_off(&mut self) {
        self.stream = None;
        if !std::mem::replace(&mut self.is_cut_off, true) {
            tracing::warn!("the node has no contact with a majority of the cluster; waiting until it has");
        }
    }

    /// Notes that the daemon is lost, and returns since when.
    fn lost(&mut self, error: &UserError) -> Instant {
        self.stream = None;
        if self.lost_at.is_none() {
            self.connected.send_replace(false);
            tracing::warn!(reason = error.message, "lost the daemon, trying to reach it again");
        }
        *self.lost_at.get_or_insert_with(Instant::now)
    }
}
