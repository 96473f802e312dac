//! Defines what an upgrade needs from its host besides files. `jaco` supplies the real implementations, and tests
//! supply fakes.

use std::io;
use std::process::Command;
use std::time::Duration;

use jaco_client::Deadline;
use jaco_proto::v1::{ClusterStatusResponse, NodeStatusResponse, UpgradeOutcome};
use jaco_types::UserError;

use crate::error::DownloadError;

/// The daemon's unit.
pub const UNIT: &str = "jaco.service";

/// Everything that an upgrade calls on its own node.
pub trait Machine: Systemd + Daemon + CommandRunner + Console {}

impl<T: Systemd + Daemon + CommandRunner + Console> Machine for T {}

/// The service manager operations on [`UNIT`].
pub trait Systemd {
    /// Returns a unit property, such as `ActiveState`, or an empty string if systemd does not respond.
    fn unit_property(&self, name: &str) -> impl Future<Output = String>;

    /// Reloads all unit files.
    fn reload_units(&self) -> impl Future<Output = io::Result<()>>;

    /// Restarts the unit, and waits at most `timeout` for it to come up. A separate stop and start would close the
    /// sockets that systemd holds for the daemon.
    fn restart_unit(&self, timeout: Duration) -> impl Future<Output = io::Result<()>>;

    /// Sends SIGKILL to the unit's main process.
    fn kill_unit(&self) -> impl Future<Output = io::Result<()>>;
}

/// This node's daemon. Each call opens a new connection, because the daemon may have restarted since the previous call.
pub trait Daemon {
    /// Returns the node status and the cluster status. `timeout` applies to each of the two calls.
    fn status(
        &self,
        timeout: Duration,
    ) -> impl Future<Output = Result<(NodeStatusResponse, ClusterStatusResponse), UserError>>;

    /// Acquires or renews the cluster's upgrade lock for the upgrade with this ID.
    ///
    /// # Errors
    /// `conflict` while another node holds the lock; the errors of a cluster without a quorum.
    fn acquire_upgrade_lock(&self, id: u64, timeout: Duration) -> impl Future<Output = Result<(), UserError>>;

    /// Reports the outcome of the upgrade with this ID, which releases the upgrade lock.
    fn release_upgrade_lock(
        &self,
        id: u64,
        outcome: UpgradeOutcome,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), UserError>>;
}

/// Runs external commands.
pub trait CommandRunner {
    /// Returns the trimmed standard output of a command that succeeds within `timeout`.
    fn output(&self, command: Command, timeout: Duration) -> impl Future<Output = io::Result<String>>;

    /// Runs a package manager, and instructs the package scripts to leave the daemon restart to this process. Their own
    /// restart would fail, because this process holds the file lock.
    fn run_package_manager(&self, command: Command, timeout: Duration) -> impl Future<Output = io::Result<()>>;
}

/// The terminal or journal of the upgrading process.
pub trait Console {
    /// Reports a step.
    fn note(&self, text: &str);

    /// Reports a problem that does not stop the upgrade.
    fn warn(&self, text: &str);

    /// Lets the process run to completion despite Ctrl-C, SIGTERM or SIGHUP.
    fn ignore_signals(&self);
}

/// Fetches release files. Its responses are untrusted.
pub trait Download {
    /// Returns the content at `url`, if it is at most `max_bytes` long and arrives before the deadline.
    fn fetch(
        &self,
        url: &str,
        max_bytes: u64,
        deadline: Deadline,
    ) -> impl Future<Output = Result<Vec<u8>, DownloadError>>;
}
