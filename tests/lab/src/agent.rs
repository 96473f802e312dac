//! Implements the processes that a lab consists of: keeper, launcher, init, enter and serve (see the crate's page).
//!
//! Each of them begins with one thread, as namespaces belong to threads.

mod enter;
mod init;
mod keeper;
mod launch;
mod serve;

use std::io::Write;

use serde::{Deserialize, Serialize};

use crate::state::{LockError, Record};

pub(crate) use enter::FOREIGN;
pub use enter::{enter, enter_switch};
pub use init::init;
pub(crate) use init::{OWN_ENGINE, engine_arguments};
pub use keeper::keep;
pub(crate) use keeper::{Request, end_host, sweep};
pub use launch::launch;
pub use serve::serve;

/// The result of starting a keeper or a host, sent as one line of JSON on standard output.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The switch is ready.
    Switch(Box<Record>),
    /// The host is ready.
    Host,
    /// Another lab of this name is running.
    Taken(LockError),
    /// The start failed, for this reason.
    Failed(String),
}

/// Sends the answer. An error is ignored: then the process that waited for the answer has ended.
pub(crate) fn answer(answer: &Answer) {
    if let Ok(mut text) = serde_json::to_vec(answer) {
        text.push(b'\n');
        let mut stdout = std::io::stdout().lock();
        let _ = stdout.write_all(&text).and_then(|()| stdout.flush());
    }
}
