//! Starts the data plane process, and keeps the daemon connected to it.

pub(crate) mod listeners;

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use jaco_data_plane::{DataPlane, Launcher, Session, Settings, Startup};
use jaco_task::{Backoff, CancellationToken, OnExit, Supervisor};
use jaco_types::NodeId;
use tokio::signal::unix::{SignalKind, signal};

use crate::config::Config;
use crate::stop_order::DATA_PLANE;
use crate::{allocator, ipv6, logging};

/// Connections wait in their queues until a crashed data plane is replaced, so the first retry is quick.
const RESTART_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(5));

/// Runs `jacod data-plane`. Standard input is the connection from the daemon.
pub(crate) fn run() -> anyhow::Result<()> {
    allocator::limit_retained_memory();
    // `pkill jacod` and a Ctrl-C in the daemon's terminal must reach only the daemon, which decides what happens here.
    rustix::thread::set_name(c"jaco-data-plane")?;
    let _has_own_session = rustix::process::setsid();
    let log = logging::start_for_data_plane()?;
    let setup = UnixStream::from(std::io::stdin().as_fd().try_clone_to_owned()?);
    setup.set_nonblocking(true)?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        let supervisor = Supervisor::new();
        allocator::spawn(&supervisor);
        let (stop, mut terminate) = (CancellationToken::new(), signal(SignalKind::terminate())?);
        let on_signal = async {
            terminate.recv().await;
            stop.cancel();
            std::future::pending().await
        };
        let serve = Box::pin(jaco_data_plane::serve(setup.try_into()?, stop.clone(), log));
        tokio::select! {
            served = serve => served,
            never = on_signal => never,
        }
    })?;
    Ok(())
}

/// Returns the directory with the sockets of the data plane processes. It is next to the control socket.
pub(crate) fn directory(config: &Config) -> PathBuf {
    config.unix_socket.with_file_name("data-plane")
}

/// Stops the data plane processes, including those of an earlier daemon.
pub(crate) async fn stop(config: &Config) -> anyhow::Result<()> {
    jaco_data_plane::stop_all(&directory(config)).await.context("cannot stop the data plane")
}

/// Returns whether the daemon is stopping only to be restarted, and removes the marker that says so. The unit's
/// `ExecStop` creates the marker, because the daemon is not permitted to ask systemd.
pub(crate) fn take_restart_marker(config: &Config) -> bool {
    std::fs::remove_dir(config.unix_socket.with_file_name("restarting")).is_ok()
}

/// Returns the socket on which systemd starts one instance of `jaco-data-plane@.service` for each connection.
pub(crate) fn systemd_socket(config: &Config) -> Option<PathBuf> {
    Some(config.unix_socket.with_file_name("data-plane.sock")).filter(|socket| socket.exists())
}

/// The daemon's connection to the data plane, until a task takes it over.
pub(crate) struct Connection {
    startup: Startup,
    session: Mutex<Option<Session>>,
}

/// Returns once a data plane with this daemon's build and settings is serving.
pub(crate) async fn connect(
    data_plane: &DataPlane,
    config: &Config,
    node: NodeId,
    serves_ipv6: bool,
) -> anyhow::Result<Connection> {
    if let Some(log) = &config.access_log {
        let opened = log.target.open().context("cannot write to the access log");
        opened.context("access_log (jaco.service can write to /var/log/jaco)")?;
    }
    // The version alone would not distinguish two builds from source.
    let binary = std::fs::metadata("/proc/self/exe")?;
    let startup = Startup {
        build: format!("{} {} {} {node}", config.version, binary.ino(), binary.mtime()),
        settings: Settings {
            port_address: ipv6::port_address(serves_ipv6),
            trusted_proxies: config.trusted_proxies.clone(),
            logs_query: config.access_log.as_ref().is_some_and(|log| log.with_query),
            max_log_bytes: config.access_log.as_ref().and_then(|log| log.target.max_bytes()),
            dns_port: config.dns_port,
            dns_forwarders: config.dns_forwarders.clone(),
            dns_forwarder_timeout: config.dns_forwarder_timeout,
        },
        access_log: config.access_log.as_ref().map(|log| log.target.clone()),
        launcher: launcher(config),
    };
    let session = data_plane
        .connect(&startup)
        .await
        .context("cannot start the data plane (under systemd, see `journalctl -u 'jaco-data-plane@*'`)")?;
    Ok(Connection { startup, session: Mutex::new(Some(session)) })
}

/// Uses systemd if it listens, because it runs the process as another user. There is no fallback from systemd to a child
/// process: a compromised data plane could provoke it, to get the daemon's privileges.
fn launcher(config: &Config) -> Launcher {
    match systemd_socket(config) {
        Some(socket) => Box::new(move || UnixStream::connect(&socket)),
        None => Box::new(start_child),
    }
}

fn start_child() -> std::io::Result<UnixStream> {
    let (ours, theirs) = UnixStream::pair()?;
    // This is the running binary, even if an upgrade has since replaced its file.
    let mut command = Command::new("/proc/self/exe");
    command.arg0(std::env::args_os().next().unwrap_or_else(|| "jacod".into())).arg("data-plane");
    command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).env_remove("NOTIFY_SOCKET");
    // Tokio reaps a child whose handle was dropped.
    tokio::process::Command::from(command).spawn()?;
    Ok(ours)
}

/// Keeps the data plane up to date, and replaces it if it exits or hangs.
pub(crate) fn spawn(supervisor: &Supervisor, data_plane: &Arc<DataPlane>, connection: &Arc<Connection>) {
    let (data_plane, connection) = (Arc::clone(data_plane), Arc::clone(connection));
    supervisor.spawn_service(DATA_PLANE, OnExit::Restart(RESTART_BACKOFF), move |context| {
        let (data_plane, connection) = (Arc::clone(&data_plane), Arc::clone(&connection));
        let first = connection.session.lock().unwrap_or_else(PoisonError::into_inner).take();
        let run = Box::pin(async move {
            let session = match first {
                Some(session) => session,
                None => data_plane.connect(&connection.startup).await?,
            };
            Err(data_plane.run(session, &connection.startup).await)
        });
        async move { context.shutdown.run_until_cancelled(run).await.unwrap_or(std::io::Result::Ok(())) }
    });
}
