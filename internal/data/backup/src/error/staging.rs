//! Rewords the errors of staging copies (local copies of volumes that a backup reads) for repository backups.
//!
//! The staging code also serves `jaco volume backup --freeze`, and its errors suggest that command's flags. They arrive
//! here as [`UserError`]s, so they are recognized by their details, which are stable.

use std::time::Duration;

use jaco_types::{UserError, size_text};

/// A failure that different backup settings can prevent.
#[derive(Debug, thiserror::Error)]
enum StagingError {
    #[error(
        "the last changes were not copied within the freeze limit of {}, so the copy was abandoned. Use `jaco \
         backup configure` to raise --freeze-limit or to schedule a quieter time. Alternatively, exclude the volume \
         with --leave-out and dump it into another volume with `pre_backup`",
        humantime::format_duration(*.limit)
    )]
    FreezeTimeout { limit: Duration },
    #[error(
        "the backup needs {} of disk space for a staging copy, but only {} is available; free up space, or exclude \
         volumes with `jaco backup configure --leave-out VOLUME`",
        size_text(*.needed_bytes),
        size_text(*.free_bytes)
    )]
    InsufficientSpace { needed_bytes: u64, free_bytes: u64 },
}

impl StagingError {
    fn recognize(error: &UserError) -> Option<Self> {
        let number = |name: &str| error.details.get(name).and_then(|value| value.parse::<u64>().ok());
        if let Some(limit_ms) = number("freeze_limit_ms") {
            return Some(StagingError::FreezeTimeout { limit: Duration::from_millis(limit_ms) });
        }
        Some(StagingError::InsufficientSpace {
            needed_bytes: number("needed_bytes")?,
            free_bytes: number("free_bytes")?,
        })
    }
}

/// Rewords an error to suggest `jaco backup configure`, if different settings can help. The code and details are
/// unchanged.
pub(crate) fn with_settings_hint(error: UserError) -> UserError {
    match StagingError::recognize(&error) {
        Some(staging_error) => UserError { message: staging_error.to_string(), ..error },
        None => error,
    }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    #[test]
    fn only_freeze_timeouts_and_disk_space_errors_are_reworded() {
        let late = UserError::new(ErrorCode::CopyFailed, "as it was").with("freeze_limit_ms", 10_000);
        let full = UserError::new(ErrorCode::DiskFull, "as it was").with("free_bytes", 999);
        for (error, message) in [
            (
                late,
                "the last changes were not copied within the freeze limit of 10s, so the copy was abandoned. Use \
                 `jaco backup configure` to raise --freeze-limit or to schedule a quieter time. Alternatively, exclude \
                 the volume with --leave-out and dump it into another volume with `pre_backup`",
            ),
            (
                full.clone().with("needed_bytes", 1_500),
                "the backup needs 1.5kB of disk space for a staging copy, but only 999B is available; free up \
                 space, or exclude volumes with `jaco backup configure --leave-out VOLUME`",
            ),
            (full, "as it was"),
        ] {
            let expected = UserError { message: message.to_owned(), ..error.clone() };
            assert_eq!(with_settings_hint(error), expected);
        }
    }
}
