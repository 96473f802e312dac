//! Defines the options for a lab and for its daemons.

use serde::{Deserialize, Serialize};

use crate::binary::binary_path;

/// Options for a lab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabOptions {
    /// The lab name, consisting of letters, digits and `-`. Labs with different names can run side by side.
    pub name: String,
    /// Number of hosts, from 1 to 64. They are named `host1`, `host2`, …
    pub hosts: usize,
    /// Whether each host starts a Docker daemon at boot, with the default paths.
    pub docker: bool,
    /// Extra arguments for `dockerd`, for example `--live-restore`.
    pub docker_args: Vec<String>,
    /// The storage behind `/var/lib/jaco`.
    pub data_disk: DataDisk,
}

impl Default for LabOptions {
    /// Returns three hosts with Docker and plain data directories, in the lab named by [`lab_name`].
    fn default() -> Self {
        LabOptions { name: lab_name(), hosts: 3, docker: true, docker_args: Vec::new(), data_disk: DataDisk::Folder }
    }
}

/// Returns the name of the lab that this process starts or attaches to: `JACO_LAB`, or `default`.
pub fn lab_name() -> String {
    std::env::var("JACO_LAB").unwrap_or_else(|_| "default".to_owned())
}

/// The storage behind a host's `/var/lib/jaco`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataDisk {
    /// A directory on the machine's file system. It cannot be filled up.
    Folder,
    /// An ext4 file system of at least 8 MiB on a loop device. It survives a kill of the host, and can be filled up.
    Ext4 {
        /// Size of the image file in MiB.
        mib: u32,
    },
    /// Like `Ext4`, but also holds `/var/lib/docker`, as on a server with a single disk.
    WithEngine {
        /// Size of the image file in MiB.
        mib: u32,
    },
    /// A tmpfs. It is lost when the host is killed, and can be filled up.
    Tmpfs {
        /// Size limit in MiB.
        mib: u32,
    },
}

/// Options for `jacod`. Anything unset uses the daemon's default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JacodOptions {
    config: Vec<(String, String)>,
    environment: Vec<(String, String)>,
    binary: Option<String>,
    arguments: Vec<String>,
    clock_shift: Option<i64>,
}

impl JacodOptions {
    /// Sets a `jacod.yaml` key to a YAML value, for example `("node_down_after", "5s")`.
    #[must_use]
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.config.push((key.to_owned(), value.to_owned()));
        self
    }

    /// Sets an environment variable for the daemon.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Runs a bash script in the daemon's process just before it execs the daemon, for example to set `LISTEN_PID`.
    #[must_use]
    pub fn before_exec(self, script: &str) -> Self {
        self.env("JACO_LAB_BEFORE_EXEC", script)
    }

    /// Runs this binary instead of the `jacod` from the current build.
    #[must_use]
    pub fn binary(mut self, path: &str) -> Self {
        self.binary = Some(path.to_owned());
        self
    }

    /// Adds an argument to the daemon's command line.
    #[must_use]
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Gives the daemon a wall clock that [`crate::Host::shift_clock`] can shift. Requires libfaketime.
    #[must_use]
    pub fn with_own_clock(self) -> Self {
        self.with_clock_shifted_by(0)
    }

    /// Like [`JacodOptions::with_own_clock`], but the clock starts this many seconds ahead, or behind if negative.
    #[must_use]
    pub fn with_clock_shifted_by(mut self, seconds: i64) -> Self {
        self.clock_shift = Some(seconds);
        self
    }

    /// Returns the contents of `jacod.yaml`.
    pub(crate) fn to_yaml(&self) -> String {
        self.config.iter().map(|(key, value)| format!("{key}: {value}\n")).collect()
    }

    /// Returns the daemon's command line.
    pub(crate) fn command(&self) -> Vec<String> {
        let own = || binary_path("jacod").display().to_string();
        std::iter::once(self.binary.clone().unwrap_or_else(own)).chain(self.arguments.iter().cloned()).collect()
    }

    /// Returns the daemon's environment variables.
    pub(crate) fn environment(&self) -> &[(String, String)] {
        &self.environment
    }

    /// Returns the initial clock offset, if the daemon has its own clock.
    pub(crate) fn clock_shift(&self) -> Option<i64> {
        self.clock_shift
    }
}
