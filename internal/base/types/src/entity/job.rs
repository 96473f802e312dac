//! Defines the record that tracks a job's runs.

use serde::{Deserialize, Serialize};

use crate::{DeploymentName, ReplicaId, RunState, RunTrigger, Schedule, ServiceName};

/// The active and recent runs of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// Deployment.
    pub deployment: DeploymentName,
    /// Name.
    pub name: ServiceName,
    /// The runs, oldest first.
    pub runs: Vec<JobRun>,
    /// Present while the job's schedule is active.
    pub timer: Option<JobTimer>,
}

/// The next run time of a scheduled job. It is written atomically with each new run, so that no leader starts a run
/// twice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobTimer {
    /// The schedule from which `due_at_ms` was computed.
    pub schedule: Schedule,
    /// When `due_at_ms` was computed, in milliseconds since the Unix epoch.
    pub set_at_ms: u64,
    /// When the next run is due.
    pub due_at_ms: u64,
}

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobRun {
    /// The run number, which increases with each run.
    pub number: u32,
    /// The replica that executes the run.
    pub replica: ReplicaId,
    /// What triggered the run.
    pub trigger: RunTrigger,
    /// The revision whose settings the run uses.
    pub revision: u64,
    /// State.
    pub state: RunState,
    /// Why the run is pending or failed, or why its state is unknown while it is running; otherwise empty.
    pub reason: String,
    /// When the run was due, in milliseconds since the Unix epoch.
    pub created_at_ms: u64,
    /// `None` while the run is active.
    pub ended_at_ms: Option<u64>,
}

impl JobRun {
    /// Whether the run is pending or running.
    pub fn is_active(&self) -> bool {
        self.ended_at_ms.is_none()
    }
}

impl Job {
    /// Returns the job's `pre_deploy` run, if its container is running.
    pub fn running_migration(&self) -> Option<&JobRun> {
        self.runs.iter().find(|run| run.trigger == RunTrigger::PreDeploy && run.state == RunState::Running)
    }
}
