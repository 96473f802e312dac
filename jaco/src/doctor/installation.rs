//! Checks that the daemon binary, the systemd units and the `jaco` user exist, without side effects. A package installs
//! all of them, but `cargo install` installs only the binaries.

use super::facts::Installation;
use super::report::{Check, Severity};

const INSTALL: &str = "install the JACO package, or run `make install` in a clone of the repository";

/// Returns the checks for the daemon binary and its systemd service.
pub fn checks(installation: &Installation) -> [Check; 2] {
    [daemon(installation), service(installation)]
}

fn check(name: &str, result: Severity, details: &str, fix: Option<&str>) -> Check {
    Check { name: name.to_owned(), result, details: details.to_owned(), fix: fix.map(str::to_owned) }
}

fn daemon(installation: &Installation) -> Check {
    if installation.has_daemon {
        return check("jacod", Severity::Ok, "jacod is installed", None);
    }
    // Only a warning, because a host may be checked before the daemon is installed.
    check("jacod", Severity::Warning, "jacod not found next to jaco or in PATH", Some(INSTALL))
}

fn service(installation: &Installation) -> Check {
    let name = "service";
    if !installation.has_systemd {
        let fix = "run jacod as root, and configure your service manager to start it at boot and after a crash";
        return check(name, Severity::Warning, "this host does not run systemd", Some(fix));
    }
    let mut missing = installation.missing_units.clone();
    if !installation.has_user {
        missing.push("the jaco user");
    }
    if missing.is_empty() && installation.is_member && !installation.is_enabled {
        let details = "this host is a cluster node, but jacod does not start at boot";
        return check(name, Severity::Warning, details, Some("systemctl enable jaco"));
    }
    if missing.is_empty() {
        return check(name, Severity::Ok, "the systemd units and the jaco user exist", None);
    }
    let fix = format!(
        "this host lacks {}; {INSTALL}. Until then, run jacod as root; it will not start at boot or after a crash, \
         and `jaco cluster upgrade` cannot upgrade it",
        missing.join(", ")
    );
    check(name, Severity::Warning, "JACO is not installed as a systemd service", Some(&fix))
}
