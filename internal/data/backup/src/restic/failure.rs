//! Classifies restic failures by their error output. Does no I/O.
//!
//! restic's exit codes identify the cause only from version 0.17 on, and only for some causes.

use jaco_types::{ErrorCode, UserError};

use super::Command;

const MAX_QUOTED_CHARS: usize = 300;
const ABSENT: [&str; 2] = ["no such file", "does not exist"];
const ACCESS_DENIED: [&str; 4] =
    ["signature we calculated does not match", "access key id you provided", "access denied", "unauthorized"];
const FULL: [&str; 4] = ["no space left", "disk quota exceeded", "quota exceeded", "minimum free drive threshold"];
const DAMAGED: [&str; 7] = [
    "ciphertext verification failed",
    "invalid data returned",
    "wrong data returned",
    "hash does not match",
    "repository contains errors",
    "missing in repo",
    "not found in repository",
];

fn error(code: ErrorCode, reason: &str, text: String) -> UserError {
    UserError::new(code, text).with("reason", reason)
}

/// Whether an error from [`super::Restic::run`] has this `reason` detail.
pub(crate) fn has_reason(error: &UserError, reason: &str) -> bool {
    error.details.get("reason").is_some_and(|given| given == reason)
}

pub(crate) fn is_damage(error: &UserError) -> bool {
    has_reason(error, "damaged")
}

pub(crate) fn missing(repository: &str) -> UserError {
    let text =
        format!("no repository found at {repository}; check that the address is correct and the disk is mounted");
    error(ErrorCode::RepositoryUnavailable, "missing", text)
}

pub(super) fn slow(repository: &str, seconds: u64, stderr: &str) -> UserError {
    let excerpt = if stderr.trim().is_empty() { String::new() } else { format!(" ({})", quote(stderr)) };
    let text = format!("repository {repository} made no progress for {seconds} s{excerpt}; check its server");
    error(ErrorCode::RepositoryUnavailable, "slow", text)
}

fn has_any(text: &str, patterns: &[&str]) -> bool {
    patterns.iter().any(|pattern| text.contains(pattern))
}

/// SFTP has no status code for a full disk or quota, but a write rarely fails this way for another reason.
fn is_full(line: &str) -> bool {
    has_any(line, &FULL) || (line.contains("save(") && line.contains("write") && line.contains("ssh_fx_failure"))
}

fn indicates_damage(line: &str) -> bool {
    has_any(line, &DAMAGED) || (line.contains("<data/") && line.contains("load(") && has_any(line, &ABSENT))
}

/// Whether a line reports an error that matches `patterns` for `config`, the first file that restic reads and the one
/// that identifies a repository.
fn is_config_error(line: &str, patterns: &[&str]) -> bool {
    has_any(line, &["unable to open config file", "stat(<config/"]) && has_any(line, patterns)
}

/// Whether another process released its lock after restic had listed it. Older versions retry for about a minute before
/// they continue.
pub(super) fn is_missing_lock(line: &str) -> bool {
    line.contains("Load(<lock/") && has_any(line, &ABSENT)
}

/// Whether the run can no longer succeed. restic itself would continue with the other files, or retry each one for a
/// minute.
pub(super) fn is_fatal(line: &str) -> bool {
    let line = line.to_lowercase();
    let lacks_pack = indicates_damage(&line) && has_any(&line, &ABSENT);
    let is_inaccessible = is_config_error(&line, &ACCESS_DENIED) || is_config_error(&line, &ABSENT);
    line.contains("ignoring error for") || is_full(&line) || lacks_pack || is_inaccessible
}

/// Whether `restic snapshots` skipped one or all snapshots because it could not load them.
pub(super) fn is_omission(line: &str) -> bool {
    has_any(&line.to_lowercase(), &["could not load snapshot", "failed to load snapshot", "ignoring \""])
}

/// Converts a failure into an error. `stderr` is restic's standard error, with secrets redacted.
pub(super) fn classify(repository: &str, command: &Command, stderr: &str) -> UserError {
    let lower = stderr.to_lowercase();
    let excerpt = quote(stderr);
    if lower.contains("wrong password or no key found") {
        let text = format!(
            "the key cannot decrypt repository {repository}; the repository belongs to another cluster or \
             application, or needs another of the cluster's recovery keys"
        );
        error(ErrorCode::ValidationFailed, "wrong_key", text)
    } else if lower.contains("maximum number of keys reached") {
        let text = format!(
            "repository {repository} has more passwords than restic tries; remove those of unneeded recovery keys with \
             `restic key list` and `restic key remove`"
        );
        error(ErrorCode::RepositoryUnavailable, "other", text)
    } else if lower.contains("repository is already locked") {
        let text = format!(
            "repository {repository} is locked ({excerpt}); try again once the lock is released. The lock of a dead \
             process expires after 30 minutes"
        );
        error(ErrorCode::Conflict, "locked", text)
    } else if lower.lines().any(is_full) {
        let text = match command {
            Command::Fetch(..) | Command::Unpack(..) => {
                "not enough disk space for the restore; free up space".to_owned()
            }
            Command::Lock | Command::Forget(_) | Command::Prune => format!(
                "repository {repository} is full; free up or add some space, because even a prune needs a little. \
                 Then keep fewer backups with `jaco backup configure` and `jaco backup prune`"
            ),
            _ => format!(
                "repository {repository} is full; free up space, then keep fewer backups with `jaco backup \
                 configure` and `jaco backup prune`"
            ),
        };
        error(ErrorCode::DiskFull, "full", text)
    } else if lower.lines().any(|line| is_config_error(line, &ACCESS_DENIED)) {
        let text = format!(
            "the server of {repository} rejected the credentials ({excerpt}); correct the file passed to --login-file"
        );
        error(ErrorCode::RepositoryUnavailable, "refused", text)
    } else if lower.lines().any(|line| is_config_error(line, &ABSENT)) {
        missing(repository)
    } else if lower.contains("source file could not be read") {
        error(
            ErrorCode::CopyFailed,
            "unread",
            format!("restic could not read a file ({excerpt}); check the node's disk"),
        )
    } else if lower.lines().any(indicates_damage) {
        let text = format!(
            "repository {repository} is damaged ({excerpt}); other backups in it may be intact. Delete the files that \
             `restic check --read-data` reports, run `restic rebuild-index`, create a new backup, and `restic \
             forget` the snapshots that are still damaged. Alternatively, create another repository with `jaco \
             backup init`"
        );
        error(ErrorCode::BackupIncompatible, "damaged", text)
    } else {
        error(ErrorCode::RepositoryUnavailable, "other", format!("restic failed on {repository}: {excerpt}"))
    }
}

/// Returns the first line and the `Fatal:` line. The first often contains the cause, such as an `ssh` error.
pub(super) fn quote(stderr: &str) -> String {
    let plain = |line: &str| {
        let object = serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
        let message = object.get("message").or(object.pointer("/error/message")).and_then(|message| message.as_str());
        message.unwrap_or(line).lines().next().unwrap_or_default().trim().to_owned()
    };
    let lines = Vec::from_iter(stderr.lines().map(plain).filter(|line| !line.is_empty()));
    let fatal = lines.iter().skip(1).find(|line| line.starts_with("Fatal:"));
    let quoted = lines.first().into_iter().chain(fatal).map(|line| line.trim_start_matches("Fatal: "));
    let quoted = Vec::from_iter(quoted.map(|line| format!("{line:.MAX_QUOTED_CHARS$}"))).join("; ");
    if quoted.is_empty() { "the process was killed or ran out of memory".to_owned() } else { quoted }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages are from restic 0.14 and 0.18, with shortened names.
    #[test]
    fn messages_of_old_and_new_restic_versions_are_classified() {
        let cases = [
            ("missing", true, "Fatal: unable to open config file: stat /r/config: no such file or directory"),
            ("missing", true, "Fatal: repository does not exist: unable to open config file: file does not exist"),
            ("missing", true, "Stat(<config/>) returned error, retrying: Stat: The specified bucket does not exist"),
            ("refused", true, "Fatal: unable to open config file: Stat: Access Denied.\nIs there a repository at"),
            ("refused", true, "Stat(<config/>) returned error: The request signature we calculated does not match"),
            ("refused", true, "Fatal: unable to open config file: The Access Key Id you provided does not exist"),
            ("refused", true, "Stat(<config/>) returned error, retrying after 1s: Stat: 401 Unauthorized"),
            ("other", false, "Stat(<config/>) returned error, retrying after 1s: Stat: connection refused"),
            ("wrong_key", false, "Fatal: wrong password or no key found"),
            (
                "wrong_key",
                false,
                r#"{"message_type":"exit_error","code":12,"message":"Fatal: wrong password or no key found"}"#,
            ),
            ("locked", false, "unable to create lock in backend: repository is already locked exclusively by PID 7"),
            ("full", true, "Save(<data/5c>) returned error, retrying after 1s: write /r/a: no space left on device"),
            ("full", true, r#"Save(<lock/d0>) returned error: Write: sftp: "Failure" (SSH_FX_FAILURE)"#),
            ("damaged", true, "ignoring error for /v/f: ciphertext verification failed"),
            (
                "damaged",
                true,
                "Load(<data/53>, 3, 0) returned error, retrying after 1s: open /r/53: no such file or directory",
            ),
            ("damaged", false, "pack 53: does not exist\nFatal: repository contains errors"),
            ("other", false, "Load(<data/53>, 3, 0) returned error, retrying after 1s: connection reset by peer"),
            ("unread", false, "Warning: at least one source file could not be read"),
            ("other", false, ""),
        ];
        for (reason, ends_the_run, stderr) in cases {
            assert!(has_reason(&classify("/r", &Command::Prune, stderr), reason), "{stderr}");
            assert_eq!(stderr.lines().any(is_fatal), ends_the_run, "{stderr}");
        }
    }

    #[test]
    fn omitted_snapshot_is_distinguished_from_a_retry() {
        for (line, expected) in [
            ("could not load snapshot 5c1f0b2a: load(<snapshot/5c1f0b2a>): invalid data returned", true),
            ("could not load snapshots: Access Denied.", true),
            (r#"Ignoring "5c1f0b2a": ciphertext verification failed"#, true),
            ("Load(<snapshot/5c1f0b2a>, 0, 0) returned error, retrying after 1s: 503 Service Unavailable", false),
            ("Load(<snapshot/5c1f0b2a>, 0, 0) operation successful after 1 retries", false),
        ] {
            assert_eq!(is_omission(line), expected, "{line}");
        }
    }

    #[test]
    fn the_cause_is_quoted_in_one_line() {
        let stderr =
            "subprocess ssh: Host key verification failed.\n{\"message\":\"Fatal: unable to open\\nIs there\"}\n";
        assert_eq!(quote(stderr), "subprocess ssh: Host key verification failed.; unable to open");
    }
}
