//! Makes systemd start the daemon at boot.

use std::io;
use std::time::Duration;

use tokio::process::Command;

use crate::text::one_line;

/// The daemon's unit.
const UNIT: &str = "jaco.service";

/// How long `systemctl` may take. If it hangs, the command goes on without it: the node belongs to its cluster already.
const LIMIT: Duration = Duration::from_secs(30);

/// The result of enabling the unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enabled {
    /// Whether systemd starts the daemon at boot from now on.
    pub enabled: bool,
    /// The result as a sentence for the user.
    pub text: String,
}

impl Enabled {
    /// The result with `--no-systemd-enable`.
    pub fn not_wanted() -> Self {
        Enabled { enabled: false, text: format!("{UNIT} was left as it is (--no-systemd-enable).") }
    }
}

/// Enables the unit without starting it. A failure is only part of the result: the node belongs to its cluster already.
pub async fn enable() -> Enabled {
    let mut command = Command::new("systemctl");
    command.args(["enable", UNIT]).kill_on_drop(true);
    let not_enabled = |text: String| Enabled { enabled: false, text };
    let by_hand = format!("start jacod at boot yourself, or run: systemctl enable {UNIT}");
    match tokio::time::timeout(LIMIT, command.output()).await {
        Ok(Ok(output)) if output.status.success() => {
            Enabled { enabled: true, text: format!("{UNIT} is enabled: systemd starts jacod at boot.") }
        }
        Ok(Ok(output)) => {
            let reason = one_line(String::from_utf8_lossy(&output.stderr).trim());
            not_enabled(format!("{UNIT} could not be enabled ({reason}); {by_hand}"))
        }
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => {
            not_enabled("This machine has no systemctl: start jacod at boot by its own means.".to_owned())
        }
        Ok(Err(error)) => not_enabled(format!("{UNIT} could not be enabled ({error}); {by_hand}")),
        Err(_) => not_enabled(format!("{UNIT} could not be enabled (systemctl does not answer); {by_hand}")),
    }
}
