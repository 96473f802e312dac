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
use crate::disk::SeriesName;
use crate::error::LogError;
use crate::{Logs, Reading};
use reader::Reader;

/// How long the removal of a container waits for its last lines.
const LAST_LINES_LIMIT: Duration = Duration::from_secs(10);
/// How long a search waits for lines that Docker has but that are not stored yet.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(2);
const CONTAINERS_AT_ONCE: usize = 16;
/// While the disk is full, a search reads at most this many lines per container from Docker.
const MOST_UNSTORED_LINES: u32 = 1000;
const MOST_UNSTORED_BYTES: usize = 1 << 20;

/// The followed containers, by Docker container ID. `None` until the runtime has listed the containers.
#[derive(Default)]
pub(crate) struct Collector(watch::Sender<Option<BTreeMap<String, Arc<Followed>>>>);

/// The channels between the node and a container's reader.
struct Followed {
    orders: watch::Sender<Order>,
    progress: watch::Sender<Progress>,
}

#[derive(Clone)]
struct Order {
    container: LoggedContainer,
    /// How many times a new read was requested.
    asked: u64,
    is_being_removed: bool,
    is_gone: bool,
}

#[derive(Default)]
struct Progress {
    /// The latest timestamp of a stored line.
    latest_ns: u64,
    /// The request that was current when the last finished read began.
    read_for: Option<Order>,
    /// Why that read failed.
    failure: Option<UserError>,
}

impl Followed {
    fn new(container: LoggedContainer) -> Followed {
        let orders = watch::Sender::new(Order { container, asked: 0, is_being_removed: false, is_gone: false });
        Followed { orders, progress: watch::Sender::default() }
    }

    fn id(&self) -> String {
        self.orders.borrow().container.id.clone()
    }

    /// Returns whether the container has exited and all its lines are stored.
    fn is_complete(&self) -> bool {
        let order = self.orders.borrow().clone();
        let progress = self.progress.borrow();
        let is_last_reading = |read_for: &Order| {
            let had_ended = read_for.is_being_removed || !read_for.container.is_up;
            had_ended && read_for.container.started_at_ms == order.container.started_at_ms
        };
        progress.failure.is_none() && progress.read_for.as_ref().is_some_and(is_last_reading)
    }
}

impl Collector {
    fn all(&self) -> BTreeMap<String, Arc<Followed>> {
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
            let mut gone = known.take().unwrap_or_default();
            let all = known.insert(BTreeMap::new());
            for mut container in containers {
                let Some((id, followed)) = gone.remove_entry(&container.id) else {
                    all.insert(container.id.clone(), Arc::new(Followed::new(container)));
                    has_new = true;
                    continue;
                };
                followed.orders.send_if_modified(|order| {
                    // A revision change does not require restarting the read.
                    order.container.revision = container.revision.or(order.container.revision);
                    container.revision = order.container.revision;
                    order.is_being_removed &= container.started_at_ms == order.container.started_at_ms;
                    std::mem::replace(&mut order.container, container) != order.container
                });
                all.insert(id, followed);
            }
            gone.values().for_each(|followed| followed.orders.send_modify(|order| order.is_gone = true));
            has_new
        });
    }

    /// Stores the containers' log lines. Returns only if a reader panics. Must not run concurrently with itself.
    pub async fn collect(&self) -> Result<(), UserError> {
        let mut changes = self.0.collector.0.subscribe();
        let mut readers = JoinSet::new();
        let mut being_read = BTreeSet::new();
        let mut storing_gaps = std::pin::pin!(self.0.gaps.store(self.disk()));
        loop {
            changes.mark_unchanged();
            for (id, followed) in self.0.collector.all() {
                if followed.orders.borrow().container.has_log && being_read.insert(id.clone()) {
                    let reader = Reader::new(self.clone(), followed);
                    readers.spawn(async move { (id, reader.run().await) });
                }
            }
            tokio::select! {
                _ = changes.changed() => {}
                never = &mut storing_gaps => match never {},
                Some(ended) = readers.join_next() => {
                    let (id, gap) = ended.map_err(LogError::ReaderFailed)?;
                    being_read.remove(&id);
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
        let Some(followed) = self.0.collector.all().remove(container) else { return };
        if !followed.orders.borrow().container.has_log || followed.is_complete() {
            return;
        }
        followed.orders.send_modify(|order| (order.asked, order.is_being_removed) = (order.asked + 1, true));
        let asked = followed.orders.borrow().asked;
        let mut progress = followed.progress.subscribe();
        let is_read = |progress: &Progress| progress.read_for.as_ref().is_some_and(|order| order.asked >= asked);
        let mut orders = followed.orders.subscribe();
        let reading_ends = async {
            tokio::select! {
                _ = progress.wait_for(is_read) => {}
                // The reader of a removed container exits without reporting progress.
                _ = orders.wait_for(|order| order.is_gone) => {}
            }
        };
        if timeout(LAST_LINES_LIMIT, reading_ends).await.is_err() {
            tracing::warn!(container, "removing the container while its log is still being read");
        }
    }

    /// Waits, with a timeout, until everything that the `wanted` containers have printed so far is stored. Returns a
    /// warning for each container that has not caught up.
    pub(crate) async fn catch_up(&self, wanted: impl Fn(&LoggedContainer) -> bool) -> Vec<String> {
        let deadline = Instant::now() + CATCH_UP_LIMIT;
        let mut known = self.0.collector.0.subscribe();
        if timeout_at(deadline, known.wait_for(Option::is_some)).await.is_err() {
            return vec!["the newest lines may be missing because Docker is not responding".to_owned()];
        }
        let mut waits = Vec::new();
        for followed in self.0.collector.all().into_values() {
            let container = followed.orders.borrow().container.clone();
            if wanted(&container) && !followed.is_complete() {
                waits.push(self.catch_up_with(followed, container, deadline));
            }
        }
        let warnings: Vec<Option<String>> = stream::iter(waits).buffered(CONTAINERS_AT_ONCE).collect().await;
        warnings.into_iter().flatten().collect()
    }

    /// Returns the last lines in Docker's log that are not stored. They have no sequence numbers. Replaces
    /// [`Logs::catch_up`] while the disk is full.
    pub(crate) async fn unstored(&self, wanted: impl Fn(&LoggedContainer) -> bool) -> Vec<(SeriesName, Entry)> {
        let parts = self.parts();
        let deadline = Instant::now() + CATCH_UP_LIMIT;
        let mut unstored = Vec::new();
        for followed in self.0.collector.all().into_values() {
            let container = followed.orders.borrow().container.clone();
            if !container.has_log || !wanted(&container) {
                continue;
            }
            let stored_ns = followed.progress.borrow().latest_ns;
            let mut lines = parts
                .engine
                .read(&container.id, Reading { follow: false, since_ms: None, tail: Some(MOST_UNSTORED_LINES) });
            let mut last = VecDeque::new();
            let mut bytes = 0;
            while let Ok(Some(Ok(line))) = timeout_at(deadline, lines.next()).await {
                bytes += line.text.len();
                last.push_back(line);
                while bytes > MOST_UNSTORED_BYTES {
                    bytes -= last.pop_front().map_or(bytes, |line| line.text.len());
                }
            }
            let replica = container.replica.to_string();
            let revision = container.revision.unwrap_or(0);
            let source = Arc::new(Source { replica, revision, host: parts.hostname.to_string() });
            let series =
                SeriesName { deployment: container.deployment, service: container.service, origin: parts.node };
            let new = last.into_iter().filter(|line| line.time_ns > stored_ns);
            unstored.extend(new.map(|line| (series.clone(), Entry::new(0, &source, line))));
        }
        unstored
    }

    async fn catch_up_with(
        &self,
        followed: Arc<Followed>,
        container: LoggedContainer,
        deadline: Instant,
    ) -> Option<String> {
        let unreadable = |reason: &str| Some(format!("cannot read the logs of {}: {reason}", container.replica));
        if !container.has_log {
            return unreadable("its logging driver is `none`");
        }
        if followed.progress.borrow().failure.is_some() {
            followed.orders.send_modify(|order| order.asked += 1);
        }
        let caught_up = async {
            let last_ns = stall::engines_last(self, &container.id).await?.map_or(0, |last| last.time_ns);
            drop(followed.progress.subscribe().wait_for(|progress| progress.latest_ns >= last_ns).await);
            Ok::<(), UserError>(())
        };
        let failure = match timeout_at(deadline, caught_up).await {
            Ok(Ok(())) => return None,
            // The container's removal waited for its lines to be stored.
            Ok(Err(_)) if followed.is_complete() => return None,
            Ok(Err(error)) => Some(error),
            Err(_) => followed.progress.borrow().failure.clone(),
        };
        match failure {
            Some(error) => unreadable(&error.message),
            None => Some(format!("the newest lines of {} are not stored yet", container.replica)),
        }
    }
}
