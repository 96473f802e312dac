//! Finds the package manager that owns the binaries, and uses it to install a release's package.

use std::io::Write;
use std::process::Command;
use std::time::Duration;

use crate::error::InstallationError;
use crate::layout::Layout;
use crate::machine::CommandRunner;
use crate::release::VerifiedFile;

const QUERY_TIMEOUT: Duration = Duration::from_secs(20);
const INSTALL_TIMEOUT: Duration = Duration::from_secs(240);

/// The package manager that owns the installed binaries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PackageManager {
    Dpkg,
    Rpm,
}

impl PackageManager {
    /// Returns `None` if the binaries were installed from a tarball or from source.
    pub(crate) async fn owner(layout: &Layout, runner: &impl CommandRunner) -> Option<PackageManager> {
        for manager in [PackageManager::Dpkg, PackageManager::Rpm] {
            let (program, flag) = match manager {
                PackageManager::Dpkg => ("dpkg-query", "-S"),
                PackageManager::Rpm => ("rpm", "-qf"),
            };
            let mut owns_daemon = Command::new(program);
            owns_daemon.arg(flag).arg(layout.daemon());
            if runner.output(owns_daemon, QUERY_TIMEOUT).await.is_ok() {
                return Some(manager);
            }
        }
        None
    }

    /// Returns the name used in error details.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            PackageManager::Dpkg => "dpkg",
            PackageManager::Rpm => "rpm",
        }
    }

    /// Returns the package file name for this host's architecture.
    pub(crate) fn package(self, version: &str) -> String {
        match (self, std::env::consts::ARCH) {
            (PackageManager::Dpkg, "aarch64") => format!("jaco_{version}_arm64.deb"),
            (PackageManager::Dpkg, _) => format!("jaco_{version}_amd64.deb"),
            (PackageManager::Rpm, arch) => format!("jaco-{version}-1.{arch}.rpm"),
        }
    }

    /// Installs a package. Its scripts keep the `.prev` files, and leave the restart to the caller.
    pub(crate) async fn install(
        self,
        package: &VerifiedFile,
        layout: &Layout,
        runner: &impl CommandRunner,
    ) -> Result<(), InstallationError> {
        let file = tempfile::Builder::new().suffix(package.name()).tempfile_in(&layout.temp_dir);
        let mut file = file.map_err(InstallationError::Preparation)?;
        file.write_all(package.content()).map_err(InstallationError::Preparation)?;
        let (program, flags) = match self {
            PackageManager::Dpkg => (
                "apt-get",
                "install -qq --reinstall --no-remove --allow-downgrades -oDPkg::Lock::Timeout=60 -oDpkg::Use-Pty=0 \
                 -oDpkg::Options::=--force-confold -oAPT::Sandbox::User=root",
            ),
            PackageManager::Rpm => ("rpm", "--upgrade --oldpackage --replacepkgs"),
        };
        let mut command = Command::new(program);
        command.args(flags.split(' ')).arg(file.path()).env("DEBIAN_FRONTEND", "noninteractive");
        let result = runner.run_package_manager(command, INSTALL_TIMEOUT).await;
        result.map_err(|cause| InstallationError::PackageManager { program, package: package.name().to_owned(), cause })
    }
}
