//! Follows the Docker logs of this node's containers, with one reader per container.
//!
//! Docker's own log is the buffer: lines that were not stored, because the daemon was down or the disk was full, are
//! read from it later.

mod reader;
mod replay;
mod resume;
mod stall;
mod window;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_types::{LoggedContainer, UserError};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::block::{Entry, Source};
use crate::disk::LogStreamId;
use crate::error::LogError;
use crate::{Logs, ReadOptions};
use reader::Reader;

/// How long the removal of a container waits for its last lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a search waits for lines that Docker has but that are not stored yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_CONCURRENT_CONTAINERS: usize = 16;
/// While the disk is full, a search reads at most this many lines per container from Docker.
const MAX_UNSTORED_LINES: u32 = 1000;
const MAX_UNSTORED_BYTES: usize = 1 << 20;

/// The followed containers, by Docker container ID. `None` until [`Logs::follow`] is first called.
#[derive(Default)]
pub(crate) struct Collector(watch::Sender<Option<BTreeMap<String, Arc<ReaderHandle>>>>);

/// The channels between the node and a container's reader.
struct ReaderHandle {
    requests: watch::Sender<ReadRequest>,
    progress: watch::Sender<Progress>,
}

#[derive(Clone)]
struct ReadRequest {
    container: LoggedContainer,
    /// The number of requests to read the log again.
    generation: u64,
    is_being_removed: bool,
    is_gone: bool,
}

#[derive(Default)]
struct Progress {
    /// The latest timestamp of a stored line.
    latest_ns: u64,
    /// The request that was current when the last finished read began.
    last_request: Option<ReadRequest>,
    /// Why the last finished read failed.
    failure: Option<UserError>,
}

impl ReaderHandle {
    fn new(container: LoggedContainer) -> ReaderHandle {
        let requests =
            watch::Sender::new(ReadRequest { container, generation: 0, is_being_removed: false, is_gone: false });
        ReaderHandle { requests, progress: watch::Sender::default() }
    }

    fn id(&self) -> String {
        self.requests.borrow().container.id.clone()
    }

    /// Returns whether the container has exited and all its lines are stored.
    fn is_complete(&self) -> bool {
        let request = self.requests.borrow().clone();
        let progress = self.progress.borrow();
        let is_final_read = |last_request: &ReadRequest| {
            let had_exited = last_request.is_being_removed || !last_request.container.is_up;
            had_exited && last_request.container.started_at_ms == request.container.started_at_ms
        };
        progress.failure.is_none() && progress.last_request.as_ref().is_some_and(is_final_read)
    }
}

impl Collector {
    fn all(&self) -> BTreeMap<String, Arc<ReaderHandle>> {
        self.0.borrow().clone().unwrap_or_default()
    }

    /// Returns the Docker container IDs, or `None` while they are unknown.
    pub(crate) fn containers(&self) -> Option<BTreeSet<String>> {
        self.0.borrow().as_ref().map(|all| all.keys().cloned().collect())
    }
}

impl Logs {
    /// Sets the containers to follow. The list must contain all containers that currently exist.
    pub fn follow(&self, containers: Vec<LoggedContainer>) {
        self.0.collector.0.send_if_modified(|known| {
            let mut has_new = known.is_none();
            let mut previous = known.take().unwrap_or_default();
            let all = known.insert(BTreeMap::new());
            for mut container in containers {
                let Some((id, handle)) = previous.remove_entry(&container.id) else {
                    all.insert(container.id.clone(), Arc::new(ReaderHandle::new(container)));
                    has_new = true;
                    continue;
                };
                handle.requests.send_if_modified(|request| {
                    // A revision change does not require restarting the read.
                    request.container.revision = container.revision.or(request.container.revision);
                    container.revision = request.container.revision;
                    request.is_being_removed &= container.started_at_ms == request.container.started_at_ms;
                    std::mem::replace(&mut request.container, container) != request.container
                });
                all.insert(id, handle);
            }
            previous.values().for_each(|handle| handle.requests.send_modify(|request| request.is_gone = true));
            has_new
        });
    }

    /// Stores the containers' log lines. Returns only if a reader panics. Must not run concurrently with itself.
    pub async fn collect(&self) -> Result<(), UserError> {
        let mut changes = self.0.collector.0.subscribe();
        let mut readers = JoinSet::new();
        let mut active_ids = BTreeSet::new();
        let mut storing_gaps = std::pin::pin!(self.0.gaps.store(self.disk()));
        loop {
            changes.mark_unchanged();
            for (id, handle) in self.0.collector.all() {
                if handle.requests.borrow().container.has_log && active_ids.insert(id.clone()) {
                    let reader = Reader::new(self.clone(), handle);
                    readers.spawn(async move { (id, reader.run().await) });
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                never = &mut storing_gaps => match never {},
                Some(result) = readers.join_next() => {
                    let (id, gap) = result.map_err(LogError::ReaderFailed)?;
                    active_ids.remove(&id);
                    if let Some(gap) = gap {
                        self.0.gaps.add(&gap);
                    }
                }
            }
        }
    }

    /// Waits, with a timeout, until the last lines of an exited container are stored. Removing the container deletes
    /// its Docker log.
    pub async fn read_to_end(&self, container: &str) {
        let Some(handle) = self.0.collector.all().remove(container) else { return };
        if !handle.requests.borrow().container.has_log || handle.is_complete() {
            return;
        }
        handle
            .requests
            .send_modify(|request| (request.generation, request.is_being_removed) = (request.generation + 1, true));
        let generation = handle.requests.borrow().generation;
        let mut progress = handle.progress.subscribe();
        let is_read = |progress: &Progress| {
            progress.last_request.as_ref().is_some_and(|request| request.generation >= generation)
        };
        let mut requests = handle.requests.subscribe();
        let read_finished = async {
            tokio::select! {
                _ = progress.wait_for(is_read) => {}
                // The reader of a removed container exits without reporting progress.
                _ = requests.wait_for(|request| request.is_gone) => {}
            }
        };
        if timeout(LAST_LINES_TIMEOUT, read_finished).await.is_err() {
            tracing::warn!(container, "removing the container while its log is still being read");
        }
    }

    /// Waits, with a timeout, until everything that the `wanted` containers have printed so far is stored. Returns a
    /// warning for each container that has not caught up.
    pub(crate) async fn catch_up(&self, wanted: impl Fn(&LoggedContainer) -> bool) -> Vec<String> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut known = self.0.collector.0.subscribe();
        if timeout_at(deadline, known.wait_for(Option::is_some)).await.is_err() {
            return vec!["the newest lines may be missing because Docker is not responding".to_owned()];
        }
        let mut waits = Vec::new();
        for handle in self.0.collector.all().into_values() {
            let container = handle.requests.borrow().container.clone();
            if wanted(&container) && !handle.is_complete() {
                waits.push(self.catch_up_with(handle, container, deadline));
            }
        }
        let warnings: Vec<Option<String>> = stream::iter(waits).buffered(MAX_CONCURRENT_CONTAINERS).collect().await;
        warnings.into_iter().flatten().collect()
    }

    /// Returns the last lines in Docker's log that are not stored. They have no sequence numbers. Used instead of
    /// [`Logs::catch_up`] while the disk is full.
    pub(crate) async fn unstored(&self, wanted: impl Fn(&LoggedContainer) -> bool) -> Vec<(LogStreamId, Entry)> {
        let parts = self.parts();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        let mut unstored = Vec::new();
        for handle in self.0.collector.all().into_values() {
            let container = handle.requests.borrow().container.clone();
            if !container.has_log || !wanted(&container) {
                continue;
            }
            let stored_ns = handle.progress.borrow().latest_ns;
            let mut lines = parts
                .engine
                .read(&container.id, ReadOptions { follow: false, since_ms: None, tail: Some(MAX_UNSTORED_LINES) });
            let mut last = VecDeque::new();
            let mut bytes = 0;
            while let Ok(Some(Ok(line))) = timeout_at(deadline, lines.next()).await {
                bytes += line.text.len();
                last.push_back(line);
                while bytes > MAX_UNSTORED_BYTES {
                    bytes -= last.pop_front().map_or(bytes, |line| line.text.len());
                }
            }
            let replica = container.replica.to_string();
            let revision = container.revision.unwrap_or(0);
            let source = Arc::new(Source { replica, revision, host: parts.hostname.to_string() });
            let log_stream =
                LogStreamId { deployment: container.deployment, service: container.service, origin: parts.node };
            let new = last.into_iter().filter(|line| line.time_ns > stored_ns);
            unstored.extend(new.map(|line| (log_stream.clone(), Entry::new(0, &source, line))));
        }
        unstored
    }

    async fn catch_up_with(
        &self,
        handle: Arc<ReaderHandle>,
        container: LoggedContainer,
        deadline: Instant,
    ) -> Option<String> {
        let unreadable = |reason: &str| Some(format!("cannot read the logs of {}: {reason}", container.replica));
        if !container.has_log {
            return unreadable("its logging driver is `none`");
        }
        if handle.progress.borrow().failure.is_some() {
            handle.requests.send_modify(|request| request.generation += 1);
        }
        let caught_up = async {
            let last_ns = stall::last_engine_line(self, &container.id).await?.map_or(0, |last| last.time_ns);
            drop(handle.progress.subscribe().wait_for(|progress| progress.latest_ns >= last_ns).await);
            Ok::<(), UserError>(())
        };
        let failure = match timeout_at(deadline, caught_up).await {
            Ok(Ok(())) => return None,
            // The container was removed, and its lines were stored before that.
            Ok(Err(_)) if handle.is_complete() => return None,
            Ok(Err(error)) => Some(error),
            Err(_) => handle.progress.borrow().failure.clone(),
        };
        match failure {
            Some(error) => unreadable(&error.message),
            None => Some(format!("the newest lines of {} are not stored yet", container.replica)),
        }
    }
}
