//! Runs as PID 1 of a host: mounts its file systems, starts its Docker daemon, and reaps its processes.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use super::{StartResult, send_result};
use crate::cgroup::{self, Hierarchy, Kind};
use crate::namespace::call;
use crate::options::DataDisk;
use crate::state::{DATA_DISK, HostDir, HostSpec, host_address, host_name, read_json, switch_address};
use crate::unit::add_users;

/// Symlink to the directory of a host's Docker binaries, if the host does not use the machine's.
pub(crate) const ENGINE_BIN_LINK: &str = "/etc/docker/programs";

/// Mounts under these directories belong to other processes on the machine. A host that inherited them would keep them
/// busy after the machine unmounts them.
const FOREIGN_MOUNT_PREFIXES: [&str; 6] =
    ["/run/", "/tmp/", "/var/tmp/", "/var/lib/docker/", "/var/lib/containerd/", "/mnt/"];

/// Sets up the host with this directory, and returns only on error. The calling process must be PID 1 of its namespace.
///
/// # Errors
/// Fails if the host cannot be set up. The reason is also written to standard output.
pub fn init(dir: &Path) -> anyhow::Result<()> {
    let prepared = read_json(&HostDir::at(dir).spec()).and_then(|spec: HostSpec| prepare(&spec));
    match prepared {
        Ok(()) => send_result(&StartResult::Host),
        Err(error) => {
            send_result(&StartResult::Failed(format!("{error:#}")));
            return Err(error);
        }
    }
    reap()
}

fn prepare(spec: &HostSpec) -> anyhow::Result<()> {
    let hierarchies = cgroup::hierarchies();
    unshare(CloneFlags::CLONE_NEWNS).context("cannot create the mount namespace")?;
    // Unmounts on the machine still propagate to the host, but the host's mounts do not propagate to the machine.
    let nothing: Option<&str> = None;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_SLAVE, nothing).context("/")?;
    detach_foreign(&spec.lab)?;
    nix::unistd::sethostname(spec.name()).context("cannot set the hostname")?;
    mount_fs("proc", Path::new("/proc"), "proc", "")?;
    mount_fs("sysfs", Path::new("/sys"), "sysfs", "")?;
    mount_cgroups(&hierarchies)?;
    mount_fs("tmpfs", Path::new("/run"), "tmpfs", "mode=755")?;
    for name in ["lock", "lab", "lab/disk"] {
        create_dir(&Path::new("/run").join(name))?;
    }
    // This device is world-accessible on a server, but not on every test machine.
    create_dir(Path::new("/dev/net"))?;
    mount_fs("tmpfs", Path::new("/dev/net"), "tmpfs", "mode=755")?;
    call("mknod", &["-m", "666", "/dev/net/tun", "c", "10", "200"])?;
    let dir = spec.dir();
    overlay(&dir, "etc", "/etc")?;
    overlay(&dir, "lib", "/var/lib")?;
    mount_disks(spec, &dir)?;
    write_etc(spec)?;
    if spec.docker { start_engine(spec, &dir) } else { Ok(()) }
}

/// Unmounts, inside the host, the mounts that belong to other processes on the machine, innermost first.
fn detach_foreign(lab: &Path) -> anyhow::Result<()> {
    let mounts = std::fs::read_to_string("/proc/self/mountinfo")?;
    let binary = std::env::current_exe()?;
    for target in foreign_mounts(&mounts, &[lab, &binary]).iter().rev() {
        // Fails if the machine has already unmounted it.
        let _ = umount2(target, MntFlags::MNT_DETACH);
    }
    Ok(())
}

/// Returns the mount points of other processes from text in proc_pid_mountinfo(5) format. Omits mounts that contain a
/// `needed` path.
fn foreign_mounts(mounts: &str, needed: &[&Path]) -> Vec<PathBuf> {
    let is_foreign = |line: &&str| {
        let target = line.split(' ').nth(4).unwrap_or_default();
        let source = line.split(" - ").nth(1).and_then(|rest| rest.split(' ').nth(1)).unwrap_or_default();
        let elsewhere =
            FOREIGN_MOUNT_PREFIXES.iter().any(|dir| target.starts_with(dir)) || source.starts_with("/dev/loop");
        elsewhere && !needed.iter().any(|path| path.starts_with(target))
    };
    let lines = mounts.lines().filter(is_foreign);
    lines.filter_map(|line| line.split(' ').nth(4)).map(PathBuf::from).collect()
}

fn mount_cgroups(hierarchies: &[Hierarchy]) -> anyhow::Result<()> {
    if hierarchies.iter().any(|hierarchy| hierarchy.mount != Path::new("/sys/fs/cgroup")) {
        mount_fs("cgroup", Path::new("/sys/fs/cgroup"), "tmpfs", "mode=755")?;
    }
    for hierarchy in hierarchies {
        create_dir(&hierarchy.mount)?;
        match &hierarchy.kind {
            Kind::V1(controllers) => {
                mount_fs("cgroup", &hierarchy.mount, "cgroup", controllers)?;
                link_controllers(&hierarchy.mount, controllers)?;
            }
            Kind::V2 => mount_fs("cgroup2", &hierarchy.mount, "cgroup2", "")?,
        }
    }
    Ok(())
}

/// Creates a symlink for each controller of a co-mounted hierarchy (`cpu,cpuacct`), because tools look up each
/// controller by its own name.
fn link_controllers(mount: &Path, controllers: &str) -> anyhow::Result<()> {
    let (Some(dir), Some(name)) = (mount.parent(), mount.file_name()) else { return Ok(()) };
    for controller in
        controllers.split(',').filter(|name| controllers.contains(',') && !name.contains(['=']) && *name != "none")
    {
        let link = dir.join(controller);
        if !link.exists() {
            std::os::unix::fs::symlink(name, &link).with_context(|| link.display().to_string())?;
        }
    }
    Ok(())
}

/// Overlays a directory of the machine with one on the host's disk: reads see the machine's files, and writes go to the
/// host's disk.
fn overlay(dir: &HostDir, name: &str, target: &str) -> anyhow::Result<()> {
    let (upper, work) = (dir.disk(name), dir.disk(&format!("{name}.work")));
    let options = format!("lowerdir={target},upperdir={},workdir={}", upper.display(), work.display());
    mount_fs("overlay", Path::new(target), "overlay", &options)
}

fn mount_disks(spec: &HostSpec, dir: &HostDir) -> anyhow::Result<()> {
    let disk = PathBuf::from(DATA_DISK);
    let data = match spec.data_disk {
        DataDisk::Folder => dir.disk("jaco"),
        DataDisk::Ext4 { .. } | DataDisk::WithEngine { .. } => {
            let (image, target) = (dir.image().display().to_string(), disk.display().to_string());
            call("mount", &["-t", "ext4", "-o", "loop", &image, &target])?;
            disk.join("jaco")
        }
        DataDisk::Tmpfs { mib } => {
            mount_fs("tmpfs", &disk, "tmpfs", &format!("mode=755,size={mib}m"))?;
            disk.join("jaco")
        }
    };
    create_dir(&data)?;
    bind(&data, "/var/lib/jaco")?;
    let is_shared = matches!(spec.data_disk, DataDisk::WithEngine { .. });
    let engine = if is_shared { disk.join("docker") } else { dir.disk("docker") };
    create_dir(&engine)?;
    bind(&engine, "/var/lib/docker")?;
    bind(&dir.disk("etc-jaco"), "/etc/jaco")?;
    bind(&dir.disk("etc-docker"), "/etc/docker")
}

/// Writes the host-specific files in `/etc`.
fn write_etc(spec: &HostSpec) -> anyhow::Result<()> {
    let mut hosts = "127.0.0.1 localhost\n".to_owned();
    for number in 1..=spec.hosts {
        hosts += &format!("{} {}\n", host_address(spec.subnet, number), host_name(number));
    }
    let files = [
        ("hosts", hosts),
        ("hostname", format!("{}\n", spec.name())),
        // Nothing listens there, so DNS lookups fail immediately. Docker would replace an address in 127.0.0.0/8 with a
        // public resolver.
        ("resolv.conf", format!("nameserver {}\n", switch_address(spec.subnet))),
        ("machine-id", format!("{:032x}\n", spec.number)),
    ];
    let read = |name: &str| std::fs::read_to_string(Path::new("/etc").join(name)).with_context(|| name.to_owned());
    let (mut passwd, mut group) = (read("passwd")?, read("group")?);
    add_users(&mut passwd, &mut group);
    let users = [("passwd", passwd), ("group", group)];
    for (name, text) in files.into_iter().chain(users) {
        let path = Path::new("/etc").join(name);
        // The file may be a symlink into the machine's /run.
        let _ = std::fs::remove_file(&path);
        std::fs::write(&path, text).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn start_engine(spec: &HostSpec, dir: &HostDir) -> anyhow::Result<()> {
    let path = dir.log("dockerd.log");
    let log = File::options().create(true).append(true).open(&path).with_context(|| path.display().to_string())?;
    // `reap` collects this process along with all others.
    Command::new("env")
        .args(engine_arguments(spec))
        .env_remove("DOCKER_HOST")
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .process_group(0)
        .spawn()
        .context("cannot start dockerd")?;
    Ok(())
}

/// Returns the `env` arguments that start a host's Docker daemon. All other settings keep their defaults.
pub(crate) fn engine_arguments(spec: &HostSpec) -> Vec<String> {
    let path = format!("PATH={ENGINE_BIN_LINK}:{}", std::env::var("PATH").unwrap_or_default());
    let mut arguments = vec![
        path,
        // Docker and its helpers are written in Go. Less frequent garbage collection leaves more CPU for the other
        // labs.
        "GOGC=400".to_owned(),
        "dockerd".to_owned(),
        "--log-level=warn".to_owned(),
        format!("--insecure-registry=10.99.{}.0/24", spec.subnet),
    ];
    arguments.extend(spec.docker_args.iter().cloned());
    arguments
}

/// Reaps children forever. All children have been started by now, so none of them inherits the blocked signal.
fn reap() -> anyhow::Result<()> {
    let mut set = SigSet::empty();
    set.add(Signal::SIGCHLD);
    set.thread_block().context("blocking SIGCHLD")?;
    loop {
        while matches!(waitpid(Pid::from_raw(-1), Some(WaitPidFlag::WNOHANG)), Ok(status) if status != WaitStatus::StillAlive)
        {
        }
        set.wait().context("waiting for SIGCHLD")?;
    }
}

pub(super) fn mount_fs(source: &str, target: &Path, kind: &str, options: &str) -> anyhow::Result<()> {
    mount(Some(source), target, Some(kind), MsFlags::empty(), Some(options))
        .with_context(|| format!("mounting {kind} ({options}) on {}", target.display()))
}

pub(super) fn bind(source: &Path, target: &str) -> anyhow::Result<()> {
    create_dir(Path::new(target))?;
    let nothing: Option<&str> = None;
    mount(Some(source), target, nothing, MsFlags::MS_BIND, nothing)
        .with_context(|| format!("binding {} to {target}", source.display()))
}

fn create_dir(path: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(path).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests;
