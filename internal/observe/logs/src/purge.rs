//! Purges a text, or all lines, from this node's logs of a deployment.

use std::io;
use std::sync::Arc;

use jaco_proto::v1;
use jaco_types::{LogStream, UserError};

use crate::Logs;
use crate::block::{self, Encoding};
use crate::disk::{Disk, LogStreamId};
use crate::error::LogError;
use crate::log_stream::LogStreamFiles;
use crate::part::Part;
use crate::shared_disk::blocking;

const PURGED: &str = "(purged)";
/// A shorter text would irreversibly change many unrelated lines.
const MIN_TEXT_BYTES: usize = 4;
const MAX_TEXTS: usize = 200;

/// Rejects a request that would purge more than intended.
pub fn check_purge(request: &v1::PurgeLogsRequest) -> Result<(), UserError> {
    if request.texts.is_empty() != request.all_lines {
        return Err(LogError::AmbiguousPurge.into());
    }
    if request.texts.len() > MAX_TEXTS {
        return Err(LogError::TooManyTexts { limit: MAX_TEXTS }.into());
    }
    if request.texts.iter().any(|text| text.len() < MIN_TEXT_BYTES) {
        return Err(LogError::TextTooShort { min: MIN_TEXT_BYTES }.into());
    }
    Ok(())
}

impl Logs {
    /// Purges this node's own lines and its copies. The response counts only the node's own lines that matched.
    ///
    /// A copy may reach a node just after its purge, so all nodes must purge, and then purge a second time.
    pub async fn purge(&self, request: v1::PurgeLogsRequest) -> Result<v1::PurgedLogs, UserError> {
        check_purge(&request)?;
        let request = Arc::new(request);
        let is_selected = |deployment: &str, service: &str| {
            deployment == request.deployment && (request.service.is_empty() || service == request.service)
        };
        let warnings = self
            .catch_up(|container| {
                container.has_log && is_selected(container.deployment.as_str(), container.service.as_str())
            })
            .await;
        let mut stream_ids = self.disk().with(|disk| Ok(Vec::from_iter(disk.log_streams.keys().cloned()))).await?;
        stream_ids.retain(|stream_id| is_selected(stream_id.deployment.as_str(), stream_id.service.as_str()));
        let mut purged = v1::PurgedLogs { has_logs: !stream_ids.is_empty(), warnings, ..Default::default() };
        for stream_id in stream_ids {
            if request.all_lines {
                self.with_log_stream(&stream_id, LogStreamFiles::delete_all).await?;
                continue;
            }
            for part in self.with_log_stream(&stream_id, LogStreamFiles::close_all).await? {
                let span = part.span;
                let request = Arc::clone(&request);
                let Some((blocks, lines)) = blocking(move || redact(&part, &request.texts)).await? else { continue };
                self.with_log_stream(&stream_id, move |log_stream| log_stream.replace_segment(span, &blocks)).await?;
                if stream_id.origin == self.parts().node {
                    purged.lines += lines;
                }
            }
        }
        // Wait for any transfer to another node to finish. Copies of lines that were read before the purge must arrive
        // before the second purge begins.
        drop(self.0.copying.lock().await);
        Ok(purged)
    }

    async fn with_log_stream<T: Default + Send + 'static>(
        &self,
        stream_id: &LogStreamId,
        work: impl FnOnce(&mut LogStreamFiles) -> io::Result<T> + Send + 'static,
    ) -> Result<T, UserError> {
        let stream_id = stream_id.clone();
        self.disk()
            .with(move |disk: &mut Disk| disk.log_streams.get_mut(&stream_id).map_or_else(|| Ok(T::default()), work))
            .await
    }
}

/// Returns the blocks of a segment (a compressed log file) with the texts redacted, and the number of matching lines,
/// or `None` if nothing needs to change.
///
/// A corrupt block may also contain one of the texts, so it is replaced with a gap (a marker for missing lines).
fn redact(part: &Part, texts: &[String]) -> io::Result<Option<(Vec<u8>, u64)>> {
    let pieces = part.pieces()?;
    let has_text = |line: &str| texts.iter().any(|text| line.contains(text));
    let mut must_change = false;
    for piece in &pieces {
        must_change |=
            piece.entries()?.iter().any(|entry| entry.line.stream == LogStream::Lost || has_text(&entry.line.text));
    }
    if !must_change {
        return Ok(None);
    }
    let mut blocks = Vec::new();
    let mut lines = 0;
    for piece in &pieces {
        let mut entries = piece.entries()?;
        for entry in entries.iter_mut().filter(|entry| has_text(&entry.line.text)) {
            // One text may be a substring of another.
            let mut longest_first = Vec::from_iter(texts);
            longest_first.sort_by_key(|text| std::cmp::Reverse(text.len()));
            entry.line.text =
                longest_first.iter().fold(entry.line.text.clone(), |line, text| line.replace(*text, PURGED));
            lines += 1;
        }
        blocks.append(&mut block::encode(&entries, Encoding::Compressed, None)?);
    }
    Ok(Some((blocks, lines)))
}
