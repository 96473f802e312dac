//! Handles the requests of a pull.

use std::ops::Range;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, future, stream};
use http::{HeaderMap, Response, StatusCode, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::shared::{DIGEST_HEADER, ErrorResponse, HandlerResult, Shared, empty, full, parse_digest};
use crate::digest::Digest;
use crate::fetch::WantedBlob;
use crate::order::earlier;

pub(super) async fn manifest(shared: &Shared, reference: &str) -> HandlerResult {
    let unknown = || ErrorResponse::new(StatusCode::NOT_FOUND, "MANIFEST_UNKNOWN", "manifest unknown");
    let digest = if reference.contains(':') {
        parse_digest(reference)?
    } else {
        shared.state().tags.get(reference).copied().ok_or_else(unknown)?
    };
    // Before a push, Docker checks whether the manifest exists. A stored manifest may have lost a layer, so only
    // manifests from this push count.
    let is_pull_image = shared.pull_image.as_ref().is_some_and(|image| image.digest == digest);
    if !is_pull_image && !shared.state().sizes.contains_key(&digest) {
        return Err(unknown());
    }
    let repository = shared.pull_image.as_ref().and_then(|image| image.repository.as_ref());
    let (manifest, bytes) =
        shared.images.manifest(digest, repository).await.map_err(|error| shared.record_failure(error))?;
    shared.state().sizes.extend(manifest.blobs().chain(manifest.children()).map(|blob| (blob.digest, blob.size)));
    if let layers @ [_, ..] = &manifest.large_layers()[..] {
        shared.state().large_layers = layers.to_vec();
    }
    let response = Response::builder()
        .header(header::CONTENT_TYPE, manifest.media_type())
        .header(header::CONTENT_LENGTH, bytes.len())
        .header(DIGEST_HEADER, digest.to_string());
    Ok(response.body(full(bytes))?)
}

/// A pull can access only its own image's blobs. A push may query any blob, so that it sends only those that this node
/// lacks.
fn size_of(shared: &Shared, digest: Digest) -> Result<u64, ErrorResponse> {
    let size = match shared.pull_image {
        Some(_) => shared.state().sizes.get(&digest).copied(),
        None => shared.images.disk.use_blob(digest, shared.images.now()).map(|(_, size)| size),
    };
    size.ok_or_else(|| ErrorResponse::new(StatusCode::NOT_FOUND, "BLOB_UNKNOWN", "blob unknown"))
}

pub(super) fn blob_size(shared: &Shared, digest: &str) -> HandlerResult {
    let digest = parse_digest(digest)?;
    let size = size_of(shared, digest)?;
    empty(Response::builder().header(header::CONTENT_LENGTH, size).header(DIGEST_HEADER, digest.to_string()))
}

pub(super) async fn blob(shared: &Arc<Shared>, digest: &str, headers: &HeaderMap) -> HandlerResult {
    let digest = parse_digest(digest)?;
    let size = size_of(shared, digest)?;
    let mut response = Response::builder()
        .header(header::CONTENT_TYPE, "application/octet-stream")
        .header(header::ACCEPT_RANGES, "bytes")
        .header(DIGEST_HEADER, digest.to_string());
    let mut range = 0..size;
    if let Some(requested) = headers.get(header::RANGE) {
        let out_of_range = || {
            ErrorResponse::new(
                StatusCode::RANGE_NOT_SATISFIABLE,
                "SIZE_INVALID",
                "the requested range is outside the blob",
            )
        };
        range = requested.to_str().ok().and_then(|requested| parse_range(requested, size)).ok_or_else(out_of_range)?;
        let sent = format!("bytes {}-{}/{size}", range.start, range.end - 1);
        response = response.status(StatusCode::PARTIAL_CONTENT).header(header::CONTENT_RANGE, sent);
    }
    let repository = shared.pull_image.as_ref().and_then(|image| image.repository.clone());
    let images = Arc::clone(&shared.images);
    let earlier = earlier(&shared.state().large_layers, digest).to_vec();
    let is_first = earlier.is_empty();
    let read = async move {
        images.await_earlier(digest, &earlier).await;
        images.read(&WantedBlob { digest, size: Some(size), repository }, range.start).await
    };
    // If this layer must wait for earlier ones, send the response headers first, because Docker waits only briefly for
    // them.
    let chunks = if is_first {
        read.await.map_err(|error| shared.record_failure(error))?
    } else {
        stream::once(read).try_flatten().boxed()
    };
    let length = range.end - range.start;
    let shared = Arc::clone(shared);
    let mut remaining = length;
    let frames =
        chunks.inspect_err(move |error| drop(shared.record_failure(error.clone()))).try_filter_map(move |mut chunk| {
            chunk.truncate(usize::try_from(remaining).unwrap_or(usize::MAX));
            remaining -= chunk.len() as u64;
            future::ok((!chunk.is_empty()).then(|| Frame::data(chunk)))
        });
    Ok(response.header(header::CONTENT_LENGTH, length).body(StreamBody::new(frames).boxed_unsync())?)
}

/// Parses a single nonempty byte range: `bytes=2-5`, `bytes=2-`, or the suffix form `bytes=-5`.
fn parse_range(header: &str, size: u64) -> Option<Range<u64>> {
    let range = match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", last) => size.saturating_sub(last.parse().ok()?)..size,
        (first, "") => first.parse().ok()?..size,
        (first, last) => first.parse().ok()?..size.min(last.parse::<u64>().ok()?.saturating_add(1)),
    };
    if range.is_empty() { None } else { Some(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_byte_range() {
        jaco_fuzz::fuzz(["bytes=2-18446744073709551615", "bytes=2-", "bytes=-5"], |data| {
            let range = parse_range(&String::from_utf8_lossy(data), 100);
            assert!(range.is_none_or(|range| range.start < range.end && range.end <= 100));
        });
    }
}
