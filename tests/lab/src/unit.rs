//! Parses the daemon's systemd unit, so that the lab can start `jacod` with the same privileges but without systemd.

use std::time::Duration;

use anyhow::{Context, bail, ensure};

const UNIT: &str = include_str!("../../../systemd/jaco.service");
const USERS: &str = include_str!("../../../systemd/sysusers.conf");

/// Settings that the lab emulates.
const EMULATED_KEYS: &[&str] = &[
    "AmbientCapabilities",
    "CapabilityBoundingSet",
    "ExecStart",
    "Group",
    "LimitCORE",
    "LimitNOFILE",
    "NoNewPrivileges",
    "PrivateTmp",
    "ProtectHome",
    "ProtectSystem",
    "Restart",
    "RestartSec",
    "RuntimeDirectory",
    "RuntimeDirectoryMode",
    "StateDirectory",
    "StateDirectoryMode",
    "UMask",
    "User",
];

/// Settings that require systemd. They have no effect in the lab.
const IGNORED_KEYS: &[&str] = &[
    "LogsDirectory",
    "LogsDirectoryMode",
    "CPUWeight",
    "DeviceAllow",
    "ExecStartPre",
    "ExecStop",
    "FileDescriptorStoreMax",
    "IOWeight",
    "KillMode",
    "LockPersonality",
    "MemoryDenyWriteExecute",
    "MemoryMax",
    "NotifyAccess",
    "OOMPolicy",
    "OOMScoreAdjust",
    "ProtectClock",
    "ProtectControlGroups",
    "ProtectHostname",
    "ProtectKernelLogs",
    "ProtectKernelModules",
    "RemoveIPC",
    "RestrictAddressFamilies",
    "RestrictNamespaces",
    "RestrictRealtime",
    "RestrictSUIDSGID",
    "RuntimeDirectoryPreserve",
    "Sockets",
    "SystemCallArchitectures",
    "SystemCallErrorNumber",
    "SystemCallFilter",
    "TimeoutStopSec",
    "Type",
    "WatchdogSec",
];

/// How the unit runs the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// Path of the installed binary.
    pub(crate) binary: String,
    /// The user and group name.
    pub(crate) user: String,
    /// All capabilities that the daemon has or can acquire, in the form `net_admin`.
    pub(crate) capabilities: Vec<String>,
    /// The umask for new files.
    pub(crate) umask: u32,
    /// Maximum number of open files.
    pub(crate) files: u64,
    /// The directories that the daemon may write to, with their modes. Everything else is read-only.
    pub(crate) directories: Vec<(String, u32)>,
    /// The delay between the daemon's exit and its restart.
    pub restart_delay: Duration,
}

impl Unit {
    /// Parses the `jaco.service` in this repository.
    ///
    /// # Errors
    /// Fails if the unit has a setting that this module does not know, or lacks one that the lab requires.
    pub fn jacod() -> anyhow::Result<Unit> {
        Unit::parse(UNIT)
    }

    fn parse(text: &str) -> anyhow::Result<Unit> {
        let section =
            text.split("[Service]\n").nth(1).and_then(|rest| rest.split("\n[").next()).context("[Service]")?;
        let lines = section.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let settings =
            lines.map(|line| line.split_once('=').context(line.to_owned())).collect::<Result<Vec<_>, _>>()?;
        let unknown = settings
            .iter()
            .map(|(key, _)| *key)
            .find(|key| !EMULATED_KEYS.contains(key) && !IGNORED_KEYS.contains(key));
        if let Some(key) = unknown {
            bail!("the lab does not support {key}= in jaco.service; emulate it here, or add it to IGNORED_KEYS");
        }
        let get = |key: &str| {
            settings
                .iter()
                .find(|(name, _)| *name == key)
                .map(|(_, value)| *value)
                .with_context(|| format!("no {key}="))
        };
        for (key, value) in [
            ("ProtectSystem", "strict"),
            ("NoNewPrivileges", "yes"),
            ("PrivateTmp", "yes"),
            ("ProtectHome", "yes"),
            ("LimitCORE", "0"),
            ("Restart", "on-failure"),
        ] {
            ensure!(get(key)? == value, "the lab supports only {key}={value}, not {key}={}", get(key)?);
        }
        let user = get("User")?.to_owned();
        ensure!(get("Group")? == user, "user and group have different names");
        let capabilities = get("AmbientCapabilities")?;
        ensure!(capabilities == get("CapabilityBoundingSet")?, "the ambient and bounding capability sets differ");
        let directory = |key: &str, parent: &str| {
            let mode = u32::from_str_radix(get(&format!("{key}Mode"))?, 8)?;
            anyhow::Ok((format!("{parent}/{}", get(key)?), mode))
        };
        Ok(Unit {
            binary: get("ExecStart")?.to_owned(),
            user,
            capabilities: capabilities.split(' ').map(|name| name.trim_start_matches("CAP_").to_lowercase()).collect(),
            umask: u32::from_str_radix(get("UMask")?, 8)?,
            files: get("LimitNOFILE")?.parse()?,
            directories: vec![directory("StateDirectory", "/var/lib")?, directory("RuntimeDirectory", "/run")?],
            restart_delay: seconds(get("RestartSec")?)?,
        })
    }
}

fn seconds(text: &str) -> anyhow::Result<Duration> {
    if let Some(number) = text.strip_suffix("ms") {
        return Ok(Duration::from_millis(number.parse()?));
    }
    Ok(Duration::from_secs(text.trim_end_matches('s').parse()?))
}

/// Adds the users and group memberships from the project's sysusers.d(5) file to the contents of `/etc/passwd` and
/// `/etc/group`. The IDs are the same on all hosts.
pub(crate) fn add_users(passwd: &mut String, group: &mut String) {
    let mut next = 970;
    for line in USERS.lines().filter(|line| !line.starts_with('#')) {
        let mut words = line.split_whitespace();
        let (Some(kind), Some(user), target) = (words.next(), words.next(), words.next()) else { continue };
        let mut groups = vec![user];
        if kind == "u" && !has_entry(passwd, user) {
            *passwd += &format!("{user}:x:{next}:{next}::/:/usr/sbin/nologin\n");
        }
        if kind == "m" {
            groups = target.into_iter().collect();
        }
        for name in groups {
            if !has_entry(group, name) {
                *group += &format!("{name}:x:{next}:\n");
            }
            if kind == "m" {
                *group = group.lines().map(|line| with_member(line, name, user) + "\n").collect();
            }
        }
        next += 1;
    }
}

fn has_entry(table: &str, name: &str) -> bool {
    table.lines().any(|line| line.split(':').next() == Some(name))
}

fn with_member(line: &str, group: &str, user: &str) -> String {
    match line.rsplit_once(':') {
        Some((head, members))
            if head.split(':').next() == Some(group) && !members.split(',').any(|member| member == user) =>
        {
            let comma = if members.is_empty() { "" } else { "," };
            format!("{line}{comma}{user}")
        }
        Some(_) | None => line.to_owned(),
    }
}

#[cfg(test)]
mod tests;
