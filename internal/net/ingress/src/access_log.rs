//! Writes the access log, with one JSON line per request.
//!
//! A dedicated thread does the writing. If it cannot keep up, lines are dropped and counted, so that a slow disk never
//! delays a request.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use http::Request;
use http::header::{HOST, USER_AGENT};
use serde::Serialize;

const MAX_QUEUED_LINES: usize = 4096;
/// Client-controlled fields are truncated to this many bytes.
const MAX_FIELD_BYTES: usize = 1024;
/// At this size, the file is rotated to `<name>.1`, so that clients cannot fill the disk.
const MAX_FILE_BYTES: u64 = 128 << 20;

/// Where the access log is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessLogTarget {
    /// Standard output, which systemd passes to the journal.
    Stdout,
    /// A file.
    File(PathBuf),
}

impl AccessLogTarget {
    /// Returns the size that the log exceeds only if nothing calls [`AccessLogTarget::open`] to rotate it.
    pub fn max_bytes(&self) -> Option<u64> {
        matches!(self, AccessLogTarget::File(_)).then_some(2 * MAX_FILE_BYTES)
    }

    /// Opens the log, after rotating a file that has reached its maximum size.
    pub fn open(&self) -> io::Result<File> {
        let AccessLogTarget::File(path) = self else { return Ok(io::stdout().as_fd().try_clone_to_owned()?.into()) };
        if path.metadata().is_ok_and(|metadata| metadata.len() >= MAX_FILE_BYTES) {
            std::fs::rename(path, path.with_added_extension("1"))?;
        }
        OpenOptions::new().create(true).append(true).mode(0o640).open(path)
    }
}

/// The destination and contents of the access log.
#[derive(Debug)]
pub struct AccessLogOptions {
    /// The open log. [`Ingress::set_access_log`](crate::Ingress::set_access_log) replaces it.
    pub file: File,
    /// At this size of the file, lines are dropped.
    pub max_bytes: Option<u64>,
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
    pub(crate) file: Arc<ArcSwap<File>>,
    pub(crate) dropped: Arc<AtomicU64>,
}

impl AccessLog {
    pub(crate) fn start(options: AccessLogOptions) -> io::Result<Self> {
        let (lines, queue) = sync_channel(MAX_QUEUED_LINES);
        let AccessLogOptions { file, max_bytes, with_query } = options;
        let (file, dropped) = (Arc::new(ArcSwap::from_pointee(file)), Arc::default());
        let log = AccessLog { lines, with_query, file: Arc::clone(&file), dropped: Arc::clone(&dropped) };
        std::thread::Builder::new()
            .name("access-log".to_owned())
            .spawn(move || write_all(&queue, &file, max_bytes, &dropped))?;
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

fn write_all(queue: &Receiver<Box<Line>>, file: &ArcSwap<File>, max_bytes: Option<u64>, dropped: &AtomicU64) {
    while let Ok(first) = queue.recv() {
        let batch: Vec<_> = std::iter::once(first).chain(queue.try_iter().take(255)).collect();
        let text: String = batch.iter().filter_map(|line| Some(serde_json::to_string(line).ok()? + "\n")).collect();
        let mut file = &*file.load_full();
        let is_full = max_bytes.is_some_and(|max| file.metadata().is_ok_and(|metadata| metadata.len() >= max));
        if is_full || file.write_all(text.as_bytes()).is_err() {
            dropped.fetch_add(batch.len() as u64, Relaxed);
        }
    }
}
