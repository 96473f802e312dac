//! Moves a removed node's state aside, so that the machine can join a cluster again.
//!
//! The state is kept for at least a week in `left-<time>` under the data directory, because if the removal was a
//! mistake, it is the only copy of this node's data. Creating the directory `in_progress_dir` is the commit point;
//! [`finish_moving_aside`] completes the move after a crash.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_fs::{create_private_directory, sync_directory};

/// How long the most recently moved state is retained.
const RETENTION_PERIOD: Duration = Duration::from_secs(7 * 24 * 3600);
/// Directory that contains the state during the move.
const MOVE_IN_PROGRESS_DIR: &str = "leaving";
const MOVED_STATE_PREFIX: &str = "left-";
/// File in the moved state that records the time of the first start after the move. The clock may have been wrong at
/// the time of removal.
const FIRST_START_FILE: &str = "seen";
/// The cluster-specific subdirectories of the data directory. The node's keys move first: without them, the machine no
/// longer counts as a cluster member.
const STATE_DIRS: [&str; 10] =
    ["node", "raft", "assignment", "ingress/cache", "wg", "resolv", "network", "blobs", "logs", "history"];

/// Moves the cluster state aside and returns its new location. Blocks.
///
/// # Errors
/// I/O or permission errors. The next start retries.
pub fn move_aside(data_dir: &Path, now_ms: u64) -> io::Result<Option<PathBuf>> {
    create_and_sync_dir(&data_dir.join(MOVE_IN_PROGRESS_DIR))?;
    finish_moving_aside(data_dir, now_ms)
}

/// Completes a committed move, and removes older states. Must be called on every start before the data directory is
/// read. Returns the state's new location, if it was moved.
///
/// # Errors
/// I/O or permission errors. The next start retries.
pub fn finish_moving_aside(data_dir: &Path, now_ms: u64) -> io::Result<Option<PathBuf>> {
    let in_progress_dir = data_dir.join(MOVE_IN_PROGRESS_DIR);
    if !in_progress_dir.try_exists()? {
        remove_old_states(data_dir, now_ms)?;
        return Ok(None);
    }
    // The newest state must have the highest number, even if the clock was ahead earlier.
    let newest = list_moved_states(data_dir)?.last().map_or(0, |(time, _)| time.saturating_add(1));
    let kept = data_dir.join(format!("{MOVED_STATE_PREFIX}{}", now_ms.max(newest)));
    for state_dir in STATE_DIRS {
        let from = data_dir.join(state_dir);
        let to = in_progress_dir.join(state_dir);
        if from.try_exists()? {
            to.parent().map(std::fs::create_dir_all).transpose()?;
            std::fs::rename(&from, &to)?;
            from.parent().map(sync_directory).transpose()?;
        }
    }
    std::fs::rename(&in_progress_dir, &kept)?;
    sync_directory(data_dir)?;
    remove_old_states(data_dir, now_ms)?;
    Ok(Some(kept))
}

/// Lists the states that were moved aside, oldest first.
fn list_moved_states(data_dir: &Path) -> io::Result<Vec<(u64, PathBuf)>> {
    let mut kept = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let entry = entry?;
        let time =
            entry.file_name().to_str().and_then(|name| name.strip_prefix(MOVED_STATE_PREFIX)?.parse::<u64>().ok());
        kept.extend(time.map(|time| (time, entry.path())));
    }
    kept.sort_unstable();
    Ok(kept)
}

/// Removes all moved states except the newest. The newest is removed a week after the first daemon start that follows
/// its move.
fn remove_old_states(data_dir: &Path, now_ms: u64) -> io::Result<()> {
    let mut kept = list_moved_states(data_dir)?;
    let Some((_, newest)) = kept.pop() else { return Ok(()) };
    for (_, path) in kept {
        std::fs::remove_dir_all(path)?;
    }
    let first_start_file = newest.join(FIRST_START_FILE);
    match std::fs::read_to_string(&first_start_file).ok().and_then(|text| text.trim().parse::<u64>().ok()) {
        None => std::fs::write(&first_start_file, now_ms.to_string()),
        Some(since) if Duration::from_millis(now_ms.saturating_sub(since)) > RETENTION_PERIOD => {
            std::fs::remove_dir_all(newest)
        }
        Some(_) => Ok(()),
    }
}

fn create_and_sync_dir(path: &Path) -> io::Result<()> {
    create_private_directory(path)?;
    path.parent().map(sync_directory).transpose().map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: u64 = 24 * 3600 * 1000;

    fn data_dir_of_a_node() -> tempfile::TempDir {
        let data = tempfile::tempdir().unwrap();
        for dir in ["raft/log", "node", "ingress/cache", "other"] {
            std::fs::create_dir_all(data.path().join(dir)).unwrap();
        }
        for file in ["raft/log/1", "node/id", "ingress/cache/routes.json", "other/kept"] {
            std::fs::write(data.path().join(file), "x").unwrap();
        }
        data
    }

    #[test]
    fn all_state_is_moved_aside_but_only_after_the_decision() {
        let data = data_dir_of_a_node();
        let there = |path: &str| data.path().join(path).exists();
        assert_eq!(finish_moving_aside(data.path(), 1).unwrap(), None);
        assert!(there("node/id") && there("raft/log/1"));
        create_and_sync_dir(&data.path().join(MOVE_IN_PROGRESS_DIR)).unwrap();
        // The process died after moving the first part.
        std::fs::rename(data.path().join("node"), data.path().join("leaving/node")).unwrap();
        std::fs::create_dir_all(data.path().join("left-6")).unwrap();
        assert_eq!(
            finish_moving_aside(data.path(), 3).unwrap(),
            Some(data.path().join("left-7")),
            "the clock is behind that of the last time"
        );
        for gone in ["raft", "node", "ingress/cache", "leaving"] {
            assert!(!there(gone), "{gone}");
        }
        for kept in ["left-7/node/id", "left-7/raft/log/1", "left-7/ingress/cache/routes.json", "other/kept"] {
            assert!(there(kept), "{kept}");
        }
    }

    #[test]
    fn the_newest_state_is_kept_for_a_week() {
        let data = tempfile::tempdir().unwrap();
        for time in [5, 6, 7] {
            std::fs::create_dir_all(data.path().join(format!("left-{time}/node"))).unwrap();
        }
        std::fs::create_dir_all(data.path().join("left-behind")).unwrap();
        let list_moved_states = |now_ms: u64| {
            finish_moving_aside(data.path(), now_ms).unwrap();
            let names = std::fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name());
            let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
            names.sort_unstable();
            names
        };
        let first = 1000 * DAY_MS;
        assert_eq!(
            list_moved_states(first),
            ["left-7", "left-behind"],
            "its age counts from now on, whatever the clock said at the removal"
        );
        assert_eq!(list_moved_states(first + 7 * DAY_MS), ["left-7", "left-behind"]);
        assert_eq!(list_moved_states(first + 7 * DAY_MS + 1), ["left-behind"], "what has another name is not ours");
    }
}
