//! Gives one daemon a wall clock of its own, with libfaketime.
//!
//! The kernel has only one wall clock for all hosts. Monotonic clocks are not changed.

use std::process::Command;

use anyhow::Context;

use super::Host;
use crate::capabilities::{Capability, check, faketime};

/// The file in the host from which libfaketime reads the shift.
const FILE: &str = "/run/lab/clock";

impl Host {
    /// Sets the wall clock of a daemon that was started with [`crate::JacodOptions::with_own_clock`] this many seconds
    /// ahead of the machine's, or behind it when negative.
    ///
    /// # Errors
    /// "not available here" where libfaketime is missing: ask [`crate::Capabilities`] first.
    pub fn shift_clock(&self, seconds: i64) -> anyhow::Result<()> {
        available()?;
        let path = self.path(FILE)?;
        // Renamed into place, as the daemon must never see an empty file.
        let fresh = path.with_extension("new");
        std::fs::write(&fresh, format!("{seconds:+}\n")).context(FILE)?;
        std::fs::rename(&fresh, &path).context(FILE)
    }

    pub(super) fn prepare_clock(&self, daemon: &mut Command, shift: i64) -> anyhow::Result<()> {
        let library = available()?;
        self.shift_clock(shift)?;
        // Only the daemon loads it. It leaves files named by process id in /dev/shm, and fails on those that exist already.
        daemon
            .env("JACO_LAB_PRELOAD", library)
            .env("FAKETIME_TIMESTAMP_FILE", FILE)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("DONT_FAKE_MONOTONIC", "1");
        Ok(())
    }
}

fn available() -> anyhow::Result<std::path::PathBuf> {
    let reason = check(Capability::Faketime).err().unwrap_or_default();
    faketime().with_context(|| format!("a shifted clock is not available here: {reason}"))
}
