//! Locks volumes against container writes while a command copies or replaces their content.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_types::UserError;
use tokio::time::{Instant, timeout_at};

use super::Runtime;
use super::interventions::{Intervention, Interventions, LockMode, LockState, WriteLock};
use crate::error::VolumeError;

/// The timeout for a job on a volume to finish. Nothing is stopped in the meantime, but a forgotten `jaco run` delays
/// the rest of a backup.
const JOB_TIMEOUT: Duration = Duration::from_hours(2);
/// The timeout for the containers on a volume to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the error for a lock that timed out in this state.
fn timeout_error(state: &LockState) -> VolumeError {
    match state {
        LockState::Awaiting(task) => VolumeError::TaskStillRunning { task: task.to_string(), limit: JOB_TIMEOUT },
        LockState::Settling | LockState::Settled(_) => VolumeError::NotSettled { limit: STOP_TIMEOUT },
        LockState::Requested | LockState::Stopping | LockState::Idle => VolumeError::NotStopped { limit: STOP_TIMEOUT },
    }
}

impl Runtime {
    /// Stops the containers on these open volumes, and keeps them stopped until the result is dropped. First waits for
    /// the jobs, migrations and one-off containers on them. `report` receives progress messages.
    pub async fn write_lock(&self, names: &[String], report: impl Fn(&str)) -> Result<Intervention, UserError> {
        let (intervention, _) = self.acquire_write_lock(LockMode::Stop, names, report).await?;
        // Record the modified project files now. A container may have just modified one, and a move must know that
        // before it commits.
        let all_mounts = self.shared.all_mounts.borrow().clone().unwrap_or_default();
        for data_mounts in &all_mounts {
            self.shared.runner.files.report_data_mounts(data_mounts).await?;
        }
        Ok(intervention)
    }

    /// Requests a lock and waits until the reconciler has granted it. Also returns the containers that are still
    /// running on the volumes.
    pub(super) async fn acquire_write_lock(
        &self,
        mode: LockMode,
        names: &[String],
        report: impl Fn(&str),
    ) -> Result<(Intervention, Vec<String>), UserError> {
        let files = &self.shared.runner.files;
        let mut volumes = BTreeSet::new();
        for name in names {
            volumes.insert(files.find(name).await?.map_or_else(|| name.clone(), |found| found.location.source()));
        }
        let lock = WriteLock { mode, state: LockState::Requested };
        let request = Interventions { write_locks: [(volumes.clone(), lock)].into(), ..Default::default() };
        let intervention = Intervention::begin(&self.shared.interventions, request);
        let mut changes = self.shared.interventions.subscribe();
        let started = Instant::now();
        let mut current = LockState::Requested;
        let mut deadline = started + STOP_TIMEOUT;
        loop {
            let state = |all: &Interventions| all.write_locks.get(&volumes).map(|lock| lock.state.clone());
            let change = changes.wait_for(|all| state(all).as_ref() != Some(&current));
            let next = timeout_at(deadline, change).await.ok().and_then(|all| state(&*all.ok()?));
            current = next.ok_or_else(|| timeout_error(&current))?;
            match &current {
                LockState::Requested => {}
                LockState::Awaiting(task) => {
                    report(&format!("waiting for {task} to finish; the services keep running"));
                    deadline = started + JOB_TIMEOUT;
                }
                LockState::Stopping => {
                    report("stopping the services that mount the volume");
                    deadline = Instant::now() + STOP_TIMEOUT;
                }
                LockState::Settling => {
                    report("waiting for a container to finish starting or stopping");
                    deadline = Instant::now() + STOP_TIMEOUT;
                }
                LockState::Settled(containers) => return Ok((intervention, containers.clone())),
                LockState::Idle => return Ok((intervention, Vec::new())),
            }
        }
    }
}
