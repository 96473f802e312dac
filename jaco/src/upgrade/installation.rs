//! Replaces the installed programs and units, and brings the previous ones back.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use jaco_archive::at_path;
use jaco_types::{ErrorCode, UserError};
use tokio::process::Command;

use crate::programs::output;

/// The directory of the programs in the tarball's units.
const TARBALL_BIN: &str = "/usr/local/bin/";
const QUESTION_LIMIT: Duration = Duration::from_secs(20);
const INSTALL_LIMIT: Duration = Duration::from_secs(240);

/// The programs of this node, locked against other upgrades.
pub(super) struct Installation {
    bin: PathBuf,
    units: PathBuf,
    _lock: File,
}

/// New files beside their places, under the ending `.new`. Those that have not been renamed are removed when this is dropped.
#[derive(Default)]
struct Staged(Vec<PathBuf>);

impl Installation {
    pub(super) fn lock(directory: Option<&Path>) -> Result<Self, UserError> {
        let bin = directory.map_or_else(|| crate::command::restore::program().with_file_name(""), Path::to_owned);
        let bin = bin.canonicalize().ok().filter(|bin| bin.join("jacod").is_file()).ok_or_else(|| {
            UserError::new(
                ErrorCode::Usage,
                "jacod is not installed there; --prefix names the directory of the programs",
            )
        })?;
        if !rustix::process::geteuid().is_root() {
            return Err(UserError::new(ErrorCode::PermissionDenied, "an upgrade needs root; run it with sudo"));
        }
        // Only root can open this file. Every user could lock the directory itself.
        let lock =
            File::options().mode(0o600).append(true).create(true).open("/run/jaco-upgrade.lock").map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => UserError::new(ErrorCode::Conflict, "another program is upgrading this node"),
            TryLockError::Error(error) => failed(error),
        })?;
        // systemd looks for units only below these two.
        let library = if bin == Path::new("/usr/bin") { "/usr/lib" } else { "/usr/local/lib" };
        Ok(Installation { bin, units: Path::new(library).join("systemd/system"), _lock: lock })
    }

    pub(super) async fn version(&self) -> Result<String, UserError> {
        let program = self.bin.join("jacod");
        let version = output(Command::new(&program).arg("--version"), QUESTION_LIMIT).await;
        version.map_err(|error| {
            UserError::new(ErrorCode::UpgradeFailed, format!("{} does not run: {error}", program.display()))
        })
    }

    pub(super) async fn package_manager(&self) -> Option<PackageManager> {
        for (manager, program, flag) in
            [(PackageManager::Dpkg, "dpkg-query", "-S"), (PackageManager::Rpm, "rpm", "-qf")]
        {
            if output(Command::new(program).arg(flag).arg(self.bin.join("jacod")), QUESTION_LIMIT).await.is_ok() {
                return Some(manager);
            }
        }
        None
    }

    /// Replaces programs and units by those of a tarball. The present ones become the `.prev` files, with `keeps_previous` or if there are none.
    pub(super) async fn replace(&self, tarball: &[u8], version: &str, keeps_previous: bool) -> Result<(), UserError> {
        let mut staged = self.stage(tarball).map_err(failed)?;
        let new = self.bin.join("jacod.new");
        let unfit =
            |error| failed(format!("{version} does not run on this node, or refuses its configuration: {error}"));
        output(Command::new(&new).arg("config"), QUESTION_LIMIT).await.map_err(unfit)?;
        if keeps_previous || !self.bin.join("jacod.prev").exists() {
            staged.0.iter().try_for_each(|path| keep_previous(path)).map_err(failed)?;
        }
        // The daemon goes last: its version tells a later upgrade whether this one got to its end.
        staged.0.sort_by_key(|path| path.ends_with("jacod"));
        staged.put_in_place().map_err(|error| {
            let state =
                self.go_back().map_or_else(|error| error.to_string(), |()| "the previous files are back".to_owned());
            UserError::new(ErrorCode::UpgradeFailed, format!("{error}; {state}"))
        })
    }

    fn stage(&self, tarball: &[u8]) -> io::Result<Staged> {
        let mut staged = Staged::default();
        for_each_file(tarball, |path, content| {
            if let Ok(name) = path.strip_prefix("bin") {
                return staged.add(self.bin.join(name), 0o755, content);
            }
            let Ok(name) = path.strip_prefix("lib/systemd/system") else { return Ok(()) };
            let unit = io::read_to_string(content)?.replace(TARBALL_BIN, &format!("{}/", self.bin.display()));
            staged.add(self.units.join(name), 0o644, &mut unit.as_bytes())
        })?;
        Ok(staged)
    }

    /// Replaces man pages and completions. They have no `.prev`, so this comes after the trial.
    pub(super) fn replace_documents(&self, tarball: &[u8]) -> io::Result<()> {
        let mut staged = Staged::default();
        for_each_file(tarball, |path, content| match path.starts_with("share") {
            true => staged.add(self.bin.with_file_name("").join(path), 0o644, content),
            false => Ok(()),
        })?;
        staged.put_in_place()
    }

    pub(super) fn go_back(&self) -> io::Result<()> {
        let units = fs::read_dir(&self.units)?.flatten().map(|entry| entry.path());
        let is_ours = |path: &PathBuf| {
            path.extension() == Some(OsStr::new("prev"))
                && path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"jaco"))
        };
        let programs = ["jacod.prev", "jaco.prev"].map(|name| self.bin.join(name));
        for previous in programs.into_iter().chain(units.filter(is_ours)) {
            // The `.prev` file stays, because the scripts of a package know an upgrade by it.
            let (path, link) = (previous.with_extension(""), previous.with_extension("back"));
            fs::remove_file(&link).ok();
            fs::hard_link(&previous, &link).map_err(at_path(&previous))?;
            rename(&link, &path)?;
            // A rename between two links of one file leaves both.
            fs::remove_file(&link).ok();
        }
        Ok(())
    }
}

impl Staged {
    fn add(&mut self, path: PathBuf, mode: u32, content: &mut dyn Read) -> io::Result<()> {
        let new = path.with_added_extension("new");
        self.0.push(path);
        let mut write = || {
            fs::DirBuilder::new().recursive(true).mode(0o755).create(new.with_file_name(""))?;
            let mut file = File::create(&new)?;
            io::copy(content, &mut file)?;
            file.set_permissions(Permissions::from_mode(mode))?;
            file.sync_all()
        };
        write().map_err(at_path(&new))
    }

    fn put_in_place(self) -> io::Result<()> {
        self.0.iter().try_for_each(|path| rename(&path.with_added_extension("new"), path))
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        for path in &self.0 {
            fs::remove_file(path.with_added_extension("new")).ok();
        }
    }
}

fn failed(reason: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::UpgradeFailed, format!("{reason}; nothing was changed"))
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).and_then(|()| File::open(to.with_file_name(""))?.sync_all()).map_err(at_path(from))
}

fn keep_previous(path: &Path) -> io::Result<()> {
    let previous = path.with_added_extension("prev");
    fs::remove_file(&previous).ok();
    if path.exists() { fs::hard_link(path, &previous).map_err(at_path(&previous)) } else { Ok(()) }
}

/// Visits the regular files of a tarball, each with its path below the top folder.
fn for_each_file(tarball: &[u8], mut visit: impl FnMut(&Path, &mut dyn Read) -> io::Result<()>) -> io::Result<()> {
    for entry in tar::Archive::new(flate2::bufread::GzDecoder::new(tarball)).entries()? {
        let mut entry = entry?;
        let path: PathBuf = entry.path()?.components().skip(1).collect();
        if entry.header().entry_type().is_file() && path.components().all(|part| matches!(part, Component::Normal(_))) {
            visit(&path, &mut entry)?;
        }
    }
    Ok(())
}

/// The owner of the installed programs.
#[derive(Debug, Clone, Copy)]
pub(super) enum PackageManager {
    Dpkg,
    Rpm,
}

impl PackageManager {
    pub(super) fn refusal(self) -> UserError {
        let text = "these programs belong to a package; upgrade it with the release's install.sh or with \
                    `jaco cluster upgrade`, or pass --force to replace its files";
        UserError::new(ErrorCode::Conflict, text).with("package_manager", format!("{self:?}").to_lowercase())
    }

    /// The name of the package for this machine.
    pub(super) fn package(self, version: &str) -> String {
        match (self, std::env::consts::ARCH) {
            (PackageManager::Dpkg, "aarch64") => format!("jaco_{version}_arm64.deb"),
            (PackageManager::Dpkg, _) => format!("jaco_{version}_amd64.deb"),
            (PackageManager::Rpm, arch) => format!("jaco-{version}-1.{arch}.rpm"),
        }
    }

    /// Installs a package. Its scripts keep the `.prev` files, and leave the restart to the caller.
    pub(super) async fn install(self, name: &str, package: &[u8]) -> Result<(), UserError> {
        let mut file = tempfile::Builder::new().suffix(name).tempfile_in("/var/tmp").map_err(failed)?;
        file.write_all(package).map_err(failed)?;
        let (program, flags) = match self {
            PackageManager::Dpkg => (
                "apt-get",
                "install -qq --reinstall --no-remove --allow-downgrades -oDPkg::Lock::Timeout=60 -oDpkg::Use-Pty=0 \
                 -oDpkg::Options::=--force-confold -oAPT::Sandbox::User=root",
            ),
            PackageManager::Rpm => ("rpm", "--upgrade --oldpackage --replacepkgs"),
        };
        let mut command = Command::new(program);
        command
            .args(flags.split(' '))
            .arg(file.path())
            .env("JACO_CALLER_RESTARTS", "1")
            .env("DEBIAN_FRONTEND", "noninteractive");
        let installed = output(&mut command, INSTALL_LIMIT).await;
        installed.map(drop).map_err(|error| {
            UserError::new(
                ErrorCode::UpgradeFailed,
                format!("{program} could not install {name}: {error}; jacod was not restarted"),
            )
        })
    }
}
