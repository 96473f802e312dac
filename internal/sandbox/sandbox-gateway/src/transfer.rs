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
use crate::connect::{self, SandboxHandle};
use crate::response::{self, Body, HttpError};
use crate::{entries, tokens};

const METADATA_PREFIX: &str = "x-metadata-";
const MAX_METADATA_BYTES: usize = 4096;
const MAX_FILES: usize = 1_000;
/// The maximum number of consecutive form bytes without any file content. The parser buffers them.
const MAX_OVERHEAD_BYTES: usize = 1 << 20;
/// When the source of a stream fails, Node.js ends the HTTP/2 body normally, and resets the request a few milliseconds
/// later. The ingress then closes its connection, which drops the upload. A body without a length is therefore
/// committed only after this delay.
const RESET_GRACE_PERIOD: Duration = Duration::from_millis(100);

pub(crate) async fn response(sandbox: &SandboxHandle, request: Request<Incoming>) -> Result<Response<Body>, HttpError> {
    let path = tokens::query(&request).remove("path");
    let require_path = |path: Option<String>| path.ok_or_else(|| HttpError::invalid("the `path` parameter is missing"));
    let (head, body) = request.into_parts();
    let boundary = text(&head.headers, "content-type").and_then(|kind| multer::parse_boundary(kind).ok());
    let is_compressed = match text(&head.headers, "content-encoding") {
        None | Some("identity") => false,
        Some("gzip") if boundary.is_none() => true,
        Some(_) => {
            return Err(HttpError::invalid(
                "an upload must be uncompressed, or a single file with `Content-Encoding: gzip`",
            ));
        }
    };
    let written = match (&head.method, boundary) {
        (&Method::GET, _) => return download(sandbox, require_path(path)?).await,
        (&Method::POST, Some(boundary)) => {
            upload_form(sandbox, path, &metadata(&head.headers)?, body, boundary).await?
        }
        (&Method::POST, None) => {
            let upload = Upload::begin(sandbox, require_path(path)?, metadata(&head.headers)?).await?;
            vec![upload_body(upload, body, is_compressed).await?]
        }
        (method, _) => return Err(HttpError::unsupported(method, "/files")),
    };
    Ok(response::json(&written.into()))
}

async fn download(sandbox: &SandboxHandle, path: String) -> Result<Response<Body>, HttpError> {
    let (agent, Reply::Entry(_)) = sandbox.call(&jaco_sandbox_agent::Request::Read(path)).await? else {
        return Err(AgentError::unexpected().into());
    };
    let chunk = |reply| if let Reply::Data(bytes) = reply { Some(Bytes::from(bytes)) } else { None };
    let chunks =
        connect::remaining_items(sandbox.clone(), agent, None, chunk).map_err(|error| io::Error::other(error.message));
    let mut response = response::streamed("application/octet-stream", chunks);
    response.headers_mut().insert(header::CONTENT_DISPOSITION, header::HeaderValue::from_static("attachment"));
    Ok(response)
}

fn metadata(headers: &HeaderMap) -> Result<Variables, HttpError> {
    let mut metadata = Variables::new();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(METADATA_PREFIX) else { continue };
        let value = value.to_str().map_err(|_| HttpError::invalid("file metadata must be printable ASCII"))?;
        metadata.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    }
    if metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>() > MAX_METADATA_BYTES {
        return Err(HttpError::invalid("file metadata must be at most 4 KiB"));
    }
    Ok(metadata)
}

/// A file that is being written. If this is dropped before it finishes, the agent leaves the file unchanged.
struct Upload<'a> {
    sandbox: &'a SandboxHandle,
    agent: Agent,
}

impl<'a> Upload<'a> {
    async fn begin(sandbox: &'a SandboxHandle, path: String, metadata: Variables) -> Result<Self, HttpError> {
        let (agent, _done) = sandbox.call(&jaco_sandbox_agent::Request::Write(path, metadata)).await?;
        Ok(Upload { sandbox, agent })
    }

    async fn write(&mut self, bytes: &[u8]) -> Result<(), HttpError> {
        for chunk in bytes.chunks(wire::CHUNK_BYTES) {
            self.sandbox.wait(self.agent.send(&jaco_sandbox_agent::Request::Data(chunk.to_vec()))).await?;
            // A full file system must abort a huge upload immediately, not after its last byte.
            if let Some(early_reply) = self.agent.reply().now_or_never() {
                return Err(self.sandbox.to_http_error(early_reply.err().unwrap_or_else(AgentError::unexpected)).await);
            }
        }
        Ok(())
    }

    async fn finish(mut self) -> Result<Value, HttpError> {
        let Reply::Entry(entry) = self.sandbox.wait(self.agent.call(&jaco_sandbox_agent::Request::End)).await? else {
            return Err(AgentError::unexpected().into());
        };
        Ok(json!({ "path": entry.path, "name": entries::name(&entry), "type": "file", "metadata": entry.metadata }))
    }
}

async fn upload_body(mut upload: Upload<'_>, body: Incoming, is_compressed: bool) -> Result<Value, HttpError> {
    let has_length = body.size_hint().exact().is_some();
    let mut chunks = body.into_data_stream();
    let mut decoder = flate2::write::MultiGzDecoder::new(Vec::new());
    let invalid_gzip = |error: io::Error| HttpError::invalid(format!("the upload is not valid gzip: {error}"));
    while let Some(mut chunk) = chunks.try_next().await.map_err(|_| HttpError::invalid("the upload was interrupted"))? {
        if !is_compressed {
            upload.write(&chunk).await?;
            continue;
        }
        while !chunk.is_empty() {
            // Each call decompresses a bounded amount, regardless of the compression ratio.
            let taken = decoder.write(&chunk).map_err(invalid_gzip)?;
            chunk = chunk.split_off(taken);
            upload.write(&std::mem::take(decoder.get_mut())).await?;
        }
    }
    if is_compressed {
        upload.write(&decoder.finish().map_err(invalid_gzip)?).await?;
    } else if !has_length {
        tokio::time::sleep(RESET_GRACE_PERIOD).await;
    }
    upload.finish().await
}

/// Stores the files of a multipart form. With a `path`, the form may contain only one file, because a URL signature
/// covers only that path.
async fn upload_form(
    sandbox: &SandboxHandle,
    path: Option<String>,
    metadata: &Variables,
    body: Incoming,
    boundary: String,
) -> Result<Vec<Value>, HttpError> {
    let overhead_bytes = Arc::new(AtomicUsize::new(0));
    let chunks = one_at_a_time(body.into_data_stream().map_err(io::Error::other), Arc::clone(&overhead_bytes));
    let mut form = multer::Multipart::new(chunks, boundary);
    let mut written = Vec::new();
    while let Some(mut field) = form.next_field().await.map_err(HttpError::invalid)? {
        if written.len() >= if path.is_some() { 1 } else { MAX_FILES } {
            return Err(HttpError::invalid("an upload is limited to 1,000 files, or to one file if `path` is set"));
        }
        let name =
            path.as_deref().or(field.file_name()).ok_or_else(|| HttpError::invalid("a form part has no file name"))?;
        let mut upload = Upload::begin(sandbox, name.to_owned(), metadata.clone()).await?;
        while let Some(chunk) = field.chunk().await.map_err(HttpError::invalid)? {
            overhead_bytes.store(0, Ordering::Relaxed);
            upload.write(&chunk).await?;
        }
        written.push(upload.finish().await?);
    }
    Ok(written)
}

/// Yields to the runtime before each chunk and before the end. The parser consumes all ready chunks before it emits
/// any, and it rejects a form whose first boundary arrives together with the end.
fn one_at_a_time(
    chunks: impl Stream<Item = io::Result<Bytes>>,
    overhead_bytes: Arc<AtomicUsize>,
) -> impl Stream<Item = io::Result<Bytes>> {
    chunks.map(Some).chain(stream::iter([None])).filter_map(move |chunk| {
        let bytes = chunk.iter().flatten().map(Bytes::len).sum();
        let exceeds_overhead = overhead_bytes.fetch_add(bytes, Ordering::Relaxed) > MAX_OVERHEAD_BYTES;
        async move {
            tokio::task::yield_now().await;
            if exceeds_overhead { Some(Err(io::Error::other("the header of a form part is too large"))) } else { chunk }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn form(text: &[u8], chunk_bytes: usize) -> multer::Multipart<'static> {
        let chunks: Vec<_> = text.chunks(chunk_bytes).map(|chunk| Ok(Bytes::copy_from_slice(chunk))).collect();
        multer::Multipart::new(one_at_a_time(stream::iter(chunks), Arc::default()), "b")
    }

    #[tokio::test]
    async fn a_form_is_parsed_with_any_chunk_size() {
        let text = b"--b\r\nContent-Disposition: form-data; name=\"file\"\r\n\r\ncontent\r\n--b--\r\n";
        for chunk_bytes in 1..=text.len() {
            let mut form = form(text, chunk_bytes);
            assert_eq!(form.next_field().await.unwrap().unwrap().text().await.unwrap(), "content");
            assert!(form.next_field().await.unwrap().is_none());
        }
    }

    #[tokio::test]
    async fn an_unterminated_header_is_not_buffered_indefinitely() {
        let text = [b"--b\r\n".to_vec(), vec![b'x'; 2 * MAX_OVERHEAD_BYTES]].concat();
        let error = form(&text, 1 << 16).next_field().await.unwrap_err();
        assert!(matches!(error, multer::Error::StreamReadFailed(_)), "{error:?}");
    }
}
