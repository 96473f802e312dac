//! Runs `jacod freezer`, which pauses containers for a backup, in its own container, and speaks the protocol that
//! `jaco_guard::freeze` describes.

use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use futures_util::stream::BoxStream;
use jaco_types::UserError;
use tokio::io::AsyncWriteExt;

use super::Files;
use super::layout::bind;
use crate::engine::{EngineError, ExecInput, OutputStream};

const SOCKET: &str = "/engine.sock";

/// A status line from the freezer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FreezerStatus {
    Frozen,
    Thawed,
    TimedOut,
    Failed(String),
}

/// A running freezer. Dropping it ends the freeze.
pub(crate) struct Freezer {
    input: ExecInput,
    output: BoxStream<'static, Result<(OutputStream, Bytes), EngineError>>,
    unread: Vec<u8>,
}

impl Files {
    /// Starts a freezer, which waits for its command.
    pub(crate) async fn start_freezer(&self) -> Result<Freezer, UserError> {
        let socket = bind(&self.options.engine_socket, SOCKET, false);
        let mut body = self.helper_container(&["freezer", SOCKET], vec![socket], Vec::new());
        // The freezer must be able to kill an OCI runtime process that was caught in a pause, or Docker cannot unpause
        // the container.
        body.host.namespaces.pid_mode = Some("host".to_owned());
        body.host.namespaces.userns_mode = Some("host".to_owned());
        body.host.privileges.security_opt.push("apparmor=unconfined".to_owned());
        let container = self.create_from(body).await?;
        let attached = self.engine.attach(&container, false).await?;
        self.engine.start(&container).await?;
        Ok(Freezer { input: attached.input, output: attached.output, unread: Vec::new() })
    }
}

impl Freezer {
    pub(crate) async fn freeze(&mut self, containers: &[String], limit: Duration) {
        self.send(&format!("{} {}\n", limit.as_millis(), containers.join(" "))).await;
    }

    pub(crate) async fn thaw(&mut self) {
        self.send("\n").await;
    }

    /// Sends a line. A write error means that the freezer has exited, which [`Freezer::next`] reports.
    async fn send(&mut self, line: &str) {
        drop(self.input.write_all(line.as_bytes()).await);
        drop(self.input.flush().await);
    }

    /// Returns the next status, or `None` if the freezer exited without one. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<FreezerStatus> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                let line = Vec::from_iter(self.unread.drain(..=end));
                return match String::from_utf8_lossy(&line).trim_end() {
                    "frozen" => Some(FreezerStatus::Frozen),
                    "thawed" => Some(FreezerStatus::Thawed),
                    "late" => Some(FreezerStatus::TimedOut),
                    other => other.strip_prefix("failed: ").map(|reason| FreezerStatus::Failed(reason.to_owned())),
                };
            }
            if let (OutputStream::Stdout, chunk) = self.output.try_next().await.ok()?? {
                self.unread.extend_from_slice(&chunk);
            }
        }
    }
}
