//! Runs the daemon on a host as its systemd unit does, with the same user, privileges and view of the file system.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::Path;

use anyhow::Context;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, User};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::enter::{join_host, run};
use super::init::{bind, mount_fs};
use crate::unit::Unit;

/// Mounts that stay writable when the rest of the file system is read-only.
const DEVICES: [&str; 3] = ["/dev", "/proc", "/sys"];

/// Runs a binary on the host with this directory, in place of the unit's binary. Returns its exit code as a shell
/// would.
///
/// # Errors
/// Fails if the host is not running, or the binary cannot be started.
pub fn serve(dir: &Path, command: &[OsString]) -> anyhow::Result<u8> {
    let unit = Unit::jacod()?;
    let path = join_host(dir, true)?;
    let user = User::from_name(&unit.user)
        .context("cannot read the user database")?
        .with_context(|| format!("there is no user {}", unit.user))?;
    let (program, arguments) = command.split_first().context("no command")?;
    install(Path::new(program), Path::new(&unit.binary))?;
    sandbox(&unit, (user.uid, user.gid))?;
    std::env::set_current_dir("/").context("/")?;
    rustix::process::umask(rustix::fs::Mode::from_bits_truncate(unit.umask));
    // The unit's limit may be higher than this machine allows.
    let files = getrlimit(Resource::Nofile).maximum.map_or(unit.files, |max| max.min(unit.files));
    for (resource, limit) in [(Resource::Nofile, files), (Resource::Core, 0)] {
        setrlimit(resource, Rlimit { current: Some(limit), maximum: Some(limit) })
            .context("cannot set a resource limit of the unit")?;
    }
    let capabilities: String = unit.capabilities.iter().map(|name| format!(",+{name}")).collect();
    let mut words: Vec<OsString> = vec![
        "setpriv".into(),
        format!("--reuid={}", unit.user).into(),
        format!("--regid={}", unit.user).into(),
        "--init-groups".into(),
        "--no-new-privs".into(),
    ];
    words.extend(["inh-caps", "ambient-caps", "bounding-set"].map(|set| format!("--{set}=-all{capabilities}").into()));
    if let Ok(script) = std::env::var("JACO_LAB_BEFORE_EXEC") {
        words.extend(["bash", "-ec", &format!("{script}\nexec \"$@\""), "bash"].map(OsString::from));
    }
    if let Ok(library) = std::env::var("JACO_LAB_PRELOAD") {
        words.extend(["env".into(), format!("LD_PRELOAD={library}").into()]);
    }
    words.push(unit.binary.into());
    words.extend(arguments.iter().cloned());
    // A host with the newest Docker daemon builds with the newest `docker` CLI.
    run(&words, true, &OsString::from_iter([super::ENGINE_BIN_LINK.as_ref(), ":".as_ref(), path.as_os_str()]))
}

/// Mounts the binary under test at the installed path. The mount is visible to the whole host, because Docker mounts
/// the binary into the daemon's helper containers.
fn install(program: &Path, installed: &Path) -> anyhow::Result<()> {
    const LAYER: &str = "/run/lab-programs";
    let (dir, name) = installed.parent().zip(installed.file_name()).context("the binary has no parent directory")?;
    if installed.exists() {
        // An earlier start may have mounted a different binary here.
        umount2(installed, MntFlags::MNT_DETACH).ok();
    } else {
        std::fs::create_dir_all(LAYER).and_then(|()| File::create(Path::new(LAYER).join(name))).context(LAYER)?;
        mount_fs("overlay", dir, "overlay", &format!("lowerdir={LAYER}:{}", dir.display()))?;
    }
    let nothing: Option<&str> = None;
    mount(Some(program), installed, nothing, MsFlags::MS_BIND, nothing).with_context(|| program.display().to_string())
}

/// Emulates ProtectSystem=strict, ProtectHome=, PrivateTmp=, StateDirectory= and RuntimeDirectory=.
fn sandbox(unit: &Unit, owner: (Uid, Gid)) -> anyhow::Result<()> {
    unshare(CloneFlags::CLONE_NEWNS).context("cannot create a mount namespace")?;
    let nothing: Option<&str> = None;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_SLAVE, nothing).context("/")?;
    for (directory, mode) in &unit.directories {
        bind(Path::new(directory), directory)?;
        set_owner(Path::new(directory), *mode, owner)?;
    }
    for hidden in ["/home", "/root"] {
        mount_fs("tmpfs", Path::new(hidden), "tmpfs", "mode=000")?;
    }
    remount_read_only(unit)?;
    for own in ["/tmp", "/var/tmp", "/dev/shm"] {
        mount_fs("tmpfs", Path::new(own), "tmpfs", "mode=1777")?;
    }
    Ok(())
}

/// Makes the service user the owner of a directory. Like systemd, changes the contents only if the directory itself has
/// a different owner.
fn set_owner(directory: &Path, mode: u32, (user, group): (Uid, Gid)) -> anyhow::Result<()> {
    let metadata = std::fs::metadata(directory).with_context(|| directory.display().to_string())?;
    if (metadata.uid(), metadata.gid()) != (user.as_raw(), group.as_raw()) {
        chown_recursive(directory, (user.as_raw(), group.as_raw())).with_context(|| directory.display().to_string())?;
    }
    std::fs::set_permissions(directory, Permissions::from_mode(mode)).with_context(|| directory.display().to_string())
}

fn chown_recursive(path: &Path, owner: (u32, u32)) -> std::io::Result<()> {
    if std::fs::symlink_metadata(path)?.is_dir() {
        for entry in std::fs::read_dir(path)? {
            chown_recursive(&entry?.path(), owner)?;
        }
    }
    lchown(path, Some(owner.0), Some(owner.1))
}

/// Remounts everything read-only, except for device mounts and the unit's directories.
fn remount_read_only(unit: &Unit) -> anyhow::Result<()> {
    // Read the mounts of PID 1, which are the same except for those created here. This process has no entry in the
    // host's /proc.
    let mounts = std::fs::read_to_string("/proc/1/mountinfo").context("the host's mounts")?;
    let is_writable = |target: &str| {
        DEVICES.iter().any(|device| Path::new(target).starts_with(device))
            || unit.directories.iter().any(|(directory, _)| directory == target)
    };
    let targets = mounts.lines().filter_map(|line| line.split(' ').nth(4));
    for target in targets.filter(|target| !is_writable(target)) {
        let nothing: Option<&str> = None;
        let flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_RDONLY;
        match mount(nothing, target, nothing, flags, nothing) {
            // Another mount hides this one, so it is unreachable.
            Ok(()) | Err(nix::errno::Errno::ENOENT | nix::errno::Errno::EINVAL) => {}
            Err(error) => return Err(error).with_context(|| format!("{target} read-only")),
        }
    }
    Ok(())
}
