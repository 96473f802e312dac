//! Gives a daemon its own wall clock, using libfaketime.
//!
//! All hosts share the kernel's single wall clock. Monotonic clocks are not affected.

use std::process::Command;

use anyhow::Context;

use super::Host;
use crate::capabilities::{Capability, check, faketime};

/// The file on the host from which libfaketime reads the offset.
const OFFSET_FILE: &str = "/run/lab/clock";

impl Host {
    /// Sets the wall clock of a daemon that was started with [`crate::JacodOptions::with_own_clock`] this many seconds
    /// ahead of the machine's clock, or behind it if negative.
    ///
    /// # Errors
    /// Fails with "not available here" if libfaketime is missing. Check [`crate::Capabilities`] first.
    pub fn shift_clock(&self, seconds: i64) -> anyhow::Result<()> {
        faketime_library()?;
        let path = self.path(OFFSET_FILE)?;
        // Replace the file atomically, because the daemon must never read an empty file.
        let temp_path = path.with_extension("new");
        std::fs::write(&temp_path, format!("{seconds:+}\n")).context(OFFSET_FILE)?;
        std::fs::rename(&temp_path, &path).context(OFFSET_FILE)
    }

    pub(super) fn prepare_clock(&self, daemon: &mut Command, shift: i64) -> anyhow::Result<()> {
        let library = faketime_library()?;
        self.shift_clock(shift)?;
        // Only the daemon loads the library, because it leaves files named by PID in /dev/shm and fails if they already
        // exist.
        daemon
            .env("JACO_LAB_PRELOAD", library)
            .env("FAKETIME_TIMESTAMP_FILE", OFFSET_FILE)
            .env("FAKETIME_NO_CACHE", "1")
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("DONT_FAKE_MONOTONIC", "1");
        Ok(())
    }
}

fn faketime_library() -> anyhow::Result<std::path::PathBuf> {
    let reason = check(Capability::Faketime).err().unwrap_or_default();
    faketime().with_context(|| format!("a shifted clock is not available here: {reason}"))
}
