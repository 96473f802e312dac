//! Writes the access log, with one JSON line per request.
//!
//! A dedicated thread does the writing. If it cannot keep up, lines are dropped and counted, so that a slow disk never
//! delays a request.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::SystemTime;

use http::Request;
use http::header::{HOST, USER_AGENT};
use serde::Serialize;

const MAX_QUEUED_LINES: usize = 4096;
/// Client-controlled fields are truncated to this many bytes.
const MAX_FIELD_BYTES: usize = 1024;
/// At this size, the file is rotated to `<name>.1`, so that clients cannot fill the disk.
const MAX_FILE_BYTES: u64 = 128 << 20;

/// The destination and contents of the access log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessLogOptions {
    /// The log file, or `None` for standard output, which systemd passes to the journal.
    pub file: Option<PathBuf>,
    /// Whether query strings are logged. They often contain tokens.
    pub with_query: bool,
}

#[derive(Default, Serialize)]
pub(crate) struct Line {
    time: String,
    client: String,
    scheme: &'static str,
    method: String,
    host: String,
    path: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<String>,
    protocol: String,
    user_agent: String,
    pub(crate) route: Option<String>,
    pub(crate) status: u16,
    pub(crate) bytes: u64,
    pub(crate) duration_ms: f64,
}

/// The access log. Dropping it stops the writer thread.
pub(crate) struct AccessLog {
    lines: SyncSender<Box<Line>>,
    with_query: bool,
    pub(crate) dropped: Arc<AtomicU64>,
}

impl AccessLog {
    pub(crate) fn start(options: AccessLogOptions) -> io::Result<Self> {
        options.file.as_deref().map(open).transpose()?;
        let (lines, queue) = sync_channel(MAX_QUEUED_LINES);
        let log = AccessLog { lines, with_query: options.with_query, dropped: Arc::default() };
        let dropped = Arc::clone(&log.dropped);
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write_all(&queue, options.file.as_deref(), &dropped))?;
        Ok(log)
    }

    /// Starts the log line for a request that has no response yet.
    pub(crate) fn begin<B>(&self, request: &Request<B>, client: IpAddr, scheme: &'static str) -> Box<Line> {
        let truncate = |text: &str| text[..text.floor_char_boundary(MAX_FIELD_BYTES)].to_owned();
        let field = |name| request.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        Box::new(Line {
            time: humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            client: client.to_string(),
            scheme,
            method: truncate(request.method().as_str()),
            host: truncate(request.uri().host().unwrap_or_else(|| field(HOST))),
            path: truncate(request.uri().path()),
            query: if self.with_query { request.uri().query().map(truncate) } else { None },
            protocol: format!("{:?}", request.version()),
            user_agent: truncate(field(USER_AGENT)),
            ..Line::default()
        })
    }

    pub(crate) fn write(&self, line: Box<Line>) {
        if self.lines.try_send(line).is_err() {
            self.dropped.fetch_add(1, Relaxed);
        }
    }
}

fn write_all(queue: &Receiver<Box<Line>>, file: Option<&Path>, dropped: &AtomicU64) {
    while let Ok(first) = queue.recv() {
        let batch: Vec<_> = std::iter::once(first).chain(queue.try_iter().take(255)).collect();
        let text: String = batch.iter().filter_map(|line| Some(serde_json::to_string(line).ok()? + "\n")).collect();
        let written = match file {
            Some(path) => open(path).and_then(|mut file| file.write_all(text.as_bytes())),
            None => io::stdout().write_all(text.as_bytes()),
        };
        if written.is_err() {
            dropped.fetch_add(batch.len() as u64, Relaxed);
        }
    }
}

/// Opens the log file. It is reopened for each batch, so logrotate may move it at any time.
fn open(path: &Path) -> io::Result<File> {
    if path.metadata().is_ok_and(|metadata| metadata.len() >= MAX_FILE_BYTES) {
        std::fs::rename(path, path.with_added_extension("1"))?;
    }
    OpenOptions::new().create(true).append(true).mode(0o640).open(path)
}
