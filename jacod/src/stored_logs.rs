//! Connects the stored container logs to Docker, `jaco_runtime` and the other nodes, and runs their tasks.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use jaco_http_client::Proxies;
use jaco_logs::{
    DiskSpace, ExportSettings, FollowedContainers, LogServer, Logs, Options, Parts, Peers, ReadOptions, ResponseStream,
};
use jaco_proto::v1;
use jaco_runtime::{DockerEngine, LogOptions, StoredLogs};
use jaco_state::{BoxFuture, Clock, Store};
use jaco_task::{Backoff, OnExit, Supervisor, TaskContext};
use jaco_types::{ErrorCode, LogLine, LoggedContainer, Node, NodeId, UserError};

use crate::config::Config;
use crate::other_nodes::OtherDaemons;

pub(crate) const LOG_TASKS: [&str; 4] = ["logs", "log-copies", "log-limits", EXPORT];
const EXPORT: &str = "log-export";
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn build(
    config: &Config,
    node: NodeId,
    store: &Arc<dyn Store>,
    clock: &Arc<dyn Clock>,
    peers: OtherDaemons,
) -> Logs {
    let dir = config.data_dir.join("logs");
    let options = Options {
        dir: dir.clone(),
        quota_bytes: config.log_quota,
        retention: config.log_retention,
        space: Arc::new(move || space_at(&dir)),
    };
    Logs::new(Parts {
        node,
        hostname: config.hostname.clone(),
        store: Arc::clone(store),
        clock: Arc::clone(clock),
        engine: Arc::new(LocalEngine { engine: config.engine(), store: Arc::clone(store) }),
        peers: Arc::new(peers),
        options,
    })
}

/// Returns the disk space at a path. A disk that cannot be measured counts as having unlimited free space, so that no
/// lines are deleted.
fn space_at(dir: &Path) -> DiskSpace {
    let Some((free, size)) = dir.ancestors().find_map(|dir| jaco_fs::disk_space(dir).ok()) else {
        return DiskSpace { free: u64::MAX, reserve: 0 };
    };
    DiskSpace { free, reserve: crate::data_dir::reserve(size) }
}

pub(crate) fn spawn(supervisor: &Supervisor, logs: &Logs, export: Option<ExportSettings>, proxies: Proxies) {
    spawn_export(supervisor, logs.clone(), export, proxies);
    type Task = fn(&Logs) -> BoxFuture<'_, Result<(), UserError>>;
    let tasks: [Task; 3] = [
        |logs| Box::pin(logs.collect()),
        |logs| {
            Box::pin(async {
                logs.send_copies().await;
                Ok(())
            })
        },
        |logs| Box::pin(logs.enforce_limits()),
    ];
    for (name, task) in LOG_TASKS.into_iter().zip(tasks) {
        let logs = logs.clone();
        supervisor.spawn_service(name, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
            let logs = logs.clone();
            async move { context.shutdown.run_until_cancelled(task(&logs)).await.unwrap_or(Ok(())) }
        });
    }
}

fn spawn_export(supervisor: &Supervisor, logs: Logs, settings: Option<ExportSettings>, proxies: Proxies) {
    supervisor.spawn_service(EXPORT, OnExit::Restart(Backoff::default()), move |context: TaskContext| {
        let (logs, settings, proxies) = (logs.clone(), settings.clone(), proxies.clone());
        let export = async move {
            let Some(settings) = settings else {
                logs.reset_export().await?;
                return std::future::pending().await;
            };
            logs.export(LogServer::new(settings, proxies)).await
        };
        async move { context.shutdown.run_until_cancelled(export).await.unwrap_or(Ok(())) }
    });
}

/// Adapts the stored logs for `jaco_runtime`.
pub(crate) struct LocalLogs {
    logs: Logs,
    followed: std::sync::Mutex<FollowedContainers>,
}

impl LocalLogs {
    pub(crate) fn new(logs: Logs) -> Arc<LocalLogs> {
        Arc::new(LocalLogs { logs, followed: Default::default() })
    }

    pub(crate) fn follow_sandboxes(&self, containers: Vec<LoggedContainer>) {
        let mut followed = self.followed.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        if let Some(all) = followed.set_sandboxes(containers) {
            self.logs.follow(all);
        }
    }
}

impl StoredLogs for LocalLogs {
    fn follow(&self, containers: Vec<LoggedContainer>) {
        let mut followed = self.followed.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        self.logs.follow(followed.set_replicas(containers));
    }

    fn read_to_end<'a>(&'a self, container: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(self.logs.read_to_end(container))
    }
}

struct LocalEngine {
    engine: Arc<DockerEngine>,
    store: Arc<dyn Store>,
}

impl jaco_logs::Engine for LocalEngine {
    fn read(&self, container: &str, read_options: ReadOptions) -> ResponseStream<LogLine> {
        let options = LogOptions {
            follow: read_options.follow,
            since: read_options.since_ms.map(|since_ms| since_ms / 1000),
            tail: read_options.tail.map(u64::from),
        };
        let lines = jaco_runtime::read_log(self.engine.clone(), Arc::clone(&self.store), container.to_owned(), options);
        lines.map_err(|error| UserError::new(ErrorCode::DockerError, error.to_string())).boxed()
    }
}

impl Peers for OtherDaemons {
    fn search(&self, node: &Node, request: v1::NodeLogSearch) -> ResponseStream<v1::LogsResponse> {
        let (peers, node) = (self.clone(), node.clone());
        let opened = async move { jaco_api::open_node_stream(&peers, &node, stream::iter([request]).boxed()).await };
        stream::once(opened).try_flatten().boxed()
    }

    fn read_engine(&self, node: &Node, request: v1::NodeLogsRequest) -> ResponseStream<v1::LogsResponse> {
        let (peers, node) = (self.clone(), node.clone());
        stream::once(async move { peers.engine_log(&node, request).await }).try_flatten().boxed()
    }

    fn copy<'a>(
        &'a self,
        node: &'a Node,
        request: v1::CopyLogsRequest,
    ) -> BoxFuture<'a, Result<v1::LogCursor, UserError>> {
        Box::pin(jaco_api::call_node(self, node, request, COPY_TIMEOUT))
    }
}
