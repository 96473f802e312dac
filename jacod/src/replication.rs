//! Runs `jacod replication-helper`, and the task for this node's replicated volumes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jaco_proto::v1::{self, replicated_copy_status::Wait};
use jaco_replication::{Drbd, Status, Storage, helper};
use jaco_runtime::{CopyStatus, Runtime};
use jaco_task::{Backoff, OnExit, Supervisor};

use crate::config::Config;
use crate::sockets::Inherited;

pub(crate) const REPLICATION: &str = "replication";

/// Not in the data directory, which belongs to the daemon's user and is moved aside when the node leaves its cluster.
const STORAGE: &str = "/var/lib/jaco-volumes";
/// A socket-activated helper exits after this long without a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(20);

fn socket(config: &Config) -> PathBuf {
    config.unix_socket.with_file_name("replication.sock")
}

pub(crate) fn storage(config: &Config) -> Arc<dyn Storage> {
    Arc::new(helper::Client { socket: socket(config) })
}

pub(crate) fn run_helper(config: &Config) -> anyhow::Result<()> {
    let mut inherited = Inherited::take()?;
    crate::logging::start_for_helper(config)?;
    let (listener, idle) = match inherited.helper() {
        Some(listener) => (listener, IDLE_TIMEOUT),
        None => (crate::sockets::bind_control(&socket(config))?, Duration::MAX),
    };
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let storage = Arc::new(Drbd::new(Path::new(STORAGE)).with_volume_group(config.volume_group.clone()));
    Ok(runtime.block_on(async { helper::serve(listener.try_into()?, storage, idle).await })?)
}

/// Unmounts and detaches the copies of a node that has left its cluster. Their files stay.
pub(crate) async fn detach_all(config: &Config) {
    if Path::new(STORAGE).exists()
        && let Err(error) = storage(config).detach_all().await
    {
        tracing::warn!(%error, "cannot detach the replicated volumes; reboot the host to do so");
    }
}

pub(crate) fn spawn(supervisor: &Supervisor, runtime: &Arc<Runtime>) {
    let runtime = Arc::clone(runtime);
    supervisor.spawn_service(REPLICATION, OnExit::Restart(Backoff::default()), move |context| {
        let runtime = Arc::clone(&runtime);
        async move { context.shutdown.run_until_cancelled(runtime.run_replication()).await.unwrap_or(Ok(())) }
    });
}

pub(crate) fn copy_statuses<Map: FromIterator<(u32, v1::ReplicatedCopyStatus)>>(runtime: &Runtime) -> Map {
    runtime.replication_status().into_iter().map(|(number, status)| (number.into(), to_wire(status))).collect()
}

fn to_wire(
    CopyStatus { health, report, error, maintenance_error, conversion }: CopyStatus,
) -> v1::ReplicatedCopyStatus {
    let wait = match health.status {
        Some(Status::Serving) => Wait::Serving,
        Some(Status::AwaitsTakeover) => Wait::Takeover,
        Some(Status::AwaitsStandby) => Wait::Standby,
        Some(Status::Missing) => Wait::FilesMissing,
        Some(Status::Restored) => Wait::RestoredFromSnapshot,
        Some(Status::Standby | Status::Unused) | None => Wait::Unspecified,
    };
    // Changed files are copied again, so the count can pass the total before the end.
    let percent = conversion.map(|own| (own.copied_bytes.saturating_mul(100) / own.total_bytes.max(1)).min(99));
    v1::ReplicatedCopyStatus {
        wait: wait.into(),
        error: health.error.or(error).or(maintenance_error).unwrap_or_default(),
        is_usable: report.exists && !report.is_inconsistent,
        out_of_sync_bytes: report.out_of_sync_bytes,
        free_bytes: report.free_bytes,
        copied_percent: percent.and_then(|percent| percent.try_into().ok()),
        verified_at_ms: report.verification.started_at_ms,
        mismatched_bytes: report.verification.mismatched_bytes,
    }
}
