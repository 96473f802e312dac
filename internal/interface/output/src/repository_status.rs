//! Formats the schedules and results of repository backups, for `backup status` and `status`.

use std::time::Duration;

use jaco_proto::v1::{self, backup_status};
use jaco_types::size_text;
use serde::Serialize;

use super::explain::status_paragraph;
use super::repository::since;
use crate::printable::Printable;
use crate::screen::{Screen, wrapped};
use crate::table::{Table, or_dash};
use crate::text::{age, duration, one_line, timestamp_seconds};

/// The backup status. It has no tasks if the cluster has no repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RepositoryStatus {
    repository: Option<String>,
    node: Option<String>,
    paused: bool,
    tasks: Vec<BackupTask>,
    volumes: Vec<VolumeBackup>,
    warnings: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct BackupTask {
    /// `store`, `volumes`, `verify` or `prune`.
    task: String,
    deployment: Option<String>,
    /// `running`, `failed`, `overdue`, `ok` or `none`.
    state: String,
    cron: Option<String>,
    time_zone: Option<String>,
    next_at: Option<String>,
    started_at: Option<String>,
    succeeded_at: Option<String>,
    error_code: Option<String>,
    error: Option<String>,
    took_ms: u64,
    frozen_ms: u64,
    added_bytes: u64,
    policy: Option<TaskPolicy>,
    #[serde(skip)]
    next_at_ms: Option<u64>,
    #[serde(skip)]
    started_at_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct TaskPolicy {
    keep_within_ms: u64,
    keep_daily: u32,
    keep_weekly: u32,
    keep_monthly: u32,
    freeze_limit_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct VolumeBackup {
    name: String,
    node: String,
    saved_at: Option<String>,
    bytes: u64,
    left_out: bool,
    #[serde(skip)]
    saved_at_ms: Option<u64>,
}

fn non_empty(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

impl From<backup_status::Task> for BackupTask {
    fn from(wire: backup_status::Task) -> Self {
        let states = [
            (wire.is_running, "running"),
            (!wire.error.is_empty(), "failed"),
            (wire.is_overdue, "overdue"),
            (wire.succeeded_at_ms.is_some(), "ok"),
        ];
        let (cron, time_zone) = wire.schedule.map(|schedule| (schedule.cron, schedule.time_zone)).unzip();
        let policy =
            |backup_status::Policy { keep_within_ms, keep_daily, keep_weekly, keep_monthly, freeze_limit_ms }| {
                TaskPolicy { keep_within_ms, keep_daily, keep_weekly, keep_monthly, freeze_limit_ms }
            };
        BackupTask {
            task: wire.task,
            deployment: non_empty(wire.deployment),
            state: states.into_iter().find(|(applies, _)| *applies).map_or("none", |(_, state)| state).to_owned(),
            cron,
            time_zone,
            next_at: wire.next_at_ms.map(timestamp_seconds),
            started_at: wire.started_at_ms.map(timestamp_seconds),
            succeeded_at: wire.succeeded_at_ms.map(timestamp_seconds),
            error_code: non_empty(wire.error_code),
            error: non_empty(wire.error),
            took_ms: wire.took_ms,
            frozen_ms: wire.frozen_ms,
            added_bytes: wire.added_bytes,
            policy: wire.policy.map(policy),
            next_at_ms: wire.next_at_ms,
            started_at_ms: wire.started_at_ms,
        }
    }
}

impl From<v1::BackupStatus> for RepositoryStatus {
    fn from(wire: v1::BackupStatus) -> Self {
        let volume = |wire: backup_status::Volume| VolumeBackup {
            name: wire.name,
            node: wire.host,
            saved_at: wire.saved_at_ms.map(timestamp_seconds),
            bytes: wire.bytes,
            left_out: wire.is_left_out,
            saved_at_ms: wire.saved_at_ms,
        };
        RepositoryStatus {
            repository: non_empty(wire.repository),
            node: non_empty(wire.node),
            paused: wire.is_paused,
            tasks: wire.tasks.into_iter().map(Into::into).collect(),
            volumes: wire.volumes.into_iter().map(volume).collect(),
            warnings: wire.warnings,
        }
    }
}

impl BackupTask {
    fn name(&self) -> String {
        self.deployment.clone().unwrap_or_else(|| format!("({})", self.task))
    }

    fn row(&self, now_ms: u64) -> [String; 5] {
        let schedule = match (&self.cron, &self.time_zone) {
            (Some(cron), Some(zone)) => format!("{cron} {zone}"),
            _ if self.task == "prune" => "daily".to_owned(),
            _ => "off".to_owned(),
        };
        let next =
            |next_ms: u64| if next_ms <= now_ms { "now".to_owned() } else { format!("in {}", since(now_ms, next_ms)) };
        let last = self.started_at_ms.map(|started_ms| format!("{} ago", since(started_ms, now_ms)));
        let state = if self.state == "none" { "-".to_owned() } else { self.state.to_uppercase() };
        [self.name(), schedule, or_dash(last), state, or_dash(self.next_at_ms.map(next))]
    }
}

impl TaskPolicy {
    fn text(&self) -> String {
        let TaskPolicy { keep_daily, keep_weekly, keep_monthly, .. } = self;
        let within = age(Duration::from_millis(self.keep_within_ms));
        let freeze = duration(Duration::from_millis(self.freeze_limit_ms));
        format!(
            "all backups from the last {within}, {keep_daily} daily, {keep_weekly} weekly, {keep_monthly} monthly; \
             freeze limit {freeze}"
        )
    }
}

impl RepositoryStatus {
    /// Returns the age of each volume's latest backup, and the warnings. Empty if there are neither.
    pub(super) fn volumes(&self, screen: Option<&Screen>, now_ms: u64) -> String {
        let mut table = Table::new(&["VOLUME", "NODE", "NEWEST_BACKUP", "SIZE"]);
        for volume in &self.volumes {
            let newest = match volume.saved_at_ms {
                _ if volume.left_out => "left out".to_owned(),
                Some(saved_ms) => format!("{} ago", since(saved_ms, now_ms)),
                None => "none".to_owned(),
            };
            table.row([
                volume.name.clone(),
                volume.node.clone(),
                newest,
                or_dash(volume.saved_at_ms.map(|_| size_text(volume.bytes))),
            ]);
        }
        let table = if self.volumes.is_empty() { String::new() } else { table.text(screen) };
        table + &String::from_iter(self.warnings.iter().map(|text| status_paragraph(true, text, screen)))
    }

    fn text(&self, screen: Option<&Screen>, now_ms: u64) -> String {
        if self.tasks.is_empty() && self.volumes.is_empty() {
            return wrapped("No backup repository is configured. Run `jaco backup init` to set one up.\n", screen);
        }
        let mut header = Vec::new();
        if let Some(repository) = &self.repository {
            let node = self.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            header.push(format!("Repository: {repository}{node}"));
        }
        let default_policy = self.tasks.iter().find(|task| task.task == "store").and_then(|task| task.policy.as_ref());
        header.extend(default_policy.map(|policy| format!("Retention:  {}", policy.text())));
        let mut tasks = Table::new(&["TASK", "SCHEDULE", "LAST", "RESULT", "NEXT"]);
        for task in &self.tasks {
            tasks.row(task.row(now_ms));
            if let Some(task_policy) = task.policy.as_ref().filter(|task_policy| Some(*task_policy) != default_policy) {
                header.push(format!("{:<11} {}", task.name() + ":", task_policy.text()));
            }
        }
        let header = String::from_iter(header.iter().map(|line| one_line(line) + "\n"));
        let sections = [wrapped(&header, screen), tasks.text(screen), self.volumes(screen, now_ms)];
        Vec::from_iter(sections.into_iter().filter(|section| !section.is_empty())).join("\n")
    }
}

impl Printable for RepositoryStatus {
    fn table(&self) -> String {
        self.text(None, crate::text::now_ms())
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen), screen.now_ms)
    }

    fn quiet(&self) -> String {
        self.tasks.iter().map(|task| format!("{} {}\n", task.name(), task.state)).collect()
    }
}
