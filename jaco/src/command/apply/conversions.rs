//! Waits while replication is turned on or off for the volumes of an apply.

use std::time::Duration;

use jaco_client::Client;
use jaco_proto::v1::{ListRequest, ReplicatedVolume};
use jaco_types::{ErrorCode, UserError};
use tokio::time::{Instant, sleep};

use crate::command::NORMAL_TIMEOUT;
use crate::invocation::Invocation;
use crate::progress::{Progress, Step, StepState};
use crate::view::replicated_volume::name;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The nodes retry, so only an error that lasts this long ends the wait.
const FAILURE_PERIOD: Duration = Duration::from_secs(15);
const BAR_WIDTH: usize = 20;

/// Returns once each volume is in sync or no longer replicated. A copy takes as long as its data requires, so only
/// `--timeout` limits the wait.
pub(super) async fn wait(client: &Client, volumes: &[String], invocation: &Invocation<'_>) -> Result<(), UserError> {
    let (mut progress, mut failing_since, deadline) = (Progress::new(invocation), None, invocation.deadline_if_given());
    let mut pending = volumes.to_vec();
    while !pending.is_empty() {
        let listing = client.volume_list(ListRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
        let is_awaited =
            |volume: &&ReplicatedVolume| volumes.contains(&volume.engine_name) && volume.state != "removed";
        let awaited = Vec::from_iter(listing.replicated.iter().filter(is_awaited));
        progress.update(&Vec::from_iter(awaited.iter().map(|volume| step(volume))));
        pending.retain(|name| awaited.iter().any(|volume| volume.engine_name == *name && volume.state != "in_sync"));
        let failing = awaited.iter().find(|volume| !volume.error.is_empty());
        failing_since = failing.and(failing_since.or_else(|| Some(Instant::now())));
        if let Some(volume) = failing.filter(|_| failing_since.is_some_and(|since| since.elapsed() >= FAILURE_PERIOD)) {
            let text = format!("cannot change the replication of {}: {}", name(volume), volume.error);
            return Err(UserError::new(ErrorCode::CopyFailed, text).with("volume", name(volume)));
        }
        if let Some(volume) = pending.first() {
            if deadline.at().is_some_and(|at| at <= Instant::now()) {
                let text = format!(
                    "timed out waiting for volume {volume}; the copy continues, and `jaco volume list` shows it"
                );
                return Err(UserError::new(ErrorCode::WaitTimeout, text));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

fn step(volume: &ReplicatedVolume) -> Step {
    let (activity, state) = match volume.state.as_str() {
        "in_sync" => ("in sync", StepState::Done),
        "syncing" => ("syncing the standby", StepState::Working),
        "enabling" | "disabling" if volume.percent.is_some() => ("copying the data", StepState::Working),
        _ => ("preparing", StepState::Working),
    };
    let bar =
        |percent: u32| format!("[{:<BAR_WIDTH$}] {percent}%", "=".repeat(percent.min(100) as usize * BAR_WIDTH / 100));
    let id = format!("volume {}", name(volume));
    Step { id, activity: activity.to_owned(), detail: volume.percent.map(bar), error_detail: None, state }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_a_progress_bar() {
        let shown = |state: &str, percent| {
            let step = step(&ReplicatedVolume { state: state.into(), percent, ..Default::default() });
            format!("{} {}", step.activity, step.detail.unwrap_or_default())
        };
        assert_eq!(shown("enabling", None), "preparing ");
        assert_eq!(shown("syncing", Some(100)), "syncing the standby [====================] 100%");
        assert_eq!(shown("disabling", Some(25)), "copying the data [=====               ] 25%");
    }
}
