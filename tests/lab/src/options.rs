//! Defines the options of a lab, and of a daemon in it.

use serde::{Deserialize, Serialize};

use crate::program::program;

/// The options of a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabOptions {
    /// Labs with different names run side by side. Letters, digits and `-`.
    pub name: String,
    /// Number of hosts, 1 to 64; they are called `host1`, `host2`, …
    pub hosts: usize,
    /// Whether each host has a Docker engine, started at boot on the default paths.
    pub docker: bool,
    /// More arguments for `dockerd`, for example `--live-restore`.
    pub docker_args: Vec<String>,
    /// The disk of `/var/lib/jaco`.
    pub data_disk: DataDisk,
}

impl Default for LabOptions {
    /// Three hosts with engines, their data in plain folders, under the name of [`lab_name`].
    fn default() -> Self {
        LabOptions { name: lab_name(), hosts: 3, docker: true, docker_args: Vec::new(), data_disk: DataDisk::Folder }
    }
}

/// The name of the lab that this process starts or attaches to: `JACO_LAB`, or `default`.
pub fn lab_name() -> String {
    std::env::var("JACO_LAB").unwrap_or_else(|_| "default".to_owned())
}

/// The disk of a host's `/var/lib/jaco`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataDisk {
    /// A folder of the machine's file system: cannot be filled up.
    Folder,
    /// An ext4 of at least 8 MiB on a loop device: kept when the host is killed, and can be filled up.
    Ext4 {
        /// Size of the image file in MiB.
        mib: u32,
    },
    /// The same, and it also holds `/var/lib/docker`, as the only disk of a server does.
    WithEngine {
        /// Size of the image file in MiB.
        mib: u32,
    },
    /// A tmpfs: lost when the host is killed, and can be filled up.
    Tmpfs {
        /// Limit in MiB.
        mib: u32,
    },
}

/// The options of a `jacod`. The defaults are those of the daemon.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JacodOptions {
    config: Vec<(String, String)>,
    environment: Vec<(String, String)>,
    program: Option<String>,
    arguments: Vec<String>,
    clock_shift: Option<i64>,
}

impl JacodOptions {
    /// Sets a key of `jacod.yaml` to a YAML value, for example `("node_down_after", "5s")`.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.config.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Sets a variable of the daemon's environment.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs a bash script in the daemon's own process before it executes the daemon, for example to set `LISTEN_PID`.
    #[must_use]
    pub fn before_exec(self, script: &str) -> Self {
        self.env("JACO_LAB_BEFORE_EXEC", script)
    }

    /// Runs this program instead of the `jacod` that was built here.
    #[must_use]
    pub fn program(mut self, path: &str) -> Self {
        self.program = Some(path.to_owned());
        self
    }

    /// Adds an argument on the daemon's command line.
    #[must_use]
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Gives the daemon a wall clock that [`crate::Host::shift_clock`] can shift; needs libfaketime.
    #[must_use]
    pub fn with_own_clock(self) -> Self {
        self.with_clock_shifted_by(0)
    }

    /// The same with a clock that is this many seconds ahead from the start, or behind when negative.
    #[must_use]
    pub fn with_clock_shifted_by(mut self, seconds: i64) -> Self {
        self.clock_shift = Some(seconds);
        self
    }

    /// The text of `jacod.yaml`.
    pub(crate) fn to_yaml(&self) -> String {
        self.config.iter().map(|(key, value)| format!("{key}: {value}\n")).collect()
    }

    /// The daemon's command line.
    pub(crate) fn command(&self) -> Vec<String> {
        let own = || program("jacod").display().to_string();
        std::iter::once(self.program.clone().unwrap_or_else(own)).chain(self.arguments.iter().cloned()).collect()
    }

    /// Variables of the environment.
    pub(crate) fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// The shift at the start, if the daemon has a clock of its own.
    pub(crate) fn clock_shift(&self) -> Option<i64> {
        self.clock_shift
    }
}
