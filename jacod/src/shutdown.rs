//! Stops the containers when the daemon is stopped because the machine shuts down.
//!
//! systemd stops the daemon before the engine. Containers that were left to the engine would end without names and without the mesh.

use std::time::Duration;

use jaco_runtime::Runtime;
use sd_notify::NotifyState;

use crate::config::Config;
use crate::sockets;

/// The service manager is asked this often for more time, and for this much.
const ASK_EVERY: Duration = Duration::from_secs(5);
const MORE_MICROSECONDS: u32 = 30_000_000;

/// Returns at once when only the daemon stops.
pub(crate) async fn stop_containers(config: &Config, runtime: &Runtime) {
    // `ExecStop` of the unit makes this folder: the daemon has no right to ask systemd.
    if std::fs::remove_dir(config.unix_socket.with_file_name("shutting-down")).is_err() {
        return;
    }
    tracing::info!("the machine shuts down: its containers are stopped first");
    let ask_for_time = async {
        loop {
            sockets::notify(&[NotifyState::ExtendTimeoutUsec(MORE_MICROSECONDS)]);
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    tokio::select! {
        () = runtime.shut_down() => {}
        () = ask_for_time => {}
    }
}
