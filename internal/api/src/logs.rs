//! Serves `Deploy.Logs`: sends the log lines of all containers of a deployment as one stream.
//!
//! Without `follow`, the lines are sent in the order of their time. With `follow`, they are sent as they arrive, and containers that start
//! later are included.

mod merge;
mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use jaco_proto::{to_status, v1};
use jaco_state::{Event, SystemClock, View, WatchFrom, Watcher};
use jaco_types::{DeploymentName, Node, NodeId, ReplicaId, ReplicaObserved, ReplicaState};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::Api;
use crate::caller::Identity;
use crate::daemon::{LogOptions, ReplicaLogLine};
use crate::limits::over_limit;
use crate::limits::shares::Share;
use crate::read::{check_service, find_deployment};

/// How far back the lines reach when the client does not say.
const DEFAULT_SINCE: Duration = Duration::from_secs(300);

/// Maximum number of lines that wait to be sent to one client, and of bytes. A client that does not read delays its own streams only.
const LINES_IN_FLIGHT: usize = 256;
const BYTES_IN_FLIGHT: usize = 1024 * 1024;
/// Maximum number of lines of one container that wait to be passed on.
const LINES_WAITING: usize = 4;

/// Pause before a stream that ended is opened again: a container that just stopped is still reported as running for a moment.
const REOPEN: Duration = Duration::from_secs(1);

type Answer = Result<v1::LogsResponse, Status>;

/// The queue of answers to one client, limited in lines and bytes.
#[derive(Clone)]
struct Outbox {
    answers: mpsc::Sender<(Answer, OwnedSemaphorePermit)>,
    room: Arc<Semaphore>,
}

impl Outbox {
    fn new(lines: usize) -> (Outbox, impl Stream<Item = Answer> + Send + 'static) {
        let (answers, receiver) = mpsc::channel(lines);
        let taken = ReceiverStream::new(receiver).map(|(answer, _room)| answer);
        (Outbox { answers, room: Arc::new(Semaphore::new(BYTES_IN_FLIGHT)) }, taken)
    }

    /// Waits until there is room for this event. `false` when the client has gone away.
    async fn send(&self, event: v1::logs_response::Event, bytes: usize) -> bool {
        self.put(Ok(v1::LogsResponse { event: Some(event) }), bytes).await
    }

    /// The same for an answer that came out of another outbox.
    async fn pass_on(&self, answer: Answer) -> bool {
        let bytes = match &answer {
            Ok(v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) }) => line.line.len(),
            Ok(_) | Err(_) => 0,
        };
        self.put(answer, bytes).await
    }

    async fn put(&self, answer: Answer, bytes: usize) -> bool {
        let bytes = u32::try_from(bytes.min(BYTES_IN_FLIGHT)).unwrap_or(u32::MAX);
        let Ok(room) = self.room.clone().acquire_many_owned(bytes).await else { return false };
        self.answers.send((answer, room)).await.is_ok()
    }
}

impl Api {
    /// Starts the stream of one client.
    pub(crate) fn open_logs(
        &self,
        request: &v1::LogsRequest,
        caller: &Identity,
    ) -> Result<impl Stream<Item = Answer> + Send + 'static + use<>, Status> {
        caller.check_deployment(&request.deployment)?;
        let view = self.view()?;
        let deployment = find_deployment(&view, &request.deployment)?;
        if !request.service.is_empty() {
            check_service(&view, deployment, &request.service)?;
        }
        let share = self.call_limits().log_streams.take(caller).map_err(|error| to_status(&error))?;
        let permit = self.inner.log_streams.clone().try_acquire_owned().map_err(|_| {
            let limit = self.parts().limits.log_streams;
            let text = format!("this node already serves {limit} log streams; end some of them first");
            to_status(&over_limit(text, limit, "log_streams"))
        })?;
        let since = request.since_ms.unwrap_or(DEFAULT_SINCE.as_millis() as u64);
        let now = jaco_state::Clock::now_ms(&SystemClock::default());
        let options =
            LogOptions { follow: request.follow, since_ms: Some(now.saturating_sub(since)), tail: request.tail };
        let watcher = if request.follow {
            let watcher = self.parts().store.watch_client(WatchFrom::Now);
            Some(watcher.map_err(|error| to_status(&error.user_error()))?)
        } else {
            None
        };
        let (outbox, taken) = Outbox::new(LINES_IN_FLIGHT);
        let session = LogStream {
            api: self.clone(),
            deployment: deployment.name.clone(),
            service: request.service.clone(),
            replica: request.replica_id.clone(),
            options,
            outbox,
            unmerged: Vec::new(),
            containers: BTreeMap::new(),
            streams: JoinSet::new(),
            _places: (permit, share),
        };
        // The session owns its streams, and ends when the client drops the receiver.
        self.inner.sessions.spawn(session.run(view, watcher));
        Ok(taken)
    }
}

/// One client's log stream.
struct LogStream {
    api: Api,
    deployment: DeploymentName,
    /// Empty for all services.
    service: String,
    /// Empty for all replicas.
    replica: String,
    options: LogOptions,
    outbox: Outbox,
    /// Without `follow`: the lines of each container, which must still be merged in order.
    unmerged: Vec<merge::Lines>,
    /// By container id: the containers whose log is being read or was read.
    containers: BTreeMap<String, Reading>,
    streams: JoinSet<Ended>,
    /// Count the session among the log streams of the node, and among those of its caller.
    _places: (OwnedSemaphorePermit, Share),
}

/// How far the log of one container was read.
#[derive(Debug, Clone, Copy, Default)]
struct Reading {
    /// Whether a stream is open, or waits to be opened again.
    open: bool,
    /// Restarts of the container that were known when the stream was opened.
    restarts: u32,
    /// When the stream was opened last.
    opened_ms: Option<u64>,
    /// Time of the last line that was passed on.
    last_ms: Option<u64>,
    /// Whether the client was warned that the log cannot be read, and no line has been read since.
    warned: bool,
}

/// A stream that ended.
struct Ended {
    container: String,
    last_ms: Option<u64>,
    failed: bool,
}

impl LogStream {
    async fn run(mut self, view: View, watcher: Option<Watcher>) {
        self.open(&view, self.options);
        let answers = self.outbox.answers.clone();
        match watcher {
            None => {
                tokio::select! {
                    () = answers.closed() => {}
                    () = merge::merge(std::mem::take(&mut self.unmerged), &self.outbox) => {}
                }
            }
            Some(watcher) => self.follow(watcher).await,
        }
    }

    async fn follow(&mut self, mut watcher: Watcher) {
        let answers = self.outbox.answers.clone();
        // A container that appears while following is read from its first line.
        let options = LogOptions { since_ms: None, tail: None, ..self.options };
        loop {
            tokio::select! {
                () = answers.closed() => return,
                event = watcher.next() => match event {
                    None => return,
                    Some(Event::Snapshot(_) | Event::Batch(_)) => {}
                },
                Some(ended) = self.streams.join_next() => self.note_end(ended),
            }
            let view = self.api.parts().store.view();
            self.open(&view, options);
            if view.get::<jaco_types::Deployment>(self.deployment.as_str()).is_none() && self.streams.is_empty() {
                return;
            }
        }
    }

    fn is_wanted(&self, replica: &ReplicaObserved) -> bool {
        replica.deployment == self.deployment
            && (self.service.is_empty() || replica.service.as_str() == self.service)
            && (self.replica.is_empty() || replica.id.as_str() == self.replica)
    }

    fn outbox_of_container(&mut self) -> Outbox {
        if self.options.follow {
            return self.outbox.clone();
        }
        let (outbox, lines) = Outbox::new(1);
        self.unmerged.push(lines.boxed());
        outbox
    }

    fn note_end(&mut self, ended: Result<Ended, tokio::task::JoinError>) {
        // After a panic the container stays marked as open, so that its log is not read again.
        let Ok(Ended { container, last_ms, failed }) = ended else { return };
        if let Some(reading) = self.containers.get_mut(&container) {
            reading.open = false;
            reading.warned = failed || (reading.warned && last_ms.is_none());
            reading.last_ms = last_ms.or(reading.last_ms);
        }
    }

    /// Opens a stream for each selected container without one: a new container, a restarted one, and one that still runs although its
    /// stream has ended, as after a restart of the engine.
    fn open(&mut self, view: &View, options: LogOptions) {
        for replica in view.list::<ReplicaObserved>() {
            if !self.is_wanted(replica) {
                continue;
            }
            let Some(container) = &replica.container_id else { continue };
            let known = self.containers.get(container).copied();
            let (mut reading, options, pause) = match known {
                None => (Reading::default(), options, Duration::ZERO),
                Some(reading) if reading.open => continue,
                Some(reading) => {
                    let runs = matches!(replica.state, ReplicaState::Running | ReplicaState::Degraded);
                    if !self.options.follow || !(runs || replica.restart_count != reading.restarts) {
                        continue;
                    }
                    // A stream that failed before its first line is read again with the first options. Otherwise reading goes on after the
                    // last line or, when there was none, from the time of the last opening.
                    let options = match (reading.last_ms, reading.warned) {
                        (None, true) => self.options,
                        (last_ms, _) => {
                            LogOptions { since_ms: last_ms.or(reading.opened_ms), tail: None, ..self.options }
                        }
                    };
                    (reading, options, REOPEN)
                }
            };
            reading.open = true;
            reading.opened_ms = Some(jaco_state::Clock::now_ms(&SystemClock::default()));
            reading.restarts = replica.restart_count;
            let host = view.get::<Node>(&replica.node.to_string()).map(|node| node.hostname.to_string());
            let pump = Pump {
                replica: replica.id.clone(),
                node: replica.node,
                container: container.clone(),
                host: host.unwrap_or_else(|| replica.node.to_string()),
                api: self.api.clone(),
                options,
                pause,
                after_ms: reading.last_ms,
                warned: reading.warned,
                outbox: self.outbox_of_container(),
            };
            self.containers.insert(container.clone(), reading);
            self.streams.spawn(pump.run());
        }
    }
}

/// Sends one container's lines to the client. A failure becomes a warning, and the other containers go on.
struct Pump {
    replica: ReplicaId,
    node: NodeId,
    container: String,
    host: String,
    api: Api,
    options: LogOptions,
    /// Time to wait before the stream is opened.
    pause: Duration,
    /// Lines up to this time were sent before.
    after_ms: Option<u64>,
    /// Whether the client was warned of a failure already.
    warned: bool,
    outbox: Outbox,
}

impl Pump {
    async fn run(self) -> Ended {
        tokio::time::sleep(self.pause).await;
        let (lines, receiver) = mpsc::channel(LINES_WAITING);
        let reading = self.api.read_log(self.node, self.container.clone(), self.options, lines);
        let (result, last_ms) = tokio::join!(reading, self.forward(receiver));
        if let Err(error) = &result
            && !(self.warned && last_ms.is_none())
        {
            let message = format!("the logs of {} cannot be read: {}", self.replica, error.message);
            let bytes = message.len();
            let event = v1::logs_response::Event::Warning(v1::LogWarning { host: self.host, message });
            // A client that has gone away needs no warning.
            let _ = self.outbox.send(event, bytes).await;
        }
        Ended { container: self.container, last_ms, failed: result.is_err() }
    }

    /// Returns the time of the last line that was sent. Owns the receiver, so that reading ends when the client goes away.
    async fn forward(&self, mut lines: mpsc::Receiver<ReplicaLogLine>) -> Option<u64> {
        let mut last_ms = None;
        while let Some(line) = lines.recv().await {
            if self.after_ms.is_some_and(|after| line.ts_ms <= after) {
                continue;
            }
            last_ms = Some(line.ts_ms);
            let line = source::to_wire(line, self.replica.as_str(), &self.host);
            let bytes = line.line.len();
            if !self.outbox.send(v1::logs_response::Event::Line(line), bytes).await {
                break;
            }
        }
        last_ms
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn unread_lines_of_a_client_are_limited_in_bytes() {
        let (outbox, taken) = Outbox::new(LINES_IN_FLIGHT);
        let send = || {
            let line = v1::LogLine { line: "x".repeat(600_000), ..Default::default() };
            outbox.send(v1::logs_response::Event::Line(line), 600_000).now_or_never()
        };
        assert_eq!([send(), send()], [Some(true), None]);
        let mut taken = std::pin::pin!(taken);
        assert!(taken.next().await.is_some());
        assert_eq!([send(), send()], [Some(true), None], "one was taken");
    }
}
