//! Shows the backup tasks and the age of each volume's latest backup. Performs no I/O.

use jaco_proto::v1::{BackupStatus, backup_status};
use jaco_types::size_text;
use maud::{Markup, html};

use crate::components::{
    Row, Tone, empty_state, empty_value, formatted_message, relative_time, section, state, table, text,
    truncation_notice,
};
use crate::request_context::UserContext;

const MAX_ROWS: usize = 500;
const INIT: &str = "jaco backup init s3:https://HOST/BUCKET --login-file login --recovery-key-file recovery.key";

pub(super) fn render(user: &UserContext, status: Option<&BackupStatus>) -> Markup {
    let Some(status) = status else {
        let hint = "Backups are not configured. Set up a repository on S3, SFTP or a disk to back up the cluster \
                   every night:";
        return html! { h1 { "Backups" } div.card { (empty_state(hint, INIT)) } };
    };
    let tasks = status.tasks.iter().take(MAX_ROWS).map(|backup_task| task(backup_task, user.now_ms));
    html! {
        header.title { div { h1 { "Backups" } p.faint { (status.repository) @if !status.node.is_empty() { " on " (status.node) } } } }
        div { @for warning in &status.warnings { p.notice { (state(Tone::Warning, "warning")) " " (formatted_message(warning)) } } }
        div.card { (table(["Task", "State", "Last success", "Next run"], tasks)) }
        @if !status.volumes.is_empty() { (section("Volumes", &volumes(&status.volumes, user.now_ms))) }
    }
}

fn task(task: &backup_status::Task, now_ms: u64) -> Row<4> {
    let name = match task.task.as_str() {
        "store" => "Cluster state".to_owned(),
        "volumes" => format!("Volumes of {}", task.deployment),
        "verify" => "Restore test".to_owned(),
        "prune" => "Prune".to_owned(),
        other => other.to_owned(),
    };
    let (tone, label) = if task.is_running {
        (Tone::Busy, "running")
    } else if !task.error.is_empty() {
        (Tone::Bad, "failed")
    } else if task.is_overdue {
        (Tone::Warning, "overdue")
    } else if task.succeeded_at_ms.is_some() {
        (Tone::Good, "succeeded")
    } else {
        (Tone::Off, "not run yet")
    };
    let cells = [
        text(name),
        state(tone, label),
        relative_time(task.succeeded_at_ms, now_ms),
        relative_time(task.next_at_ms, now_ms),
    ];
    Row { cells, note: (!task.error.is_empty()).then(|| formatted_message(&task.error)) }
}

pub(super) fn volumes(volumes: &[backup_status::Volume], now_ms: u64) -> Markup {
    let row = |volume: &backup_status::Volume| {
        let (backup, size) = match volume.saved_at_ms {
            _ if volume.is_left_out => (state(Tone::Off, "excluded"), empty_value()),
            Some(saved_at_ms) => (relative_time(saved_at_ms, now_ms), text(size_text(volume.bytes))),
            None => (html! { a href="/backups" { (state(Tone::Warning, "none")) } }, empty_value()),
        };
        [text(&volume.name), text(&volume.host), backup, size]
    };
    html! {
        (table(["Volume", "Node", "Last backup", "Backup size"], volumes.iter().take(MAX_ROWS).map(row)))
        (truncation_notice(volumes.len(), MAX_ROWS, "jaco backup status"))
    }
}
