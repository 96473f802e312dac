//! Reads the logs of this node's containers, and converts their lines for the API.

use futures_util::StreamExt;
use jaco_api::{LogOptions, ReplicaLogLine};
use jaco_runtime::Runtime;
use jaco_types::{ErrorCode, UserError};
use tokio::sync::mpsc;

/// Sends the log of a container into `lines`, until it ends or the receiver is dropped.
pub(super) async fn read(
    runtime: &Runtime,
    container_id: String,
    options: LogOptions,
    lines: mpsc::Sender<ReplicaLogLine>,
) -> Result<(), UserError> {
    let options = jaco_runtime::LogOptions {
        follow: options.follow,
        since: options.since_ms.map(|ms| ms / 1000),
        tail: options.tail.map(u64::from),
    };
    let mut stream = runtime.logs(&container_id, options);
    loop {
        let next = tokio::select! {
            () = lines.closed() => return Ok(()),
            next = stream.next() => next,
        };
        let line = match next {
            None => return Ok(()),
            Some(Err(error)) => return Err(UserError::new(ErrorCode::DockerError, error.to_string())),
            Some(Ok(line)) => line,
        };
        let line = ReplicaLogLine { stream: line.stream.as_str(), ts_ms: line.time_ns / 1_000_000, line: line.text };
        if lines.send(line).await.is_err() {
            return Ok(());
        }
    }
}
