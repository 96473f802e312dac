//! Builds the response streams and messages that carry log lines from a node.

use std::future::ready;

use futures_util::{StreamExt, stream};
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_types::{LogLine, LogStream, UserError};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::ResponseStream;
use crate::block::Entry;
use crate::disk::LogStreamId;
use crate::shared_disk::Cursor;

/// The sending side of a response stream. Sends wait while the receiver is not reading.
pub(crate) struct Outbox(mpsc::Sender<Result<v1::LogsResponse, UserError>>);

impl Outbox {
    pub(crate) async fn send(&self, event: Event) {
        // Dropping the receiver also cancels the work, so the error can be ignored.
        drop(self.0.send(Ok(v1::LogsResponse { event: Some(event) })).await);
    }

    pub(crate) async fn send_lines(&self, lines: Vec<v1::LogLine>, cursor: Option<Cursor>) {
        self.send(Event::Lines(v1::LogLines { lines, cursor: cursor.map(|next| v1::LogCursor { next }) })).await;
    }

    pub(crate) async fn warn(&self, host: &str, message: String) {
        self.send(Event::Warning(v1::LogWarning { host: host.to_owned(), message })).await;
    }
}

/// Returns a stream of the messages that `work` sends, followed by its error. `work` runs while the stream is polled,
/// and is canceled when the stream is dropped.
pub(crate) fn response_stream<F>(work: impl FnOnce(Outbox) -> F) -> ResponseStream<v1::LogsResponse>
where
    F: Future<Output = Result<(), UserError>> + Send + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let work = work(Outbox(sender.clone()));
    let work = async move {
        if let Err(error) = work.await {
            drop(sender.send(Err(error)).await);
        }
    };
    stream::select(ReceiverStream::new(receiver), stream::once(work).filter_map(|()| ready(None))).boxed()
}

pub(crate) fn line_to_wire(line: LogLine) -> v1::LogLine {
    let LogLine { time_ns, stream, text } = line;
    v1::LogLine {
        stream: stream.as_str().to_owned(),
        ts_ms: time_ns / 1_000_000,
        ts_ns: time_ns,
        line: text,
        ..Default::default()
    }
}

/// Converts an entry to its API message. A gap (a marker for missing lines) for a whole service has no host, so it is
/// attributed to the local node, whose files lack the lines.
pub(crate) fn entry_to_wire(log_stream: &LogStreamId, entry: Entry, local_host: &str) -> v1::LogLine {
    let Entry { number, source, line, .. } = entry;
    v1::LogLine {
        replica_id: source.replica.clone(),
        host: if source.host.is_empty() { local_host.to_owned() } else { source.host.clone() },
        service: log_stream.service.to_string(),
        revision: source.revision,
        number,
        ..line_to_wire(line)
    }
}

pub(crate) fn is_gap(line: &v1::LogLine) -> bool {
    line.stream == LogStream::Lost.as_str()
}
