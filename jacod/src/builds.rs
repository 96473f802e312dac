//! Configures the image builder with its directories and a host memory probe, and runs the build cache cleanup.

use std::sync::Arc;
use std::time::Duration;

use jaco_builds::{Builder, CacheCleanup, Memory, Options};
use jaco_controlplane::HostSampler;
use jaco_task::{OnExit, Supervisor};

use crate::config::Config;

pub(crate) const CACHE_TASK: &str = "build-cache";
const CLEANUP_INTERVAL: Duration = Duration::from_secs(300);

pub(crate) fn builder(config: &Config) -> Builder {
    let layout = crate::files::layout(config);
    let directory = layout.files.with_file_name("builds");
    let private = layout.secrets.with_extension("builds");
    let socket = std::path::absolute(&config.docker_socket).unwrap_or_else(|_| config.docker_socket.clone());
    Builder::new(Options { memory, ..Options::new(config.hostname.clone(), directory, private, socket) })
}

/// Starts the cache cleanup. It is a long-running task (a supervisor service), because an old Docker daemon may take
/// longer to respond than a control loop pass is allowed to.
pub(crate) fn spawn(supervisor: &Supervisor, builder: &Arc<Builder>) {
    let builder = Arc::clone(builder);
    supervisor.spawn_service(CACHE_TASK, OnExit::Restart(Default::default()), move |context| {
        let builder = Arc::clone(&builder);
        async move {
            let mut ticks = tokio::time::interval(CLEANUP_INTERVAL);
            while context.shutdown.run_until_cancelled(ticks.tick()).await.is_some() {
                let cleanup = context.shutdown.run_until_cancelled(builder.clean_up_cache(CacheCleanup::Routine));
                if let Some(Err(error)) = cleanup.await {
                    tracing::warn!(%error, "build cache cleanup failed; retrying later");
                }
            }
            Ok::<(), std::convert::Infallible>(())
        }
    });
}

fn memory() -> Option<Memory> {
    let (total_bytes, used) = HostSampler::memory()?;
    Some(Memory { total_bytes, available_bytes: (total_bytes as f64 * (1.0 - used)) as u64 })
}
