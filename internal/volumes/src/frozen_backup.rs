//! Backs up volumes as of one moment while their services run (docs/adr/0028).
//!
//! Each volume is copied in rounds to the node's own disk. Its containers are frozen for the last round only, and the archives are read
//! from the copies afterwards. So the freeze never waits for the client.
//!
//! Invariant: no byte is sent unless the last round of every volume has ended within one freeze.

use std::time::Duration;

use futures_util::future::try_join_all;
use jaco_archive::{Room, Round};
use jaco_proto::v1;
use jaco_types::{ErrorCode, LONGEST_FREEZE, UserError, size_text};
use tokio::time::Instant;

use crate::Volumes;
use crate::node::{Settled, Staged};
use crate::output::Output;
use crate::rounds::{LiveRounds, SHORT_ROUND};

/// How often the rounds begin anew because a job has changed the volumes. Jobs may follow each other without end.
const MOST_CATCH_UPS: usize = 2;

/// The choices of a backup that freezes.
#[derive(Debug, Clone, PartialEq)]
pub struct FrozenBackup {
    other_volumes: Vec<String>,
    limit: Duration,
}

impl FrozenBackup {
    /// Each has two helper containers.
    const MOST_VOLUMES: usize = 64;

    /// Errors: `validation_failed` for a limit of 0 or above 50 s, and `request_too_large` for more than 64 volumes.
    pub fn new(other_volumes: Vec<String>, limit: Duration) -> Result<Self, UserError> {
        if limit.is_zero() || limit > LONGEST_FREEZE {
            let most = LONGEST_FREEZE.as_secs();
            let text =
                format!("the limit of a freeze must be above 0, and at most {most}s: requests would fail after that");
            return Err(UserError::new(ErrorCode::ValidationFailed, text));
        }
        if other_volumes.len() >= Self::MOST_VOLUMES {
            let most = Self::MOST_VOLUMES;
            let text =
                format!("one freeze takes at most {most} volumes; back them up one by one with `jaco volume backup`");
            return Err(UserError::new(ErrorCode::RequestTooLarge, text));
        }
        Ok(FrozenBackup { other_volumes, limit })
    }

    /// The volumes that are copied together with that of the command.
    pub fn other_volumes(&self) -> &[String] {
        &self.other_volumes
    }

    /// The longest time for which the containers may be frozen.
    pub fn limit(&self) -> Duration {
        self.limit
    }
}

type Copies = Vec<Box<dyn Staged>>;

pub(crate) async fn back_up(
    volumes: &Volumes,
    names: &[String],
    limit: Duration,
    output: &Output<v1::VolumeEvent>,
) -> Result<(), UserError> {
    let mut copies = Copies::new();
    let ended = async {
        let settled = output.while_wanted(copy_live(volumes, names, &mut copies, output)).await?;
        output.progress("copying the rest, with its services frozen", 0);
        // It is short, and goes on without the client, so that the node knows when the containers run again.
        let mut took = Duration::ZERO;
        let last_round = async {
            let began = Instant::now();
            refresh(&mut copies, Round::Last).await.map(|()| took = began.elapsed())
        };
        settled.freeze_for(limit, Box::pin(last_round)).await?;
        output.progress(&format!("sending the copy, after a freeze of {:.1} s", took.as_secs_f32()), 0);
        output.while_wanted(send(&mut copies, output)).await
    };
    let ended = ended.await;
    for copy in copies {
        // The backup is whole without this, and the node tries again by itself.
        drop(copy.discard().await);
    }
    ended
}

/// Brings the copies as close to their volumes as is possible while the services run.
async fn copy_live(
    volumes: &Volumes,
    names: &[String],
    copies: &mut Copies,
    output: &Output<v1::VolumeEvent>,
) -> Result<Box<dyn Settled>, UserError> {
    for name in names {
        copies.push(volumes.disk.stage(name).await?);
    }
    output.progress("preparing its services", 0);
    volumes.disk.run_pre_backup(names).await?;
    check_room(&try_join_all(copies.iter_mut().map(|copy| copy.measure())).await?)?;
    let mut catch_ups = 0;
    loop {
        output.progress("copying on its node, with its services running", 0);
        let mut rounds = LiveRounds::default();
        while rounds.need_another() {
            let began = Instant::now();
            refresh(copies, Round::Live).await?;
            rounds.note(began.elapsed());
        }
        let began = Instant::now();
        let settled = volumes.disk.settle(names, &|doing| output.progress(doing, 0)).await?;
        if began.elapsed() < SHORT_ROUND || catch_ups == MOST_CATCH_UPS {
            return Ok(settled);
        }
        catch_ups += 1;
    }
}

/// A full disk would make the other services of the node fail.
fn check_room(rooms: &[Room]) -> Result<(), UserError> {
    let needed = Room::needed_for(rooms.iter().map(|room| room.used_bytes).sum());
    let free = rooms.iter().map(|room| room.free_bytes).min().unwrap_or(0);
    if needed <= free {
        return Ok(());
    }
    let text = format!(
        "a backup with `--freeze` needs {} for a copy on the volume's node, which has {} free; make room, or leave `--freeze` out",
        size_text(needed),
        size_text(free)
    );
    Err(UserError::new(ErrorCode::DiskFull, text).with("needed_bytes", needed).with("free_bytes", free))
}

async fn refresh(copies: &mut Copies, round: Round) -> Result<(), UserError> {
    try_join_all(copies.iter_mut().map(|copy| copy.refresh(round))).await.map(drop)
}

async fn send(copies: &mut Copies, output: &Output<v1::VolumeEvent>) -> Result<(), UserError> {
    for (position, copy) in copies.iter_mut().enumerate() {
        if position > 0 {
            output.send_in_time(v1::volume_event::Event::NextArchive(v1::DataEnd {})).await?;
        }
        output.send_archive(copy.pack().await?).await?;
    }
    Ok(())
}
