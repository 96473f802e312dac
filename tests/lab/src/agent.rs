//! Implements the lab's internal processes: keeper, launcher, init, enter and serve (see the crate documentation).
//!
//! Each process starts single-threaded, because namespace membership is per thread.

mod enter;
mod init;
mod keeper;
mod launch;
mod serve;

use std::io::Write;

use serde::{Deserialize, Serialize};

use crate::state::{LockError, Record};

pub(crate) use enter::UNSET_ENV_VARS;
pub use enter::{enter, enter_switch};
pub use init::init;
pub(crate) use init::{ENGINE_BIN_LINK, engine_arguments};
pub use keeper::keep;
pub(crate) use keeper::{Request, kill_host, lock_and_clean_up};
pub use launch::launch;
pub use serve::serve;

/// The result of starting a keeper or a host, sent as one line of JSON on standard output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum StartResult {
    /// The switch is ready.
    Switch(Box<Record>),
    /// The host is ready.
    Host,
    /// Another lab of this name is running.
    Taken(LockError),
    /// The start failed for the given reason.
    Failed(String),
}

/// Writes the result to standard output. A write error is ignored, because it means that the waiting process has
/// exited.
pub(crate) fn send_result(result: &StartResult) {
    if let Ok(mut text) = serde_json::to_vec(result) {
        text.push(b'\n');
        let mut stdout = std::io::stdout().lock();
        let _ = stdout.write_all(&text).and_then(|()| stdout.flush());
    }
}
