//! Defines the records for backups to a restic repository: the destination, the schedules, and the latest results.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::EncryptedValue;
use crate::spec::serde_help::is_default;
use crate::{DeploymentName, Hostname, Schedule, ServiceName};

/// The cluster's backup repository and schedules. A cluster has at most one such record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// The repository address in restic's syntax. It contains no password.
    pub repository: String,
    /// The node that hosts the repository, if the repository is a local directory.
    #[serde(default, skip_serializing_if = "is_default")]
    pub node: Option<Hostname>,
    /// The repository credentials and the cluster's repository password, as JSON.
    pub secrets: EncryptedValue,
    /// When this repository was configured, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// Whether writes to the repository are paused. A restored cluster starts paused, because the original cluster may
    /// still be running.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_paused: bool,
    /// Whether the cluster was restored from a backup, and backups have not been resumed since. Such a cluster might be
    /// just a test of the restore procedure. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_restored: bool,
    /// The policy overrides for the cluster state, and for each deployment that has none of its own.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cluster: BackupOverrides,
    /// The policy overrides for individual deployments.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deployments: BTreeMap<DeploymentName, BackupOverrides>,
    /// The volumes that are excluded from backups, by [`crate::VolumeCopy::name`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub left_out: BTreeSet<String>,
    /// The schedule for restore tests.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drill: Option<Schedule>,
}

/// The parts of a [`BackupPolicy`] that an operator has set explicitly.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(missing_docs)]
pub struct BackupOverrides {
    #[serde(skip_serializing_if = "is_default")]
    pub is_off: Option<bool>,
    #[serde(skip_serializing_if = "is_default")]
    pub schedule: Option<Schedule>,
    #[serde(skip_serializing_if = "is_default")]
    pub keep_within_ms: Option<u64>,
    #[serde(skip_serializing_if = "is_default")]
    pub keep_daily: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub keep_weekly: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub keep_monthly: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub freeze_limit_ms: Option<u64>,
}

impl BackupOverrides {
    /// Fills in the unset fields from `other`.
    #[must_use]
    pub fn or(self, other: &BackupOverrides) -> BackupOverrides {
        BackupOverrides {
            is_off: self.is_off.or(other.is_off),
            schedule: self.schedule.or_else(|| other.schedule.clone()),
            keep_within_ms: self.keep_within_ms.or(other.keep_within_ms),
            keep_daily: self.keep_daily.or(other.keep_daily),
            keep_weekly: self.keep_weekly.or(other.keep_weekly),
            keep_monthly: self.keep_monthly.or(other.keep_monthly),
            freeze_limit_ms: self.freeze_limit_ms.or(other.freeze_limit_ms),
        }
    }
}

/// When a deployment is backed up, and which backups are retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupPolicy {
    /// `None` if backups run only on demand.
    pub schedule: Option<Schedule>,
    /// The retention policy.
    pub keep: Retention,
    /// The maximum time that a backup may freeze (pause) the deployment's containers.
    pub freeze_limit: Duration,
}

/// Which backups to retain. Days, weeks and months are in UTC. One without a backup does not count toward these
/// numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Retention {
    /// Keeps all backups that are at most this much older than the newest one.
    pub within: Duration,
    /// The number of days for which the last backup is kept.
    pub daily: u32,
    /// The number of weeks for which the last backup is kept.
    pub weekly: u32,
    /// The number of months for which the last backup is kept.
    pub monthly: u32,
}

impl BackupSettings {
    /// Returns the policy for a deployment, or for the cluster state if `deployment` is `None`.
    pub fn policy(&self, deployment: Option<&DeploymentName>) -> BackupPolicy {
        let deployment_overrides = deployment.and_then(|name| self.deployments.get(name));
        let overrides = deployment_overrides.cloned().unwrap_or_default().or(&self.cluster);
        let nightly = || Schedule { cron: "30 3 * * *".to_owned(), time_zone: "UTC".to_owned() };
        BackupPolicy {
            schedule: if overrides.is_off == Some(true) {
                None
            } else {
                Some(overrides.schedule.unwrap_or_else(nightly))
            },
            keep: Retention {
                within: overrides.keep_within_ms.map_or(Duration::from_hours(48), Duration::from_millis),
                daily: overrides.keep_daily.unwrap_or(14),
                weekly: overrides.keep_weekly.unwrap_or(8),
                monthly: overrides.keep_monthly.unwrap_or(6),
            },
            freeze_limit: overrides.freeze_limit_ms.map_or(Duration::from_secs(10), Duration::from_millis),
        }
    }
}

/// A repository task with its own schedule and result.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupSubject {
    /// Backs up the cluster state, with the uploaded project files and the images. Part of every backup.
    Store,
    /// Backs up the volumes of a deployment.
    Volumes(DeploymentName),
    /// A restore test: restores the latest backup to a temporary location.
    Drill,
    /// Deletes the backups that the retention policy does not keep.
    Prune,
}

impl BackupSubject {
    /// Returns the task name used in output and metrics.
    pub fn task(&self) -> &'static str {
        match self {
            BackupSubject::Store => "store",
            BackupSubject::Volumes(_) => "volumes",
            BackupSubject::Drill => "verify",
            BackupSubject::Prune => "prune",
        }
    }

    /// Returns the deployment whose volumes the task backs up.
    pub fn deployment(&self) -> Option<&DeploymentName> {
        match self {
            BackupSubject::Volumes(deployment) => Some(deployment),
            BackupSubject::Store | BackupSubject::Drill | BackupSubject::Prune => None,
        }
    }

    /// Returns the key of the task's [`BackupResult`].
    pub fn key(&self) -> String {
        self.deployment().map_or_else(|| self.task().to_owned(), |name| format!("{}/{name}", self.task()))
    }
}

/// The result of a task's last run. All times are milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupResult {
    /// The task.
    pub subject: BackupSubject,
    /// When the last run started.
    pub started_at_ms: u64,
    /// Whether that run is still in progress. If so, `failure` and the statistics belong to the previous run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_running: bool,
    /// The number of consecutive runs that were interrupted by the loss of the leader.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cut_offs: u32,
    /// The error, if the run failed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failure: Option<BackupFailure>,
    /// Whether this task (a restore test or a prune) found corruption in the repository, and has not succeeded since.
    #[serde(default, skip_serializing_if = "is_default")]
    pub has_met_damage: bool,
    /// When the last successful run started.
    #[serde(default, skip_serializing_if = "is_default")]
    pub succeeded_at_ms: Option<u64>,
    /// The duration of the run.
    #[serde(default, skip_serializing_if = "is_default")]
    pub took_ms: u64,
    /// The longest time for which the run froze (paused) containers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub frozen_ms: u64,
    /// The number of bytes added to the repository.
    #[serde(default, skip_serializing_if = "is_default")]
    pub added_bytes: u64,
    /// The latest backup of each volume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub volumes: Vec<SavedVolume>,
}

impl BackupResult {
    /// Creates the result for a task that has never run.
    pub fn new(subject: BackupSubject) -> Self {
        BackupResult {
            subject,
            started_at_ms: 0,
            is_running: false,
            cut_offs: 0,
            failure: None,
            has_met_damage: false,
            succeeded_at_ms: None,
            took_ms: 0,
            frozen_ms: 0,
            added_bytes: 0,
            volumes: Vec::new(),
        }
    }
}

/// A stored error. The code is a string, so that a node can read codes that only newer nodes define.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupFailure {
    /// The code, as returned by [`crate::ErrorCode::as_str`].
    pub code: String,
    /// What happened, where, and what to do.
    pub message: String,
}

/// One node's copy of a volume, as saved in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedVolume {
    /// Same as [`crate::VolumeCopy::volume`].
    pub volume: String,
    /// Same as [`crate::VolumeCopy::source`].
    pub source: String,
    /// The hostname of the node that held the copy.
    pub host: String,
    /// The replicas that owned the data, as pairs of service and replica index.
    #[serde(default, skip_serializing_if = "is_default")]
    pub writers: BTreeSet<(ServiceName, u32)>,
    /// The disk space that the copy used.
    pub bytes: u64,
    /// When the copy was backed up, in milliseconds since the Unix epoch.
    pub saved_at_ms: u64,
}
