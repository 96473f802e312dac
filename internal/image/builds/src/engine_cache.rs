//! Limits the size and age of the entries that JACO's builds add to Docker's build cache.
//!
//! The cache is shared with everyone who builds on the machine, and its records have no owner. The node therefore
//! records when its builds ran, and treats the cache records created during those times as its own. The Docker client
//! library cannot read the records from older daemons, so this module calls the API directly.

use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode};
use jaco_fs::{Durability, write_atomic};
use jaco_http_client::{Connection, within};
use jaco_types::EngineInfo;
use jiff::Timestamp;
use serde::Deserialize;
use tokio::net::UnixStream;
use tokio::sync::Mutex;

const DAY_MS: i64 = 24 * 3600 * 1000;
/// How long a record is kept after its last use.
const UNUSED_TTL_MS: i64 = 7 * DAY_MS;
/// The records may use a tenth of their disk, up to this limit.
const MAX_BYTES: u64 = 10 << 30;
/// With less than this percentage of the disk free, no records are kept. Images are cleaned up early at the same
/// threshold.
const LOW_DISK_PERCENT: u64 = 15;
/// Docker Engine 20.10 measures all volumes before it responds.
const CALL_TIMEOUT: Duration = Duration::from_secs(180);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 64 << 20;
const REMOVE_BATCH_SIZE: usize = 200;

/// The kind of build cache cleanup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CacheCleanup {
    /// A periodic cleanup, which removes old records and those over the quota.
    Routine,
    /// Removes all records of JACO's builds.
    Prune,
    /// A dry run, which only measures the records.
    DryRun,
}

/// A Docker Engine API version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ApiVersion {
    pub(crate) major: u32,
    pub(crate) minor: u32,
}

impl ApiVersion {
    fn parse(text: &str) -> Option<ApiVersion> {
        let (major, minor) = text.split_once('.')?;
        Some(ApiVersion { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }
}

/// The time range of a build, in milliseconds since the Unix epoch.
type Span = RangeInclusive<i64>;

/// A build cache record. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Record {
    id: String,
    bytes: u64,
    created_at_ms: i64,
    used_at: i64,
}

#[derive(Default)]
struct LastCleanup {
    /// In milliseconds since the Unix epoch.
    started_at: i64,
    /// Whether it kept no records, because it was a prune or disk space was low.
    had_zero_quota: bool,
}

pub(crate) struct EngineCache {
    socket: PathBuf,
    /// Stores the time ranges of builds whose records may still exist.
    file: PathBuf,
    /// Held while the file is being updated.
    writing: Mutex<()>,
    /// Held during a cleanup.
    last_cleanup: Mutex<LastCleanup>,
    /// The directory where Docker stores its cache, once known.
    root: std::sync::OnceLock<PathBuf>,
}

pub(crate) fn now_ms() -> i64 {
    Timestamp::now().as_millisecond()
}

impl EngineCache {
    /// Opens the cache, and closes the time range of any build that a crash interrupted.
    pub(crate) fn new(socket: PathBuf, file: PathBuf) -> Self {
        let cache = EngineCache {
            socket,
            file,
            writing: Mutex::default(),
            last_cleanup: Mutex::default(),
            root: Default::default(),
        };
        let now = now_ms();
        let spans = cache.spans();
        if spans.iter().any(|span| *span.end() > now) {
            let ended = Vec::from_iter(spans.iter().map(|span| *span.start()..=now.min(*span.end())));
            // If the write fails, the range just keeps its latest possible end.
            drop(cache.write_spans(&ended));
        }
        cache
    }

    fn spans(&self) -> Vec<Span> {
        std::fs::read(&self.file).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }

    async fn change_spans(&self, change: impl FnOnce(&mut Vec<Span>)) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let mut spans = self.spans();
        change(&mut spans);
        self.write_spans(&spans)
    }

    fn write_spans(&self, spans: &[Span]) -> io::Result<()> {
        write_atomic(&self.file, &serde_json::to_vec(spans)?, 0o666, Durability::Unsynced)
    }

    /// Records a build's time range. Called before the build with the latest possible end, in case of a crash, and
    /// afterward with the actual end.
    pub(crate) async fn record_build(&self, build: Span) {
        let update = |spans: &mut Vec<Span>| {
            spans.retain(|span| span.start() != build.start());
            spans.push(build);
        };
        if let Err(error) = self.change_spans(update).await {
            tracing::warn!(
                %error,
                "cannot save the build's start and end times, which identify its entries in Docker's build cache; \
                 JACO will not prune those entries"
            );
        }
    }

    /// Removes records and returns their total size. A node that has never built does not query Docker.
    pub(crate) async fn clean_up(&self, cleanup: CacheCleanup) -> io::Result<u64> {
        let mut last = self.last_cleanup.lock().await;
        let spans = self.spans();
        let now = now_ms();
        if spans.is_empty() {
            return Ok(0);
        }
        let quota = if cleanup == CacheCleanup::Routine { quota(self.root().await?) } else { 0 };
        let has_built_since = spans.iter().any(|span| *span.end() >= last.started_at);
        let has_disk_state_changed = last.had_zero_quota != (quota == 0);
        let is_due = has_built_since || has_disk_state_changed || now - last.started_at >= DAY_MS;
        if cleanup == CacheCleanup::Routine && !is_due {
            return Ok(0);
        }
        let records = self.records().await?;
        let evictable = evictable(&records, &spans, quota, now);
        if cleanup == CacheCleanup::DryRun {
            return Ok(evictable.iter().map(|record| record.bytes).sum());
        }
        let mut freed = 0;
        for batch in evictable.chunks(REMOVE_BATCH_SIZE) {
            freed += self.remove(batch).await?;
        }
        let is_needed =
            |span: &Span| *span.end() >= now || records.iter().any(|record| span.contains(&record.created_at_ms));
        self.change_spans(|spans| spans.retain(is_needed)).await?;
        *last = LastCleanup { started_at: now, had_zero_quota: quota == 0 };
        Ok(freed)
    }

    /// Returns the newest API version that Docker supports. `/_ping` responds from memory, whereas `/version` spawns
    /// processes.
    pub(crate) async fn api_version(&self) -> io::Result<ApiVersion> {
        let response = tokio::time::timeout(PING_TIMEOUT, self.send(Method::GET, "/_ping")).await??;
        let version = response.headers().get("api-version").and_then(|text| ApiVersion::parse(text.to_str().ok()?));
        version.ok_or_else(|| io::Error::other("the Docker daemon did not report its API version"))
    }

    /// Returns the directory that contains Docker's images and build cache.
    pub(crate) async fn root(&self) -> io::Result<&Path> {
        if let Some(root) = self.root.get() {
            return Ok(root);
        }
        // Use the unversioned path, because Docker reports its containerd only from API 1.46 on.
        let info: serde_json::Value = serde_json::from_slice(&success(self.send(Method::GET, "/info").await?)?)?;
        let config = tokio::fs::read_to_string(EngineInfo::CONTAINERD_CONFIG).await.unwrap_or_default();
        Ok(self.root.get_or_init(|| EngineInfo::read(&info, &config).layer_root.into()))
    }

    async fn records(&self) -> io::Result<Vec<Record>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Usage {
            build_cache: Option<Vec<Listed>>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Listed {
            #[serde(rename = "ID")]
            id: String,
            size: i64,
            created_at: String,
            last_used_at: Option<String>,
        }
        let usage: Usage = serde_json::from_slice(&self.call(Method::GET, "/system/df?type=build-cache").await?)?;
        let time = |text: &str| text.parse().ok().map(Timestamp::as_millisecond);
        let record = |Listed { id, size, created_at, last_used_at }| {
            let created_at_ms = time(&created_at)?;
            let bytes = size.try_into().unwrap_or_default();
            let used_at = last_used_at.as_deref().and_then(time).unwrap_or(created_at_ms);
            // Accept only alphanumeric IDs, because they are inserted into a regular expression.
            if !id.bytes().all(|c| c.is_ascii_alphanumeric()) {
                return None;
            }
            Some(Record { id, bytes, created_at_ms, used_at })
        };
        Ok(usage.build_cache.into_iter().flatten().filter_map(record).collect())
    }

    /// Docker keeps any record that a running build or another record needs.
    async fn remove(&self, records: &[&Record]) -> io::Result<u64> {
        // `{"id":["^(a|b)$"]}`: Docker accepts only one pattern.
        let ids = Vec::from_iter(records.iter().map(|record| record.id.as_str())).join("%7C");
        let path = format!("/build/prune?all=true&filters=%7B%22id%22%3A%5B%22%5E%28{ids}%29%24%22%5D%7D");
        let response: serde_json::Value = serde_json::from_slice(&self.call(Method::POST, &path).await?)?;
        Ok(response["SpaceReclaimed"].as_u64().unwrap_or_default())
    }

    /// Falls back between API versions, because Docker Engine 20.10 supports none after 1.41, and Docker Engine 29 none
    /// before 1.44.
    async fn call(&self, method: Method, path: &str) -> io::Result<Bytes> {
        let mut response = self.send(method.clone(), &format!("/v1.44{path}")).await?;
        if response.status() == StatusCode::BAD_REQUEST {
            response = self.send(method, &format!("/v1.41{path}")).await?;
        }
        success(response)
    }

    async fn send(&self, method: Method, path: &str) -> io::Result<Response<Bytes>> {
        let request = Request::builder().method(method).uri(format!("http://docker{path}")).body(Bytes::new());
        let connection = Connection::over(UnixStream::connect(&self.socket).await?);
        let response = connection.fetch(request.map_err(io::Error::other)?, CALL_TIMEOUT, MAX_RESPONSE_BYTES);
        within(CALL_TIMEOUT, Box::pin(response)).await
    }
}

/// Returns the bytes that the records may use on the disk that contains this directory.
fn quota(engine_root: &Path) -> u64 {
    let Ok(disk) = rustix::fs::statvfs(engine_root) else { return MAX_BYTES };
    if disk.f_bavail < disk.f_blocks / 100 * LOW_DISK_PERCENT {
        return 0;
    }
    MAX_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 10)
}

/// Returns the records of JACO's builds that are too old or over the quota. The newest come first, because Docker
/// cannot remove a record before its children.
fn evictable<'r>(records: &'r [Record], spans: &[Span], quota: u64, now: i64) -> Vec<&'r Record> {
    let mut selected =
        Vec::from_iter(records.iter().filter(|record| spans.iter().any(|span| span.contains(&record.created_at_ms))));
    selected.sort_by_key(|record| std::cmp::Reverse(record.used_at));
    let mut total = 0;
    selected.retain(|record| {
        total += record.bytes;
        let is_beyond_quota = total >= quota;
        let is_too_old = now - record.used_at >= UNUSED_TTL_MS;
        is_beyond_quota || is_too_old
    });
    selected.sort_by_key(|record| std::cmp::Reverse(record.created_at_ms));
    selected
}

fn success(response: Response<Bytes>) -> io::Result<Bytes> {
    let status = response.status();
    let body = response.into_body();
    if !status.is_success() {
        return Err(io::Error::other(format!(
            "the Docker daemon responded with {status}: {:.200}",
            String::from_utf8_lossy(&body)
        )));
    }
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn build_of_a_killed_daemon_counts_until_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let open = || EngineCache::new(PathBuf::new(), dir.path().join("times.json"));
        for span in [1..=i64::MAX, 1..=2, 5..=i64::MAX] {
            open().record_build(span).await;
        }
        let spans = open().spans();
        assert!(spans.len() == 2 && spans[0] == (1..=2) && *spans[1].end() <= now_ms(), "{spans:?}");
    }

    #[test]
    fn only_own_records_are_evicted_least_recently_used_first() {
        let records = [("foreign", 5, 0), ("old", 10, 1), ("busy", 11, 9), ("idle", 30, 8), ("later", 50, 2)].map(
            |(id, created_at_ms, day)| Record { id: id.to_owned(), bytes: 100, created_at_ms, used_at: day * DAY_MS },
        );
        let gone = |quota| {
            let evictable = evictable(&records, &[10..=20, 30..=40], quota, 10 * DAY_MS);
            Vec::from_iter(evictable.iter().map(|record| record.id.as_str())).join(" ")
        };
        assert_eq!([1000, 150, 0].map(gone), ["old", "idle old", "idle busy old"]);
    }
}
