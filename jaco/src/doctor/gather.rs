//! Collects the facts about the host.
//!
//! Every step has a timeout and changes nothing. The fsync measurement removes its file afterward.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use tokio::process::Command;

use super::facts::{Addresses, AppArmor, Cgroup, Clock, Config, DiskSpace, Engine, Facts, Installation, SyncLatency};
use super::listeners::port_users;
use super::routes::routes;
use super::{config, engine};
use crate::{subprocess, systemd};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// The number of fsync samples, and the time after which the measurement stops early.
const SAMPLES: usize = 32;
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);

/// The approximate size of a record in the daemon's Raft log.
const RECORD_BYTES: usize = 1024;

/// The units that a package installs.
const UNITS: [&str; 14] = [
    "jaco-data-plane.socket",
    "jaco-data-plane@.service",
    "jaco-guard.service",
    "jaco-guard.socket",
    "jaco-network.service",
    "jaco-network.socket",
    "jaco-reboot.service",
    "jaco-reboot.socket",
    "jaco-replication.service",
    "jaco-replication.socket",
    "jaco-upgrade.service",
    "jaco-upgrade.socket",
    "jaco.service",
    "jaco.socket",
];

/// The directories where an operator, the tarball and the packages install units.
const UNIT_DIRECTORIES: [&str; 3] = ["/etc/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system"];

/// The paths to check.
#[derive(Debug, Clone)]
pub struct Paths {
    /// The daemon's configuration file, which defines the other paths.
    pub config: PathBuf,
    /// Overrides the configured data directory. If it does not exist yet, its nearest existing ancestor is measured.
    pub data_dir: Option<PathBuf>,
    /// Overrides the configured Docker socket.
    pub docker_socket: Option<PathBuf>,
}

/// Collects all facts.
pub async fn gather(paths: &Paths) -> Facts {
    let settings = config::read(&paths.config, &subprocess::daemon_path()).await;
    let data_dir = paths.data_dir.as_ref().unwrap_or(&settings.data_dir);
    let directory = nearest_existing(data_dir);
    let (engine, mut used_networks) = engine::query(paths.docker_socket.as_ref().unwrap_or(&settings.docker_socket));
    let is_podman = matches!(engine, Engine::NoSocket(_)) && engine::is_podman_wrapper(Path::new("/usr/bin/docker"));
    let engine = if is_podman { Engine::Podman } else { engine };
    used_networks.extend(routes());
    Facts {
        config: Config { path: paths.config.clone(), file: settings.file },
        engine,
        apparmor: AppArmor {
            in_kernel: fs::read_to_string("/sys/module/apparmor/parameters/enabled")
                .is_ok_and(|text| text.trim() == "Y"),
            has_parser: has_executable("apparmor_parser"),
        },
        cgroup: cgroup(Path::new(CGROUP_ROOT)),
        missing_controllers: missing_controllers(Path::new(CGROUP_ROOT)),
        ports: port_users(&settings.ports),
        addresses: Addresses { pool: settings.pool, used_networks },
        sync: measure_sync(&directory).map_err(|error| format!("{}: {error}", directory.display())),
        clock: clock().await,
        space: space(&directory),
        tun: fs::metadata("/dev/net/tun").is_ok_and(|metadata| metadata.file_type().is_char_device()),
        nft: has_executable("nft"),
        can_build: can_build().await,
        installation: installation(data_dir).await,
    }
}

async fn installation(data_dir: &Path) -> Installation {
    let is_installed = |unit: &str| UNIT_DIRECTORIES.iter().any(|directory| Path::new(directory).join(unit).exists());
    let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
    Installation {
        has_daemon: subprocess::daemon_path().is_absolute() || has_executable("jacod"),
        has_systemd: Path::new("/run/systemd/system").is_dir(),
        missing_units: UNITS.into_iter().filter(|unit| !is_installed(unit)).collect(),
        has_user: users.lines().any(|line| line.starts_with("jaco:")),
        is_enabled: systemd::property(systemd::UNIT, "UnitFileState").await == "enabled",
        is_member: data_dir.join("node/join.json").exists(),
    }
}

/// Returns the directory itself, or its nearest existing ancestor.
fn nearest_existing(directory: &Path) -> PathBuf {
    directory.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("/")).to_owned()
}

/// Returns whether an executable is in `PATH`, or in an `sbin` directory that a user's `PATH` may lack.
fn has_executable(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut directories =
        std::env::split_paths(&path).chain(["/usr/sbin", "/sbin", "/usr/local/sbin"].map(PathBuf::from));
    directories.any(|directory| {
        fs::metadata(directory.join(name)).is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0)
    })
}

fn cgroup(root: &Path) -> Cgroup {
    if root.join("cgroup.controllers").exists() {
        return Cgroup::V2;
    }
    let v1 = root.join("memory").is_dir() || root.join("cpu").is_dir();
    match (v1, root.join("unified").is_dir()) {
        (true, true) => Cgroup::Hybrid,
        (true, false) => Cgroup::V1,
        (false, _) => Cgroup::Absent,
    }
}

fn missing_controllers(root: &Path) -> Vec<&'static str> {
    let v2_controllers = fs::read_to_string(root.join("cgroup.controllers")).ok();
    let has = |name: &str| match &v2_controllers {
        Some(listed) => listed.split_whitespace().any(|controller| controller == name),
        None => root.join(name).is_dir(),
    };
    ["memory", "cpu"].into_iter().filter(|name| !has(name)).collect()
}

/// Measures fsync latency by appending and syncing records, as the daemon's Raft log does.
fn measure_sync(directory: &Path) -> io::Result<SyncLatency> {
    let path = directory.join(format!(".jaco-doctor-{}", std::process::id()));
    let file = OpenOptions::new().write(true).create_new(true).open(&path)?;
    let samples = sync_samples(file);
    let removed = fs::remove_file(&path);
    let mut samples = samples?;
    removed?;
    samples.sort();
    let median = samples.get(samples.len() / 2).copied().unwrap_or_default();
    let worst = samples.last().copied().unwrap_or_default();
    Ok(SyncLatency { directory: directory.to_owned(), median, worst })
}

fn sync_samples(mut file: File) -> io::Result<Vec<Duration>> {
    let begin = Instant::now();
    let record = [0x5a; RECORD_BYTES];
    let mut samples = Vec::with_capacity(SAMPLES);
    while samples.len() < SAMPLES && (samples.is_empty() || begin.elapsed() < SYNC_TIMEOUT) {
        let start = Instant::now();
        file.write_all(&record)?;
        file.sync_data()?;
        samples.push(start.elapsed());
    }
    Ok(samples)
}

async fn clock() -> Clock {
    let built = humantime::parse_rfc3339(env!("JACO_BUILT_AT")).unwrap_or(SystemTime::UNIX_EPOCH);
    Clock { synchronized: synchronized().await, before_build: SystemTime::now() < built }
}

/// Returns whether `docker` can build with BuildKit. Before version 23, it needs no plugin for that.
async fn can_build() -> bool {
    let run_docker = async |arguments: &[&str]| {
        let mut command = Command::new("docker");
        let output = command.args(arguments).kill_on_drop(true).output();
        let output = tokio::time::timeout(Duration::from_secs(5), output).await.ok()?.ok()?;
        output.status.success().then_some(output.stdout)
    };
    let is_docker_20 =
        run_docker(&["--version"]).await.is_some_and(|version| version.starts_with(b"Docker version 20."));
    is_docker_20 || run_docker(&["buildx", "version"]).await.is_some()
}

/// Returns whether the clock is synchronized, according to systemd.
async fn synchronized() -> Option<bool> {
    let mut command = Command::new("timedatectl");
    command.args(["show", "--property=NTPSynchronized", "--value"]).kill_on_drop(true);
    let output = tokio::time::timeout(Duration::from_secs(5), command.output()).await.ok()?.ok()?;
    match String::from_utf8_lossy(&output.stdout).trim() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

fn space(directory: &Path) -> Result<DiskSpace, String> {
    let (available, total) = jaco_fs::disk_space(directory).map_err(|err| format!("{}: {err}", directory.display()))?;
    Ok(DiskSpace { directory: directory.to_owned(), available, total })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_measurement_leaves_nothing_behind() {
        let directory = tempfile::tempdir().unwrap();
        let sync = measure_sync(directory.path()).unwrap();
        assert!(sync.median <= sync.worst && sync.worst > Duration::ZERO);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert!(measure_sync(Path::new("/nonexistent")).is_err());
    }

    #[test]
    fn every_packaged_unit_is_checked() {
        let files = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../systemd")).unwrap();
        let mut units: Vec<String> = files.map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
        units.retain(|name| name != "sysusers.conf");
        units.sort();
        assert_eq!(units, UNITS);
    }

    #[test]
    fn cgroup_versions_are_detected() {
        let make = |entries: &[&str]| {
            let root = tempfile::tempdir().unwrap();
            for entry in entries {
                fs::create_dir(root.path().join(entry)).unwrap();
            }
            cgroup(root.path())
        };
        assert_eq!(make(&["cgroup.controllers"]), Cgroup::V2);
        assert_eq!(make(&["memory", "unified"]), Cgroup::Hybrid);
        assert_eq!(make(&["memory"]), Cgroup::V1);
        assert_eq!(make(&[]), Cgroup::Absent);
    }

    #[test]
    fn a_missing_controller_is_found_in_both_versions() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("memory")).unwrap();
        assert_eq!(missing_controllers(root.path()), ["cpu"]);
        fs::write(root.path().join("cgroup.controllers"), "cpuset cpu io pids\n").unwrap();
        assert_eq!(missing_controllers(root.path()), ["memory"]);
    }

    #[test]
    fn missing_data_directory_is_measured_at_its_nearest_ancestor() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(nearest_existing(&directory.path().join("a/b")), directory.path());
    }
}
