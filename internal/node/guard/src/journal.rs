//! Writes the messages of `jacod guard` to the systemd journal.

use std::io::Write as _;

/// Writes a line to standard error, which goes to the journal. Failures are ignored because there is nowhere to report
/// them.
pub(crate) fn log(text: &str) {
    let _best_effort = writeln!(std::io::stderr(), "jaco-guard: {text}");
}
