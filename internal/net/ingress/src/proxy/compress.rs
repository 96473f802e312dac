//! Decides whether to compress a response, and compresses it chunk by chunk.

use std::io::{self, Write};

use bytes::Bytes;
use flate2::write::GzEncoder;
use http::header::{
    ACCEPT_ENCODING, ACCEPT_RANGES, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, HeaderMap,
    HeaderValue, VARY,
};
use http::{Response, StatusCode};
use http_body::Body;
use jaco_types::Encoding;
use tokio::sync::OwnedSemaphorePermit;

use super::headers::has_token;

/// A smaller response is not compressed, because it fits in one packet anyway.
const MIN_BYTES: u64 = 1024;
/// A window of 128 KiB keeps a zstd encoder below 1 MiB.
const ZSTD_WINDOW_LOG: u32 = 17;

/// Returns the first of the route's encodings that the client accepts.
pub(super) fn choose(offered: &[Encoding], request: &HeaderMap) -> Option<Encoding> {
    let accepts = |item: &str, encoding: Encoding| {
        let (name, weight) = item.split_once(';').unwrap_or((item, ""));
        let is_rejected = weight.split_once('=').is_some_and(|(_, weight)| weight.trim().parse() == Ok(0.0));
        name.trim().eq_ignore_ascii_case(encoding.as_str()) && !is_rejected
    };
    let items = || {
        request.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok()).flat_map(|list| list.split(','))
    };
    offered.iter().copied().find(|encoding| items().any(|item| accepts(item, *encoding)))
}

fn is_compressible(response: &Response<impl Body>) -> bool {
    let headers = response.headers();
    let kind =
        headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()?.split(';').next()).unwrap_or_default().trim();
    let is_text =
        kind.starts_with("text/") || ["json", "xml", "javascript", "wasm"].iter().any(|end| kind.ends_with(end));
    // Streams are not compressed: an event stream would hold its encoder for hours, and gRPC has its own compression.
    let is_stream = kind == "text/event-stream"
        || kind.starts_with("application/grpc")
        || headers.contains_key(http::header::TRAILER);
    is_text
        && !is_stream
        && response.status() != StatusCode::PARTIAL_CONTENT
        && response.body().size_hint().upper().is_none_or(|bytes| bytes >= MIN_BYTES)
        && !headers.contains_key(CONTENT_ENCODING)
        && !headers.get_all(CACHE_CONTROL).iter().any(|value| has_token(value, "no-transform"))
}

/// The encoder for one response.
pub(crate) struct Encoder {
    codec: Codec,
    _permit: OwnedSemaphorePermit,
}

enum Codec {
    Gzip(GzEncoder<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    /// Updates the response head for compression. Returns `None` if the response stays uncompressed, including when no
    /// permit is available.
    pub(super) fn begin(
        response: &mut Response<impl Body>,
        encoding: Option<Encoding>,
        permit: Option<OwnedSemaphorePermit>,
    ) -> Option<Box<Self>> {
        if !is_compressible(response) {
            return None;
        }
        let headers = response.headers_mut();
        headers.append(VARY, HeaderValue::from_static("accept-encoding"));
        let (encoding, permit) = encoding.zip(permit)?;
        let codec = match encoding {
            Encoding::Gzip => Codec::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::new(2))),
            Encoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 1).ok()?;
                encoder.window_log(ZSTD_WINDOW_LOG).ok()?;
                Codec::Zstd(encoder)
            }
        };
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding.as_str()));
        headers.remove(CONTENT_LENGTH);
        headers.remove(ACCEPT_RANGES);
        // Weaken a strong ETag, because it promises identical bytes.
        let strong = headers.get(ETAG).filter(|tag| tag.as_bytes().starts_with(b"\""));
        if let Some(weak) = strong.and_then(|tag| HeaderValue::try_from([b"W/", tag.as_bytes()].concat()).ok()) {
            headers.insert(ETAG, weak);
        }
        Some(Box::new(Encoder { codec, _permit: permit }))
    }

    /// Compresses a chunk and flushes it, because the client of a streamed response must not have to wait for the next
    /// chunk.
    pub(super) fn encode(&mut self, chunk: &[u8]) -> io::Result<Bytes> {
        let write = |encoder: &mut dyn Write| encoder.write_all(chunk).and_then(|()| encoder.flush());
        let output = match &mut self.codec {
            Codec::Gzip(encoder) => write(encoder).map(|()| encoder.get_mut()),
            Codec::Zstd(encoder) => write(encoder).map(|()| encoder.get_mut()),
        };
        Ok(std::mem::take(output?).into())
    }

    /// Finishes the stream, and returns its final bytes.
    pub(super) fn finish(self) -> io::Result<Bytes> {
        match self.codec {
            Codec::Gzip(encoder) => encoder.finish().map(Bytes::from),
            Codec::Zstd(encoder) => encoder.finish().map(Bytes::from),
        }
    }
}
