//! Stores the state of a lab on the machine: a temporary folder, and a lock file that names the folder.
//!
//! The keeper holds the lock while the lab runs. When the keeper ends, the kernel releases the lock and the record in
//! the file stays. So the next lab finds what an ended one left behind.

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

/// How long a keeper may take to remove its lab after the owner has ended.
const CLEARING: Duration = Duration::from_secs(30);

/// Why the lock could not be taken.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockError {
    /// Another lab of this name is running.
    Taken {
        /// Command line that started it.
        owner: String,
        /// Process id of its owner.
        pid: i32,
        /// Its folder.
        folder: PathBuf,
    },
}

impl std::fmt::Display for LockError {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let LockError::Taken { owner, pid, folder } = self;
        write!(
            formatter,
            "a lab of this name is already up: `{owner}` (process {pid}) started it, its folder is {}; \
             wait for its end, end it with `jaco-lab down`, or set JACO_LAB to another name",
            folder.display()
        )
    }
}

impl std::error::Error for LockError {}

/// The record in the lock's file, about the lab that holds the lock or held it last.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The lab's folder.
    pub(crate) folder: PathBuf,
    /// The process that started it.
    pub(crate) owner: PidRecord,
    /// Command line of the owner.
    pub(crate) command: String,
    /// The keeper.
    pub(crate) keeper: PidRecord,
    /// The third byte of the hosts' addresses.
    pub(crate) subnet: u8,
    /// The options of the lab.
    pub(crate) options: LabOptions,
    /// Whether it outlives its owner, until `jaco-lab down`.
    pub(crate) detached: bool,
}

/// The lock, while this process holds it.
pub(crate) struct Lock {
    file: File,
}

impl Lock {
    /// Takes the lock, and returns the record of an earlier lab that was not removed. When the owner of the present lab has ended, its
    /// keeper is removing the lab; this waits for it, up to half a minute.
    ///
    /// # Errors
    /// [`LockError::Taken`] when another lab of this name is up.
    pub(crate) fn take(lab: &str) -> anyhow::Result<(Lock, Option<Record>)> {
        let mut file = open_lock(lab)?;
        if file.try_lock().is_err() {
            eventually(CLEARING, "the lock is free, or says who has it", || match read_record(&mut file) {
                Some(record) if record.detached || record.owner.is_alive() => Ok(Err(taken(record))),
                Some(_) | None => file.try_lock().map(Ok).map_err(|error| error.to_string()),
            })??;
        }
        let left = read_record(&mut file);
        Ok((Lock { file }, left))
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
    // The name becomes a part of paths.
    let is_plain = lab.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-');
    ensure!(is_plain && (1..=64).contains(&lab.len()), "a lab's name has 1 to 64 letters, digits or `-`, not {lab:?}");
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

/// The running lab of this name, if there is one.
pub(crate) fn current(lab: &str) -> anyhow::Result<Option<Record>> {
    let mut file = open_lock(lab)?;
    if file.try_lock().is_ok() {
        return Ok(None);
    }
    Ok(read_record(&mut file).filter(|record| record.keeper.is_alive()))
}

/// The description of a host. The keeper writes it; launcher, init and enter read it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct HostSpec {
    /// Number from 1 on.
    pub(crate) number: usize,
    /// Number of hosts in the lab.
    pub(crate) hosts: usize,
    /// The third byte of the addresses.
    pub(crate) subnet: u8,
    /// The lab's name.
    pub(crate) lab_name: String,
    /// The lab's folder.
    pub(crate) lab: PathBuf,
    /// The process in the switch's network namespace.
    pub(crate) keeper: PidRecord,
    /// Whether an engine is started at boot.
    pub(crate) docker: bool,
    /// More arguments for the engine.
    pub(crate) docker_args: Vec<String>,
    /// The disk of `/var/lib/jaco`.
    pub(crate) data_disk: DataDisk,
}

impl HostSpec {
    /// The host's name, and that of its port on the switch.
    pub(crate) fn name(&self) -> String {
        host_name(self.number)
    }

    /// The host's control group.
    pub(crate) fn group(&self) -> Group {
        Group::new(&self.lab_name, &self.name())
    }

    /// The host's folder.
    pub(crate) fn folder(&self) -> HostFolder {
        HostFolder::new(&self.lab, self.number)
    }
}

/// Name of a host.
pub(crate) fn host_name(number: usize) -> String {
    format!("host{number}")
}

/// Address of a host.
pub(crate) fn host_address(subnet: u8, number: usize) -> std::net::Ipv4Addr {
    std::net::Ipv4Addr::new(10, 99, subnet, u8::try_from(number).unwrap_or(0))
}

/// Address of the switch, which is every host's default gateway and name server; nothing listens there.
pub(crate) fn switch_address(subnet: u8) -> std::net::Ipv4Addr {
    host_address(subnet, SWITCH)
}

/// The switch's number among the hosts' addresses.
pub(crate) const SWITCH: usize = 254;

/// Hardware address of a host or the switch: locally administered, and the last four bytes of its address.
pub(crate) fn hardware_address(subnet: u8, number: usize) -> String {
    format!("02:00:0a:63:{subnet:02x}:{number:02x}")
}

/// The files of one host.
#[derive(Debug, Clone)]
pub(crate) struct HostFolder {
    path: PathBuf,
}

impl HostFolder {
    /// The files of a host of the lab in this folder.
    pub(crate) fn new(lab: &Path, number: usize) -> Self {
        HostFolder { path: lab.join("hosts").join(host_name(number)) }
    }

    /// The files in this folder.
    pub(crate) fn at(path: &Path) -> Self {
        HostFolder { path: path.to_owned() }
    }

    /// The folder.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// [`HostSpec`].
    pub(crate) fn spec(&self) -> PathBuf {
        self.path.join("spec.json")
    }

    /// [`PidRecord`] of process 1 while the host runs.
    pub(crate) fn init(&self) -> PathBuf {
        self.path.join("init.json")
    }

    /// [`PidRecord`] of the launcher while the host runs.
    pub(crate) fn launcher(&self) -> PathBuf {
        self.path.join("launcher.json")
    }

    /// [`PidRecord`] of the last `jacod`.
    pub(crate) fn jacod(&self) -> PathBuf {
        self.path.join("jacod.json")
    }

    /// [`PidRecord`] of the last network helper.
    pub(crate) fn network_helper(&self) -> PathBuf {
        self.path.join("network-helper.json")
    }

    /// A part of the host's disk, which is kept when the host is killed.
    pub(crate) fn disk(&self, name: &str) -> PathBuf {
        self.path.join("disk").join(name)
    }

    /// The image of a [`DataDisk::Ext4`].
    pub(crate) fn image(&self) -> PathBuf {
        self.disk("data.img")
    }

    /// A log file by name.
    pub(crate) fn log(&self, name: &str) -> PathBuf {
        self.path.join("log").join(name)
    }

    /// Makes the folders of a new disk.
    pub(crate) fn make(&self) -> anyhow::Result<()> {
        for name in ["etc", "etc.work", "lib", "lib.work", "docker", "jaco", "etc-jaco", "etc-docker"] {
            make_folder(&self.disk(name))?;
        }
        make_folder(&self.path.join("log"))
    }
}

fn make_folder(path: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(path).with_context(|| path.display().to_string())
}

/// Reads a JSON file.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let text = std::fs::read(path).with_context(|| path.display().to_string())?;
    serde_json::from_slice(&text).with_context(|| path.display().to_string())
}

/// Replaces a JSON file in one step: a reader sees the old text or the new one.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> anyhow::Result<()> {
    let fresh = path.with_extension("new");
    std::fs::write(&fresh, serde_json::to_vec(value)?).with_context(|| fresh.display().to_string())?;
    std::fs::rename(&fresh, path).with_context(|| path.display().to_string())
}
