//! Checks that the parts that a package installs alongside `jaco` exist, without side effects. `cargo install` installs
//! only the binaries.

use super::facts::Installation;
use super::report::{Check, Severity};

const INSTALL: &str = "install JACO's package, or run `make install` in a clone of its repository";

/// Returns the checks for the daemon binary and its systemd service.
pub fn checks(installation: &Installation) -> [Check; 2] {
    [daemon(installation), service(installation)]
}

fn check(name: &str, result: Severity, details: &str, fix: Option<&str>) -> Check {
    Check { name: name.to_owned(), result, details: details.to_owned(), fix: fix.map(str::to_owned) }
}

fn daemon(installation: &Installation) -> Check {
    if installation.has_daemon {
        return check("jacod", Severity::Ok, "jacod is there", None);
    }
    // Only a warning, because a host may be checked before the daemon is installed.
    check("jacod", Severity::Warning, "jacod is neither beside jaco nor in PATH", Some(INSTALL))
}

fn service(installation: &Installation) -> Check {
    let name = "service";
    if !installation.has_systemd {
        let fix = "run jacod as root, and have your service manager start it at boot and after a crash";
        return check(name, Severity::Warning, "systemd does not run here", Some(fix));
    }
    let mut lacking = installation.missing_units.clone();
    if !installation.has_user {
        lacking.push("the user jaco");
    }
    if lacking.is_empty() && installation.is_member && !installation.is_enabled {
        let details = "this node of a cluster does not start at boot";
        return check(name, Severity::Warning, details, Some("systemctl enable jaco"));
    }
    if lacking.is_empty() {
        return check(name, Severity::Ok, "the units and the user jaco are there", None);
    }
    let fix = format!(
        "this machine lacks {}; {INSTALL}. Until then, run jacod as root: it does not start at boot or after a crash, \
         and `jaco cluster upgrade` cannot replace it",
        lacking.join(", ")
    );
    check(name, Severity::Warning, "JACO is not installed as a service of systemd", Some(&fix))
}
