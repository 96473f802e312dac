//! Runs `systemctl`, and enables the daemon to start at boot.

use std::io;
use std::time::Duration;

pub use jaco_upgrade::UNIT;
use tokio::process::Command;

use crate::subprocess;

/// Timeout for `systemctl`.
const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of enabling the unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enabled {
    /// Whether systemd will start the daemon at boot.
    pub enabled: bool,
    /// The result as a sentence for the user.
    pub text: String,
}

impl Enabled {
    /// Returns the result for `--no-systemd-enable`.
    pub fn skipped() -> Self {
        Enabled { enabled: false, text: format!("{UNIT} was not changed (--no-systemd-enable).") }
    }
}

/// Enables the unit without starting it. A failure is only reported in the result, because the node already belongs to
/// its cluster.
pub async fn enable() -> Enabled {
    let hint = "jacod will not start at boot; run `jaco doctor` to see what is missing";
    let text = match systemctl(&["enable", UNIT]).await {
        Ok(_) => return Enabled { enabled: true, text: format!("{UNIT} is enabled: systemd starts jacod at boot.") },
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            "systemctl was not found; configure this host's init system to start jacod at boot.".to_owned()
        }
        Err(error) => format!("{UNIT} could not be enabled ({error}); {hint}"),
    };
    Enabled { enabled: false, text }
}

/// Runs `systemctl` and returns its output if it succeeds.
pub async fn systemctl(arguments: &[&str]) -> io::Result<String> {
    systemctl_within(arguments, SYSTEMCTL_TIMEOUT).await
}

/// Like [`systemctl`], for a call that waits for a unit and therefore needs its own timeout.
pub async fn systemctl_within(arguments: &[&str], limit: Duration) -> io::Result<String> {
    subprocess::output(Command::new("systemctl").args(arguments), limit).await
}

/// Returns a unit property, or an empty string on a host without systemd.
pub async fn property(unit: &str, name: &str) -> String {
    systemctl(&["show", "--value", "--property", name, unit]).await.unwrap_or_default()
}
