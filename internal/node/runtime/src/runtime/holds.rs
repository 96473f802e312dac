//! Locks volumes against container writes while a command copies or replaces their content.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_types::UserError;
use tokio::time::{Instant, timeout_at};

use super::Runtime;
use super::interventions::{Held, Hold, Intervention, Interventions, Way};
use crate::error::VolumeError;

/// The timeout for a job on a volume to finish. Nothing is stopped in the meantime, but a forgotten `jaco run` delays
/// the rest of a backup.
const JOB_LIMIT: Duration = Duration::from_hours(2);
/// The timeout for the containers on a volume to stop.
const STOP_LIMIT: Duration = Duration::from_secs(300);

/// Returns the error for a lock that timed out in this state.
fn not_held(state: &Hold) -> VolumeError {
    match state {
        Hold::Awaiting(task) => VolumeError::TaskGoesOn { task: task.to_string(), limit: JOB_LIMIT },
        Hold::Settling | Hold::Settled(_) => VolumeError::NotSettled { limit: STOP_LIMIT },
        Hold::Requested | Hold::Stopping | Hold::Idle => VolumeError::NotStopped { limit: STOP_LIMIT },
    }
}

impl Runtime {
    /// Stops the containers on these open volumes, and keeps them stopped until the result is dropped. First waits for
    /// the jobs, migrations and one-off containers on them. `report` receives progress messages.
    pub async fn hold(&self, names: &[String], report: impl Fn(&str)) -> Result<Intervention, UserError> {
        let (intervention, _) = self.hold_by(Way::Stop, names, report).await?;
        // A container may have just modified a file, and a move must know that before it commits.
        let holdings = self.shared.holdings.borrow().clone().unwrap_or_default();
        for holding in &holdings {
            self.shared.runner.files.report_holding(holding).await?;
        }
        Ok(intervention)
    }

    /// Requests a lock and waits until the reconciler has granted it. Also returns the containers that are still
    /// running on the volumes.
    pub(super) async fn hold_by(
        &self,
        way: Way,
        names: &[String],
        report: impl Fn(&str),
    ) -> Result<(Intervention, Vec<String>), UserError> {
        let files = &self.shared.runner.files;
        let mut volumes = BTreeSet::new();
        for name in names {
            volumes.insert(files.find(name).await?.map_or_else(|| name.clone(), |found| found.location.source()));
        }
        let held = Held { way, state: Hold::Requested };
        let own = Interventions { holds: [(volumes.clone(), held)].into(), ..Default::default() };
        let intervention = Intervention::begin(&self.shared.interventions, own);
        let mut changes = self.shared.interventions.subscribe();
        let begun = Instant::now();
        let mut known = Hold::Requested;
        let mut deadline = begun + STOP_LIMIT;
        loop {
            let state = |all: &Interventions| all.holds.get(&volumes).map(|held| held.state.clone());
            let change = changes.wait_for(|all| state(all).as_ref() != Some(&known));
            let next = timeout_at(deadline, change).await.ok().and_then(|all| state(&*all.ok()?));
            known = next.ok_or_else(|| not_held(&known))?;
            match &known {
                Hold::Requested => {}
                Hold::Awaiting(task) => {
                    report(&format!("waiting for {task} to finish; the services keep running"));
                    deadline = begun + JOB_LIMIT;
                }
                Hold::Stopping => {
                    report("stopping the services that mount the volume");
                    deadline = Instant::now() + STOP_LIMIT;
                }
                Hold::Settling => {
                    report("waiting for a container to finish starting or stopping");
                    deadline = Instant::now() + STOP_LIMIT;
                }
                Hold::Settled(containers) => return Ok((intervention, containers.clone())),
                Hold::Idle => return Ok((intervention, Vec::new())),
            }
        }
    }
}
