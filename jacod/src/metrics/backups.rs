//! Encodes the repository backup metrics. They come from the cluster state, so every node reports the same values.

use jaco_proto::v1::backup_status::{Task, Volume};
use jaco_state::View;
use prometheus_client::encoding::DescriptorEncoder;

use super::gauges;

fn seconds(milliseconds: u64) -> f64 {
    milliseconds as f64 / 1e3
}

pub(super) fn encode(encoder: &mut DescriptorEncoder<'_>, view: &View, now_ms: u64) -> std::fmt::Result {
    let Some(status) = jaco_backup::status(view, None, false, now_ms) else { return Ok(()) };
    gauges(
        encoder,
        "backup_paused",
        "1 while backups are paused",
        [(Vec::new(), status.is_paused.into())].into_iter(),
    )?;
    let mut task_gauges = |name, help, value: fn(&Task) -> Option<f64>| {
        let labels = |task: &Task| vec![("task", task.task.clone()), ("deployment", task.deployment.clone())];
        gauges(encoder, name, help, status.tasks.iter().filter_map(|task| Some((labels(task), value(task)?))))
    };
    task_gauges("backup_failed", "1 if the last run failed", |task| Some((!task.error.is_empty()).into()))?;
    task_gauges("backup_overdue", "1 if no run succeeded in time", |task| Some(task.is_overdue.into()))?;
    task_gauges("backup_success_timestamp_seconds", "Start time of the last successful run", |task| {
        task.succeeded_at_ms.map(seconds)
    })?;
    task_gauges("backup_duration_seconds", "Duration of the last run", |task| Some(seconds(task.took_ms)))?;
    task_gauges("backup_freeze_seconds", "Longest container freeze in the last run", |task| {
        Some(seconds(task.frozen_ms))
    })?;
    task_gauges("backup_added_bytes", "Bytes added to the repository by the last run", |task| {
        Some(task.added_bytes as f64)
    })?;
    let volume_series = |volume: &Volume| {
        let labels = vec![
            ("deployment", volume.deployment.clone()),
            ("volume", volume.name.clone()),
            ("hostname", volume.host.clone()),
        ];
        (labels, seconds(volume.saved_at_ms.unwrap_or(0)))
    };
    let volumes = status.volumes.iter().filter(|volume| !volume.is_left_out).map(volume_series);
    gauges(
        encoder,
        "backup_volume_timestamp_seconds",
        "Time of the newest backup of a volume, or 0 if it has none",
        volumes,
    )
}
