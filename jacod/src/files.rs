//! Connects the blob store, which holds uploaded files, to the other nodes, selects the directories for files and
//! secrets, and runs the control loops that maintain them.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::wake_on_changes;
use jaco_project_store::{BlobPeers, Blobs};
use jaco_proto::v1;
use jaco_runtime::{FileOptions, Layout, Runtime};
use jaco_state::{BoxFuture, Store};
use jaco_task::{Backoff, LoopSpec, Supervisor, TaskContext, Wake};
use jaco_types::{BlobId, Component, Node, UserError, store_key};

use crate::config::Config;
use crate::other_nodes::OtherDaemons;

pub(crate) const FILE_LOOPS: [&str; 5] = ["files", "idle-volumes", "host-paths", "blobs", "blob-cleanup"];
const SYNC_INTERVAL: Duration = Duration::from_secs(10);
const PASS_TIMEOUT: Duration = Duration::from_secs(60);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(600);
/// The first chunk of a blob arrives only after the node has verified the entire blob.
const BLOB_TIMEOUT: Duration = Duration::from_secs(300);

impl BlobPeers for OtherDaemons {
    fn read<'a>(&'a self, node: &'a Node, blob: &'a BlobId, offset: u64) -> BoxFuture<'a, Result<Vec<u8>, UserError>> {
        let request = v1::BlobPiece { blob: blob.to_string(), offset, data: Vec::new() };
        Box::pin(async move { Ok(jaco_api::call_node(self, node, request, BLOB_TIMEOUT).await?.data) })
    }

    fn fetch<'a>(&'a self, node: &'a Node, blobs: &'a [BlobId]) -> BoxFuture<'a, Result<(), UserError>> {
        let request = v1::BlobList { blobs: blobs.iter().map(BlobId::to_string).collect() };
        Box::pin(async move { jaco_api::call_node(self, node, request, BLOB_TIMEOUT).await.map(drop) })
    }
}

/// Returns the directory layout. Secrets are stored next to the control socket, which is under /run by default.
pub(crate) fn layout(config: &Config) -> Layout {
    let absolute = |path: PathBuf| std::path::absolute(&path).unwrap_or(path);
    let secrets = match config.unix_socket.parent().filter(|dir| Layout::is_in_memory(dir)) {
        Some(dir) => dir.join("secrets"),
        None => Path::new("/dev/shm").join(format!("jaco-{}", store_key(&config.data_dir.to_string_lossy()))),
    };
    Layout { files: absolute(config.data_dir.join("files")), secrets: absolute(secrets) }
}

pub(crate) fn options(config: &Config, blobs: Arc<Blobs>) -> std::io::Result<FileOptions> {
    // The kernel appends this suffix after an upgrade has replaced the file.
    let executable = std::env::current_exe()?.to_string_lossy().trim_end_matches(" (deleted)").into();
    let engine_socket = std::path::absolute(&config.docker_socket)?;
    let storage = Some(crate::replication::storage(config));
    Ok(FileOptions { layout: layout(config), executable, engine_socket, blobs: Some(blobs), storage })
}

pub(crate) fn spawn(supervisor: &Supervisor, store: &Arc<dyn Store>, runtime: &Arc<Runtime>, blobs: &Arc<Blobs>) {
    let [files, idle_volumes, host_paths, fetching, cleanup] = FILE_LOOPS;
    spawn_woken(supervisor, store, files, runtime, |runtime| Box::pin(runtime.maintain_files()));
    spawn_woken(supervisor, store, idle_volumes, runtime, |runtime| Box::pin(runtime.maintain_idle_volumes()));
    spawn_woken(supervisor, store, host_paths, runtime, |runtime| Box::pin(runtime.report_host_paths()));
    spawn_woken(supervisor, store, fetching, blobs, |blobs| Box::pin(blobs.fetch_missing()));
    let parts = (Arc::clone(runtime), Arc::clone(blobs));
    supervisor.spawn_loop(LoopSpec::new(cleanup, CLEANUP_INTERVAL), Wake::new(), move |context: TaskContext| {
        let (runtime, blobs) = parts.clone();
        let pass = async move {
            // A failure is ignored here, because `jaco_runtime` already reports an unavailable Docker daemon.
            drop(runtime.remove_abandoned_helpers().await);
            blobs.collect_garbage().await
        };
        async move { context.shutdown.run_until_cancelled(pass).await.unwrap_or(Ok(())) }
    });
}

pub(crate) fn spawn_woken<T: Send + Sync + 'static>(
    supervisor: &Supervisor,
    store: &Arc<dyn Store>,
    name: &str,
    component: &Arc<T>,
    pass: fn(&T) -> BoxFuture<'_, Result<(), UserError>>,
) {
    let (store, component) = (Arc::clone(store), Arc::clone(component));
    let body = move |context: TaskContext| {
        let component = Arc::clone(&component);
        // The watchdog treats a long pass as hung. A pass that times out here continues in the next one.
        async move {
            let Ok(outcome) =
                tokio::time::timeout(PASS_TIMEOUT, context.shutdown.run_until_cancelled(pass(&component))).await
            else {
                context.run_again_at(tokio::time::Instant::now());
                return Ok(());
            };
            outcome.unwrap_or(Ok(()))
        }
    };
    let spec = LoopSpec::new(name, SYNC_INTERVAL).backoff(Backoff { max: SYNC_INTERVAL, ..Backoff::default() });
    supervisor.spawn_woken_loop(spec, body, move |wake| wake_on_changes(Arc::clone(&store), wake, Component::Files));
}
