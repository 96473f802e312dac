//! Acquires the resources that outlive a restart of the daemon's components (a cycle): the data directory lock, the
//! sockets, the signal handlers and the watchdog.

use std::sync::Arc;

use anyhow::Context;
use jaco_consensus::DataDirLock;
use jaco_data_plane::Sockets;
use jaco_state::{Clock, SystemClock};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::config::Config;
use crate::listeners::Listeners;
use crate::logging::Logging;
use crate::sockets::Inherited;
use crate::watchdog::Watchdog;
use crate::{data_dir, data_plane};

/// State that outlives a daemon cycle.
pub(super) struct Process {
    pub(super) config: Config,
    pub(super) logging: Arc<Logging>,
    /// The data plane's listening sockets.
    pub(super) sockets: Arc<Sockets>,
    pub(super) control: std::os::unix::net::UnixListener,
    pub(super) listeners: Listeners,
    /// Retained across cycles, because a signal that arrives between two cycles must not be lost.
    pub(super) signals: StopSignals,
    pub(super) watchdog: Watchdog,
    _lock: DataDirLock,
}

/// The signals that stop the daemon.
pub(super) struct StopSignals {
    pub(super) terminate: Signal,
    pub(super) interrupt: Signal,
}

impl Process {
    /// Completes any operation that an earlier process left unfinished, and inherits or binds the sockets.
    pub(super) fn start(config: Config, logging: Logging, mut inherited: Inherited) -> anyhow::Result<Process> {
        // Lock first: a second daemon must not touch the sockets of the running one.
        let lock = data_dir::lock(&config.data_dir)?;
        jaco_controlplane::Staging::finish(&lock).context("cannot finish an interrupted restore or recovery")?;
        jaco_controlplane::finish_moving_aside(&config.data_dir, SystemClock::new().now_ms())
            .context("cannot move aside the state of the cluster that this node left")?;
        let control = inherited.control(&config.unix_socket)?;
        control.set_nonblocking(true)?;
        let listeners = Listeners::bind(&config)?;
        let sockets = Arc::new(inherited.into_data_plane_sockets());
        // A release without a data plane leaves the marker behind.
        data_plane::take_restart_marker(&config);
        let signals =
            StopSignals { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? };
        let logging = Arc::new(logging);
        let watchdog = Watchdog::start();
        Ok(Process { config, logging, sockets, control, listeners, signals, watchdog, _lock: lock })
    }
}
