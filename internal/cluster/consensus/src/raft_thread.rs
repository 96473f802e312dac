//! Runs Raft's tasks and connections on a thread of their own.
//!
//! A heartbeat passes through several tasks. On the daemon's runtime, each of them would queue behind the control
//! loops and the sessions of all nodes. A busy leader would then lose its lease, and so would each successor when the
//! nodes reconnect to it.

use std::io;
use std::time::Duration;

use jaco_client::NodeClient;
use jaco_state::{Leadership, Store};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{sleep, timeout};

use crate::ReplicatedStore;

/// With [`PROBE_INTERVAL`], this is the time after which the nodes give up their sessions. The next leader then renews
/// their leases of 6 s in time.
const HANG_TIMEOUT: Duration = Duration::from_millis(2500);
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// How often the only voter checks whether it has a possible successor.
const SOLE_VOTER_INTERVAL: Duration = Duration::from_secs(10);

/// A runtime with one thread. Dropping it cancels its tasks, so it must outlive the store.
pub struct RaftThread {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl RaftThread {
    /// Starts the thread, and makes `client` open its Raft connections on it.
    ///
    /// # Errors
    /// The operating system cannot create the runtime.
    pub fn start(client: &NodeClient) -> io::Result<RaftThread> {
        let runtime = Builder::new_multi_thread().worker_threads(1).thread_name("raft").enable_all().build()?;
        client.set_raft_runtime(runtime.handle().clone());
        Ok(RaftThread { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }

    /// Returns the runtime, for serving incoming Raft connections.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Runs a future on the thread. A store that it opens keeps its tasks there.
    pub async fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        // The task cannot be canceled while `self` is borrowed, so the only error is a panic.
        self.handle.spawn(future).await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        // A plain drop would block, which Tokio forbids in an async context.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Transfers leadership whenever the runtime `daemon` hangs. Must run on the Raft thread.
///
/// A hung leader would keep sending Raft heartbeats but renew no lease, so every exclusive replica would be stopped.
pub async fn step_down_on_hang(store: ReplicatedStore, daemon: Handle) {
    let mut leadership_gained = store.leadership_gained();
    loop {
        if !matches!(store.leadership(), Leadership::Leader { .. }) {
            let Ok(()) = leadership_gained.changed().await else { return };
        } else if store.status().voters.len() < 2 {
            sleep(SOLE_VOTER_INTERVAL).await;
        } else if timeout(HANG_TIMEOUT, daemon.spawn(async {})).await.is_ok() {
            sleep(PROBE_INTERVAL).await;
        } else {
            tracing::warn!("the daemon is unresponsive; transferring leadership");
            store.step_down().await;
        }
    }
}
