//! Streams Docker events, detects when Docker becomes unavailable, and reconnects.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_task::Backoff;
use jaco_types::label;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};

use super::Shared;
use crate::engine::{ContainerEvent, EngineHistory, EngineVersion};

/// The backoff between attempts to reconnect to Docker.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));

/// An event stream that lasts this long counts as healthy even without events, because an idle node has none for days.
const STABLE_PERIOD: Duration = Duration::from_secs(60);

/// Docker is pinged after this long without an event, because a hung daemon keeps its event stream open.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A change in Docker's availability or in one of its containers.
#[derive(Debug)]
pub(super) enum EngineUpdate {
    /// Docker responds, and its events are streamed from this point. Only a full listing finds earlier changes.
    Up(EngineVersion, EngineHistory),
    /// An event of one of this cluster's containers.
    Event(ContainerEvent),
    /// Docker does not respond, for this reason.
    Down(String),
}

/// Watches Docker until the receiver of the updates is dropped.
pub(super) async fn follow(shared: Arc<Shared>, cluster_id: String, updates: mpsc::Sender<EngineUpdate>) {
    let mut failures = 0_u32;
    loop {
        let engine = &shared.runner.engine;
        let reason = match engine.version().await {
            Ok(version) => {
                // Start one second early, so that no event is lost between connecting and the full listing.
                let since = (shared.clock.now_ms() / 1000).saturating_sub(1);
                let mut events = engine.events(label::CLUSTER_ID, &cluster_id, since);
                // Containers must run even if Docker cannot return its event history.
                let history = engine.history(label::CLUSTER_ID, &cluster_id).await;
                let history =
                    history.inspect_err(|error| tracing::debug!(%error, "cannot read Docker's event history"));
                if updates.send(EngineUpdate::Up(version, history.unwrap_or_default())).await.is_err() {
                    return;
                }
                let connected_at = Instant::now();
                let (reason, ping) = loop {
                    match timeout(PING_INTERVAL, events.next()).await {
                        Ok(Some(Ok(event))) => {
                            failures = 0;
                            if updates.send(EngineUpdate::Event(event)).await.is_err() {
                                return;
                            }
                        }
                        Ok(Some(Err(error))) => break (error.to_string(), engine.ping().await),
                        Ok(None) => break ("Docker closed the event stream".to_owned(), engine.ping().await),
                        Err(_) => {
                            if let Err(error) = engine.ping().await {
                                break (error.to_string(), Err(error));
                            }
                        }
                    }
                };
                if connected_at.elapsed() >= STABLE_PERIOD {
                    failures = 0;
                }
                // A single broken event stream is not an outage if Docker still responds: the next attempt reconnects,
                // and a full listing follows. If the stream breaks again soon, before any event has arrived, Docker
                // counts as unavailable.
                match ping {
                    Ok(()) if failures == 0 => None,
                    Ok(()) => Some(reason),
                    Err(error) => Some(error.to_string()),
                }
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(reason) = reason
            && updates.send(EngineUpdate::Down(reason)).await.is_err()
        {
            return;
        }
        failures = failures.saturating_add(1);
        let delay = BACKOFF.delay(failures, rand::random::<f64>());
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = updates.closed() => return,
        }
    }
}
