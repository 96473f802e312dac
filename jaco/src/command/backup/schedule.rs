//! Implements `backup schedule`, which installs, shows or removes the systemd timer that runs `jaco backup --dir` on
//! this node.
//!
//! The daemon cannot create these backups itself, because its systemd sandbox allows writes only to its own directory.

use std::io;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use jaco_file_copy::at_path;
use jaco_types::{ErrorCode, UserError};
use tokio::process::Command;

use super::set::{self, Settings};
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::systemd::{property, systemctl};
use crate::view::facts::{BackupSchedule, NoBackupSchedule};
use crate::view::simple::Sentence;
use crate::{private_file, subprocess};

const UNIT_DIRECTORY: &str = "/etc/systemd/system";
const TIMER: &str = "jaco-backup.timer";
const SERVICE: &str = "jaco-backup.service";
/// A unit file line that records that the backup directory contains a [`set::LOCK`] file. systemd ignores `X-` keys.
const MARKER_LINE: &str = "X-DirectoryIsMarked=yes";

/// Arguments of `backup schedule`.
#[derive(Debug, Args)]
pub(super) struct Arguments {
    #[command(flatten)]
    sets: Settings,
    /// Schedule in systemd syntax: hourly, "Sun 04:00", …
    #[arg(long, value_name = "TIME", default_value = "03:30", requires = "dir")]
    at: String,
    /// Remove the schedule; existing backups are kept.
    #[arg(long, conflicts_with = "dir")]
    off: bool,
}

pub(super) async fn run(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    crate::linux::require("backup schedule")?;
    invocation.reject_remote_flags()?;
    if (arguments.off || arguments.sets.dir.is_some()) && !rustix::process::geteuid().is_root() {
        return Err(UserError::new(
            ErrorCode::PermissionDenied,
            "changing the backup schedule requires root; run the command with sudo",
        )
        .into());
    }
    let timer_error =
        |error: io::Error| UserError::new(ErrorCode::Usage, format!("cannot update the systemd timer: {error}"));
    if let Some(directory) = &arguments.sets.dir {
        let directory = std::path::absolute(directory).map_err(timer_error)?;
        let executable = std::env::current_exe().map_err(timer_error)?;
        let units = units(&executable, &directory, arguments)?;
        check_time(&arguments.at).await?;
        private_file::create_directory(&directory)?;
        set::check_owners(&executable).and_then(|()| set::check_owners(&directory))?;
        set::open_lock_file(&directory)?;
        let previous = installed_schedule();
        install(units).await.map_err(timer_error)?;
        if let Some(Schedule { at, directory, flags, .. }) = previous {
            invocation.warn(&format!(
                "this replaces all settings of the previous schedule: --dir {directory} {flags} --at {at}"
            ));
        }
        if !arguments.sets.no_volumes && arguments.sets.freeze.limit().is_none() {
            invocation
                .warn("each service is stopped while its volume is copied, unless it has `pre_backup`; see --freeze");
        }
    } else if arguments.off && Path::new(UNIT_DIRECTORY).join(TIMER).exists() {
        remove().await.map_err(timer_error)?;
    }
    invocation.printer().show(&describe().await)
}

/// Fails if the scheduled backup directory no longer exists. Its disk may be unmounted, and the backup would then fill
/// the system disk instead. The mount point still exists in that case, so the check looks for the [`set::LOCK`] file.
pub(super) fn check_directory(directory: &Path) -> Result<(), UserError> {
    let is_scheduled =
        |schedule: &Schedule| std::path::absolute(directory).is_ok_and(|path| path == Path::new(&schedule.directory));
    let Some(schedule) = installed_schedule().filter(is_scheduled) else { return Ok(()) };
    let expected = if schedule.is_marked { directory.join(set::LOCK) } else { directory.to_owned() };
    if expected.exists() {
        return Ok(());
    }
    let text = format!(
        "{} does not exist, so no backup was created; mount its disk, or run `jaco backup schedule --dir` again to \
         start over in that directory",
        expected.display()
    );
    Err(UserError::new(ErrorCode::CopyFailed, text).with("path", directory.display()))
}

fn invalid(text: String) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, text)
}

/// Returns the names and contents of both units, without side effects.
fn units(executable: &Path, directory: &Path, arguments: &Arguments) -> Result<[(&'static str, String); 2], UserError> {
    let (Settings { keep, no_volumes, freeze, .. }, at) = (&arguments.sets, &arguments.at);
    let [executable, directory] = [executable, directory].map(|path| path.to_string_lossy());
    let is_special = |character: char| character.is_control() || "\"\\%$\u{fffd}".contains(character);
    if let Some(text) = [&*executable, &*directory, at].into_iter().find(|text| text.contains(is_special)) {
        return Err(invalid(format!("{text:?} contains a character that has a special meaning to systemd")));
    }
    let header = "# Written by `jaco backup schedule`.\n[Unit]\nDescription=JACO backup";
    let volume_flags = match freeze.limit() {
        Some(limit) => {
            let limit = humantime::format_duration(limit).to_string().replace(' ', "");
            format!(" --freeze --freeze-limit {limit}")
        }
        None if *no_volumes => " --no-volumes".to_owned(),
        None => String::new(),
    };
    // The unit omits `export`, so that it still works after a rollback to a release without that subcommand.
    let service = format!(
        "{header}\nAfter=jaco.service\nRequiresMountsFor=\"{directory}\"\n{MARKER_LINE}\n\n[Service]\nType=oneshot\n\
         ExecStart=\"{executable}\" backup --dir \"{directory}\" --keep {keep}{volume_flags}\n\
         # A backup that hangs must not keep the next one from starting.\nTimeoutStartSec=20h\nNoNewPrivileges=yes\n"
    );
    let timer = format!(
        "{header}\n\n[Timer]\nOnCalendar={at}\nAccuracySec=1s\nPersistent=yes\n\n[Install]\nWantedBy=timers.target\n"
    );
    Ok([(SERVICE, service), (TIMER, timer)])
}

async fn check_time(at: &str) -> Result<(), UserError> {
    let mut command = Command::new("systemd-analyze");
    match subprocess::output(command.args(["calendar", "--", at]), Duration::from_secs(10)).await {
        Ok(text) if text.contains("never") => Err(invalid(format!("--at {at} would never trigger"))),
        Ok(_) => Ok(()),
        Err(error) => Err(invalid(format!(
            "systemd cannot parse --at {at} ({error}); use a value such as 03:30, hourly or \"Sun 04:00\""
        ))),
    }
}

async fn install(units: [(&str, String); 2]) -> io::Result<()> {
    for (name, text) in units {
        let path = Path::new(UNIT_DIRECTORY).join(name);
        std::fs::write(&path, text).map_err(at_path(&path))?;
    }
    for arguments in [&["daemon-reload"][..], &["enable", TIMER], &["restart", TIMER]] {
        systemctl(arguments).await?;
    }
    Ok(())
}

async fn remove() -> io::Result<()> {
    systemctl(&["disable", "--now", TIMER]).await?;
    [TIMER, SERVICE].iter().try_for_each(|name| std::fs::remove_file(Path::new(UNIT_DIRECTORY).join(name)))?;
    systemctl(&["daemon-reload"]).await.map(drop)
}

/// The settings read from this node's installed units.
struct Schedule {
    at: String,
    directory: String,
    flags: String,
    is_marked: bool,
}

fn installed_schedule() -> Option<Schedule> {
    let setting = |unit, key: &str| {
        let text = std::fs::read_to_string(Path::new(UNIT_DIRECTORY).join(unit)).ok()?;
        text.lines().find_map(|line| Some(line.strip_prefix(key)?.to_owned()))
    };
    let command = setting(SERVICE, "ExecStart=")?;
    let part = |index| command.split('"').nth(index).unwrap_or_default();
    Some(Schedule {
        at: setting(TIMER, "OnCalendar=")?,
        directory: part(3).to_owned(),
        flags: part(4).trim().to_owned(),
        is_marked: setting(SERVICE, MARKER_LINE).is_some(),
    })
}

async fn describe() -> Sentence {
    let Some(Schedule { at, directory, flags, .. }) = installed_schedule() else {
        let text = "This node has no backup schedule. To create one:\n  jaco backup schedule --dir \
                    /var/backups/jaco\nFor cluster backups to a repository, see `jaco backup status`.";
        return Sentence::new(text.to_owned(), "", &NoBackupSchedule::default());
    };
    let newest = jaco_backup_sets::set::newest(Path::new(&directory))
        .ok()
        .and_then(|set| Some(set?.file_name()?.to_str()?.to_owned()));
    let next = Some(property(TIMER, "NextElapseUSecRealtime").await).filter(|next| !next.is_empty());
    let has_failed = property(SERVICE, "ActiveState").await == "failed";
    let text = format!(
        "Directory: {directory} ({flags})\nAt:        {at}\nNext:      {}\nNewest:    {}\n{}",
        next.as_deref().unwrap_or("- (a backup is running, or the timer is stopped)"),
        newest.as_deref().unwrap_or("-"),
        if has_failed {
            "The last backup FAILED; see journalctl -u jaco-backup"
        } else {
            "To back up now: systemctl start jaco-backup"
        },
    );
    let view = BackupSchedule { at, scheduled: true, directory, next, newest, failed: has_failed };
    Sentence::new(text, &view.at, &view)
}
