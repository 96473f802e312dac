//! Converts stored log lines to an OTLP request. Does no I/O.

use std::collections::BTreeMap;
use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;
use jaco_types::LogStream;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

use crate::block::Entry;
use crate::disk::LogStreamId;
use crate::shared_disk::Cursor;

/// The approximate size of a record, excluding its text.
const RECORD_BYTES: usize = 80;

/// The lines of one request.
pub(super) struct Batch {
    /// The request body, compressed with gzip, which every OTLP server must accept.
    pub(super) body: Vec<u8>,
    /// For each log stream in this batch, the sequence number that follows these lines.
    pub(super) next: Cursor,
    pub(super) lines: usize,
    /// The approximate size before compression.
    pub(super) bytes: usize,
}

impl Batch {
    /// Takes the first lines, up to `max_bytes` but at least one. Each log stream gets an equal share, so that a noisy
    /// one does not delay the others.
    pub(super) fn of(streams: Vec<(LogStreamId, Vec<Entry>)>, max_bytes: usize) -> io::Result<Batch> {
        let mut request = ExportLogsServiceRequest::default();
        let mut next = Cursor::new();
        let mut lines = 0;
        let mut bytes = 0;
        let share = max_bytes / streams.len().max(1);
        for (stream_id, entries) in streams {
            let (mut by_source, bytes_before) = (BTreeMap::<_, Vec<LogRecord>>::new(), bytes);
            let mut last_number = None;
            for entry in entries {
                let new_bytes = bytes + entry.line.text.len() + RECORD_BYTES;
                let is_beyond_share = last_number.is_some() && new_bytes - bytes_before > share;
                if is_beyond_share || (lines > 0 && new_bytes > max_bytes) {
                    break;
                }
                (lines, bytes, last_number) = (lines + 1, new_bytes, Some(entry.number));
                let source = (entry.source.replica.clone(), entry.source.host.clone());
                by_source.entry(source).or_default().push(record(entry));
            }
            next.extend(last_number.map(|number| (stream_id.to_string(), number + 1)));
            let resources = by_source
                .into_iter()
                .map(|((replica, host), records)| resource_logs_of(&stream_id, replica, host, records));
            request.resource_logs.extend(resources);
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&request.encode_to_vec())?;
        Ok(Batch { body: encoder.finish()?, next, lines, bytes })
    }
}

/// Builds a resource with OpenTelemetry's attribute names. Loki turns all attributes except `host.name` into labels,
/// and rejects a line that is an hour older than the newest line with the same labels. `container.name` therefore
/// includes the node. Otherwise, Loki would reject a returning node's backlog if the rescheduled replica has already
/// sent newer lines.
fn resource_logs_of(
    stream_id: &LogStreamId,
    replica: String,
    host: String,
    log_records: Vec<LogRecord>,
) -> ResourceLogs {
    let attributes = attributes([
        ("service.namespace", stream_id.deployment.to_string()),
        ("service.name", stream_id.service.to_string()),
        ("container.name", format!("{host}/{replica}")),
        ("service.instance.id", replica),
        ("host.name", host),
    ]);
    ResourceLogs {
        resource: Some(Resource { attributes, ..Resource::default() }),
        scope_logs: vec![ScopeLogs { log_records, ..ScopeLogs::default() }],
        ..ResourceLogs::default()
    }
}

fn record(Entry { source, line, .. }: Entry) -> LogRecord {
    let revision = if source.revision == 0 { String::new() } else { source.revision.to_string() };
    let body = if line.stream == LogStream::Lost { format!("lines are missing: {}", line.text) } else { line.text };
    LogRecord {
        time_unix_nano: line.time_ns,
        body: Some(text(body)),
        attributes: attributes([("log.iostream", line.stream.as_str().to_owned()), ("jaco.revision", revision)]),
        ..LogRecord::default()
    }
}

fn attributes<const N: usize>(pairs: [(&str, String); N]) -> Vec<KeyValue> {
    let non_empty = pairs.into_iter().filter(|(_, value)| !value.is_empty());
    non_empty
        .map(|(key, value)| KeyValue { key: key.to_owned(), value: Some(text(value)), ..KeyValue::default() })
        .collect()
}

fn text(text: String) -> AnyValue {
    AnyValue { value: Some(any_value::Value::StringValue(text)) }
}
