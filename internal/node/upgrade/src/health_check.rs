//! Restarts the daemon through systemd and runs the post-upgrade health check.

use std::io;
use std::time::Duration;

use jaco_client::FAILED_STATUS;
use tokio::time::Instant;

use crate::error::{Exited, HealthCheckError, RollbackError, Unhealthy};
use crate::machine::{Machine, Systemd, UNIT};
use crate::status::DaemonStatus;

/// How long the new daemon has to pass the health check, and how long the old one has to start again after a rollback.
/// `TimeoutStopSec` of `jaco-upgrade.service` and the control plane's `FINISH_TIMEOUT` must allow for both.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the daemon must stay healthy without interruption. Right after the restart, the cluster state still shows
/// the previous daemon's status, and the leader needs 3 s to detect missed heartbeats.
const STABLE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The conditions that a new daemon must meet.
pub(crate) struct HealthCheck<'a> {
    /// The version that it must report.
    pub(crate) version: &'a str,
    /// Whether the node must be ready. False if the node was not ready before the upgrade either.
    pub(crate) must_be_ready: bool,
}

impl HealthCheck<'_> {
    /// Restarts the daemon, and waits until it has met the conditions for [`STABLE_PERIOD`].
    pub(crate) async fn run(&self, machine: &impl Machine) -> Result<(), HealthCheckError> {
        let mut last_failure = Unhealthy::Unresponsive;
        let result =
            tokio::time::timeout(HEALTH_CHECK_TIMEOUT, self.restart_and_watch(machine, &mut last_failure)).await;
        if let Ok(result) = result {
            return result;
        }
        // A hung daemon would also block its own shutdown.
        machine.kill_unit().await.ok();
        Err(HealthCheckError::TimedOut { timeout: HEALTH_CHECK_TIMEOUT, last_failure })
    }

    /// Keeps polling while the daemon is running but unhealthy, and stores its latest failure in `last_failure`.
    async fn restart_and_watch(
        &self,
        machine: &impl Machine,
        last_failure: &mut Unhealthy,
    ) -> Result<(), HealthCheckError> {
        if restart(machine).await.is_err() {
            return Err(HealthCheckError::Exited(exit_reason(machine).await));
        }
        let invocation_id = machine.unit_property("InvocationID").await;
        let mut stable_since = Instant::now();
        while stable_since.elapsed() < STABLE_PERIOD {
            tokio::time::sleep(POLL_INTERVAL).await;
            if !is_still_running(machine, &invocation_id).await {
                return Err(HealthCheckError::Exited(exit_reason(machine).await));
            }
            if let Some(failure) = self.probe(machine).await? {
                *last_failure = failure;
                stable_since = Instant::now();
            }
        }
        Ok(())
    }

    /// Returns a failure that may be transient as `Some`, and a permanent one as an error.
    async fn probe(&self, machine: &impl Machine) -> Result<Option<Unhealthy>, HealthCheckError> {
        let daemon = match DaemonStatus::query(machine).await {
            Ok(daemon) => daemon,
            Err(error) => return Ok(Some(Unhealthy::FailedCall(error))),
        };
        if daemon.version != self.version {
            return Err(HealthCheckError::OtherDaemon { unit: UNIT, version: daemon.version });
        }
        if self.must_be_ready && !daemon.is_ready {
            return Ok(Some(Unhealthy::NotReady));
        }
        Ok(None)
    }
}

/// Starts the daemon after its files were restored. Returns the version that it reports.
pub(crate) async fn restart_previous(machine: &impl Machine) -> Result<String, RollbackError> {
    // The first attempt may collide with systemd's automatic restart of the broken daemon.
    if restart(machine).await.is_err() && restart(machine).await.is_err() {
        return Err(RollbackError::Exited(exit_reason(machine).await));
    }
    let daemon = DaemonStatus::query(machine).await.map_err(RollbackError::FailedCall)?;
    Ok(daemon.version)
}

async fn restart(systemd: &impl Systemd) -> io::Result<()> {
    systemd.reload_units().await?;
    systemd.restart_unit(HEALTH_CHECK_TIMEOUT).await
}

/// Returns whether the same daemon process is still running. An active unit is not enough, because systemd restarts a
/// crashed daemon.
async fn is_still_running(systemd: &impl Systemd, invocation_id: &str) -> bool {
    systemd.unit_property("ActiveState").await == "active"
        && systemd.unit_property("InvocationID").await == invocation_id
}

async fn exit_reason(systemd: &impl Systemd) -> Exited {
    let status = systemd.unit_property("StatusText").await;
    Exited { reason: status.strip_prefix(FAILED_STATUS).map(str::to_owned) }
}
