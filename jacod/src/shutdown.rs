//! Stops the containers when the daemon is stopped because the host is shutting down.
//!
//! systemd stops the daemon before Docker. Containers left for Docker to stop would shut down without DNS and without
//! the WireGuard mesh.

use std::time::Duration;

use jaco_runtime::Runtime;
use sd_notify::NotifyState;

use crate::config::Config;
use crate::sockets;

/// How often systemd is asked to extend the stop timeout, and by how much.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
const EXTENSION_MICROS: u32 = 30_000_000;

/// Returns immediately if only the daemon is stopping.
pub(crate) async fn stop_containers(config: &Config, runtime: &Runtime) {
    // The unit's `ExecStop` creates this directory if the host is shutting down, because the daemon is not permitted to
    // ask systemd itself.
    if std::fs::remove_dir(config.unix_socket.with_file_name("shutting-down")).is_err() {
        return;
    }
    tracing::info!("the host is shutting down; stopping its containers first");
    let extend_timeout = async {
        loop {
            sockets::notify(&[NotifyState::ExtendTimeoutUsec(EXTENSION_MICROS)]);
            tokio::time::sleep(EXTEND_INTERVAL).await;
        }
    };
    tokio::select! {
        () = runtime.shut_down() => {}
        () = extend_timeout => {}
    }
}
