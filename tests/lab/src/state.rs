//! Stores a lab's state on the machine, in a temporary directory and a lock file that points to it.
//!
//! The keeper holds the lock while the lab runs. When the keeper exits, the kernel releases the lock but the record
//! stays in the file, so the next lab can find the leftovers.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::cgroup::Group;
use crate::eventually;
use crate::options::{DataDisk, LabOptions};
use crate::process::PidRecord;

/// Where a host mounts its [`DataDisk`].
pub(crate) const DATA_DISK: &str = "/run/lab/disk";

/// How long to wait for a keeper to remove its lab after the owner has exited.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the lock could not be acquired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockError {
    /// Another lab of this name is running.
    Taken {
        /// The command line that started the lab.
        owner: String,
        /// The PID of the lab's owner.
        pid: i32,
        /// The lab's directory.
        folder: PathBuf,
    },
}

impl std::fmt::Display for LockError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let LockError::Taken { owner, pid, folder: dir } = self;
        write!(
            formatter,
            "a lab of this name is already up: `{owner}` (process {pid}) started it in {}; \
             wait for it to finish, stop it with `jaco-lab down`, or set JACO_LAB to another name",
            dir.display()
        )
    }
}

impl std::error::Error for LockError {}

/// The contents of the lock file, which describe the lab that holds the lock or held it last.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The lab's directory.
    pub(crate) folder: PathBuf,
    /// The process that started the lab.
    pub(crate) owner: PidRecord,
    /// The owner's command line.
    pub(crate) command: String,
    /// The keeper.
    pub(crate) keeper: PidRecord,
    /// The third octet of the host addresses.
    pub(crate) subnet: u8,
    /// The lab options.
    pub(crate) options: LabOptions,
    /// Whether the lab outlives its owner, until `jaco-lab down`.
    pub(crate) detached: bool,
}

/// A lab lock held by this process.
pub(crate) struct Lock {
    file: File,
}

impl Lock {
    /// Acquires the lock, and returns the record of an earlier lab that was not cleaned up. If the current lab's owner
    /// has exited, waits up to 30 s for its keeper to finish removing it.
    ///
    /// # Errors
    /// Returns [`LockError::Taken`] if another lab with this name is running.
    pub(crate) fn acquire(lab: &str) -> anyhow::Result<(Lock, Option<Record>)> {
        let mut file = open_lock(lab)?;
        if file.try_lock().is_err() {
            eventually(CLEANUP_TIMEOUT, "the lock is free or names its holder", || match read_record(&mut file) {
                Some(record) if record.detached || record.owner.is_alive() => Ok(Err(taken(record))),
                Some(_) | None => file.try_lock().map(Ok).map_err(|error| error.to_string()),
            })??;
        }
        let stale = read_record(&mut file);
        Ok((Lock { file }, stale))
    }

    /// Records the lab that holds the lock.
    pub(crate) fn record(&mut self, record: &Record) -> anyhow::Result<()> {
        let text = serde_json::to_vec(record)?;
        self.clear()?;
        self.file.write_all(&text).context("the lab's lock")
    }

    /// Deletes the record.
    pub(crate) fn clear(&mut self) -> anyhow::Result<()> {
        self.file.set_len(0).context("the lab's lock")?;
        self.file.seek(SeekFrom::Start(0)).context("the lab's lock")?;
        Ok(())
    }
}

fn open_lock(lab: &str) -> anyhow::Result<File> {
    // The name is used in paths.
    let is_plain = lab.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    ensure!(
        is_plain && (1..=64).contains(&lab.len()),
        "a lab name must have 1 to 64 letters, digits or `-`, not {lab:?}"
    );
    let path = format!("/run/jaco-lab-{lab}.lock");
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(false).open(&path).with_context(|| format!("the lock {path}"))
}

fn read_record(file: &mut File) -> Option<Record> {
    let mut text = String::new();
    file.seek(SeekFrom::Start(0)).ok()?;
    file.read_to_string(&mut text).ok()?;
    serde_json::from_str(&text).ok()
}

fn taken(record: Record) -> LockError {
    LockError::Taken { owner: record.command, pid: record.owner.pid, folder: record.folder }
}

/// Returns the running lab with this name, if any.
pub(crate) fn current(lab: &str) -> anyhow::Result<Option<Record>> {
    let mut file = open_lock(lab)?;
    if file.try_lock().is_ok() {
        return Ok(None);
    }
    Ok(read_record(&mut file).filter(|record| record.keeper.is_alive()))
}

/// A host's configuration. The keeper writes it, and launcher, init and enter read it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HostSpec {
    /// The host number, starting at 1.
    pub(crate) number: usize,
    /// Number of hosts in the lab.
    pub(crate) hosts: usize,
    /// The third octet of the host addresses.
    pub(crate) subnet: u8,
    /// The lab's name.
    pub(crate) lab_name: String,
    /// The lab's directory.
    pub(crate) lab: PathBuf,
    /// The process in the switch's network namespace.
    pub(crate) keeper: PidRecord,
    /// Whether Docker is started at boot.
    pub(crate) docker: bool,
    /// Extra arguments for `dockerd`.
    pub(crate) docker_args: Vec<String>,
    /// The storage behind `/var/lib/jaco`.
    pub(crate) data_disk: DataDisk,
}

impl HostSpec {
    /// Returns the host's name, which is also the name of its switch port.
    pub(crate) fn name(&self) -> String {
        host_name(self.number)
    }

    /// Returns the host's cgroup.
    pub(crate) fn group(&self) -> Group {
        Group::new(&self.lab_name, &self.name())
    }

    /// Returns the host's directory.
    pub(crate) fn dir(&self) -> HostDir {
        HostDir::new(&self.lab, self.number)
    }
}

/// Returns the name of the host with this number.
pub(crate) fn host_name(number: usize) -> String {
    format!("host{number}")
}

/// Returns the IP address of the host with this number.
pub(crate) fn host_address(subnet: u8, number: usize) -> std::net::Ipv4Addr {
    std::net::Ipv4Addr::new(10, 99, subnet, u8::try_from(number).unwrap_or(0))
}

/// Returns the switch's address, which is every host's default gateway and DNS server. Nothing listens on it.
pub(crate) fn switch_address(subnet: u8) -> std::net::Ipv4Addr {
    host_address(subnet, SWITCH)
}

/// The last octet of the switch's address.
pub(crate) const SWITCH: usize = 254;

/// Returns the MAC address of a host or the switch. It is locally administered, and ends with the four bytes of the IP
/// address.
pub(crate) fn hardware_address(subnet: u8, number: usize) -> String {
    format!("02:00:0a:63:{subnet:02x}:{number:02x}")
}

/// The directory that contains one host's files.
#[derive(Debug, Clone)]
pub(crate) struct HostDir {
    path: PathBuf,
}

impl HostDir {
    /// Returns the directory of a host, given the lab's directory.
    pub(crate) fn new(lab: &Path, number: usize) -> Self {
        HostDir { path: lab.join("hosts").join(host_name(number)) }
    }

    /// Wraps the path of a host directory.
    pub(crate) fn at(path: &Path) -> Self {
        HostDir { path: path.to_owned() }
    }

    /// Returns the directory's path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the [`HostSpec`].
    pub(crate) fn spec(&self) -> PathBuf {
        self.path.join("spec.json")
    }

    /// Returns the path of the init's [`PidRecord`], which exists while the host runs.
    pub(crate) fn init(&self) -> PathBuf {
        self.path.join("init.json")
    }

    /// Returns the path of the launcher's [`PidRecord`], which exists while the host runs.
    pub(crate) fn launcher(&self) -> PathBuf {
        self.path.join("launcher.json")
    }

    /// Returns the path of the latest `jacod`'s [`PidRecord`].
    pub(crate) fn jacod(&self) -> PathBuf {
        self.path.join("jacod.json")
    }

    /// Returns the path of the latest network helper's [`PidRecord`].
    pub(crate) fn network_helper(&self) -> PathBuf {
        self.path.join("network-helper.json")
    }

    /// Returns a path on the host's disk, which persists when the host is killed.
    pub(crate) fn disk(&self, name: &str) -> PathBuf {
        self.path.join("disk").join(name)
    }

    /// Returns the path of the [`DataDisk::Ext4`] image.
    pub(crate) fn image(&self) -> PathBuf {
        self.disk("data.img")
    }

    /// Returns the path of the named log file.
    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.path.join("log").join(name)
    }

    /// Creates the directories of a new disk.
    pub(crate) fn create(&self) -> anyhow::Result<()> {
        for name in ["etc", "etc.work", "lib", "lib.work", "docker", "jaco", "etc-jaco", "etc-docker"] {
            create_dir(&self.disk(name))?;
        }
        create_dir(&self.path.join("log"))
    }
}

fn create_dir(path: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(path).with_context(|| path.display().to_string())
}

/// Reads a JSON file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| path.display().to_string())?;
    serde_json::from_slice(&text).with_context(|| path.display().to_string())
}

/// Replaces a JSON file atomically, so a reader sees either the old or the new contents.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let temp_path = path.with_extension("new");
    std::fs::write(&temp_path, serde_json::to_vec(value)?).with_context(|| temp_path.display().to_string())?;
    std::fs::rename(&temp_path, path).with_context(|| path.display().to_string())
}
