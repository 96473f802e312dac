//! Restarts the daemon through systemd and runs the post-upgrade health check.

use std::io;
use std::time::Duration;

use jaco_client::FAILED_STATUS;
use tokio::time::Instant;

use crate::error::{Ended, ProbationError, Shortfall, WayBackError};
use crate::machine::{Machine, Systemd, UNIT};
use crate::status::DaemonStatus;

/// How long the new daemon has to pass the health check, and how long the old one has to start again after a rollback.
/// `TimeoutStopSec` of `jaco-upgrade.service` and the control plane's `FINISH_WITHIN` must allow for both.
const LIMIT: Duration = Duration::from_secs(60);
/// How long the daemon must stay healthy without interruption. The cluster state still holds the status that its
/// predecessor reported, and the leader needs 3 s to detect missed heartbeats.
const STEADY: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(250);

/// The conditions that a new daemon must meet.
pub(crate) struct Probation<'a> {
    /// The version that it must report.
    pub(crate) version: &'a str,
    /// Whether the node must be ready. A release is not blamed for a node that was not ready before the upgrade.
    pub(crate) must_be_ready: bool,
}

impl Probation<'_> {
    /// Restarts the daemon, and waits until it has met the conditions for [`STEADY`].
    pub(crate) async fn run(&self, machine: &impl Machine) -> Result<(), ProbationError> {
        let mut shortfall = Shortfall::Silent;
        let judged = tokio::time::timeout(LIMIT, self.restart_and_watch(machine, &mut shortfall)).await;
        if let Ok(judged) = judged {
            return judged;
        }
        // A hung daemon would also block its own shutdown.
        machine.kill_unit().await.ok();
        Err(ProbationError::TimedOut { limit: LIMIT, shortfall })
    }

    /// Keeps polling while the daemon is running but unhealthy, and stores its latest failure in `last_failure`.
    async fn restart_and_watch(&self, machine: &impl Machine, shortfall: &mut Shortfall) -> Result<(), ProbationError> {
        if restart(machine).await.is_err() {
            return Err(ProbationError::Ended(why_ended(machine).await));
        }
        let process = machine.unit_property("InvocationID").await;
        let mut steady_since = Instant::now();
        while steady_since.elapsed() < STEADY {
            tokio::time::sleep(PAUSE).await;
            if !still_runs(machine, &process).await {
                return Err(ProbationError::Ended(why_ended(machine).await));
            }
            if let Some(found) = self.find_shortfall(machine).await? {
                *shortfall = found;
                steady_since = Instant::now();
            }
        }
        Ok(())
    }

    /// Returns a failure that may be transient as `Some`, and a permanent one as an error.
    async fn find_shortfall(&self, machine: &impl Machine) -> Result<Option<Shortfall>, ProbationError> {
        let daemon = match DaemonStatus::ask(machine).await {
            Ok(daemon) => daemon,
            Err(error) => return Ok(Some(Shortfall::FailedCall(error))),
        };
        if daemon.version != self.version {
            return Err(ProbationError::OtherDaemon { unit: UNIT, version: daemon.version });
        }
        if self.must_be_ready && !daemon.is_ready {
            return Ok(Some(Shortfall::NotReady));
        }
        Ok(None)
    }
}

/// Starts the daemon after its files were restored. Returns the version that it reports.
pub(crate) async fn restart_previous(machine: &impl Machine) -> Result<String, WayBackError> {
    // The first attempt may collide with systemd's automatic restart of the broken daemon.
    if restart(machine).await.is_err() && restart(machine).await.is_err() {
        return Err(WayBackError::Ended(why_ended(machine).await));
    }
    let daemon = DaemonStatus::ask(machine).await.map_err(WayBackError::FailedCall)?;
    Ok(daemon.version)
}

async fn restart(systemd: &impl Systemd) -> io::Result<()> {
    systemd.reload_units().await?;
    systemd.restart_unit(LIMIT).await
}

/// systemd restarts a daemon that has crashed, so an active unit is not enough.
async fn still_runs(systemd: &impl Systemd, process: &str) -> bool {
    systemd.unit_property("ActiveState").await == "active" && systemd.unit_property("InvocationID").await == process
}

async fn why_ended(systemd: &impl Systemd) -> Ended {
    let status = systemd.unit_property("StatusText").await;
    Ended { reason: status.strip_prefix(FAILED_STATUS).map(str::to_owned) }
}
