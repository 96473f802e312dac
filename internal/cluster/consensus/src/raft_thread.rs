//! Runs Raft's tasks and connections on a thread of their own.
//!
//! A heartbeat passes through several tasks. On the daemon's runtime, each of them would queue behind the control
//! loops and the sessions of all nodes. A busy leader would then lose its lease, and so would each successor when the
//! nodes reconnect to it.

use std::io;

use jaco_client::NodeClient;
use tokio::runtime::{Builder, Handle, Runtime};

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
