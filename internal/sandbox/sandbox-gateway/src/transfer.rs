//! Handles downloads and uploads at `/files`. Files of any size are streamed, never buffered.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method, Request, Response, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Incoming};
use jaco_sandbox_agent::{Reply, Variables, wire};
use jaco_sandboxes::{Agent, AgentError};
use serde_json::{Value, json};

use crate::address::text;
use crate::answer::{self, Body, Refusal};
use crate::connect::{self, Link};
use crate::{entries, tokens};

const METADATA_PREFIX: &str = "x-metadata-";
const MOST_METADATA_BYTES: usize = 4096;
const MOST_FILES: usize = 1_000;
/// The maximum number of consecutive form bytes without any file content. The parser buffers them.
const MOST_IDLE_BYTES: usize = 1 << 20;
/// When the source of a stream fails, Node.js ends the HTTP/2 body normally, and resets the request a few milliseconds
/// later. The ingress then closes its connection, which drops the upload. A body without a length is therefore
/// committed only after this delay.
const RESET_GRACE: Duration = Duration::from_millis(100);

pub(crate) async fn answer(link: &Link, request: Request<Incoming>) -> Result<Response<Body>, Refusal> {
    let path = tokens::query(&request).remove("path");
    let needed = |path: Option<String>| path.ok_or_else(|| Refusal::invalid("the `path` parameter is missing"));
    let (head, body) = request.into_parts();
    let boundary = text(&head.headers, "content-type").and_then(|kind| multer::parse_boundary(kind).ok());
    let is_compressed = match text(&head.headers, "content-encoding") {
        None | Some("identity") => false,
        Some("gzip") if boundary.is_none() => true,
        Some(_) => {
            return Err(Refusal::invalid(
                "an upload must be uncompressed, or a single file with `Content-Encoding: gzip`",
            ));
        }
    };
    let written = match (&head.method, boundary) {
        (&Method::GET, _) => return download(link, needed(path)?).await,
        (&Method::POST, Some(boundary)) => upload_form(link, path, &metadata(&head.headers)?, body, boundary).await?,
        (&Method::POST, None) => {
            let upload = Upload::begin(link, needed(path)?, metadata(&head.headers)?).await?;
            vec![upload_body(upload, body, is_compressed).await?]
        }
        (method, _) => return Err(Refusal::not_offered(method, "/files")),
    };
    Ok(answer::json(&written.into()))
}

async fn download(link: &Link, path: String) -> Result<Response<Body>, Refusal> {
    let (agent, Reply::Entry(_)) = link.call(&jaco_sandbox_agent::Request::Read(path)).await? else {
        return Err(AgentError::unexpected().into());
    };
    let piece = |reply| if let Reply::Data(bytes) = reply { Some(Bytes::from(bytes)) } else { None };
    let pieces =
        connect::further_items(link.clone(), agent, None, piece).map_err(|refusal| io::Error::other(refusal.message));
    let mut answer = answer::streamed("application/octet-stream", pieces);
    answer.headers_mut().insert(header::CONTENT_DISPOSITION, header::HeaderValue::from_static("attachment"));
    Ok(answer)
}

fn metadata(headers: &HeaderMap) -> Result<Variables, Refusal> {
    let mut metadata = Variables::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(METADATA_PREFIX) else { continue };
        let value = value.to_str().map_err(|_| Refusal::invalid("file metadata must be printable ASCII"))?;
        metadata.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    if metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MOST_METADATA_BYTES {
        return Err(Refusal::invalid("file metadata must be at most 4 KiB"));
    }
    Ok(metadata)
}

/// A file that is being written. If this is dropped before it finishes, the agent leaves the file unchanged.
struct Upload<'a> {
    link: &'a Link,
    agent: Agent,
}

impl<'a> Upload<'a> {
    async fn begin(link: &'a Link, path: String, metadata: Variables) -> Result<Self, Refusal> {
        let (agent, _done) = link.call(&jaco_sandbox_agent::Request::Write(path, metadata)).await?;
        Ok(Upload { link, agent })
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), Refusal> {
        for piece in bytes.chunks(wire::PIECE_BYTES) {
            self.link.wait(self.agent.send(&jaco_sandbox_agent::Request::Data(piece.to_vec()))).await?;
            // A full file system must abort a huge upload immediately, not after its last byte.
            if let Some(early) = self.agent.reply().now_or_never() {
                return Err(self.link.explain(early.err().unwrap_or_else(AgentError::unexpected)).await);
            }
        }
        Ok(())
    }

    async fn end(mut self) -> Result<Value, Refusal> {
        let Reply::Entry(entry) = self.link.wait(self.agent.call(&jaco_sandbox_agent::Request::End)).await? else {
            return Err(AgentError::unexpected().into());
        };
        Ok(json!({ "path": entry.path, "name": entries::name(&entry), "type": "file", "metadata": entry.metadata }))
    }
}

async fn upload_body(mut upload: Upload<'_>, body: Incoming, is_compressed: bool) -> Result<Value, Refusal> {
    let has_length = body.size_hint().exact().is_some();
    let mut pieces = body.into_data_stream();
    let mut decoder = flate2::write::MultiGzDecoder::new(Vec::new());
    let damaged = |error: io::Error| Refusal::invalid(format!("the upload is not valid gzip: {error}"));
    while let Some(mut piece) = pieces.try_next().await.map_err(|_| Refusal::invalid("the upload was interrupted"))? {
        if !is_compressed {
            upload.write(&piece).await?;
            continue;
        }
        while !piece.is_empty() {
            // Each call decompresses a bounded amount, regardless of the compression ratio.
            let taken = decoder.write(&piece).map_err(damaged)?;
            piece = piece.split_off(taken);
            upload.write(&std::mem::take(decoder.get_mut())).await?;
        }
    }
    if is_compressed {
        upload.write(&decoder.finish().map_err(damaged)?).await?;
    } else if !has_length {
        tokio::time::sleep(RESET_GRACE).await;
    }
    upload.end().await
}

/// With a `path`, the form may contain only that file, because a signature covers no other.
async fn upload_form(
    link: &Link,
    path: Option<String>,
    metadata: &Variables,
    body: Incoming,
    boundary: String,
) -> Result<Vec<Value>, Refusal> {
    let idle_bytes = Arc::new(AtomicUsize::new(0));
    let pieces = one_at_a_time(body.into_data_stream().map_err(io::Error::other), Arc::clone(&idle_bytes));
    let mut form = multer::Multipart::new(pieces, boundary);
    let mut written = Vec::new();
    while let Some(mut field) = form.next_field().await.map_err(Refusal::invalid)? {
        if written.len() >= if path.is_some() { 1 } else { MOST_FILES } {
            return Err(Refusal::invalid("an upload is limited to 1,000 files, or to one file if `path` is set"));
        }
        let name =
            path.as_deref().or(field.file_name()).ok_or_else(|| Refusal::invalid("a form part has no file name"))?;
        let mut upload = Upload::begin(link, name.to_owned(), metadata.clone()).await?;
        while let Some(piece) = field.chunk().await.map_err(Refusal::invalid)? {
            idle_bytes.store(0, Ordering::Relaxed);
            upload.write(&piece).await?;
        }
        written.push(upload.end().await?);
    }
    Ok(written)
}

/// Yields to the runtime before each chunk and before the end. The parser consumes all ready chunks before it emits
/// any, and it rejects a form whose first boundary arrives together with the end.
fn one_at_a_time(
    pieces: impl Stream<Item = io::Result<Bytes>>,
    idle_bytes: Arc<AtomicUsize>,
) -> impl Stream<Item = io::Result<Bytes>> {
    pieces.map(Some).chain(stream::iter([None])).filter_map(move |piece| {
        let bytes = piece.iter().flatten().map(Bytes::len).sum();
        let is_stuck = idle_bytes.fetch_add(bytes, Ordering::Relaxed) > MOST_IDLE_BYTES;
        async move {
            tokio::task::yield_now().await;
            if is_stuck { Some(Err(io::Error::other("the header of a form part is too large"))) } else { piece }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &[u8], piece_bytes: usize) -> multer::Multipart<'static> {
        let pieces: Vec<_> = text.chunks(piece_bytes).map(|piece| Ok(Bytes::copy_from_slice(piece))).collect();
        multer::Multipart::new(one_at_a_time(stream::iter(pieces), Arc::default()), "b")
    }

    #[tokio::test]
    async fn a_form_is_read_however_it_is_cut() {
        let text = b"--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\ncontent\r\n--b--\r\n";
        for piece_bytes in 1..=text.len() {
            let mut form = form(text, piece_bytes);
            assert_eq!(form.next_field().await.unwrap().unwrap().text().await.unwrap(), "content");
            assert!(form.next_field().await.unwrap().is_none());
        }
    }

    #[tokio::test]
    async fn a_header_without_an_end_is_not_kept() {
        let text = [b"--b\r\n".to_vec(), vec![b'x'; 2 * MOST_IDLE_BYTES]].concat();
        let refusal = form(&text, 1 << 16).next_field().await.unwrap_err();
        assert!(matches!(refusal, multer::Error::StreamReadFailed(_)), "{refusal:?}");
    }
}
