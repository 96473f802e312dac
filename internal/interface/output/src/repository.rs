//! Formats the backups in a repository, and the plans and results of restores from it.

use std::time::Duration;

use jaco_proto::v1;
use jaco_types::size_text;
use serde::{Deserialize, Serialize};

use super::backup::Restored;
use super::explain::status_paragraph;
use crate::printable::Printable;
use crate::screen::{Screen, wrapped};
use crate::table::{Table, or_dash};
use crate::text::{age, one_line, timestamp_seconds};

/// Formats the time elapsed since `then_ms`.
pub(super) fn since(then_ms: u64, now_ms: u64) -> String {
    age(Duration::from_millis(now_ms.saturating_sub(then_ms)))
}

/// Formats each string as a paragraph that fits the terminal.
fn paragraphs<'a>(texts: impl IntoIterator<Item = &'a String>, screen: Option<&Screen>) -> String {
    texts.into_iter().map(|text| wrapped(&one_line(text), screen) + "\n").collect()
}

/// The result of an operation on the backup repository.
#[derive(Debug, Serialize)]
pub struct Report {
    pub lines: Vec<String>,
}

impl Printable for Report {
    fn table(&self) -> String {
        paragraphs(&self.lines, None)
    }

    fn quiet(&self) -> String {
        String::new()
    }
}

/// The output of `backup list`, newest first.
#[derive(Debug, Serialize)]
pub struct Backups {
    pub backups: Vec<ListedBackup>,
}

/// One backup: either the cluster state, or the volumes of one deployment.
#[derive(Debug, Serialize)]
pub struct ListedBackup {
    taken_at: String,
    #[serde(skip)]
    taken_at_ms: u64,
    /// `None` for the cluster state.
    deployment: Option<String>,
    revision: Option<u64>,
    whole: bool,
    snapshots: Vec<String>,
    volumes: Vec<ListedVolume>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recovery_key_id: Option<String>,
}

#[derive(Debug, Serialize)]
struct ListedVolume {
    name: String,
    node: String,
    bytes: u64,
}

impl From<v1::ListedBackup> for ListedBackup {
    fn from(wire: v1::ListedBackup) -> Self {
        let volume =
            |wire: v1::backup_status::Volume| ListedVolume { name: wire.name, node: wire.host, bytes: wire.bytes };
        ListedBackup {
            taken_at: timestamp_seconds(wire.taken_at_ms),
            taken_at_ms: wire.taken_at_ms,
            deployment: (!wire.deployment.is_empty()).then_some(wire.deployment),
            revision: (wire.revision > 0).then_some(wire.revision),
            whole: wire.is_whole,
            snapshots: wire.snapshots,
            volumes: wire.volumes.into_iter().map(volume).collect(),
            recovery_key_id: (!wire.recovery_key_id.is_empty()).then_some(wire.recovery_key_id),
        }
    }
}

impl Backups {
    fn rows(&self, now_ms: u64) -> Table {
        let mut table = Table::new(&["TIME", "AGE", "OF", "REVISION", "VOLUMES", "SIZE", "STATE"]);
        for backup in &self.backups {
            let volume_cell = |text: String| or_dash(backup.deployment.as_ref().map(|_| text));
            table.row([
                backup.taken_at.clone(),
                since(backup.taken_at_ms, now_ms),
                backup.deployment.clone().unwrap_or_else(|| "(store)".to_owned()),
                or_dash(backup.revision),
                volume_cell(backup.volumes.len().to_string()),
                volume_cell(size_text(backup.volumes.iter().map(|volume| volume.bytes).sum())),
                if backup.whole { "whole" } else { "PARTIAL" }.to_owned(),
            ]);
        }
        table
    }
}

impl Printable for Backups {
    fn table(&self) -> String {
        self.rows(crate::text::now_ms()).render()
    }

    fn on_screen(&self, screen: &Screen) -> String {
        if self.backups.is_empty() {
            return screen.wrap("No backups yet. To create one: jaco backup now\n");
        }
        self.rows(screen.now_ms).fit(screen)
    }

    fn quiet(&self) -> String {
        self.backups.iter().map(|backup| format!("{}\n", backup.taken_at)).collect()
    }
}

/// The output of `backup restore`.
#[derive(Debug, Default, Serialize)]
pub struct RestorePlan {
    pub dry_run: bool,
    pub volumes: Vec<PlannedVolume>,
    pub notes: Vec<String>,
    /// The volumes that cannot be restored, each with the reason.
    pub unmet: Vec<String>,
    #[serde(skip)]
    pub digest: String,
    /// Descriptions of the completed restore steps.
    #[serde(skip)]
    pub lines: Vec<String>,
    /// The name of the separate deployment that receives the restored data; empty for an in-place restore.
    #[serde(skip)]
    pub second: String,
    #[serde(skip)]
    pub discards_content: bool,
    #[serde(skip)]
    pub from_copies: bool,
}

/// One volume of a [`RestorePlan`].
#[derive(Debug, Serialize)]
pub struct PlannedVolume {
    name: String,
    node: String,
    instead_of: Option<String>,
    saved_at: String,
    #[serde(skip)]
    saved_at_ms: u64,
    bytes: u64,
    replaces_content: bool,
}

impl RestorePlan {
    pub fn new(wire: v1::RestorePlan, request: &v1::RestoreBackupRequest) -> Self {
        let volume = |wire: v1::restore_plan::Volume| PlannedVolume {
            name: wire.name,
            node: wire.host,
            instead_of: (!wire.instead_of.is_empty()).then_some(wire.instead_of),
            saved_at: timestamp_seconds(wire.saved_at_ms),
            saved_at_ms: wire.saved_at_ms,
            bytes: wire.bytes,
            replaces_content: wire.replaces_content,
        };
        RestorePlan {
            dry_run: request.dry_run,
            volumes: wire.volumes.into_iter().map(volume).collect(),
            notes: wire.notes,
            unmet: wire.unmet,
            digest: wire.digest,
            lines: Vec::new(),
            second: request.second.clone(),
            discards_content: request.discards_content,
            from_copies: request.from_copies,
        }
    }

    /// Returns the plan for the confirmation prompt.
    pub fn text(&self, screen: Option<&Screen>, now_ms: u64) -> String {
        let mut table = Table::new(&["VOLUME", "NODE", "BACKUP", "AGE", "SIZE"]);
        for volume in &self.volumes {
            let node =
                volume.instead_of.as_ref().map_or(volume.node.clone(), |lost| format!("{lost} → {}", volume.node));
            table.row([
                volume.name.clone(),
                node,
                volume.saved_at.clone(),
                since(volume.saved_at_ms, now_ms),
                size_text(volume.bytes),
            ]);
        }
        let mut texts = Vec::new();
        let is_in_place = self.second.is_empty();
        if is_in_place && let Some(oldest) = self.volumes.iter().map(|volume| volume.saved_at_ms).min() {
            texts.push(format!("Data written since the backup will be lost: up to {}.", since(oldest, now_ms)));
        }
        if self.volumes.iter().any(|volume| volume.replaces_content) {
            let content = if self.discards_content {
                "will be deleted"
            } else {
                "will be kept for 7 days; `jaco volume restore VOLUME --undo` restores it"
            };
            texts.push(format!(
                "After the download, the services stop while the data is restored. The data that is currently in \
                 the volumes {content}."
            ));
        }
        if self.volumes.is_empty() && self.unmet.is_empty() && self.second.is_empty() {
            texts.push("No volumes are missing.".to_owned());
        }
        let table = if self.volumes.is_empty() || self.from_copies { String::new() } else { table.text(screen) };
        let unmet = String::from_iter(self.unmet.iter().map(|text| status_paragraph(true, text, screen)));
        table + &paragraphs(texts.iter().chain(&self.notes), screen) + &unmet
    }

    fn render(&self, screen: Option<&Screen>, now_ms: u64) -> String {
        if self.dry_run || self.lines.is_empty() {
            return self.text(screen, now_ms);
        }
        paragraphs(&self.lines, screen) + &wrapped("`jaco status` shows the services as they start.\n", screen)
    }
}

impl Printable for RestorePlan {
    fn table(&self) -> String {
        self.render(None, crate::text::now_ms())
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.render(Some(screen), screen.now_ms)
    }

    fn quiet(&self) -> String {
        self.volumes.iter().map(|volume| one_line(&volume.name) + "\n").collect()
    }
}

/// What `restore --repository` would restore, as `jacod` reports it.
#[derive(Debug, Serialize, Deserialize)]
pub struct ClusterPlan {
    cluster_name: String,
    hostname: String,
    pub ended_at_ms: u64,
    is_whole: bool,
    volumes: Vec<NeededVolume>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct NeededVolume {
    name: String,
    node: String,
    saved_at_ms: Option<u64>,
    bytes: u64,
}

impl ClusterPlan {
    /// Returns the plan for the confirmation prompt.
    pub fn text(&self, screen: Option<&Screen>, now_ms: u64) -> String {
        let mut table = Table::new(&["DATA", "WAS_ON", "BACKUP", "AGE", "SIZE"]);
        let time_and_age = |time_ms: u64| (timestamp_seconds(time_ms), since(time_ms, now_ms));
        let (time, age) = time_and_age(self.ended_at_ms);
        table.row(["(store and images)".to_owned(), "-".to_owned(), time, age, "-".to_owned()]);
        for volume in &self.volumes {
            let (time, age) = volume.saved_at_ms.map_or(("NONE".to_owned(), "-".to_owned()), time_and_age);
            table.row([
                volume.name.clone(),
                volume.node.clone(),
                time,
                age,
                or_dash(volume.saved_at_ms.map(|_| size_text(volume.bytes))),
            ]);
        }
        let ClusterPlan { cluster_name, hostname, .. } = self;
        let mut texts = vec![format!(
            "This machine will become {hostname}, the only node of cluster {cluster_name}. Each service starts once \
             its data is restored, and its jobs resume. Backups stay paused until you run `jaco backup resume`."
        )];
        if !self.is_whole {
            texts.push(
                "The backup is missing an image or project files; apply the affected project again afterwards."
                    .to_owned(),
            );
        }
        texts.extend(self.warning.clone());
        table.text(screen) + &paragraphs(&texts, screen)
    }
}

impl Printable for ClusterPlan {
    fn table(&self) -> String {
        self.text(None, crate::text::now_ms())
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.text(Some(screen), screen.now_ms)
    }

    fn quiet(&self) -> String {
        format!("{}\n", timestamp_seconds(self.ended_at_ms))
    }
}

/// The output of `restore --repository`.
#[derive(Debug, Serialize)]
pub struct RestoredCluster {
    cluster_id: String,
    hostname: String,
    /// The hostname in jacod.yaml, if it differs.
    pub configured_hostname: Option<String>,
    pub is_started: bool,
    /// A sentence for each restored volume; `None` if the volumes have not been fetched yet.
    pub volumes: Option<Vec<String>>,
    #[serde(skip)]
    pub fetch_command: String,
}

impl RestoredCluster {
    pub fn new(restored: Restored, fetch_command: String) -> Self {
        let Restored { cluster_id, hostname, configured_hostname, .. } = restored;
        RestoredCluster { cluster_id, hostname, configured_hostname, is_started: false, volumes: None, fetch_command }
    }
}

impl Printable for RestoredCluster {
    fn table(&self) -> String {
        let mut steps = Vec::new();
        if let Some(configured) = &self.configured_hostname {
            steps.push(format!("set `hostname: {}` in jacod.yaml; it is currently {configured}", self.hostname));
        }
        if !self.is_started {
            steps.push("sudo systemctl start jaco".to_owned());
        }
        steps.push("join the other nodes".to_owned());
        if self.volumes.is_none() {
            steps.push(self.fetch_command.clone());
        }
        steps.push("jaco backup resume (unless this is a restore test)".to_owned());
        let steps = String::from_iter(steps.iter().map(|step| format!("  {step}\n")));
        let volumes = paragraphs(self.volumes.iter().flatten(), None);
        format!("Restored the cluster state and images on {}.\n{volumes}Next:\n{steps}", self.hostname)
    }

    fn quiet(&self) -> String {
        format!("{}\n", self.cluster_id)
    }
}
