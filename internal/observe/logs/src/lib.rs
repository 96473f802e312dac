//! Stores container output, keeps a copy on a second node, and searches both (docs/adr/0030).
//!
//! The lines that one service prints on one node form a *log stream*. Each line has a sequence number in its log
//! stream, and a *cursor* holds one such number per log stream. A line takes this path:
//!
//! 1. The `collector` follows each container's Docker log, and reads it to the end before the container is removed.
//! 2. `disk` stores the line together with the *position* in the Docker log, and deletes the oldest lines of the
//!    largest service when the quota is reached.
//! 3. `copies` sends the line to another node, which stores it under the same log stream and sequence number.
//! 4. `search` queries all nodes. Each node `scan`s its own log streams, and its copies from nodes that do not respond.
//! 5. `export` sends the line to a server outside the cluster, if one is configured.
//!
//! Invariants:
//! - A daemon crash neither loses nor duplicates lines, as long as Docker still has the log.
//! - Where lines are known to be missing, a *gap* is stored in their place, which a search turns into a warning.
//! - Nothing goes through Raft, and no container waits for its log to be stored, except before it is removed.

mod block;
mod collector;
mod copies;
mod disk;
mod error;
mod export;
mod followed;
mod gaps;
mod log_stream;
mod node_search;
mod part;
mod purge;
mod query;
mod record;
mod responses;
mod scan;
mod search;
mod shared_disk;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::BoxStream;
use jaco_proto::v1;
use jaco_state::{BoxFuture, Clock, Store, View};
use jaco_types::{ErrorCode, Hostname, LogLine, Node, NodeId, NodeState, NodeStatus, UserError};
use tokio::sync::{Mutex, Semaphore, watch};

pub use disk::{DiskSpace, Options};
pub use export::{ExportFailure, ExportSettings, LogServer, Receiver};
pub use followed::FollowedContainers;
pub use purge::check_purge;
pub use record::Subject;
pub use search::Search;

use collector::Collector;
use shared_disk::SharedDisk;

/// The maximum number of concurrent search steps. More would take CPU time from containers and consensus.
const MAX_CONCURRENT_SEARCH_STEPS: usize = 2;
/// How often disk space is checked while no lines arrive, because something else may fill the disk.
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const SPACE_CHECKS_PER_HOUR: u32 = 60;

/// A stream of messages that may end with an error. Dropping it cancels its source.
pub type ResponseStream<T> = BoxStream<'static, Result<T, UserError>>;

/// Selects part of a container's Docker log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadOptions {
    /// Whether to keep streaming new lines until the container exits.
    pub follow: bool,
    /// The start time, in milliseconds since the Unix epoch. It is rounded down to whole seconds.
    pub since_ms: Option<u64>,
    /// The number of lines to read from the end of the log.
    pub tail: Option<u32>,
}

/// The Docker daemon of this node.
pub trait Engine: Send + Sync + 'static {
    /// Reads the log of one of this cluster's containers, in the order in which it was written.
    fn read(&self, container: &str, read_options: ReadOptions) -> ResponseStream<LogLine>;
}

/// The other nodes. A call fails with `unreachable` if the node does not respond, and with `version_incompatible` if
/// its version is too old.
pub trait Peers: Send + Sync + 'static {
    /// Calls [`Logs::search_node`] on that node.
    fn search(&self, node: &Node, request: v1::NodeLogSearch) -> ResponseStream<v1::LogsResponse>;

    /// Calls [`Logs::read_engine`] on that node.
    fn read_engine(&self, node: &Node, request: v1::NodeLogsRequest) -> ResponseStream<v1::LogsResponse>;

    /// Calls [`Logs::store_copy`] on that node.
    fn copy<'a>(
        &'a self,
        node: &'a Node,
        request: v1::CopyLogsRequest,
    ) -> BoxFuture<'a, Result<v1::LogCursor, UserError>>;
}

/// The dependencies of [`Logs`].
pub struct Parts {
    /// This node.
    pub node: NodeId,
    /// This node's hostname.
    pub hostname: Hostname,
    /// The cluster state, which lists the nodes and replicas.
    pub store: Arc<dyn Store>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// This node's Docker daemon.
    pub engine: Arc<dyn Engine>,
    /// The other nodes.
    pub peers: Arc<dyn Peers>,
    /// The location and limits of the log files.
    pub options: Options,
}

/// The logs of one node. Cheap to clone.
#[derive(Clone)]
pub struct Logs(Arc<Inner>);

struct Inner {
    parts: Parts,
    disk: SharedDisk,
    collector: Collector,
    gaps: gaps::PendingGaps,
    /// Held while lines are being sent to another node.
    copying: Mutex<()>,
    export_failure: watch::Sender<Option<ExportFailure>>,
    search_permits: Arc<Semaphore>,
}

impl Logs {
    /// Creates the log store without touching any file. The caller must run [`Logs::collect`], [`Logs::send_copies`]
    /// and [`Logs::enforce_limits`].
    pub fn new(parts: Parts) -> Logs {
        let disk = SharedDisk::new(parts.options.clone(), Arc::clone(&parts.clock));
        let search_permits = Arc::new(Semaphore::new(MAX_CONCURRENT_SEARCH_STEPS));
        Logs(Arc::new(Inner {
            parts,
            disk,
            collector: Collector::default(),
            gaps: gaps::PendingGaps::default(),
            copying: Mutex::default(),
            export_failure: watch::Sender::default(),
            search_permits,
        }))
    }

    fn parts(&self) -> &Parts {
        &self.0.parts
    }

    fn disk(&self) -> &SharedDisk {
        &self.0.disk
    }

    /// Deletes lines that exceed the quota or the retention period. Returns only on a disk error.
    pub async fn enforce_limits(&self) -> Result<(), UserError> {
        loop {
            for _ in 0..SPACE_CHECKS_PER_HOUR {
                tokio::time::sleep(SPACE_CHECK_INTERVAL).await;
                // Ignore a full disk, because the node status already reports it.
                ignore_disk_full(self.disk().with(disk::Disk::ensure_space).await)?;
            }
            let logs = self.clone();
            let now_ms = self.parts().clock.now_ms();
            let expire = move |disk: &mut disk::Disk| {
                // List the containers under the disk lock, so that the list includes every container that already has a
                // read position.
                if let Some(containers) = logs.0.collector.containers() {
                    disk.retain_positions(&containers);
                }
                disk.expire(now_ms)
            };
            ignore_disk_full(self.disk().with(expire).await)?;
        }
    }
}

fn ignore_disk_full(result: Result<(), UserError>) -> Result<(), UserError> {
    result.or_else(|error| if error.code == ErrorCode::DiskFull { Ok(()) } else { Err(error) })
}

fn is_down(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| status.state == NodeState::Down)
}
