//! Parses gRPC message framing, for the limits on unary and streaming requests.

use bytes::Bytes;
use http_body::Frame;
use jaco_proto::to_status;
use jaco_types::UserError;
use tonic::Status;

/// The size of the prefix before each gRPC message: a compression flag and a four-byte length.
pub(super) const PREFIX_BYTES: usize = 5;

/// Returns the message length in this prefix, or `None` until the prefix is complete.
pub(super) fn declared_length(prefix: &[u8]) -> Option<usize> {
    let [_is_compressed, length @ ..] = <[u8; PREFIX_BYTES]>::try_from(prefix).ok()?;
    Some(u32::from_be_bytes(length) as usize)
}

/// Passes a frame through, unless `check` rejects its data.
pub(super) fn checked(
    frame: Frame<Bytes>,
    check: impl FnOnce(&[u8]) -> Result<(), UserError>,
) -> Result<Frame<Bytes>, Status> {
    if let Some(data) = frame.data_ref() {
        check(data).map_err(|error| to_status(&error))?;
    }
    Ok(frame)
}

#[cfg(test)]
pub(super) mod testing {
    use futures_util::{StreamExt, stream};
    use tonic::body::Body;

    use super::*;

    /// Returns a body that yields these chunks and never ends.
    pub(crate) fn endless_body(chunks: Vec<Vec<u8>>) -> Body {
        let frames = stream::iter(chunks).map(|chunk| Ok::<_, Status>(Frame::data(Bytes::from(chunk))));
        Body::new(http_body_util::StreamBody::new(frames.chain(stream::pending())))
    }

    /// Returns a prefix that declares `length`, followed by this many bytes.
    pub(crate) fn message(length: u32, bytes: usize) -> Vec<u8> {
        [&[0][..], &length.to_be_bytes(), &vec![7; bytes]].concat()
    }
}
